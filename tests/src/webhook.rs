//! A mock HTTP server for a webhook bridge. The test controls the response to each request.

use std::net::SocketAddr;

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use crate::wait::within;

#[derive(Debug)]
pub struct Webhook {
    listener: TcpListener,
    address: SocketAddr,
    stream: Option<TcpStream>,
    timeout: std::time::Duration,
}

/// A request of the bridge.
#[derive(Debug)]
pub struct Request {
    /// The request line and the headers.
    pub head: String,
    pub body: Vec<u8>,
    /// Empty unless the body is a JSON array.
    pub messages: Vec<Value>,
}

impl Request {
    #[must_use]
    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.body).expect("a body of UTF-8")
    }
}

/// A server for any number of connections, which responds automatically and records the accepted requests.
#[derive(Debug)]
pub struct Recorder {
    address: SocketAddr,
    accepted: mpsc::Receiver<Request>,
}

impl Recorder {
    /// `status` chooses the answer to each request. The server ends with the runtime.
    pub async fn start(status: fn(&Request) -> u16) -> Self {
        let (Webhook { listener, address, .. }, (sender, accepted)) = (Webhook::start().await, mpsc::channel(10_000));
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let sender = sender.clone();
                tokio::spawn(async move {
                    while let Some(request) = read_request(&mut stream).await {
                        let status = status(&request);
                        if status == 200 && sender.send(request).await.is_err() {
                            return;
                        }
                        let answer = format!("HTTP/1.1 {status} Answer\r\ncontent-length: 0\r\n\r\n");
                        let _ = stream.write_all(answer.as_bytes()).await; // the next read ends then
                    }
                });
            }
        });
        Self { address, accepted }
    }

    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// The next request that got 200.
    pub async fn next(&mut self) -> Request {
        within(crate::wait::MAX_WAIT * 3, "an accepted request", self.accepted.recv()).await.expect("a running server")
    }
}

impl Webhook {
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        Self { listener, address, stream: None, timeout: crate::wait::MAX_WAIT }
    }

    /// Sets another timeout for requests, such as for a node that restarts.
    #[must_use]
    pub fn timeout(self, timeout: std::time::Duration) -> Self {
        Self { timeout, ..self }
    }

    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits for the next request, on the last connection or on a new one.
    pub async fn request(&mut self) -> Request {
        within(self.timeout, "a request of the bridge", async {
            loop {
                let Some(stream) = &mut self.stream else {
                    self.stream = Some(self.listener.accept().await.expect("a connection").0);
                    continue;
                };
                tokio::select! {
                    request = read_request(stream) => match request {
                        Some(request) => return request,
                        None => self.stream = None,
                    },
                    accepted = self.listener.accept() => self.stream = Some(accepted.expect("a connection").0),
                }
            }
        })
        .await
    }

    /// Waits for a request with messages. Responds with 200 to the empty arrays that the bridge sends when it connects.
    pub async fn messages(&mut self) -> Vec<Value> {
        loop {
            let request = self.request().await;
            if !request.messages.is_empty() {
                return request.messages;
            }
            self.respond(200).await;
        }
    }

    pub async fn respond(&mut self, status: u16) {
        self.send(format!("HTTP/1.1 {status} Answer\r\ncontent-length: 0\r\n\r\n").as_bytes()).await;
    }

    pub async fn send(&mut self, bytes: &[u8]) {
        if let Some(stream) = &mut self.stream {
            let _ = stream.write_all(bytes).await; // the next request shows whether the bridge has gone
        }
    }

    pub fn disconnect(&mut self) {
        self.stream = None;
    }
}

async fn read_request(stream: &mut TcpStream) -> Option<Request> {
    let mut bytes = Vec::new();
    loop {
        if let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") {
            let head = String::from_utf8(bytes[..end].to_vec()).expect("a head of ASCII");
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).expect("a length");
            if bytes.len() >= end + 4 + length.parse::<usize>().expect("a number") {
                let body = bytes.split_off(end + 4);
                return Some(Request { head, messages: serde_json::from_slice(&body).unwrap_or_default(), body });
            }
        }
        if stream.read_buf(&mut bytes).await.unwrap_or(0) == 0 {
            return None;
        }
    }
}
