//! Publishes the wills of this worker's clients exactly once, and entrusts them to another node in case this one fails.
//! The session or the other node decides when a will is due.

use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::{Identity, Principal};
use brokerd_base::registry::{Epoch, LastWill, WillPage, delayed_id, is_will, kept_will_id, will_id};
use mqtt::session::{Negotiated, Will};
use mqtt::{Message, MessageId};
use store::{Op, State, Store};
use tokio::sync::oneshot;

use super::undecided;
use super::with_rules::Sender;
use crate::worker::journal::records;
use crate::worker::shard::mailbox::{Boxes, Mail};
use crate::worker::shard::turn::Waiting;
use crate::worker::shard::undecided::{Kind, Publication};
use crate::worker::shard::workers::Workers;
use crate::worker::shard::{Entry, Shard};

fn last_will(client_id: &Arc<str>, identity: &Identity, epoch: Epoch, will: &Will, session_expiry: u32) -> LastWill {
    let user = match &identity.principal {
        Principal::Anonymous => None,
        Principal::User(name) => Some(name.as_ref().into()),
    };
    let (client_id, will) = (client_id.clone(), will.clone());
    LastWill { client_id, epoch, user, ip: identity.ip(), will, session_expiry, due_in: None }
}

/// Gives the second copy of a will to the sessions that have just failed over. A failing node may have sent the first one
/// here, although its replica never got it.
pub(crate) fn repeat_for_recovered(boxes: &Boxes, will: &mqtt::message::SharedMessage) {
    for mailbox in boxes.iter().filter(|_| is_will(will.id)) {
        let will = will.clone();
        mailbox.post(Mail::Ask(Box::new(move |shard: &mut Shard| {
            shard.begin_turn();
            let mut matches = brokerd_base::router::Matches::default();
            shard.shared.index.matches(will.topic(), &mut matches);
            let is_recent = |slot| shard.sessions.handle(slot).is_some_and(|it| shard.recovered.is_recent(it));
            matches.local.retain(|one| one.worker == shard.worker && is_recent(one.session));
            matches.local.sort_unstable_by_key(|one| (one.session, one.serial));
            shard.deliver_here(&will, &matches.local, None, true);
        })));
    }
}

impl Shard {
    /// The will that another node should hold for this CONNECT. For a session in a shared or replicated store there is none, because
    /// the node that adopts the session also publishes its will.
    pub(crate) fn to_entrust(&self, negotiated: &Negotiated, identity: &Identity, epoch: Epoch) -> Option<LastWill> {
        let will = negotiated.will.as_ref()?;
        let is_adopted = self.wills_move_with_sessions() && negotiated.session_expiry > 0;
        (!is_adopted).then(|| last_will(&negotiated.client_id, identity, epoch, will, negotiated.session_expiry))
    }

    /// Stores the will of a session that ends with its connection, if no other node could publish it. It is stored as a
    /// delayed message, due when the next process starts. The client may connect even if the store has failed.
    pub(crate) fn keep_will(&mut self, slot: u32) {
        let is_up = |store: &Arc<Store>| !matches!(store.state(), State::Down(_));
        let has_store = self.shared.store.as_ref().is_some_and(is_up) && self.store_trouble().is_none();
        if !has_store || !self.turn.service.is_serving() || !self.shared.elsewhere.is_alone() {
            return;
        }
        let Some(entry) = self.sessions.at(slot).filter(|entry| entry.sid().is_none()) else { return };
        let Some(will) = entry.session.will() else { return };
        let now = self.shared.clock().wall;
        let kept = store::Delayed {
            id: kept_will_id(&self.shared.node, entry.will_epoch),
            due: now,
            message: Arc::new(will.message.clone()),
            expires_at: will.expiry.map(|seconds| now.saturating_add(u64::from(seconds) * 1000)),
            client_id: (&**entry.session.client_id()).into(),
            principal: records::principal(&entry.identity),
            ip: records::ip(&entry.identity),
        };
        self.note(Op::PutDelayed(Box::new(kept)));
    }

    pub(super) const fn wills_move_with_sessions(&self) -> bool {
        self.journal.moves.is_store_shared || self.turn.service.is_replicated()
    }

    fn entrusted(&self, entry: &Entry) -> Option<LastWill> {
        let session = &entry.session;
        let is_adopted = self.wills_move_with_sessions() && entry.sid().is_some();
        let will = session.will().filter(|_| !is_adopted && !entry.is_departing)?;
        let mut last = last_will(session.client_id(), &entry.identity, entry.will_epoch, will, session.expiry());
        if session.connection().is_none() {
            let left = session.next_timeout().map(|at| at.since(self.shared.now()));
            last.due_in = left.map(Duration::from_millis);
        }
        Some(last)
    }

    pub(crate) fn will_waits(&self, slot: u32) {
        if let Some(last) = self.sessions.at(slot).and_then(|entry| self.entrusted(entry)) {
            self.shared.elsewhere.will_waits(last);
        }
    }

    /// Deletes a session's will, or leaves it to another node.
    pub(crate) fn delete_will(&mut self, slot: u32) {
        let Some(entry) = self.sessions.at_mut(slot).filter(|entry| entry.session.will().is_some()) else {
            return;
        };
        entry.session.cancel_will();
        let (client_id, epoch) = (entry.session.client_id().clone(), entry.will_epoch);
        self.withdraw_will(&client_id, epoch);
    }

    pub(crate) fn withdraw_will(&mut self, client_id: &Arc<str>, epoch: Epoch) {
        self.shared.elsewhere.withdraw(client_id, epoch);
        self.forget_delayed(kept_will_id(&self.shared.node, epoch));
    }

    /// Forgets stored wills whose delivery is in progress. The node stops, and receivers get them before it ends.
    pub(crate) fn forget_wills_under_way(&mut self) {
        let under_way = self.turn.waiting.values().filter_map(|one| match one {
            Waiting::Released { id, .. } if is_will(*id) => Some(*id),
            _ => None,
        });
        let wills: Vec<MessageId> = under_way.collect();
        wills.into_iter().for_each(|id| self.forget_delayed(id));
    }

    /// Publishes the will of a lost connection. If this node is not in sync with all others, it may have been
    /// suspended. Its client may then have reconnected elsewhere, so a node without replicas asks first. With replicas,
    /// another node has sent the will in that case, and receivers drop this copy.
    pub(crate) fn send_own_will(
        &mut self,
        client_id: &Arc<str>,
        identity: &Identity,
        epoch: Epoch,
        will: Message,
        is_stored: bool,
    ) {
        if self.is_stopping || self.turn.service.is_replicated() || !self.shared.forward.may_have_been_away() {
            return self.send_will(client_id, identity, epoch, will, is_stored);
        }
        self.decide_will(client_id, false); // the will of an earlier connection is void by now
        let id = kept_will_id(&self.shared.node, epoch);
        self.claims.wills.sent(id, client_id);
        self.claims.wills.doubted.insert(client_id.clone(), (identity.clone(), epoch, will));
        let (elsewhere, boxes, worker) = (self.shared.elsewhere.clone(), self.shared.boxes.clone(), self.worker);
        let client_id = client_id.clone();
        drop(self.runtime.spawn(brokerd_base::boxed(async move {
            let is_back = elsewhere.is_back(&client_id, epoch).await;
            let decide = move |shard: &mut Self| {
                shard.begin_turn();
                shard.decide_will(&client_id, !is_back);
            };
            boxes.of(worker).post(Mail::Ask(Box::new(decide)));
        })));
    }

    /// Publishes or withdraws a will after other nodes were asked about its client.
    pub(crate) fn decide_will(&mut self, client_id: &str, is_due: bool) {
        let Some((client_id, (identity, epoch, will))) = self.claims.wills.doubted.remove_entry(client_id) else {
            return;
        };
        if is_due {
            self.send_will(&client_id, &identity, epoch, will, false);
        } else {
            self.withdraw_will(&client_id, epoch);
        }
    }

    /// Publishes a client's will, unless another node has done so or the client has lost the right to.
    pub(crate) fn send_will(
        &mut self,
        client_id: &Arc<str>,
        identity: &Identity,
        epoch: Epoch,
        mut will: Message,
        is_stored: bool,
    ) {
        let identity = self.rules.detach_login(identity, &mut will);
        if !undecided::must_wait(self, client_id, &identity, &will, false) {
            return self.publish_will(client_id, &identity, epoch, will, is_stored);
        }
        let kind = Kind::Will { epoch, is_stored, is_outdated: false };
        undecided::postpone(self, client_id, Publication { kind, message: will, identity, since: self.turn.now });
    }

    pub(super) fn publish_will(
        &mut self,
        client_id: &Arc<str>,
        identity: &Identity,
        epoch: Epoch,
        mut will: Message,
        is_stored: bool,
    ) {
        let (is_replicated, id) = (self.turn.service.is_replicated(), kept_will_id(&self.shared.node, epoch));
        // No other node sends the will of a replicated session. So it is a delayed message that is due now.
        will.id =
            if is_stored && is_replicated { delayed_id(&self.shared.node, epoch.0) } else { will_id(client_id, epoch) };
        self.publish_once(id, client_id, identity, will);
        // With replicas, the other node keeps a will until all receivers have it.
        let is_under_way = self.claims.wills.client_of(id).is_some() || !self.turn.may_route;
        if !(is_replicated && (is_stored || is_under_way)) {
            self.shared.elsewhere.withdraw(client_id, epoch);
        }
    }
}

impl Workers {
    pub(crate) async fn wills_page(&self, cursor: u64, limit: usize) -> WillPage {
        let worker = u16::try_from(cursor >> 32).unwrap_or(u16::MAX);
        let place = u32::try_from(cursor & u64::from(u32::MAX)).unwrap_or(u32::MAX);
        if usize::from(worker) >= self.boxes.iter().len() {
            return (Vec::new(), None);
        }
        let question = move |shard: &mut Shard| {
            let mut wills = Vec::new();
            let next = shard.sessions.walk(place, limit, |slot, entry| {
                wills.extend(shard.entrusted(entry).into_iter().chain(shard.event_to_entrust(slot, entry)));
            });
            (wills, next)
        };
        let (wills, next) = self.ask(worker, question).await.unwrap_or_default();
        let next = next.map_or((u64::from(worker) + 1) << 32, |place| u64::from(worker) << 32 | u64::from(place));
        (wills, Some(next))
    }

    pub(crate) async fn send_will_of(&self, last: LastWill) {
        if let Some(client) = last.event_of() {
            return self.send_event_of(client.to_owned(), last).await;
        }
        let principal = last.user.map_or(Principal::Anonymous, |name| Principal::User((&*name).into()));
        let (client_id, epoch, identity) = (last.client_id, last.epoch, Identity::new(principal, last.ip));
        let (worker, will) = (self.boxes.worker_of(&client_id), last.will);
        let (done, is_done) = oneshot::channel();
        let send = move |shard: &mut Shard| {
            shard.begin_turn();
            let mut message = will.publish(shard.turn.now);
            message.id = will_id(&client_id, epoch);
            let identity = shard.rules.detach_login(&identity, &mut message);
            if !shard.complete_broadcast(&message) {
                shard.send_will(&client_id, &identity, epoch, message, false);
            } else if let Some(ruled) =
                shard.run_rules(&message, message.topic(), Sender::Absent(&client_id, &identity))
            {
                // The will has arrived here, but its outputs may not have left its node.
                shard.route_outputs_alone(*ruled, None);
            }
            shard.claims.wills.hold(&client_id, &Arc::new(done));
        };
        self.boxes.of(worker).post(Mail::Ask(Box::new(send)));
        let _ = is_done.await; // the sender is dropped when the will is delivered, or when the worker ends
    }
}
