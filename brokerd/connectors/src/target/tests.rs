//! A webhook against a scripted server.

#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::time::Duration;

use bridge::{Envelope, Failure, Kind};
use brokerd_config::{FileText, Machine, Sources, load};
use mqtt::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::*;

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";

fn bridge(address: &str, more: &str) -> Bridge {
    let text = format!("[bridges.cloud]\naddress = '{address}'\ntopic = ['a/#']\n{more}");
    let machine = Machine { host_name: "b1".into(), root: true };
    let file = Some(FileText { path: "b.toml".into(), text });
    load(&Sources { file, machine, ..Sources::default() }).unwrap().bridges.remove(0)
}

fn record(payload: &[u8]) -> Record {
    let message = Message::new("a/b", &[], payload);
    Record { envelope: Arc::new(Envelope { message, ..Envelope::default() }), topic: "a/b".into(), ..Record::default() }
}

async fn webhook() -> (Sink, TcpListener, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let bridge = bridge(&format!("http://{}/secret", listener.local_addr().unwrap()), "");
    let sink = Sink::connect(&bridge, &bridge.addresses[0]).await.unwrap();
    let (stream, _) = listener.accept().await.unwrap();
    (sink, listener, stream)
}

/// Reads a request with an empty array, and answers it.
async fn answer(stream: &mut TcpStream, answer: &str) {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n[]") {
        request.push(stream.read_u8().await.unwrap());
    }
    stream.write_all(answer.as_bytes()).await.unwrap();
}

async fn probe(sink: &mut Sink, server: impl Future) -> Result<(), Failure> {
    timeout(Duration::from_secs(20), async { tokio::join!(sink.probe(), server).0 }).await.unwrap()
}

#[tokio::test]
async fn broken_connection_is_retried_once() {
    let (mut sink, listener, mut first) = webhook().await;
    for _ in 0..3 {
        assert_eq!(probe(&mut sink, answer(&mut first, OK)).await, Ok(()));
    }
    let hang_up_twice = async {
        answer(&mut { first }, "").await;
        answer(&mut listener.accept().await.unwrap().0, "").await;
    };
    assert_eq!(probe(&mut sink, hang_up_twice).await.unwrap_err().kind, Kind::Unclear);
    assert!(!sink.is_broken());
    drop(listener);
    let failure = sink.probe().await.unwrap_err();
    assert!(failure.why.starts_with("no answer from http://127.0.0.1:") && !failure.why.contains("secret"));
    assert_eq!((failure.kind, sink.is_broken()), (Kind::Later(None), true));
}

#[tokio::test]
async fn success_status_ignores_broken_body() {
    for head in ["content-length: 999999999\r\n\r\nslow", "transfer-encoding: chunked\r\n\r\nbroken\r\n"] {
        let (mut sink, listener, mut first) = webhook().await;
        assert_eq!(probe(&mut sink, answer(&mut first, &format!("HTTP/1.1 200 OK\r\n{head}"))).await, Ok(()));
        let next = async { answer(&mut listener.accept().await.unwrap().0, OK).await };
        assert_eq!(probe(&mut sink, next).await, Ok(()));
    }
}

#[tokio::test]
async fn early_response_is_used() {
    let (mut sink, _listener, mut stream) = webhook().await;
    let (batch, progress) = ([record(&vec![b'a'; 4 << 20])], Progress::default());
    let server = async move {
        stream.read_exact(&mut vec![0; 100_000]).await.unwrap();
        stream.write_all(b"HTTP/1.1 413 No\r\ncontent-length: 0\r\n\r\n").await.unwrap();
    };
    let both =
        timeout(Duration::from_secs(20), async { tokio::join!(sink.send_batch(batch.into(), &progress), server) });
    assert_eq!(both.await.unwrap().0.remove(0).result.unwrap_err().kind, Kind::Refused);
    assert!((100_000..4 << 20).contains(&progress.bytes()), "{progress:?}");
}
