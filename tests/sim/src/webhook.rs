//! The target of a bridge. It records the payloads that it accepts, which are numbers.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use platform::simulation::Stream;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream};

const BUFFER_SIZE: usize = 64 << 10;

/// It begins down.
#[derive(Clone, Default)]
pub(crate) struct Webhook(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    is_up: bool,
    accepted: BTreeSet<usize>,
}

impl Webhook {
    pub(crate) fn set_up(&self, is_up: bool) {
        self.0.lock().is_up = is_up;
    }

    pub(crate) fn take_accepted(&self) -> BTreeSet<usize> {
        std::mem::take(&mut self.0.lock().accepted)
    }

    /// The server runs in the process of the caller.
    pub(crate) fn connect(&self) -> io::Result<Box<dyn Stream>> {
        if !self.0.lock().is_up {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let (client, server) = tokio::io::duplex(BUFFER_SIZE);
        tokio::spawn(self.clone().serve(BufReader::new(server)));
        Ok(Box::new(client))
    }

    async fn serve(self, mut stream: BufReader<DuplexStream>) -> io::Result<()> {
        loop {
            let messages: Vec<Value> = serde_json::from_slice(&read_body(&mut stream).await?)?;
            if !self.0.lock().is_up {
                return Ok(());
            }
            let number = |message: &Value| message["payload"].as_str()?.parse::<usize>().ok();
            self.0.lock().accepted.extend(messages.iter().map(|message| number(message).expect("a number")));
            stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
        }
    }
}

async fn read_body(stream: &mut BufReader<DuplexStream>) -> io::Result<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await?;
        match line.trim_end().split_once(": ") {
            Some(("content-length", length)) => body.resize(length.parse().map_err(io::Error::other)?, 0),
            None if line.trim_end().is_empty() => break,
            _ => {}
        }
    }
    stream.read_exact(&mut body).await?;
    Ok(body)
}
