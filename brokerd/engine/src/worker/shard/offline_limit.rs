//! This worker's part in `manage::offline_sessions`.

use brokerd_base::metrics::Counter;

use crate::worker::parts::session_eviction::{Candidate, Candidates, SESSION_BYTES, Shortage};
use crate::worker::sessions::entry::Entry;
use crate::worker::shard::Shard;

const SESSIONS_PER_TURN: usize = 4096;

impl Shard {
    /// Call this once a second. The estimate keeps the node from refusing clients before the first round has run.
    pub(super) fn report_offline_sessions(&self) {
        let of_node = (self.offline.local() * self.shared.mailboxes.iter().len()) as u64;
        self.shared.overload.report_offline_sessions(of_node * SESSION_BYTES);
        if self.shared.overload.excess() > 0 || self.shared.offline.is_beyond_limit() {
            self.shared.offline.shortage.notify_one();
        }
    }

    /// Returns the candidates from a slot on, and the slot to continue from.
    pub(crate) fn eviction_candidates(&self, from: u32, shortage: Shortage) -> (Candidates, Option<u32>) {
        let mut found = Candidates::default();
        let next = self.sessions.visit_page(from, SESSIONS_PER_TURN, |slot, entry| {
            if shortage == Shortage::Sessions && !self.offline.is_counted(slot) {
                return;
            }
            if self.may_evict(entry) {
                found.add(entry.identity.tenant(), Candidate::new(self.worker, entry.handle(slot), entry, shortage));
            } else {
                found.protected += u64::from(is_protected(entry));
            }
        });
        (found, next)
    }

    /// Returns the weight of the sessions that have ended.
    pub(crate) fn evict_offline_sessions(&mut self, chosen: &[Candidate], shortage: Shortage) -> u64 {
        self.begin_turn();
        let mut ended = 0;
        for candidate in chosen {
            if self
                .sessions
                .get(candidate.session)
                .is_some_and(|it| self.may_evict(it) && candidate.still_describes(it))
            {
                self.log().evicted(candidate.session.slot, shortage);
                self.counters.inc(Counter::SessionTerminated);
                self.end_session(candidate.session.slot, Counter::SessionEvicted);
                ended += candidate.weight;
            }
        }
        ended
    }

    fn may_evict(&self, entry: &Entry) -> bool {
        !is_protected(entry)
            && !entry.is_superseded()
            && entry.conn.is_none()
            && entry.session.expiry() > 0
            && self.wakeup.runs_timers()
            && !self.takeovers.is_moving_or_claimed(entry)
    }
}

/// Bridges, histories and the clients of `[[queue]]` are the operator's own choice.
fn is_protected(entry: &Entry) -> bool {
    entry.queue_limits_index() != 0 || entry.session.is_history()
}
