//! Serves the partition log of this node, and reads those of its peers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::legacy;
use brokerd_base::legacy::Form;
use brokerd_base::metrics::Counter;
use brokerd_base::registry::{event_order, is_sent_once};
use brokerd_base::router::{Forward, LogEntry, LogRead, NodeTag, Outbound};
use bytes::Bytes;
use mqtt::{MessageId, Qos, topic};
use prost::Message;
use proto::claims::Mark;
use proto::peer::{Call, LogPageRequest};
use tokio::time::{Instant, sleep};

use crate::claims::wire::{decode_message_id, encode_message_id};
use crate::links::long_bodies::MAX_LONG_BODY;
use crate::members::core::Core;
use crate::members::partitions;
use crate::members::peer::Peer;
use crate::messages::inbound;

/// The entries that one request compares with its filters.
const SCAN_ENTRIES: usize = 4_096;
const MAX_FILTERS: usize = 64;
const PAGE_ENTRIES: usize = 256;
const PAGE_BYTES: usize = 256 << 10;
/// The other fields of a page with one message.
const PAGE_OVERHEAD: usize = 1_024;
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Message)]
struct LogPage {
    #[prost(message, repeated, tag = "1")]
    messages: Vec<proto::peer::Message>,
    /// One for each message.
    #[prost(message, repeated, tag = "2")]
    positions: Vec<Mark>,
    #[prost(message, optional, tag = "3")]
    next: Option<Mark>,
}

/// Completes each log that starts, and ends it after the partition. Runs until it is dropped.
pub(super) async fn run(core: &Core) {
    let log = &core.partition_log;
    loop {
        if !log.is_on() {
            log.started().await;
            continue;
        }
        if let Some(owners) = core.local_sessions() {
            owners.end_turns().await; // from now on, a message is in a queue or in the log
        }
        log_unacknowledged(core);
        log.set_complete();
        loop {
            sleep(POLL_INTERVAL).await;
            if partitions::is_log_needed(core) {
                log.start(Instant::now());
            } else if log.end_if_unused(Instant::now(), core.parts.mode.has_database()) {
                break;
            }
        }
    }
}

/// Whether a log takes a queued message.
pub(crate) fn is_logged(one: &Outbound) -> bool {
    let is_plain = one.share.as_ref().is_none_or(|share| !share.only_groups);
    is_plain && one.message.qos != Qos::AtMostOnce && event_order(one.message.id).is_none()
}

/// Positions for messages that have none in this process. They precede the positions of all workers.
pub(crate) fn spare_positions(core: &Core) -> impl Iterator<Item = MessageId> {
    let origin = NodeTag::of_name(&core.parts.identity.node).origin(0);
    (core.parts.clock.now()..).map(move |sequence| MessageId { origin, worker: 0, sequence })
}

/// Adds the messages from the time before this node noticed the partition.
fn log_unacknowledged(core: &Core) {
    let mut found = BTreeMap::new();
    for peer in core.all_peers() {
        found.extend(core.messages_for(&peer).into_iter().filter(is_logged).map(|one| (one.message.id, one)));
    }
    for (spare, (id, Outbound { message, share, .. })) in spare_positions(core).zip(found) {
        let position = if is_sent_once(id) { spare } else { id };
        core.log(LogEntry::new(position, message, share.map_or(0, |share| share.key)), true);
    }
}

/// Refuses until this node has the routes of the peer. Messages after the end of the log then reach it as usual.
pub(super) fn handle_read(core: &Core, peer: &Peer, request: LogPageRequest, form: Form) -> Option<Bytes> {
    if !core.hot.is_in_sync(peer.slot, Instant::now()) {
        return None;
    }
    let max_message = MAX_LONG_BODY - PAGE_OVERHEAD;
    let (entries, next) = matching_entries(core, decode_message_id(request.after?)?, &request.filters, max_message)?;
    let mut messages = encode_entries(core, &entries);
    legacy::downgrade_messages(&mut messages, form);
    let positions = entries.iter().map(|entry| encode_message_id(entry.position)).collect();
    Some(LogPage { messages, positions, next: next.map(encode_message_id) }.encode_to_vec().into())
}

pub(crate) fn encode_entries(core: &Core, entries: &[LogEntry]) -> Vec<proto::peer::Message> {
    let outbound =
        |entry: &LogEntry| Outbound { message: entry.message.clone(), ticket: None, share: None, retained_at: 0 };
    let mut messages = inbound::encode(&entries.iter().map(outbound).collect::<Vec<_>>(), core.time());
    messages.iter_mut().zip(entries).for_each(|(message, entry)| message.publisher_key = entry.publisher);
    messages
}

fn matching_entries(
    core: &Core,
    mut after: MessageId,
    filters: &[String],
    max_message: usize,
) -> Option<(Vec<LogEntry>, Option<MessageId>)> {
    partitions::start_log_if_flooding(core);
    let wants_all = !(1..=MAX_FILTERS).contains(&filters.len());
    let count = if wants_all { PAGE_ENTRIES } else { SCAN_ENTRIES };
    let (entries, mut dropped) = core.partition_log.read(after, count, Instant::now())?;
    let (mut page, mut bytes, mut has_more) = (Vec::new(), 0, entries.len() == count);
    for entry in entries {
        let (position, size) = (entry.position, entry.message.heap_size());
        if wants_all || filters.iter().any(|filter| topic::matches(filter, entry.message.topic())) {
            if size > max_message {
                dropped += 1;
            } else if page.is_empty() || page.len() < PAGE_ENTRIES && bytes + size <= PAGE_BYTES {
                bytes += size;
                page.push(entry);
            } else {
                has_more = true;
                break;
            }
        }
        after = position;
    }
    if dropped > 0 {
        core.parts.counters.add(Counter::DroppedPeerDown, dropped);
        tracing::warn!(dropped, "sessions that moved in a partition may miss messages beyond `cluster.offline_queue`");
    }
    Some((page, has_more.then_some(after)))
}

/// See [`Forward::read_log`].
pub(super) async fn read(core: &Core, node: NodeTag, after: MessageId, filters: Vec<String>) -> LogRead {
    if node == NodeTag::of_name(&core.parts.identity.node) {
        return matching_entries(core, after, &filters, usize::MAX)
            .map_or(LogRead::NotYet, |(entries, next)| LogRead::Page(entries, next));
    }
    let Some(peer) = core.all_peers().into_iter().find(|peer| NodeTag::of_name(&peer.name) == node) else {
        return LogRead::Unreachable;
    };
    let request = LogPageRequest { after: Some(encode_message_id(after)), filters };
    let answer = peer.pending_requests.request(&peer.name, Call::PartitionLog(request), READ_TIMEOUT).await;
    match answer.ok().and_then(|body| decode(core, body, after)) {
        Some(page) => page,
        None if core.silence(&peer) < core.parts.settings.peer_timeout => LogRead::NotYet,
        None => LogRead::Unreachable,
    }
}

fn decode(core: &Core, body: Bytes, after: MessageId) -> Option<LogRead> {
    let page = LogPage::decode(body).ok()?;
    let next = match page.next {
        Some(next) => Some(decode_message_id(next).filter(|next| *next > after)?),
        None => None,
    };
    let mut entries = Vec::new();
    for (sent, position) in page.messages.iter().zip(page.positions) {
        match inbound::decode(sent, core.time()) {
            Ok(message) => {
                entries.push(LogEntry::new(decode_message_id(position)?, Arc::new(message), sent.publisher_key))
            }
            Err(_) => core.parts.counters.add(Counter::PublishError, 1),
        }
    }
    Some(LogRead::Page(entries, next))
}
