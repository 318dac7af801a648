//! Several nodes in one process, with links that can be cut, in paused time.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod grants;
mod history;
mod holders;
mod large_requests;
mod membership;
mod storm;
mod wills;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use brokerd_base::metrics::Metrics;
use brokerd_base::registry::{Fetched, MovingPage, OwnedPage, RelayResult, WillPage};
use prost::Message;
use proto::peer::Call;
use tokio::time::Instant;

use super::*;
use crate::links::frames::MAX_BODY;
use crate::links::requests::MAX_IN_FLIGHT;

const TIMEOUT: Duration = Duration::from_millis(500);

/// The sessions of a node. A granted claim is a session at once. The last five fields are ids whose sessions do not
/// exist yet, relayed messages, ids that made a clean start on another node, the number of scans, and the number of
/// sessions that were handed over.
#[derive(Default)]
struct Sessions(
    Mutex<BTreeMap<Arc<str>, Epoch>>,
    Mutex<BTreeMap<Arc<str>, Holder>>,
    Wills,
    Mutex<BTreeSet<Arc<str>>>,
    Mutex<Vec<Bytes>>,
    Mutex<BTreeSet<Arc<str>>>,
    AtomicUsize,
    AtomicUsize,
);

/// The wills of local sessions, and the clients whose wills this node has sent for other nodes.
#[derive(Default)]
struct Wills {
    local: Mutex<BTreeMap<Arc<str>, LastWill>>,
    sent: Mutex<Vec<Arc<str>>>,
}

impl Sessions {
    fn holder(&self, id: &str) -> Holder {
        self.1.lock().get(id).copied().unwrap_or_default()
    }
}

impl LocalSessions for Sessions {
    fn superseded(&self, client_id: &Arc<str>, loss: Loss) -> Boxed<'_, ()> {
        let lost = self.0.lock().extract_if(.., |id, held| id == client_id && *held < loss.epoch).next();
        self.5.lock().extend(lost.filter(|_| loss.is_clean).map(|(id, _)| id));
        Box::pin(std::future::ready(()))
    }
    fn owned(&self, cursor: u64, limit: usize) -> Boxed<'_, OwnedPage> {
        let from = usize::try_from(cursor).unwrap();
        self.6.fetch_add(usize::from(from == 0), Ordering::Relaxed);
        let sessions = self.0.lock();
        let page: Vec<_> = sessions
            .iter()
            .skip(from)
            .take(limit)
            .map(|(id, epoch)| {
                let (client_id, holder) = (id.clone(), self.holder(id));
                Owned { client_id, epoch: *epoch, holder }
            })
            .collect();
        let next = (from + page.len() < sessions.len()).then_some(cursor + page.len() as u64);
        Box::pin(async move {
            tokio::task::yield_now().await;
            (page, next)
        })
    }
    fn wills(&self, cursor: u64, _: usize) -> Boxed<'_, WillPage> {
        let wills: Vec<_> =
            self.2.local.lock().values().skip(usize::try_from(cursor).unwrap()).take(1).cloned().collect();
        let next = wills.first().map(|_| cursor + 1);
        Box::pin(std::future::ready((wills, next)))
    }
    fn send_will(&self, will: LastWill) -> Boxed<'_, ()> {
        self.2.sent.lock().push(will.client_id);
        Box::pin(std::future::ready(()))
    }
    fn is_awaited(&self, client_id: &Arc<str>) -> Boxed<'_, bool> {
        Box::pin(std::future::ready(self.3.lock().contains(client_id)))
    }
    fn has_later(&self, client_id: &Arc<str>, epoch: Epoch) -> Boxed<'_, Option<bool>> {
        let is_later = self.0.lock().get(client_id).is_some_and(|own| *own > epoch);
        let is_arriving = is_later && self.3.lock().contains(client_id);
        Box::pin(std::future::ready((!is_arriving).then_some(is_later)))
    }
    fn relayed(&self, relayed: Relayed) -> Boxed<'_, RelayResult> {
        let is_here = self.0.lock().contains_key(&relayed.client_id);
        if is_here {
            self.4.lock().extend(relayed.entries);
        }
        Box::pin(std::future::ready(if is_here { RelayResult::Kept } else { RelayResult::NotHere }))
    }
    fn fetched(&self, fetch: Fetch) -> Boxed<'_, Fetched> {
        let epoch = self.0.lock().get(&fetch.client_id).copied();
        let page = |epoch| Fetched::Page(Box::new(MovingPage { epoch, ..MovingPage::default() }));
        Box::pin(std::future::ready(epoch.map_or(Fetched::NotHere, page)))
    }
    fn let_go(&self, _: &Arc<str>, _: Epoch) -> Boxed<'_, ()> {
        self.7.fetch_add(1, Ordering::Relaxed);
        Box::pin(std::future::ready(()))
    }
    fn owned_one(&self, client_id: &Arc<str>) -> Boxed<'_, Option<(Epoch, Holder)>> {
        let found = self.0.lock().get(client_id).map(|epoch| (*epoch, self.holder(client_id)));
        Box::pin(std::future::ready(found))
    }
}

#[derive(Default)]
struct Net {
    nodes: Mutex<BTreeMap<String, Arc<Claims>>>,
    /// Directions in which messages are lost.
    blocked: Mutex<HashSet<(String, String)>>,
    /// State of the random delays. 0 disables them.
    jitter: Mutex<u64>,
    /// Sizes of the announced pages, with their receivers.
    pages: Mutex<Vec<(String, usize)>>,
    oversized: AtomicUsize,
    /// The number of lookups that were sent.
    lookups: AtomicUsize,
    grace: Mutex<Duration>,
    /// A node whose links are known to be closed.
    unlinked: Mutex<Option<&'static str>>,
    /// The reference count of each entry tracks the open requests in that direction.
    open: Mutex<BTreeMap<(String, String), Arc<()>>>,
    max_open: AtomicUsize,
    /// How long a queue to a peer takes to drain, and how often a node has waited for that.
    drain: Mutex<Duration>,
    drains: AtomicUsize,
    /// A node that needs this long for its acknowledgements.
    lagging: Mutex<Option<(&'static str, Duration)>>,
    requests: AtomicUsize,
}

impl Net {
    fn check_size(&self, bytes: usize) -> bool {
        let fits = bytes <= MAX_BODY;
        self.oversized.fetch_add(usize::from(!fits), Ordering::Relaxed);
        fits
    }

    async fn delay(&self) {
        let state = {
            let mut jitter = self.jitter.lock();
            *jitter = next_random(*jitter);
            *jitter
        };
        if state == 0 {
            return tokio::task::yield_now().await;
        }
        tokio::time::sleep(Duration::from_micros((state >> 32) % 4_000)).await;
    }
}

const fn next_random(state: u64) -> u64 {
    let mut next = state;
    next ^= next << 13;
    next ^= next >> 7;
    next ^ (next << 17)
}

struct Links {
    net: Arc<Net>,
    from: String,
}

impl Peers for Links {
    fn strain(&self) -> Duration {
        *self.net.grace.lock()
    }

    fn is_linked(&self, node: &str) -> bool {
        *self.net.unlinked.lock() != Some(node)
    }

    fn drained(&self, node: &str) -> Boxed<'_, ()> {
        self.net.drains.fetch_add(1, Ordering::Relaxed);
        let lag = self.net.lagging.lock().filter(|(name, _)| *name == node).map(|(_, lag)| lag);
        Box::pin(tokio::time::sleep(lag.unwrap_or(*self.net.drain.lock())))
    }

    fn may_return(&self) -> bool {
        self.net.blocked.lock().iter().any(|(from, _)| *from == self.from)
    }

    fn request(&self, node: &str, call: Call, deadline: Duration) -> Boxed<'_, Result<Bytes, AskError>> {
        let to = node.to_owned();
        Box::pin(async move {
            self.net.requests.fetch_add(1, Ordering::Relaxed);
            let open = self.net.open.lock().entry((self.from.clone(), to.clone())).or_default().clone();
            self.net.max_open.fetch_max(Arc::strong_count(&open) - 1, Ordering::Relaxed);
            self.net.delay().await;
            if !self.net.check_size(call.encoded_len()) {
                return Err(AskError::TooLong(to));
            }
            match if let Call::Claims(request) = &call { &request.what } else { &None } {
                Some(request::What::Announce(page)) => self.net.pages.lock().push((to.clone(), page.owned.len())),
                Some(request::What::Lookup(_)) => drop(self.net.lookups.fetch_add(1, Ordering::Relaxed)),
                _ => {}
            }
            let target = self.net.nodes.lock().get(&to).cloned();
            let is_cut = |a: &str, b: &str| self.net.blocked.lock().contains(&(a.to_owned(), b.to_owned()));
            let answer = match target {
                Some(target) if !is_cut(&self.from, &to) => {
                    timeout(deadline, target.answer(&self.from, call)).await.ok()
                }
                _ => None,
            };
            self.net.delay().await;
            match answer
                .filter(|answer| !is_cut(&to, &self.from) && self.net.check_size(answer.as_ref().map_or(0, Bytes::len)))
            {
                Some(answer) => answer.ok_or(AskError::Declined(to)),
                None => {
                    tokio::time::sleep(deadline).await;
                    Err(AskError::Silent(to))
                }
            }
        })
    }
}

struct Node {
    claims: Arc<Claims>,
    sessions: Arc<Sessions>,
    counters: Arc<Counters>,
    clock: Arc<Clock>,
}

struct Sim {
    net: Arc<Net>,
    nodes: BTreeMap<&'static str, Node>,
}

impl Sim {
    async fn start(names: &[&'static str]) -> Self {
        let mut sim = Self { net: Arc::default(), nodes: BTreeMap::new() };
        for name in names {
            sim.add(name, Duration::ZERO);
        }
        sim.set_views(names);
        sim.settle().await;
        sim
    }

    /// Adds a node whose clock has received a stamp that is `ahead` of the wall clock.
    fn add(&mut self, name: &'static str, ahead: Duration) {
        let high_water = if ahead.is_zero() { 0 } else { wall_micros() + u64::try_from(ahead.as_micros()).unwrap() };
        // Otherwise the node would notice that its clock is ahead, because all nodes share one wall clock here.
        let skew = if ahead.is_zero() { Duration::from_secs(60) } else { Duration::MAX / 4 };
        let clock = Arc::new(Clock::new(high_water, skew));
        let counters = Metrics::default().block();
        let settings = ClaimSettings {
            node: name.to_owned(),
            claim_timeout: TIMEOUT,
            clock: clock.clone(),
            counters: counters.clone(),
            max_wills_bytes: 1 << 20,
        };
        let links = Links { net: self.net.clone(), from: name.to_owned() };
        let claims = Claims::new(settings, Arc::new(links));
        let sessions = Arc::new(Sessions::default());
        claims.serve(sessions.clone());
        self.net.nodes.lock().insert(name.to_owned(), claims.clone());
        self.nodes.insert(name, Node { claims, sessions, counters, clock });
    }

    fn kill(&mut self, name: &str) {
        self.net.nodes.lock().remove(name);
        self.nodes.remove(name);
    }

    fn set_views(&self, names: &[&str]) {
        for node in self.nodes.values() {
            node.claims.on_view(names.iter().map(ToString::to_string).collect());
        }
    }

    fn isolate(&self, name: &str) {
        for other in self.nodes.keys().filter(|other| **other != name) {
            let mut cut = self.net.blocked.lock();
            cut.insert((name.to_owned(), (*other).to_owned()));
            cut.insert(((*other).to_owned(), name.to_owned()));
        }
    }

    /// Waits until all pending work is done. Paused time advances only when nothing else can run.
    async fn settle(&self) {
        tokio::time::sleep(Duration::from_secs(15)).await;
    }

    async fn claim_with_epoch(&self, name: &str, id: &str, known: Epoch) -> Grant {
        self.claim_as(name, id, Holder::default(), known).await.unwrap()
    }

    /// A claim that needs its registrar if there is a holder.
    async fn claim_for(&self, name: &str, id: &str, holder: &str) -> Result<Grant, Refusal> {
        self.claim_as(name, id, Holder::of(holder), Epoch(0)).await
    }

    /// Claims a session of a failed node, without creating it here.
    async fn claim_orphan(&self, name: &str, id: &str, known: Epoch) -> Result<Grant, Refusal> {
        let claim = Claim {
            client_id: id.into(),
            holder: Holder::default(),
            needs_registrar: false,
            is_orphan: true,
            clean_start: false,
            session_expiry: 60,
            known,
        };
        self.nodes[name].claims.claim(claim).await
    }

    async fn claim_as(&self, name: &str, id: &str, holder: Holder, known: Epoch) -> Result<Grant, Refusal> {
        let claim = Claim {
            client_id: id.into(),
            holder,
            needs_registrar: holder != Holder::default(),
            is_orphan: false,
            clean_start: false,
            session_expiry: 60,
            known,
        };
        self.claim_session(name, claim).await
    }

    async fn claim_session(&self, name: &str, claim: Claim) -> Result<Grant, Refusal> {
        let node = &self.nodes[name];
        let (client_id, holder) = (claim.client_id.clone(), claim.holder);
        let grant = node.claims.claim(claim).await?;
        node.sessions.1.lock().insert(client_id.clone(), holder);
        node.sessions.0.lock().insert(client_id, grant.epoch);
        Ok(grant)
    }

    fn end_session(&self, name: &str, id: &str) {
        let node = &self.nodes[name];
        let client_id: Arc<str> = Arc::from(id);
        let epoch = node.sessions.0.lock().remove(&client_id).unwrap();
        node.claims.release(&client_id, epoch);
    }

    async fn claim(&self, name: &str, id: &str) -> Grant {
        self.claim_with_epoch(name, id, Epoch(0)).await
    }

    fn owners(&self, id: &str) -> Vec<(&str, Epoch)> {
        let held = |(name, node): (&&'static str, &Node)| Some((*name, *node.sessions.0.lock().get(id)?));
        self.nodes.iter().filter_map(held).collect()
    }

    fn row(&self, registrar: &str, id: &str) -> Option<OwnerInfo> {
        self.nodes[registrar].claims.engine.lock().owner_info(id)
    }

    fn is_fully_announced(&self) -> bool {
        self.nodes.values().all(|node| node.claims.engine.lock().has_all_announcements())
    }

    fn timed_out_claims(&self) -> u64 {
        self.nodes.values().map(|node| node.counters.get(Counter::ClaimsTimedOut)).sum()
    }
}

fn wall_micros() -> u64 {
    u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros()).unwrap()
}

/// An id whose registrar is `registrar` among `names`, and `next` among `then`.
fn id_with_registrars(names: &[&str], registrar: &str, then: &[&str], next: &str) -> String {
    let view = |names: &[&str]| view::View::new(names.iter().map(ToString::to_string).collect());
    let (first, second) = (view(names), view(then));
    let is_it = |id: &String| first.registrar(id) == registrar && second.registrar(id) == next;
    (0..).map(|n| format!("id-{n}")).find(is_it).unwrap()
}
