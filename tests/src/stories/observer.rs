//! A client on each node that records the events about the clients of a story. Checks nothing.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::checks::PresenceEvent;
use crate::packet::Connect;
use crate::raw::Raw;
use crate::read::Packet;

pub(super) struct PresenceObserver {
    pub(super) node: usize,
    pub(super) seen: watch::Receiver<Vec<PresenceEvent>>,
    reader: AbortHandle,
}

impl PresenceObserver {
    /// Records until the node dies.
    pub(super) async fn start(story: &str, node: usize, address: SocketAddr) -> Self {
        let client = Raw::connect(address, &Connect::v5(&format!("witness{node}-{story}"))).await;
        let mut client = client.timeout(Duration::from_secs(3600));
        client.subscribe("$presence/+", 0).await;
        let (prefix, (seen_tx, seen)) = (format!("{story}-c"), watch::channel(Vec::new()));
        let reading = async move {
            while let Some(packet) = client.next_packet().await {
                let Packet::Publish(message) = packet else { continue };
                seen_tx.send_modify(|seen| seen.extend(parse_event(message.text(), &prefix)));
            }
        };
        Self { node, seen, reader: tokio::spawn(reading).abort_handle() }
    }
}

impl Drop for PresenceObserver {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

/// `None` for the clients of other stories.
fn parse_event(text: &str, prefix: &str) -> Option<PresenceEvent> {
    let event: Value = serde_json::from_str(text).expect("JSON");
    let field = |name: &str| event[name].as_str().expect("a text");
    let client = field("client").strip_prefix(prefix)?.parse().ok()?;
    let port = field("address").parse::<SocketAddr>().expect("an address").port();
    let is_assumed = event["reason"] == "its node failed";
    Some(PresenceEvent { client, port, event: field("event").to_owned(), is_assumed })
}
