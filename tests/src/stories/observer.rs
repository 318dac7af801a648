//! A client on each node that records the events about the clients of a story. Judges nothing.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::checks::Told;
use crate::packet::Connect;
use crate::raw::Raw;
use crate::read::Packet;

pub(super) struct Witness {
    pub(super) node: usize,
    pub(super) told: watch::Receiver<Vec<Told>>,
    reader: AbortHandle,
}

impl Witness {
    /// Records until the node dies.
    pub(super) async fn start(story: &str, node: usize, address: SocketAddr) -> Self {
        let client = Raw::connect(address, &Connect::v5(&format!("witness{node}-{story}"))).await;
        let mut client = client.patient(Duration::from_secs(3600));
        client.subscribe("$presence/+", 0).await;
        let (prefix, (told_tx, told)) = (format!("{story}-c"), watch::channel(Vec::new()));
        let reading = async move {
            while let Some(packet) = client.next_or_end().await {
                let Packet::Publish(message) = packet else { continue };
                told_tx.send_modify(|told| told.extend(read(message.text(), &prefix)));
            }
        };
        Self { node, told, reader: tokio::spawn(reading).abort_handle() }
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

/// `None` for the clients of other stories.
fn read(text: &str, prefix: &str) -> Option<Told> {
    let event: Value = serde_json::from_str(text).expect("JSON");
    let field = |name: &str| event[name].as_str().expect("a text");
    let client = field("client").strip_prefix(prefix)?.parse().ok()?;
    let port = field("address").parse::<SocketAddr>().expect("an address").port();
    let is_guess = event["reason"] == "its node failed";
    Some(Told { client, port, event: field("event").to_owned(), is_guess })
}
