//! A node takes a session over. The other nodes exist only as their answers, and as a log of what this node asks of them.

mod late;
mod leaving;
mod overlap;

use brokerd_base::registry::{Boxed, Claim, Epoch, Fetch, Fetched, Grant, MovingMessage, MovingPage, Refusal};
use mqtt::message::SharedMessage;
use mqtt::packet::SubscriptionOptions;
use mqtt::session::Granted;
use mqtt::{Message, MessageId, Tags};
use parking_lot::Mutex;
use store::{Body, Entry, SessionRecord, Settings, Store};

use super::*;

type FetchHandler = Box<dyn Fn(&str, &Fetch) -> Option<Fetched> + Send + Sync>;

struct MockCluster {
    clock: Clock,
    /// The owner that the registrar names.
    owner: Mutex<Option<&'static str>>,
    names: &'static [&'static str],
    /// The nodes to which this node has no link.
    unlinked: &'static [&'static str],
    /// What a node answers.
    answers: FetchHandler,
    is_outdated: bool,
    /// Whether the registrar has granted a later claim, and could not report it.
    has_later_claim: bool,
    /// A test locks this to delay that answer.
    outdated_answer: tokio::sync::Mutex<()>,
    log: Mutex<Vec<String>>,
}

impl MockCluster {
    fn new(
        owner: Option<&'static str>,
        names: &'static [&'static str],
        answers: impl Fn(&str, &Fetch) -> Option<Fetched> + Send + Sync + 'static,
    ) -> Self {
        Self {
            clock: Clock::new(0, Duration::from_secs(60)),
            owner: Mutex::new(owner),
            names,
            unlinked: &[],
            answers: Box::new(answers),

            is_outdated: false,
            has_later_claim: false,
            outdated_answer: <_>::default(),
            log: Mutex::default(),
        }
    }

    /// How often this node has asked for something, for example `old late`.
    fn count(&self, what: &str) -> usize {
        self.log.lock().iter().filter(|said| *said == what).count()
    }

    fn answer(&self, node: &str, fetch: &Fetch) -> Boxed<'_, Option<Fetched>> {
        let what = match fetch {
            Fetch { is_drained: true, .. } => "late",
            Fetch { is_head: true, .. } => "head",
            _ => "rest",
        };
        self.log.lock().push(format!("{node} {what}"));
        Box::pin(std::future::ready((self.answers)(node, fetch)))
    }
}

impl ClusterRegistry for MockCluster {
    fn claim(&self, claim: Claim) -> Boxed<'_, Result<Grant, Refusal>> {
        let epoch = Epoch(self.clock.above(claim.known.0));
        Box::pin(std::future::ready(Ok(Grant { epoch, previous: self.owner.lock().map(str::to_owned) })))
    }
    fn release(&self, _: &Arc<str>, _: Epoch) {}
    fn collect(&self, node: String, _: Arc<str>, _: Epoch) -> Boxed<'_, ()> {
        self.log.lock().push(format!("{node} may delete"));
        Box::pin(std::future::ready(()))
    }
    fn is_outdated(&self, _: &Arc<str>, _: Epoch) -> Boxed<'_, Option<bool>> {
        self.log.lock().push("is outdated".to_owned());
        Box::pin(async {
            drop(self.outdated_answer.lock().await);
            Some(self.is_outdated)
        })
    }
    fn fetch(&self, node: String, fetch: Fetch) -> Boxed<'_, Option<Fetched>> {
        self.answer(&node, &fetch)
    }
    fn last_grant(&self, _: Arc<str>) -> Boxed<'_, Option<Epoch>> {
        Box::pin(std::future::ready(Some(Epoch(if self.has_later_claim { self.clock.above(0) } else { 0 }))))
    }
    fn hears(&self, node: &str) -> bool {
        self.names.contains(&node) && !self.unlinked.contains(&node)
    }
    fn others(&self) -> Vec<String> {
        self.names.iter().map(ToString::to_string).collect()
    }
}

/// The session of `panel` on another node, or what that node still has of it. It is subscribed to `t`.
#[derive(Clone, Default)]
struct RemoteSession {
    epoch: u64,
    watermarks: Vec<MessageId>,
    queue: Vec<SharedMessage>,
    /// Messages that come only with the request that waits for them.
    late: Vec<SharedMessage>,
}

impl RemoteSession {
    /// The session's only page.
    fn page(&self, fetch: &Fetch) -> Option<Fetched> {
        if fetch.epoch.0 <= self.epoch {
            return Some(Fetched::NotHere);
        }
        let mut page = MovingPage { is_last: true, ..MovingPage::default() };
        if fetch.is_head {
            let mut written = Vec::new();
            store::encode_session(&subscribed(&fetch.client_id), &mut written);
            (page.record, page.epoch) = (written.into(), Epoch(self.epoch));
            page.marks = self.watermarks.clone();
        }
        let late = if fetch.is_drained { &*self.late } else { &[] };
        let all = self.queue.iter().chain(late).map(|message| moving_message(message.clone()));
        page.messages = all.filter(|message| message.seq > fetch.after).collect();
        page.up_to = page.messages.last().map_or(0, |last| last.seq);
        Some(Fetched::Page(Box::new(page)))
    }
}

/// The sequence number of the message is also its number in the queue.
fn message(number: u64, text: &str) -> SharedMessage {
    message_to("t", number, text)
}

fn message_to(topic: &str, sequence: u64, text: &str) -> SharedMessage {
    let mut message = Message::new(topic, &[], text.as_bytes());
    (message.qos, message.id) = (Q1, MessageId { origin: 9, worker: 0, sequence });
    Arc::new(message)
}

fn entry(message: SharedMessage) -> Entry {
    let (tags, body) = (Tags::default(), Body::Inline(message));
    Entry { qos: Q1, retain: false, tags, shared: None, expires_at: None, body }
}

fn moving_message(message: SharedMessage) -> MovingMessage {
    let (seq, mut bytes) = (message.id.sequence, Vec::new());
    store::encode_entry(&entry(message), &mut bytes);
    MovingMessage { seq, packet_id: 0, is_released: false, entry: bytes.into(), missing: 0 }
}

/// A stored session without subscriptions.
pub(super) fn session(client_id: &str) -> SessionRecord {
    SessionRecord {
        client_id: client_id.into(),
        version: V5,
        expiry: 3600,
        detached_at: None,
        principal: None,
        ip: None,
        subscriptions: Vec::new(),
        will: None,
        next_seq: 1,
        first_serial: 0,
        serials: 0,
        details: store::SessionDetails::default(),
    }
}

fn subscribed(client_id: &str) -> SessionRecord {
    let options = SubscriptionOptions { qos: Q1, ..SubscriptionOptions::default() };
    let subscriptions = vec![Granted { filter: "t".into(), options, id: 0, serial: 1, is_suspended: false }];
    SessionRecord { subscriptions, first_serial: 1, serials: 1, ..session(client_id) }
}

/// A node whose queues hold three messages.
fn node_in_cluster(others: &Arc<MockCluster>, store: Option<Arc<Store>>) -> Node {
    Node::with_dependencies(&["persistence.queue_depth=3"], |_| Arc::new(StandaloneForward), others.clone(), store)
}

fn persistent_connect() -> Connect {
    Connect { client_id: "panel", ..Connect::persistent(V5) }
}

/// The texts that the client of the session gets on this node.
fn texts(node: &Node) -> Vec<String> {
    node.client(persistent_connect()).until_pong().iter().map(|line| text(line)).collect()
}

fn text(line: &str) -> String {
    let rest = line.strip_prefix("PUBLISH t=").unwrap_or(line);
    rest.split(' ').next().unwrap_or_default().to_owned()
}

fn run_until_idle(node: &Node) {
    (0..100).for_each(|_| node.call(node.worker_of("panel"), |_| ()));
}

/// Simulates another node that fetches a page of the session.
fn fetch_page(node: &Node, fetch: Fetch) -> Fetched {
    node.runtime.block_on(node.workers.fetch_page(fetch))
}

fn first_page_fetch(epoch: u64) -> Fetch {
    let client_id = "panel".into();
    Fetch {
        client_id,
        epoch: Epoch(epoch),
        after: 0,
        is_head: true,
        is_drained: false,
        offset: 0,
        form: <_>::default(),
    }
}
