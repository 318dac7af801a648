//! Sends recorded messages to one receiver, as fast as it takes them. Like a search, a replay has no state on a node.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::time::wall_millis;
use brokerd_cluster::{Cluster, MemberState};
use brokerd_engine::worker::{Replayed, ReplayedMessage};
use mqtt::message::SharedMessage;
use mqtt::{Receipt, Tags};
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{
    QueryHistory, QueryHistoryGap, QueryHistorySearch, QueryReplay, QueryReplayDelivered, QueryReplayDelivery,
    QueryReplayed,
};
use store::{Body, Entry};
use tokio::time::{Instant, sleep};

use super::cursor::Cursor;
use super::scan::MAX_ROWS;
use super::{Histories, SearchError};

/// A request ends after this time, so that its caller sees progress and can cancel.
const STEP_TIME: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The receiver's node commits the messages before it answers.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// A receiver that was found.
struct Receiver {
    name: String,
    node: String,
    capacity: u32,
}

impl Histories {
    /// # Errors
    /// As for [`Self::search`], or if the receiver does not exist or is unavailable.
    pub async fn replay(self: &Arc<Self>, replay: &QueryReplay) -> Result<QueryReplayed, SearchError> {
        let QueryReplay { filter, since, until, history, to, dry_run, cursor } = replay.clone();
        let mut search = QueryHistorySearch { filter, since, until, history, cursor, ..QueryHistorySearch::default() };
        let (mut cursor, histories) = self.locate(&search).await?;
        cursor.until = cursor.until.min(wall_millis()); // the history goes on recording
        let mut receiver = self.find_receiver(&to).await?;
        let mut done = QueryReplayed { to: receiver.name.clone(), gaps: gaps(&histories, &cursor), ..<_>::default() };
        let deadline = Instant::now() + STEP_TIME;
        while cursor.remaining() > 0 && Instant::now() < deadline {
            search.limit = if dry_run { MAX_ROWS } else { receiver.capacity };
            let step = match search.limit {
                0 => self.await_capacity(&mut receiver).await,
                _ => self.replay_page((&search, &histories), &mut cursor, (&mut receiver, dry_run), &mut done).await,
            };
            match step {
                Ok(()) => {}
                // The caller must learn what was sent. Its next request gets the error again, if that lasts.
                Err(_) if done.sent + done.skipped > 0 => break,
                Err(error) => return Err(error),
            }
        }
        let recorded = histories.iter().map(|history| history.messages).sum();
        done.remaining = cursor.remaining().min(recorded);
        if cursor.remaining() > 0 {
            done.next = cursor.to_string();
        }
        Ok(done)
    }

    async fn await_capacity(&self, receiver: &mut Receiver) -> Result<(), SearchError> {
        sleep(POLL_INTERVAL).await;
        self.deliver(receiver, Vec::new(), true).await.map(drop)
    }

    /// Advances the cursor only if the receiver has accepted the page.
    async fn replay_page(
        self: &Arc<Self>,
        (search, histories): (&QueryHistorySearch, &[QueryHistory]),
        cursor: &mut Cursor,
        (receiver, dry_run): (&mut Receiver, bool),
        done: &mut QueryReplayed,
    ) -> Result<(), SearchError> {
        let mut next = cursor.clone();
        let page = self.read_page(search, &mut next, histories.to_vec(), true).await?;
        if page.rows.iter().any(|row| row.entry.is_empty()) {
            let names = Vec::from_iter(histories.iter().map(|history| &*history.name)).join("` or `");
            return Err(SearchError::Unavailable(names, "its node has another version".into()));
        }
        let (count, last_at) = (page.rows.len() as u64, page.rows.last().map_or(done.last_at, |row| row.at));
        let entries = page.rows.into_iter().map(|row| row.entry).collect();
        if let Some(sent) = self.deliver(receiver, entries, dry_run).await? {
            (*cursor, done.last_at) = (next, last_at);
            done.sent += sent;
            done.skipped += count.saturating_sub(sent);
            done.unreadable += page.unreadable;
        }
        Ok(())
    }

    /// Returns how many of the messages the receiver has got. `None` if they must be offered again.
    async fn deliver(
        &self,
        receiver: &mut Receiver,
        entries: Vec<Vec<u8>>,
        dry_run: bool,
    ) -> Result<Option<u64>, SearchError> {
        let delivery = QueryReplayDelivery { to: receiver.name.clone(), entries, dry_run };
        let answer = self.ask_receiver(&receiver.node, delivery).await?;
        receiver.capacity = answer.capacity;
        if !answer.is_found {
            *receiver = self.find_receiver(&receiver.name).await?;
        }
        Ok(answer.is_accepted.then_some(answer.sent))
    }

    async fn ask_receiver(
        &self,
        node: &str,
        delivery: QueryReplayDelivery,
    ) -> Result<QueryReplayDelivered, SearchError> {
        let name = delivery.to.clone();
        let why = match self.ask(node, Question::ReplayDelivery(delivery), DELIVERY_TIMEOUT).await {
            Ok(Some(Answer::ReplayDelivery(answer))) => return Ok(answer),
            Ok(Some(Answer::Error(why))) | Err(why) => why,
            Ok(_) => format!("`{node}` has another version"),
        };
        Err(SearchError::ReceiverUnavailable(name, why))
    }

    /// Every node knows every group, so this node is asked first.
    async fn find_receiver(&self, to: &str) -> Result<Receiver, SearchError> {
        let members = self.cluster.iter().flat_map(Cluster::members);
        let peers = members.filter(|it| !it.is_self && it.state != MemberState::Down).map(|it| it.name);
        let nodes: Vec<String> = std::iter::once(self.node.clone()).chain(peers).collect();
        for name in [to.to_owned(), format!("$bridge/{to}")] {
            let mut failure = None;
            for node in &nodes {
                match self.ask_receiver(node, QueryReplayDelivery { to: name.clone(), ..<_>::default() }).await {
                    Ok(it) if it.is_found => return Ok(Receiver { name, node: node.clone(), capacity: it.capacity }),
                    Ok(_) => {}
                    Err(error) => failure = Some(error),
                }
            }
            failure.map_or(Ok(()), Err)?;
        }
        let forms = "give a client id, the name of a bridge, or a group as `$share/GROUP/FILTER`";
        Err(SearchError::NoReceiver(format!("no session, bridge or group is called `{to:.80}`: {forms}")))
    }

    pub(super) async fn deliver_replayed(&self, delivery: &QueryReplayDelivery) -> Answer {
        let Some(messages) = delivery.entries.iter().map(|entry| decode(entry)).collect() else {
            return Answer::Error("a recorded message is unreadable".into());
        };
        Answer::ReplayDelivery(match self.workers.replay_history(&delivery.to, messages, delivery.dry_run).await {
            Replayed::NoReceiver => QueryReplayDelivered::default(),
            Replayed::NotNow => QueryReplayDelivered { is_found: true, ..<_>::default() },
            Replayed::Sent { sent, capacity } => {
                QueryReplayDelivered { is_found: true, is_accepted: true, sent, capacity }
            }
            Replayed::Failed => return Answer::Error("its store has not confirmed the messages".into()),
        })
    }
}

pub(super) fn encode(message: SharedMessage, receipt: Option<Receipt>) -> Vec<u8> {
    let tags = receipt.map_or_else(Tags::default, |receipt| Tags::Receipt(Box::new(receipt)));
    let entry =
        Entry { qos: message.qos, retain: false, tags, shared: None, expires_at: None, body: Body::Inline(message) };
    let mut bytes = Vec::new();
    store::encode_entry_as(&entry, store::legacy::Form::Typed, &mut bytes);
    bytes
}

fn decode(bytes: &[u8]) -> Option<ReplayedMessage> {
    let Entry { tags, body: Body::Inline(message), .. } = store::decode_entry(bytes).ok()? else { return None };
    Some(ReplayedMessage { message, receipt: tags.receipt() })
}

/// Without a beginning, a replay asks only for what the histories have.
fn gaps(histories: &[QueryHistory], &Cursor { since, until, .. }: &Cursor) -> Vec<QueryHistoryGap> {
    let mut gaps = Vec::new();
    for QueryHistory { name, complete_since, resumed_at, oldest_at, .. } in histories {
        let since = if since == 0 { *oldest_at } else { since };
        if since < *complete_since {
            gaps.push(QueryHistoryGap {
                history: name.clone(),
                since,
                until: until.min(*complete_since),
                only_qos0: false,
            });
        }
        if (since.max(*complete_since) + 1..=until).contains(resumed_at) {
            gaps.push(QueryHistoryGap {
                history: name.clone(),
                since: *resumed_at,
                until: *resumed_at,
                only_qos0: true,
            });
        }
    }
    gaps
}
