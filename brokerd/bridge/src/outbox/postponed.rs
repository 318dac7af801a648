//! Lets the messages of one tenant wait while the target asks for that, and those of the others pass. When waiting messages
//! fill the window, the others are read from behind it, and removed from the queue one by one.
//! docs/contributing/decisions/0076-the-cause-of-a-shortage-bears-it.md

use std::collections::{HashMap, HashSet};

use mqtt::{Message, MessageId, Time};

use super::{Entry, MAX_TRACKED_KEYS, Origin, Outbox, Stage};
use crate::envelope::tenant_key;
use crate::timers::{self, READ_AHEAD_INTERVAL, SLOW_AFTER_FAILURES};

/// If more tenants are postponed while the target accepts nothing, it is busy as a whole.
const MAX_NEW_TENANTS: u8 = 2;

/// What the machine needs from its queue beside MQTT.
#[derive(Debug)]
pub enum QueueRequest {
    /// Copy some wanted messages that follow a sequence number: `read_ahead`.
    Read(AheadSearch),
    /// Remove these messages: `removed_ahead`.
    Remove(Vec<(u64, MessageId)>),
}

#[derive(Clone, Debug, Default)]
pub struct AheadSearch {
    pub after: u64,
    skipped: HashSet<u64>,
}

impl AheadSearch {
    #[must_use]
    pub fn wants(&self, message: &Message) -> bool {
        !self.skipped.contains(&tenant_key(message))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Request {
    #[default]
    None,
    Reading,
    Removing,
    /// The queue was closed since, so the result is void.
    Void,
}

#[derive(Debug, Default)]
pub(super) struct Postponements {
    /// When each postponed tenant gets its next attempt.
    until: HashMap<u64, Time>,
    /// Since the target has accepted a message of that tenant.
    failures: HashMap<u64, u32>,
    /// Since the target has accepted any message.
    new_tenants: u8,
    /// No wanted message precedes this position.
    position: AheadSearch,
    next_read: Time,
    request: Request,
    pub(super) removals: Vec<(u64, MessageId)>,
}

impl Postponements {
    pub(super) fn is_empty(&self) -> bool {
        self.until.is_empty()
    }

    pub(super) fn contains(&self, tenant: u64) -> bool {
        self.until.contains_key(&tenant)
    }

    pub(super) fn record_acceptance(&mut self, tenant: u64) {
        self.new_tenants = 0;
        if !self.failures.is_empty() {
            self.failures.remove(&tenant);
        }
    }

    pub(super) fn deadline(&self, now: Time) -> Option<Time> {
        let next_read = (!self.is_empty()).then_some(self.next_read);
        self.until.values().copied().chain(next_read).filter(|at| *at > now).min()
    }

    /// What outlasts the connection to the queue.
    pub(super) fn without_position(self) -> Self {
        let request = if self.request == Request::None { Request::None } else { Request::Void };
        Self { position: AheadSearch::default(), request, removals: Vec::new(), ..self }
    }
}

impl Outbox {
    pub(crate) fn has_postponed_tenants(&self) -> bool {
        !self.postponements.is_empty()
    }

    /// Whether the queue still has delivered messages. It would repeat them if it were opened again now.
    pub(crate) fn is_removing(&self) -> bool {
        self.postponements.request == Request::Removing || !self.postponements.removals.is_empty()
    }

    /// Handles "try later" for these entries. Returns false if it has to apply to all messages.
    pub(super) fn postpone(&mut self, places: &[usize], asked: Option<u64>, now: Time) -> bool {
        let tenant = self.entries[places[0]].tenant_key;
        let is_its = |at: &usize| self.entries[*at].tenant_key == tenant && self.entries[*at].origin.is_queued();
        let all = &mut self.postponements;
        if tenant == 0 || !self.takes_batches || !places.iter().all(is_its) {
            return false;
        }
        if all.failures.len() >= MAX_TRACKED_KEYS {
            all.failures.retain(|tenant, _| all.until.contains_key(tenant));
        }
        if !all.failures.contains_key(&tenant) {
            if all.failures.len() >= MAX_TRACKED_KEYS {
                return false;
            }
            all.new_tenants = all.new_tenants.saturating_add(1);
        }
        if !all.contains(tenant) {
            let failures = all.failures.entry(tenant).or_insert(SLOW_AFTER_FAILURES);
            let pause = timers::backoff(*failures).max(asked.unwrap_or(0).min(timers::MAX_RETRY_AFTER));
            *failures = failures.saturating_add(1);
            all.until.insert(tenant, now.after_millis(pause));
        }
        all.position.skipped.insert(tenant);
        for entry in self.entries.iter_mut().filter(|entry| entry.tenant_key == tenant && entry.stage == Stage::Waiting)
        {
            match entry.origin {
                Origin::Queue(_) => entry.stage = Stage::Postponed,
                Origin::Ahead(_) => {
                    entry.stage = Stage::Done; // it is still in the queue
                    self.bytes -= entry.envelope.message.heap_size();
                }
                _ => {}
            }
        }
        all.new_tenants <= MAX_NEW_TENANTS || all.failures.get(&tenant) > Some(&(SLOW_AFTER_FAILURES + 1))
    }

    /// Ends the postponements that are due. Returns false if no message may be sent until a request to the queue has ended.
    pub(super) fn resume_tenants(&mut self, now: Time) -> bool {
        let all = &mut self.postponements;
        if !self.in_flight.is_empty() || all.until.values().all(|until| *until > now) {
            return true;
        }
        // The window may move now. The queue would then deliver what was read ahead once more, after later messages.
        if all.request != Request::None || !all.removals.is_empty() {
            return false;
        }
        all.until.retain(|_, until| *until > now);
        self.entries.retain_mut(|entry| {
            if let Origin::Ahead(seq) = entry.origin {
                all.position.after = all.position.after.min(seq - 1);
                self.bytes -= entry.envelope.message.heap_size();
                return false;
            }
            if entry.stage == Stage::Postponed && !all.contains(entry.tenant_key) {
                entry.stage = Stage::Waiting;
            }
            true
        });
        self.enter_slow_path();
        true
    }

    /// `window` is that of the queue.
    pub(crate) fn next_queue_request(&mut self, now: Time, window: usize) -> Option<QueueRequest> {
        let all = &mut self.postponements;
        if all.request != Request::None {
            return None;
        }
        if !all.removals.is_empty() {
            all.request = Request::Removing;
            return Some(QueueRequest::Remove(std::mem::take(&mut all.removals)));
        }
        if all.is_empty() || now < all.next_read || all.until.values().any(|until| *until <= now) {
            return None;
        }
        // With a full window, no earlier message of a wanted tenant is on its way.
        let is_blocking =
            |entry: &&Entry| entry.stage == Stage::Postponed && matches!(entry.origin, Origin::Queue(Some(_)));
        let has_others = self.entries.iter().any(|entry| entry.stage != Stage::Postponed && entry.origin.is_queued());
        if has_others || self.entries.iter().filter(is_blocking).count() < window {
            return None;
        }
        if all.position.skipped.iter().any(|tenant| !all.contains(*tenant)) {
            all.position.after = 0;
        }
        all.position.skipped = all.until.keys().copied().collect();
        all.request = Request::Reading;
        Some(QueueRequest::Read(all.position.clone()))
    }

    /// Ends a [`QueueRequest::Read`], which has visited the messages up to `last`. Returns false if its result is void.
    pub(crate) fn finish_read(&mut self, last: u64, now: Time) -> bool {
        let all = &mut self.postponements;
        if std::mem::take(&mut all.request) != Request::Reading {
            return false;
        }
        if std::mem::replace(&mut all.position.after, last) == last {
            all.next_read = now.after_millis(READ_AHEAD_INTERVAL);
        }
        true
    }

    pub(crate) const fn finish_removal(&mut self) {
        self.postponements.request = Request::None;
    }
}
