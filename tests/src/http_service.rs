//! A mock HTTP service whose responses the test chooses. Accepts any number of requests on a connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinHandle, JoinSet};

type Handler = dyn Fn(Request) + Send + Sync;

/// A received request. Dropping it closes the connection without a response.
#[derive(Debug)]
pub struct Request {
    /// The request line and the headers.
    pub head: String,
    pub body: String,
    reply_tx: oneshot::Sender<(u16, String)>,
}

impl Request {
    pub fn respond(self, status: u16, body: &str) {
        let _ = self.reply_tx.send((status, body.to_owned())); // the node may have given up
    }

    /// Responds with this result, in the JSON format of EMQX's HTTP authentication.
    pub fn respond_with_result(self, result: &str) {
        self.respond(200, &format!(r#"{{"result":"{result}"}}"#));
    }
}

/// The server stops on drop, which closes its port.
#[derive(Debug)]
pub struct Service {
    address: SocketAddr,
    task: JoinHandle<()>,
    connections: Arc<AtomicUsize>,
}

impl Service {
    /// `says` returns status and body for the body of each request.
    ///
    /// # Panics
    /// If no port is free.
    pub async fn start(says: impl Fn(&str) -> (u16, String) + Send + Sync + 'static) -> Self {
        Self::with_handler(move |request| {
            let (status, body) = says(&request.body);
            request.respond(status, &body);
        })
        .await
    }

    /// Passes each request to the returned channel, so that the test decides when to respond.
    pub async fn with_manual_responses() -> (Self, mpsc::Receiver<Request>) {
        let (sender, requests) = mpsc::channel(1000);
        (Self::with_handler(move |request| drop(sender.try_send(request))).await, requests)
    }

    pub async fn with_handler(says: impl Fn(Request) + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let (address, says) = (listener.local_addr().expect("an address"), Arc::new(says) as Arc<Handler>);
        let connections = Arc::new(AtomicUsize::new(0));
        let counted = connections.clone();
        let task = tokio::spawn(async move {
            let mut answering = JoinSet::new(); // ends with this task
            while let Ok((stream, _)) = listener.accept().await {
                counted.fetch_add(1, Ordering::Relaxed);
                answering.spawn(serve(stream, says.clone()));
            }
        });
        Self { address, task, connections }
    }

    #[must_use]
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }

    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub async fn stop(self) {
        let Self { task, .. } = &self;
        task.abort();
        while TcpStream::connect(self.address).await.is_ok() {
            tokio::task::yield_now().await;
        }
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(mut stream: TcpStream, says: Arc<Handler>) -> Option<()> {
    loop {
        let ((head, body), (reply_tx, answered)) = (read_request(&mut stream).await?, oneshot::channel());
        says(Request { head, body, reply_tx });
        let (status, said) = answered.await.ok()?;
        let answer = format!("HTTP/1.1 {status} Said\r\nContent-Length: {}\r\n\r\n{said}", said.len());
        stream.write_all(answer.as_bytes()).await.ok()?;
    }
}

async fn read_request(stream: &mut TcpStream) -> Option<(String, String)> {
    let mut request = Vec::new();
    loop {
        if stream.read_buf(&mut request).await.ok()? == 0 {
            return None;
        }
        let text = String::from_utf8_lossy(&request);
        let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
        let length = head
            .to_ascii_lowercase()
            .split("content-length: ")
            .nth(1)
            .map_or(0, |rest| rest.lines().next().and_then(|number| number.parse().ok()).unwrap_or(0));
        if body.len() >= length {
            return Some((head.to_owned(), body.to_owned()));
        }
    }
}
