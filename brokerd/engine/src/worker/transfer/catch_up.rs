//! Gives sessions that have moved during a network partition the messages of the nodes that were unreachable. A worker has
//! one task for each such node, which reads its partition log for many sessions at a time.
//! docs/contributing/decisions/0052-moved-sessions-read-a-partition-log.md

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::is_sent_once;
use brokerd_base::router::{LogEntry, LogRead, NodeTag, OnDelivered};
use mqtt::MessageId;
use mqtt::topic::is_shared;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::worker::handle::ShardHandle;
use crate::worker::parts::takeover::arrivals::Arrival;
use crate::worker::parts::takeover::gaps::NodeGaps;
use crate::worker::sessions::table::{SessionHandle, Slot};
use crate::worker::shard::{Shard, gaps};
use crate::worker::transfer::fetch::{BUSY_RETRY_DELAY, PAGE_TIMEOUT};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// With more sessions or filters, the whole log is read.
const MAX_FILTERS: usize = 64;
/// How many held messages are delivered in one step.
const HELD_BATCH_SIZE: usize = 256;
/// A node starts its log at the latest this long after a link has failed.
const LOG_START_DELAY: Duration = Duration::from_secs(2);
const END_OF_LOG: MessageId = MessageId { origin: u64::MAX, worker: u16::MAX, sequence: u64::MAX };

/// Reads logs while the previous node waits for a failed link. The session gets newer messages meanwhile, which would
/// overtake older ones if the link to this node failed too. Runs until it is dropped.
pub(crate) async fn read_logs_early<T>(shard: &ShardHandle, session: SessionHandle) -> T {
    for (delay, nodes) in [
        (BUSY_RETRY_DELAY, Arrival::unreachable as fn(&Arrival) -> BTreeSet<NodeTag>),
        (LOG_START_DELAY, Arrival::senders),
    ] {
        sleep(delay).await;
        let nodes = shard.borrow().arrivals().get(session).map(nodes).unwrap_or_default();
        for node in nodes {
            read_for_session(shard, session, node).await;
        }
    }
    std::future::pending().await
}

async fn read_for_session(handle: &ShardHandle, session: SessionHandle, node: NodeTag) {
    let forward = handle.borrow().shared().forward.clone();
    let filters: Vec<_> = plain_filters(&handle.borrow(), session).take(MAX_FILTERS + 1).map(str::to_owned).collect();
    let mut next = (1..=MAX_FILTERS).contains(&filters.len()).then(MessageId::default);
    while let Some(after) = next {
        let LogRead::Page(entries, rest) = forward.read_log(node, after, filters.clone()).await else { return };
        next = rest;
        let mut shard = handle.borrow_mut();
        shard.begin_turn();
        entries
            .iter()
            .filter(|entry| !is_sent_once(entry.message.id))
            .for_each(|entry| shard.deliver_to_moving_session(session, entry));
    }
}

/// Opens the gaps of a session that has just arrived. `unreachable` adds to the nodes that its pages have named.
pub(crate) async fn begin_catch_up(shard: &ShardHandle, session: SessionHandle, unreachable: Vec<NodeTag>) {
    let until = Instant::now() + PAGE_TIMEOUT;
    for node in open_gaps(shard, session, unreachable) {
        let may_fill =
            || shard.borrow_no_clock().arrivals_mut().gaps().for_node(node).is_some_and(|it| it.may_fill_soon(session));
        while may_fill() && Instant::now() < until {
            sleep(BUSY_RETRY_DELAY).await;
        }
    }
}

/// Returns the nodes from which the session has received messages during its move. Its client has to wait for their
/// logs, because the queue can be sorted only before CONNACK.
fn open_gaps(handle: &ShardHandle, session: SessionHandle, unreachable: Vec<NodeTag>) -> Vec<NodeTag> {
    let (shard, mut awaited) = (&mut *handle.borrow_mut(), Vec::new());
    let mut nodes = shard.arrivals().get(session).map(Arrival::unreachable).unwrap_or_default();
    nodes.extend(unreachable);
    if plain_filters(shard, session).next().is_none() {
        return awaited;
    }
    for node in nodes {
        let Some((marks, received)) = shard.arrivals().get(session).map(|it| it.received_from(node)) else { break };
        if received.iter().any(|id| NodeTag::of_message(*id) == node) {
            awaited.push(node);
        }
        gaps::open(shard, node, session, (marks, received));
    }
    awaited
}

fn plain_filters(shard: &Shard, session: SessionHandle) -> impl Iterator<Item = &str> {
    let granted = shard.sessions().get(session).into_iter().flat_map(|entry| entry.session.subscriptions());
    let plain = granted.map(|granted| &*granted.filter).filter(|filter| !is_shared(filter));
    plain.map(|filter| filter.strip_prefix("$exclusive/").unwrap_or(filter))
}

/// Fills the gaps in the messages of a node, for as long as this worker has any.
pub(crate) async fn read_log_of(shard: ShardHandle, node: NodeTag) {
    LogReader { shard, node, swept_at: Instant::now(), was_unreachable: true, unanswered: Arc::default() }.run().await;
}

struct LogReader {
    shard: ShardHandle,
    node: NodeTag,
    swept_at: Instant,
    /// Whether the node was unreachable at any time since `swept_at`.
    was_unreachable: bool,
    /// Each page holds a clone until the store has answered.
    unanswered: Arc<()>,
}

impl LogReader {
    async fn run(mut self) {
        while !self.shard.borrow_no_clock().arrivals_mut().gaps().remove_if_unused(self.node) {
            if self.with_gaps(NodeGaps::begin_read) {
                if !self.read_log().await {
                    self.count_missed(self.with_gaps(|source| source.readers().len() as u64));
                }
                self.release_held().await;
            } else {
                sleep(POLL_INTERVAL).await;
            }
            self.expire_gaps();
            self.save_progress();
            self.keep_log_while_unstored().await;
        }
    }

    /// Lets the records count the delivered messages as received, if the store has them all.
    fn save_progress(&self) {
        if Arc::strong_count(&self.unanswered) == 1 {
            self.with_gaps(NodeGaps::mark_all_stored);
        }
        gaps::save_closed(&mut self.shard.borrow_no_clock(), self.node);
    }

    /// A log ends if nobody reads it.
    async fn keep_log_while_unstored(&self) {
        if self.with_gaps(|source| source.has_unstored()) {
            let forward = self.shard.borrow().shared().forward.clone();
            forward.read_log(self.node, END_OF_LOG, Vec::new()).await;
        }
    }

    fn with_gaps<T: Default>(&self, act: impl FnOnce(&mut NodeGaps) -> T) -> T {
        self.shard.borrow_no_clock().arrivals_mut().gaps().for_node(self.node).map(act).unwrap_or_default()
    }

    /// Returns false if the node sends new messages, but not its log. Its publishers must not wait for ever.
    async fn read_log(&mut self) -> bool {
        let forward = self.shard.borrow().shared().forward.clone();
        let (mut after, mut stalled) = (MessageId::default(), Duration::ZERO);
        while let Some(filters) = self.filters() {
            if stalled > PAGE_TIMEOUT || self.with_gaps(|source| source.is_full()) {
                return false;
            }
            let began = Instant::now();
            let read = forward.read_log(self.node, after, filters.clone()).await;
            let is_unreachable = matches!(read, LogRead::Unreachable);
            self.with_gaps(|source| source.set_unreachable(is_unreachable));
            match read {
                // The page may lack the messages of a new subscription.
                LogRead::Page(..) if self.filters().is_some_and(|now| now != filters) => {}
                LogRead::Page(entries, next) => {
                    self.deliver(entries.into_iter().map(|entry| (entry, None))).await;
                    self.save_progress();
                    let Some(next) = next else { break };
                    (after, stalled) = (next, Duration::ZERO);
                }
                _ => {
                    sleep(POLL_INTERVAL).await;
                    let is_stalled = !is_unreachable && self.with_gaps(|source| source.holds_messages());
                    // A longer attempt means that this node was suspended.
                    let waited = began.elapsed().min(PAGE_TIMEOUT / 2);
                    stalled = if is_stalled { stalled + waited } else { Duration::ZERO };
                    self.expire_gaps();
                }
            }
        }
        true
    }

    /// The filters of the readers, or an empty list for all messages. `None` if they need no message.
    fn filters(&self) -> Option<Vec<String>> {
        let readers: Vec<_> = self.with_gaps(|source| source.readers().take(MAX_FILTERS + 1).collect());
        let shard = self.shard.borrow();
        let of_each = readers.iter().flat_map(|session| plain_filters(&shard, *session).take(MAX_FILTERS + 1));
        let filters: BTreeSet<&str> = of_each.collect();
        if readers.len().max(filters.len()) > MAX_FILTERS {
            return Some(Vec::new());
        }
        (!filters.is_empty()).then(|| filters.into_iter().map(str::to_owned).collect())
    }

    async fn release_held(&self) {
        loop {
            let held = self.with_gaps(|source| source.take_held(HELD_BATCH_SIZE));
            let is_last = held.len() < HELD_BATCH_SIZE;
            let delivered = self.deliver(held.into_iter().map(|(it, from)| (LogEntry::new(it.id, it, 0), from)));
            if is_last {
                // In the same step, so that no further message is held.
                let receipts = self.with_gaps(|source| source.end_read(Instant::now()));
                for done in receipts {
                    self.shard.borrow_no_clock().confirm_after_commit(Some(done));
                }
                return;
            }
            delivered.await;
        }
    }

    /// Delivers at once. The result completes when the store and slow clients are ready for more.
    fn deliver(&self, entries: impl Iterator<Item = (LogEntry, Option<Slot>)>) -> impl Future<Output = ()> {
        let (done_tx, done_rx) = oneshot::channel();
        let unanswered = self.unanswered.clone();
        let done = OnDelivered::new(move |outcome| {
            drop(unanswered);
            _ = done_tx.send(outcome);
        });
        done.allow_reserve();
        let mut shard = self.shard.borrow_mut();
        shard.begin_turn();
        let count: u64 =
            entries.map(|(entry, from)| u64::from(shard.deliver_log_entry(self.node, &entry, from, &done))).sum();
        shard.confirm_after_commit((count > 0).then_some(done));
        async move {
            tokio::task::yield_now().await;
            if matches!(timeout(PAGE_TIMEOUT, done_rx).await, Ok(Ok(outcome)) if outcome.is_refusal()) {
                self.shard.borrow_mut().count_store_refusals(count);
            }
        }
    }

    fn expire_gaps(&mut self) {
        let shared = self.shard.borrow().shared().clone();
        self.was_unreachable = self.was_unreachable || shared.forward.unreachable(0).contains(&self.node);
        if self.swept_at.elapsed() < shared.settings.dedup_window {
            return;
        }
        let expired =
            self.shard.borrow_no_clock().sweep_gaps(self.node, (!self.was_unreachable).then_some(self.swept_at));
        if let Some(expired) = expired {
            (self.swept_at, self.was_unreachable) = (Instant::now(), false);
            self.count_missed(expired);
        }
    }

    fn count_missed(&self, sessions: u64) {
        if sessions > 0 {
            self.shard.borrow().counters().add(Counter::LateMessagesMissed, sessions);
            tracing::warn!(
                sessions,
                "sessions that moved in a partition no longer wait for the messages of a silent node"
            );
        }
    }
}
