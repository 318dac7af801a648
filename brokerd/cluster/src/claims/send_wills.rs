//! Wills between nodes. Each node replicates its clients' wills to an executor, which publishes them once if the node
//! fails. The workers check whether the will's user may publish it.

use std::sync::{Arc, Weak};
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{ClusterRegistry, Epoch, LastWill, Loss, Owned, client_of, event_id, event_order};
use mqtt::MessageId;
use platform::hash::HashMap;
use proto::claims::{Entrust, reply, request};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Claims;
use super::scan::WILL_PAGE_BYTES;
use super::view::View;
use super::wills::{OrphanedWill, Source};
use super::wire::{decode_will, encode_will, id_pages, owned_from_wire, owned_to_wire};

/// Larger wills stay on their own node. A will must fit into one request, with a mountpoint and a login.
pub(super) const MAX_WILL_BYTES: usize = 4 << 20;
/// A larger will gets a request of its own, so that its refusal leaves the others alone.
const MAX_SHARED_WILL_BYTES: usize = 256 << 10;
/// How long a due will waits until all nodes have announced their sessions. One of them may have the client.
pub(super) const SYNC_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a CONNECT waits for a silent node to store its will. That node gets the will later.
const CONNECT_WAIT: Duration = Duration::from_millis(250);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often to repeat a withdrawal that was not confirmed, once a second.
const RETRIES: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Counts only the message, as the receiver does.
fn message_bytes(last: &LastWill) -> usize {
    last.will.message.heap_size() - mqtt::Message::OVERHEAD
}

pub(super) fn is_small_enough(last: &LastWill) -> bool {
    message_bytes(last) <= MAX_WILL_BYTES
}

impl Claims {
    fn wills_request(&self, wills: &[LastWill], withdrawn: Vec<Owned>) -> request::What {
        let wills = wills.iter().map(encode_will).collect();
        let instance = self.engine.lock().instance;
        let withdrawn = owned_to_wire(withdrawn);
        request::What::Entrust(Entrust { wills, withdrawn, instance, withdraws_all: false })
    }

    /// Sends wills to the nodes that must hold them. A silent node gets them later, with an announcement.
    pub(super) async fn replicate_wills(self: Arc<Self>, wills: Vec<LastWill>) {
        let view = self.engine.lock().view();
        let mut pages = HashMap::<&str, (Vec<LastWill>, usize)>::default();
        for will in wills {
            let Some(executor) = view.will_sender(&self.node, &will.client_id) else { return };
            if !is_small_enough(&will) {
                self.increment_metric(Counter::WillsRefused);
                continue;
            }
            let (page, bytes) = pages.entry(executor).or_default();
            *bytes += will.size();
            page.push(will);
            if *bytes >= WILL_PAGE_BYTES {
                *bytes = 0;
                self.replicate_page(executor, &std::mem::take(page)).await;
            }
        }
        for (executor, (page, _)) in pages.into_iter().filter(|(_, (page, _))| !page.is_empty()) {
            self.replicate_page(executor, &page).await;
        }
    }

    async fn replicate_page(self: &Arc<Self>, executor: &str, page: &[LastWill]) {
        let wait = if self.peers.is_silent(executor) { self.timeout().min(CONNECT_WAIT) } else { self.timeout() };
        self.replicate_to(executor, page, Instant::now() + wait).await;
    }

    /// Returns false if the node did not answer. A new announcement then repeats everything.
    pub(super) async fn replicate_to(self: &Arc<Self>, executor: &str, wills: &[LastWill], until: Instant) -> bool {
        let may_share = |will: &LastWill| message_bytes(will) <= MAX_SHARED_WILL_BYTES;
        for together in wills.chunk_by(|one, next| may_share(one) && may_share(next)) {
            match self.call_raw(executor, self.wills_request(together, Vec::new()), until).await {
                None => {
                    self.announce_again(executor);
                    return false;
                }
                Some(reply::What::Refused(_)) if !together.iter().all(may_share) => {
                    self.increment_metric(Counter::WillsRefused);
                }
                Some(_) => {}
            }
        }
        true
    }

    pub(super) async fn withdraw_wills_from(self: &Arc<Self>, executor: &str, mut withdrawn: Vec<Owned>) {
        self.withdraw_pages(executor, &mut withdrawn).await;
        if withdrawn.is_empty() {
            return;
        }
        self.withdraw_from_next_executors(executor, &withdrawn).await;
        let Ok(permit) = self.background.clone().try_acquire_owned() else {
            if let Some(count) = self.withdrawal_log.record() {
                tracing::warn!(count, node = executor, "too many withdrawn wills to report");
            }
            return;
        };
        let (claims, executor) = (Arc::downgrade(self), executor.to_owned());
        self.runtime.spawn(brokerd_base::boxed(async move {
            let _permit = permit;
            for _ in 0..RETRIES {
                sleep(RETRY_DELAY).await;
                let Some(claims) = claims.upgrade() else { return };
                if !claims.engine.lock().view().contains(&executor) {
                    return;
                }
                claims.withdraw_pages(&executor, &mut withdrawn).await;
                if withdrawn.is_empty() {
                    return;
                }
            }
        }));
    }

    /// An executor that does not answer may have handed its wills over.
    async fn withdraw_from_next_executors(&self, executor: &str, withdrawn: &[Owned]) {
        let linked = self.others().into_iter().filter(|name| name != executor && self.peers.is_linked(name));
        let nodes = View::new(linked.collect());
        let mut parts = HashMap::<&str, Vec<Owned>>::default();
        for owned in withdrawn {
            if let Some(next) = nodes.will_sender(&self.node, &owned.client_id) {
                parts.entry(next).or_default().push(owned.clone());
            }
        }
        for (next, mut part) in parts {
            self.withdraw_pages(next, &mut part).await;
        }
    }

    /// Leaves the unconfirmed entries in `withdrawn`.
    async fn withdraw_pages(&self, executor: &str, withdrawn: &mut Vec<Owned>) {
        let mut told = 0;
        for page in id_pages(withdrawn) {
            let what = self.wills_request(&[], page.to_vec());
            if self.call_raw(executor, what, Instant::now() + self.timeout()).await.is_none() {
                break;
            }
            told += page.len();
        }
        withdrawn.drain(..told);
    }

    /// Withdraws all wills of this node before it leaves, because its clients stay connected to it. The wills that it
    /// holds for others stay in the cluster.
    pub async fn take_wills_along(&self) {
        self.hand_over_wills().await;
        self.withdraw_all_wills().await;
    }

    /// Tells every node, so it also reaches the copies that a departing executor has made.
    pub(crate) async fn withdraw_all_wills(&self) {
        let Some(this) = self.this.upgrade() else { return };
        let until = Instant::now() + self.timeout();
        let mut requests = JoinSet::new();
        for other in self.others() {
            let claims = this.clone();
            let all = request::What::Entrust(Entrust { withdraws_all: true, ..Entrust::default() });
            requests.spawn(brokerd_base::boxed(async move {
                let _ = claims.call_raw(&other, all, until).await; // a silent node may send them
            }));
        }
        requests.join_all().await;
    }

    /// Makes the wills of a fenced node due before its round ends. Only this node has them, and it may fail during the
    /// import.
    pub(crate) fn send_wills_of(&self, node: &str) {
        self.engine.lock().wills.on_owner_lost(node);
        self.wills_changed.notify_one();
    }

    /// This node's membership ends. Live owners give their wills to other nodes, but only this one has the due wills.
    pub(crate) fn keep_only_due_wills(&self) {
        self.engine.lock().wills.keep_only_due();
    }

    /// Drops the wills held for other nodes after this node has left. Their own cluster sends them.
    pub(crate) fn forget_wills(&self) {
        let mut engine = self.engine.lock();
        engine.wills.clear();
        engine.is_departing = false;
    }

    pub(super) async fn apply_will_changes(&self, owner: &str, entrust: Entrust, source: Source) -> Result<(), String> {
        let Entrust { wills, withdrawn, instance, withdraws_all } = entrust;
        let wills = wills.into_iter().map(decode_will).collect::<Result<Vec<LastWill>, String>>()?;
        let mut refused = 0;
        let mut replaced = Vec::new();
        {
            let mut engine = self.engine.lock();
            if withdraws_all {
                engine.wills.withdraw_all(owner);
            }
            for Owned { client_id, epoch, .. } in owned_from_wire(withdrawn) {
                engine.wills.withdraw(owner, &client_id, epoch);
            }
            for will in wills {
                if source == Source::Owner {
                    replaced.extend(engine.wills.take_of_earlier_start(owner, instance, &will));
                }
                refused += u64::from(!engine.wills.insert(owner, instance, will, source));
            }
        }
        self.send_for_connect(replaced).await;
        if refused > 0 {
            self.counters.lock().add(Counter::WillsRefused, refused);
        }
        if source == Source::FailedOwner {
            self.wills_changed.notify_one();
        }
        // The departing executor may have the only copy, and tries the next node.
        if refused > 0 && source != Source::Owner {
            return Err("`cluster.max_wills_bytes` is reached".to_owned());
        }
        Ok(())
    }

    /// Whether this node has not seen the will before. Counts repeated ones. An event about a client must belong to its
    /// latest connection.
    pub(super) fn is_new_will(&self, id: MessageId) -> bool {
        if let Some(order) = event_order(id) {
            return self.is_latest_event(id.origin, order);
        }
        let is_first = {
            let mut seen = self.seen_wills.lock();
            let is_first = seen.get(&id).is_none();
            if is_first {
                seen.note(id, ());
            }
            is_first
        };
        if !is_first {
            self.increment_metric(Counter::DroppedRepeated);
        }
        is_first
    }

    fn is_latest_event(&self, client: u64, event: (Epoch, bool)) -> bool {
        let mut seen = self.seen_events.lock();
        // Another node may have reported the disconnect by mistake. Further events of the connection correct that.
        let is_late = |last: &(Epoch, bool)| event.0 < last.0 || event == *last && event.1;
        let is_latest = !seen.get(&client).is_some_and(is_late);
        if is_latest {
            seen.note(client, event);
        } else {
            self.increment_metric(Counter::LateEvents);
        }
        is_latest
    }

    /// Sends wills from a client's connections to failed or silent nodes, before the client is admitted. Otherwise they
    /// would overtake its next messages. Wills that still wait for their delay are void, unless the session ends.
    pub(super) async fn send_wills_before_connect(&self, client_id: &Arc<str>, loss: Loss, is_owner_silent: bool) {
        let due = self.engine.lock().wills.take_for_client(client_id, loss, is_owner_silent);
        self.send_for_connect(due).await;
    }

    async fn send_for_connect(&self, due: Vec<LastWill>) {
        let Some(owners) = self.local_sessions().filter(|_| !due.is_empty()) else { return };
        for will in due {
            self.increment_metric(Counter::WillsSent);
            let _ = timeout(CONNECT_WAIT, owners.send_will(will)).await; // do not wait for slow workers
        }
    }

    async fn has_returned(&self, will: &LastWill) -> bool {
        let client_id: Arc<str> = client_of(&will.client_id).into();
        let is_event = will.event_of().is_some();
        let origin = event_id(&client_id, will.epoch, None).origin;
        if self.seen_events.lock().get(&origin).is_some_and(|(epoch, _)| is_event && *epoch > will.epoch) {
            return true;
        }
        match self.later_owner(&client_id, will.epoch).await {
            // An adoption or a drain raises the epoch too. A will moves with its session then, but an event does not.
            Some(owner) if is_event => self.is_connected_to(&owner, &client_id).await,
            owner => owner.is_some(),
        }
    }

    /// A node that has joined during the delay may be the client's registrar now.
    async fn later_owner(&self, client_id: &Arc<str>, since: Epoch) -> Option<String> {
        if self.engine.lock().view().registrar(client_id) != self.node
            && let Some((owner, epoch)) = self.owner_of(client_id, Instant::now() + self.timeout()).await
            && epoch > since
        {
            return Some(owner);
        }
        let (found, _) = self.find_owner(client_id.clone()).await;
        (found.epoch > since).then_some(found.owner)
    }

    async fn publish_orphaned_will(self: &Arc<Self>, orphan: OrphanedWill) {
        let OrphanedWill { will, owner, can_be_cancelled, .. } = orphan;
        if can_be_cancelled && self.has_returned(&will).await {
            return self.increment_metric(Counter::WillsCancelled);
        }
        tracing::debug!(
            client = &*will.client_id,
            node = &*owner,
            "sending the will of a client whose node has failed"
        );
        if let Some(owners) = self.local_sessions() {
            self.increment_metric(Counter::WillsSent);
            owners.send_will(will).await;
        }
    }
}

/// Sends wills when they are due, until the `Claims` is dropped. `news` signals that an earlier will may be due.
pub(super) async fn run(claims: Weak<Claims>, news: Arc<Notify>) {
    loop {
        let next = claims.upgrade().map(|claims| claims.engine.lock().wills.next_due());
        let Some(next) = next else { return };
        let Some(at) = next else {
            news.notified().await;
            continue;
        };
        if at > Instant::now() {
            tokio::select! {
                biased;
                () = sleep_until(at) => {}
                () = news.notified() => {}
            }
            continue;
        }
        let Some(claims) = claims.upgrade() else { return };
        if !claims.is_in_sync() && at.elapsed() < SYNC_TIMEOUT {
            drop(claims);
            sleep(POLL_INTERVAL).await;
            continue;
        }
        let due = claims.engine.lock().wills.take_due();
        if let Some(orphan) = due {
            claims.publish_orphaned_will(orphan).await;
        }
    }
}
