//! Merges the queue of a superseded session into the later session of its client, bridge or history.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::alarms::{AlarmCause, Board, Description};
use brokerd_base::boxed;
use brokerd_engine::worker::{Successor, SupersededSession};
use mqtt::MessageId;
use parking_lot::Mutex;
use platform::hash::HashSet;
use proto::peer::QueuePage;
use store::{Body, Stored, successor_id};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::{Answer, Handover, Item};

const MAX_CONCURRENT: usize = 64;
/// The pause after a pass that has left sessions behind. It doubles while none is merged.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
/// A pass that merges nothing takes at most this part of the time, however many sessions wait.
const IDLE_PASS_SHARE: u32 = 10;
const MAX_IDLE_DELAY: Duration = Duration::from_secs(60);
const ALARM_DELAY: Duration = Duration::from_secs(60);
/// A forgotten merge reads its queue again.
const MAX_OPEN_MERGES: usize = 4 * MAX_CONCURRENT;

/// The messages that each receiving session has, from one page to the next.
#[derive(Default)]
pub(super) struct OpenMerges(Mutex<VecDeque<(String, HashSet<MessageId>)>>);

impl OpenMerges {
    fn take(&self, client_id: &str) -> Option<HashSet<MessageId>> {
        let mut merges = self.0.lock();
        let place = merges.iter().position(|(other, _)| other == client_id)?;
        merges.remove(place).map(|(_, ids)| ids)
    }

    fn keep(&self, client_id: String, ids: HashSet<MessageId>) {
        let mut merges = self.0.lock();
        merges.push_front((client_id, ids));
        merges.truncate(MAX_OPEN_MERGES);
    }
}

/// How far the later session has taken a queue.
enum Transfer {
    Complete,
    /// Some messages match none of its subscriptions, or it has not answered. Or more messages may come.
    Incomplete,
    Unwanted,
}

impl Handover {
    /// Runs until it is dropped.
    pub(in crate::broker) async fn merge_superseded(self: Arc<Self>, alarms: Arc<Board>) {
        let mut unfinished = Vec::new();
        let mut delay = MIN_RETRY_DELAY;
        let mut has_open_queues = false;
        loop {
            if unfinished.is_empty() && !has_open_queues {
                self.workers.await_superseded().await;
            } else {
                let _ = timeout(delay, self.workers.await_superseded()).await;
            }
            while self.cluster.as_ref().is_some_and(|cluster| !cluster.service().is_serving()) {
                sleep(MIN_RETRY_DELAY).await;
            }
            let began = Instant::now();
            let mut sessions = self.workers.superseded_sessions().await;
            has_open_queues = sessions.iter().any(|session| !session.is_complete);
            sessions.retain(|session| session.is_complete || session.messages > 0);
            let left = self.merge_all(sessions).await;
            delay = match left == unfinished {
                true => (began.elapsed() * IDLE_PASS_SHARE).clamp(MAX_RETRY_DELAY.min(delay * 2), MAX_IDLE_DELAY),
                false => MIN_RETRY_DELAY,
            };
            unfinished = left;
            alarms.report("superseded", alarm(&self.node, &unfinished).into_iter().collect(), Instant::now());
        }
    }

    /// Returns the sorted ids of the sessions that stay.
    async fn merge_all(self: &Arc<Self>, sessions: Vec<SupersededSession>) -> Vec<Arc<str>> {
        let count = sessions.len();
        let mut unfinished = Vec::new();
        let mut running = JoinSet::new();
        for session in sessions {
            let this = self.clone();
            running.spawn(boxed(async move { this.merge(&session).await.is_none().then_some(session.client_id) }));
            if running.len() >= MAX_CONCURRENT {
                unfinished.extend(running.join_next().await.and_then(Result::ok).flatten());
            }
        }
        unfinished.extend(running.join_all().await.into_iter().flatten());
        if let ended @ 1.. = count - unfinished.len() {
            tracing::info!(ended, waiting = unfinished.len(), "offered superseded queues to their later sessions");
        }
        unfinished.sort_unstable();
        unfinished
    }

    /// `None` if the session has to stay.
    async fn merge(&self, session: &SupersededSession) -> Option<()> {
        let mut taken = Vec::new();
        let transfer = self.send_queue(session, &mut taken).await.unwrap_or(Transfer::Incomplete);
        if !matches!(transfer, Transfer::Complete) && !taken.is_empty() {
            self.workers.remove_merged(session, taken).await?;
        }
        match transfer {
            Transfer::Complete => self.workers.delete_superseded(session, false).await,
            Transfer::Unwanted => self.workers.delete_superseded(session, true).await,
            Transfer::Incomplete => None,
        }
    }

    /// Adds the sequence number of each message that the later session has stored to `taken`.
    async fn send_queue(&self, session: &SupersededSession, taken: &mut Vec<u64>) -> Option<Transfer> {
        let mut nodes = self.peers();
        nodes.push(self.node.clone());
        let mut transfer = if session.is_complete { Transfer::Complete } else { Transfer::Incomplete };
        let mut after = 0;
        loop {
            let messages = self.workers.read_queue(&session.client_id, after).await?;
            if messages.is_empty() && after == 0 && session.messages > 0 {
                return None; // an unreadable queue is not an empty one
            }
            let page = QueuePage {
                client_id: successor_id(&session.client_id)?.to_owned(),
                principal: session.principal.as_deref().map(str::to_owned),
                entries: messages.iter().map(encode).collect(),
                epoch: session.epoch,
                user_stamp: session.user_stamp,
            };
            let mut answer = self.send(nodes.last()?, Item::Queue(page.clone())).await;
            let Some(last) = messages.last() else { return Some(transfer) };
            while answer == Answer::NotTaken {
                nodes.pop();
                answer = self.send(nodes.last()?, Item::Queue(page.clone())).await;
            }
            let kept = match answer {
                Answer::NotTaken => return None,
                Answer::Unwanted => return Some(Transfer::Unwanted),
                Answer::Taken => Vec::new(),
                Answer::TakenExcept(places) => {
                    transfer = Transfer::Incomplete;
                    places
                }
            };
            let others = (0..).zip(&messages).filter(|(place, _)| kept.binary_search(place).is_err());
            taken.extend(others.map(|(_, stored)| stored.seq));
            after = last.seq;
        }
    }

    pub(super) async fn receive_queue(&self, page: QueuePage, clock_offset: i64) -> Option<Answer> {
        let QueuePage { client_id, principal, entries, epoch, user_stamp } = page;
        let principal = principal.map(String::into_boxed_str);
        let known = self.merges.take(&client_id);
        if entries.is_empty() {
            return Some(Answer::Taken);
        }
        match self.workers.find_successor(&client_id, principal.clone(), user_stamp, epoch).await {
            Successor::Present => {}
            Successor::Unrelated => return Some(Answer::Unwanted),
            _ => return None,
        }
        let known = match known {
            Some(known) => known,
            None => self.workers.queued_message_ids(&client_id).await?,
        };
        let decoded = (0..).zip(&entries).map(|(place, entry)| decode(entry, place, clock_offset));
        let mut messages = decoded.collect::<Option<Vec<_>>>()?;
        messages.retain(|stored| !known.contains(&stored.message.id));
        let unmatched = self.workers.merge_into(&client_id, principal, messages).await?;
        self.merges.keep(client_id, known);
        Some(if unmatched.is_empty() { Answer::Taken } else { Answer::TakenExcept(unmatched) })
    }
}

fn encode(stored: &Stored) -> bytes::Bytes {
    let mut bytes = Vec::new();
    store::encode_entry(&stored.entry, &mut bytes);
    bytes.into()
}

fn decode(bytes: &[u8], seq: u64, clock_offset: i64) -> Option<Stored> {
    let mut entry = store::decode_entry(bytes).ok()?;
    entry.expires_at = entry.expires_at.map(|at| at.saturating_add_signed(clock_offset));
    let Body::Inline(message) = entry.body.clone() else { return None };
    Some(Stored { seq, entry, message })
}

fn alarm(node: &str, unfinished: &[Arc<str>]) -> Option<AlarmCause> {
    let example = unfinished.first()?;
    let what = Description::new(
        format!(
            "{} superseded sessions have messages that no later session has taken, such as {example:?}",
            unfinished.len()
        ),
        "Wait until their clients subscribe again. Start all nodes, upgrade them, and free their disks. \
         To give such messages up, run `brokerctl sessions delete ID`.",
    );
    Some(AlarmCause::warning("merge_pending", node, what, "brokerctl sessions list").after(ALARM_DELAY))
}
