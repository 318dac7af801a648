//! Handles the answers of the store and of peers. Held output leaves in the order of its batches once these are
//! committed. If a commit fails, the connections are closed instead. Batches are never undone, because their result may
//! be unknown.

use mqtt::session::Closing;
use mqtt::{ReasonCode, Version};

use crate::metrics::Span;
use crate::router::Outcome;
use crate::worker::journal::moves::Answer;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;
use crate::worker::shard::turn::Waiting;

impl Shard {
    /// Releases the output that waited for answered batches, or closes its connections after a failure.
    pub(crate) fn finish_answers(&mut self) {
        loop {
            if let Some(unreceived) = self.journal.moves.unreceived() {
                self.journal.ops.extend(unreceived);
                self.submit();
                let last = self.journal.last();
                self.journal.moves.finish_after(last);
            }
            let Some(Answer { number, failure, receipts, .. }) = self.journal.moves.next_answer() else { return };
            if failure.is_some() {
                receipts.iter().for_each(|receipt| receipt.fail());
            }
            drop(receipts);
            self.finish(number, failure);
        }
    }

    fn finish(&mut self, number: u64, failure: Option<ReasonCode>) {
        self.journal.answered = number;
        self.journal.moves.tell_flushed(number);
        self.journal.has_failed = failure.is_some();
        while let Some((_, tell)) = self.journal.awaited.pop_front_if(|(batch, _)| *batch <= number) {
            let _ = tell.send(failure.is_none()); // the caller may have given up
        }
        while self.journal.outside.pop_front_if(|(batch, _)| *batch <= number).is_some() {}
        while self.journal.held.front().is_some_and(|(batch, _)| *batch <= number) {
            let held = self.journal.held.pop_front().map(|(_, held)| held).unwrap_or_default();
            for session in held {
                self.release_or_close(session, number, failure);
            }
        }
        self.route_outbox();
    }

    fn release_or_close(&mut self, session: SessionHandle, number: u64, failure: Option<ReasonCode>) {
        let Some(conn) = self.sessions.get_mut(session).and_then(|entry| entry.conn.as_mut()) else { return };
        match failure {
            // The held output is not true. The client repeats its request after reconnecting.
            Some(reason) if conn.is_held_by(number) => self.close(session.slot, Closing::Server(reason)),
            Some(_) => {}
            None => {
                conn.release(number);
                self.note_dirty(session.slot);
            }
        }
    }

    /// Sends the acknowledgement of a publication, and those waiting behind it.
    pub(crate) fn settle(&mut self, session: SessionHandle, token: Option<u64>, reason: ReasonCode) {
        let Some(token) = token else { return };
        if self.sessions.get_mut(session).is_some() {
            self.step(session.slot, |session, _, _, out| session.routed(token, reason, out));
            self.resume_reading(session.slot);
        }
    }

    /// Refuses a publication that was not stored. MQTT 5 clients see this in the acknowledgement. MQTT 3 has no such
    /// code, so the connection is closed without one.
    pub(crate) fn refuse(&mut self, session: SessionHandle, token: Option<u64>, reason: ReasonCode) {
        self.count_not_kept(1);
        self.turn_away(session, token, reason);
    }

    pub(crate) fn turn_away(&mut self, session: SessionHandle, token: Option<u64>, reason: ReasonCode) {
        let is_v5 = self.sessions.get_mut(session).is_some_and(|entry| entry.session.version() == Version::V5);
        if !is_v5 {
            self.close(session.slot, Closing::Server(reason));
        }
        self.settle(session, token, reason);
    }

    /// Only sessions on a node with a full disk lack this publication. MQTT 5 clients see this in the acknowledgement.
    /// MQTT 3 clients get a normal one. Otherwise they would repeat the message to all other receivers until the disk
    /// has room.
    fn tell_full_there(&mut self, session: SessionHandle, token: u64) {
        self.count_not_kept(1);
        let is_v5 = self.sessions.get(session).is_some_and(|entry| entry.session.version() == Version::V5);
        self.settle(session, Some(token), if is_v5 { ReasonCode::QuotaExceeded } else { ReasonCode::Success });
    }

    pub(crate) fn settled(&mut self, tickets: Vec<(u64, Outcome)>) {
        for (token, outcome) in tickets {
            let Some(waiting) = self.turn.waiting.get_mut(&token) else { continue };
            if let Some((remaining, worst)) = waiting.progress() {
                (*remaining, *worst) = (remaining.saturating_sub(1), outcome.max(*worst));
                if *remaining > 0 {
                    continue;
                }
            }
            match self.turn.waiting.remove(&token) {
                Some(Waiting::Routed { session, token, worst: Outcome::Full, .. }) => {
                    self.refuse(session, Some(token), ReasonCode::QuotaExceeded);
                }
                Some(Waiting::Routed { session, token, worst: Outcome::FullThere, .. }) => {
                    self.tell_full_there(session, token);
                }
                Some(Waiting::Routed { session, token, since, .. }) => {
                    self.counters.took(Span::Forward, since.elapsed());
                    self.settle(session, Some(token), ReasonCode::Success);
                }
                Some(Waiting::Released { id, size, worst, .. }) => {
                    self.count_not_kept(u64::from(worst.is_refusal()));
                    self.released(id, size);
                }
                Some(Waiting::Live { session, answer }) => self.answer_subscribe(session, *answer),
                Some(Waiting::Published { told, worst, .. }) => drop(told.send(!worst.is_refusal())),
                Some(Waiting::Outbox { id, ticket, worst, .. }) => {
                    self.settle_row(id);
                    if let Some(ticket) = ticket {
                        self.settled(vec![(ticket.token, worst)]);
                    }
                }
                Some(Waiting::Arrived(known)) => drop(known.send(outcome)), // its CONNECT may have been abandoned
                Some(Waiting::Redispatched { done: Some(done), worst, .. }) if worst.is_refusal() => done.fail(),
                Some(Waiting::Redispatched { done: None, worst, .. }) if worst.is_refusal() => self.count_not_kept(1),
                Some(Waiting::Redispatched { .. }) | None => {}
            }
        }
    }
}
