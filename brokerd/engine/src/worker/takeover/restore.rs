//! Restores a worker's stored sessions, without message bodies, and their subscriptions before clients connect.

use std::sync::Arc;

use brokerd_access::auth::Identity;
use brokerd_base::metrics::Metric;
use brokerd_base::registry::{Epoch, is_will, kept_will_id};
use brokerd_base::time::{Reading, wall_millis};
use mqtt::Version;
use mqtt::session::{Kept, KeptMessage, Session, Stage, Will};
use store::{Op, SessionHead, Sid, UnixMillis, Waiting};

use crate::worker::deliver::{after_crash, redistribute};
use crate::worker::journal::records;
use crate::worker::sessions::entry::Stay;
use crate::worker::sessions::history::History;
use crate::worker::shard::Shard;
use crate::worker::shard::delayed::Held;
use crate::worker::shard::mailbox::Mail;
use crate::worker::shard::workers::Workers;

#[derive(Debug, Default)]
pub struct Restored {
    pub sessions: Vec<SessionHead>,
    pub delayed: Vec<store::Delayed>,
}

impl Shard {
    pub(crate) fn restore(&mut self, restored: Restored) {
        self.begin_turn();
        if self.ruling.has_events || self.wakeup.is_importing {
            self.wakeup.interrupted.extend(after_crash::connected_before(&restored.sessions));
        }
        for head in restored.sessions {
            let Some((slot, _)) = self.restore_session(head, Stay::Settled) else { continue };
            self.hold_exclusives(slot);
            if self.journal.moves.is_store_shared {
                self.start_duplicate_filter(slot);
            }
        }
        restored.delayed.into_iter().for_each(|kept| self.restore_delayed(kept));
        self.flush();
    }

    /// Restores a session with its subscriptions and timers. Returns its slot and the version of its routes.
    pub(crate) fn restore_session(&mut self, head: SessionHead, stay: Stay) -> Option<(u32, u64)> {
        let record = head.record?; // without a record, the session was never confirmed to its client
        let clock = self.shared.clock();
        let client_id: Arc<str> = (*head.client_id).into();
        if self.sessions.find(&client_id).is_some() {
            return None; // after an import, the client may already have a new session
        }
        let (was_connected, detached_at) = (record.detached_at.is_none(), record.detached_at.unwrap_or(clock.wall));
        let (identity, kept) = records::kept(record, clock);
        let messages = head.queue.into_iter().map(|waiting| message(waiting, clock));
        let session = Session::restore(client_id, kept, head.received, messages, clock.now);
        self.counters.inc(Metric::SessionRestored);
        let (slot, version) = self.settle_in(session, identity, Some(head.sid), (Epoch(head.epoch), stay), detached_at);
        if was_connected || stay != Stay::Loaded {
            self.save(slot); // the store may still show it as connected
        }
        Some((slot, version))
    }

    /// Inserts an offline session, and adds its subscriptions and timers. Returns its slot and the version of its
    /// routes.
    pub(crate) fn settle_in(
        &mut self,
        mut session: Session,
        identity: Identity,
        sid: Option<Sid>,
        (epoch, stay): (Epoch, Stay),
        detached_at: UnixMillis,
    ) -> (u32, u64) {
        // A crash may lie several restarts or moves back, and no record shows it.
        session.skip_packet_ids(platform::random() as u16);
        let gone_for = self.shared.clock().wall.saturating_sub(detached_at);
        let slot = self.insert(session, identity, History::new(0, wall_millis().saturating_sub(gone_for)));
        if let Some(entry) = self.sessions.at_mut(slot) {
            (entry.epoch, entry.will_epoch, entry.stay) = (epoch, epoch, stay);
        }
        self.sessions.set_sid(slot, sid);
        self.offline.add();
        let version = self.index_all(slot);
        self.arm(slot);
        (slot, version)
    }

    fn index_all(&mut self, slot: u32) -> u64 {
        let entry = self.sessions.at(slot);
        let granted: Vec<_> = entry.map(|entry| entry.session.subscriptions().cloned().collect()).unwrap_or_default();
        let version = granted.iter().map(|granted| self.index(slot, granted)).max();
        self.members_away(slot);
        redistribute::note_member(self, slot, self.shared.store.is_some());
        version.unwrap_or(0)
    }

    pub(super) fn restore_delayed(&mut self, kept: store::Delayed) {
        if !self.delayed.taken_up.insert(kept.id) {
            return;
        }
        if is_will(kept.id) {
            return self.restore_will(kept);
        }
        let clock = self.shared.clock();
        let mut message = Arc::unwrap_or_clone(kept.message);
        message.expires_at = kept.expires_at.map(|at| clock.to_time(at));
        let identity = self.rules.detach_login(&records::identity(kept.principal, kept.ip), &mut message);
        self.shared.delayed.take_over(message.heap_size());
        self.delayed.last_number += 1;
        let (at, number) = (clock.to_time(kept.due), self.delayed.last_number);
        message.id = kept.id;
        self.delayed.heap.push(Held {
            at,
            number,
            message,
            client_id: (*kept.client_id).into(),
            identity,
            is_allowed: false,
        });
    }

    /// Restores a stored will as a session that has already ended, so that its timer publishes the will.
    fn restore_will(&mut self, kept: store::Delayed) {
        let (client_id, epoch) = (Arc::<str>::from(&*kept.client_id), Epoch(kept.id.sequence));
        let own = kept_will_id(&self.shared.node, epoch);
        if self.sessions.find(&client_id).is_some() {
            return self.note(Op::DropDelayed(kept.id)); // its client has reconnected
        }
        if kept.id != own {
            self.note(Op::PutDelayed(Box::new(store::Delayed { id: own, ..kept.clone() })));
            self.note(Op::DropDelayed(kept.id));
        }
        let clock = self.shared.clock();
        let expiry = kept.expires_at.and_then(|at| u32::try_from(at.saturating_sub(kept.due) / 1000).ok());
        let session = Kept {
            version: Version::V5,
            expiry: 0,
            detached_at: Some(clock.now),
            will: Some(Will { message: Arc::unwrap_or_clone(kept.message), delay: 0, expiry }),
            subscriptions: Vec::new(),
            first_serial: 1,
            serials: 0,
            last_seq: 0,
        };
        let session = Session::restore(client_id, session, [], [], clock.now);
        self.settle_in(session, records::identity(kept.principal, kept.ip), None, (epoch, Stay::Settled), clock.wall);
    }
}

fn message(waiting: Waiting, clock: Reading) -> KeptMessage {
    let stage = match waiting.packet_id {
        None => Stage::Queued,
        Some(id) if waiting.is_released => Stage::Released(id),
        Some(id) => Stage::Sent(id),
    };
    let expires_at = waiting.expires_at.map(|at| clock.to_time(at));
    KeptMessage { seq: waiting.seq, qos: waiting.qos, size: waiting.size as usize, expires_at, stage }
}

impl Workers {
    pub fn adopt_delayed(&self, kept: store::Delayed) {
        let worker = self.boxes.worker_of(&kept.client_id);
        let take = move |shard: &mut Shard| {
            shard.counters.inc(Metric::DelayedAdopted);

            shard.restore_delayed(kept);
        };
        self.boxes.of(worker).post(Mail::Ask(Box::new(take)));
    }
}
