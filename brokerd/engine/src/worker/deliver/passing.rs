//! Passes the messages of a departed shared group member to other members. They stay in its stored queue until the
//! others have stored them. A crash in between causes a duplicate, never a loss.

use std::sync::Arc;

use brokerd_base::router::{ForGroup, OnDelivered, Outcome};
use mqtt::message::SharedMessage;
use mqtt::session::{Change, Granted};
use store::Sid;

use crate::worker::shard::mailbox::Mail;
use crate::worker::shard::{Entry, Shard};

/// Messages that a member has not delivered.
pub(crate) struct Left {
    pub(super) of_groups: Vec<(Arc<str>, Vec<SharedMessage>)>,
    /// Their entries in the member's stored queue.
    pub(super) gone: Vec<Change>,
}

impl Shard {
    /// Takes undelivered messages of these subscriptions from the session. `in_flight` includes unacknowledged ones.
    pub(crate) fn reclaim(
        &mut self,
        slot: u32,
        granted: impl IntoIterator<Item = Granted>,
        in_flight: bool,
    ) -> Option<Left> {
        let entry = self.sessions.at_mut(slot)?;
        let out = &mut self.out;
        let of = |granted: Granted| (granted.filter, entry.session.reclaim(granted.serial, in_flight, out));
        let of_groups = granted.into_iter().filter(Granted::is_shared).map(of).collect();
        Some(Left { of_groups, gone: out.changes.drain(..).collect() })
    }

    /// Passes messages to other members and removes them from the stored queue. If the receivers belong to this worker,
    /// both happen in one commit. Otherwise the removal waits for their confirmation. Entries are removed at once if
    /// the session moves, because its new node must not find them. The same applies if the worker stops, because it
    /// would miss the confirmation.
    pub(crate) fn pass_on(&mut self, slot: u32, left: Option<Left>) {
        let Some(Left { of_groups, gone }) = left else { return };
        // With replicas, the same commit puts them into the outbox.
        let may_wait = !self.is_stopping && !self.turn.service.is_replicated();
        let entry = self.sessions.at(slot).filter(|entry| !entry.is_departing && may_wait);
        let Some(sid) = entry.and_then(|entry| entry.sid()).filter(|_| !gone.is_empty()) else {
            self.remove(slot, gone);
            return self.give_to_others(of_groups, None);
        };
        self.passing.last += 1;
        let (parting, count) = ((sid, self.passing.last), gone.len() as u64);
        let (boxes, worker) = (self.shared.boxes.clone(), self.worker);
        let done = OnDelivered::patient(move |outcome| {
            let tell = move |shard: &mut Self| shard.passed_on(parting, count, outcome);
            boxes.of(worker).post(Mail::Ask(Box::new(tell)));
        });
        self.give_to_others(of_groups, Some(&done));
        let is_settled = Arc::strong_count(&done) == 1;
        if is_settled {
            self.remove(slot, gone);
        } else {
            self.passing.gone.insert(parting, gone);
        }
    }

    fn give_to_others(&mut self, left: Vec<(Arc<str>, Vec<SharedMessage>)>, done: Option<&Arc<OnDelivered>>) {
        for (group, messages) in left {
            let for_group = ForGroup { group, key: 0, hops: 0, floor: 0 };
            for message in messages {
                self.redispatch(&message, &for_group, done);
            }
        }
    }

    /// Other members have the messages. If some could not be stored, all count as lost, because it is unknown which
    /// ones.
    fn passed_on(&mut self, parting: (Sid, u64), count: u64, outcome: Outcome) {
        if outcome.is_refusal() {
            self.count_not_kept(count);
        }
        if let Some(gone) = self.passing.gone.remove(&parting)
            && let Some(slot) = self.sessions.find_kept(parting.0)
        {
            self.remove(slot, gone);
        }
    }

    /// Removes passed messages from the stored queue before another node resumes the session from it.
    pub(crate) fn remove_passing(&mut self, slot: u32) {
        let Some(sid) = self.sessions.at(slot).and_then(Entry::sid) else { return };
        let of_session = self.passing.gone.extract_if((sid, 0)..=(sid, u64::MAX), |_, _| true);
        let gone = of_session.flat_map(|(_, gone)| gone).collect();
        self.remove(slot, gone);
    }

    fn remove(&mut self, slot: u32, gone: Vec<Change>) {
        self.out.changes.extend(gone);
        self.note_changes(slot);
    }
}
