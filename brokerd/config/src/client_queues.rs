//! `[[queue]]`: queue limits for individual clients, like those of bridges.

use super::bridges::DEFAULT_BRIDGE_QUEUE;
use super::reader::Reader;
use super::rows::InlineTableReader;

/// A session stores the index of its limits in one byte, and bridges need some of these indexes.
const MAX_QUEUES: usize = 128;
pub(super) const WHEN_FULL_HINT: &str = "drop_oldest or refuse";
pub(super) const SIZE_RANGE: std::ops::RangeInclusive<usize> = 64 << 10..=1 << 40;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientQueue {
    pub client_id: String,
    pub queue_bytes: usize,
    /// Whether a full queue refuses messages, instead of dropping the oldest.
    pub refuses: bool,
}

pub(super) fn read(r: &mut Reader) -> Vec<ClientQueue> {
    let allowed = "a list of at most 128 tables of clientid, queue_bytes and when_full";
    let queues = r.tables("queue", allowed, parse_queue);
    if queues.len() > MAX_QUEUES {
        r.refuse("queue", format!("has {} tables; at most {MAX_QUEUES} are allowed", queues.len()));
    }
    let is_repeated = |at: usize| queues[..at].iter().any(|other| other.client_id == queues[at].client_id);
    if let Some(at) = (0..queues.len()).find(|at| is_repeated(*at)) {
        let why = format!("entry {}: clientid = \"{}\" has a table already", at + 1, queues[at].client_id);
        r.refuse("queue", why);
    }
    queues
}

fn parse_queue(row: &mut InlineTableReader<'_>) -> Result<ClientQueue, String> {
    let client_id = row.required("clientid")?;
    if let Some(name) = client_id.strip_prefix("$bridge/") {
        return Err(format!("clientid = \"{client_id}\" is a bridge: set bridges.{name}.when_full instead"));
    }
    let queue_bytes = row.size("queue_bytes", DEFAULT_BRIDGE_QUEUE, &SIZE_RANGE)?;
    let when_full = row.text("when_full")?.unwrap_or("drop_oldest");
    let refuses =
        parse_when_full(when_full).ok_or_else(|| format!("when_full = \"{when_full}\": expected {WHEN_FULL_HINT}"))?;
    Ok(ClientQueue { client_id: client_id.to_owned(), queue_bytes, refuses })
}

pub(super) fn parse_when_full(when_full: &str) -> Option<bool> {
    match when_full {
        "drop_oldest" => Some(false),
        "refuse" => Some(true),
        _ => None,
    }
}
