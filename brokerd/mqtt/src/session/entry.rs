//! A message in the queue or window of a session. A stored message may lack its body, but its size and expiry remain
//! known.

use std::sync::Arc;

use super::run::Run;
use super::space::Holders;
use super::{Delivery, MessageMeta, Stage};
use crate::{Qos, Time};

#[derive(Debug)]
pub(super) struct Entry {
    /// The sequence number in a stored session, increasing; 0 in any other.
    pub(super) seq: u64,
    pub(super) qos: Qos,
    pub(super) size: usize,
    pub(super) expires_at: Option<Time>,
    /// `None` while only the store has it.
    pub(super) body: Option<Delivery>,
    /// Only in a queue, and without a body.
    pub(super) run: Option<Box<Run>>,
    /// Only for a large stored message near the front of a queue.
    pub(super) holders: Option<Holders>,
}

impl Entry {
    #[inline]
    pub(super) fn new(seq: u64, delivery: Delivery) -> Self {
        let message = &delivery.message;
        let (size, expires_at) = (message.heap_size(), message.expires_at);
        Self { seq, qos: delivery.qos, size, expires_at, body: Some(delivery), run: None, holders: None }
    }

    pub(super) const fn without_body(seq: u64, qos: Qos, size: usize, expires_at: Option<Time>) -> Self {
        Self { seq, qos, size, expires_at, body: None, run: None, holders: None }
    }

    /// For a run, this describes an average message with the first number.
    pub(super) fn meta(&self, stage: Stage) -> MessageMeta {
        let (size, expires_at) = (self.size / self.count(), self.last_expiry());
        MessageMeta { seq: self.seq, qos: self.qos, size, expires_at, stage }
    }

    /// Each of its messages whose number is known.
    pub(super) fn messages(&self, stage: Stage) -> impl Iterator<Item = (MessageMeta, Option<&Delivery>)> {
        let meta = self.meta(stage);
        self.seqs().map(move |seq| (MessageMeta { seq, ..meta }, self.body.as_ref()))
    }

    /// Whether the store has this message too. It does not store QoS 0.
    pub(super) fn is_stored(&self) -> bool {
        self.seq != 0 && self.qos != Qos::AtMostOnce
    }

    /// Whether all its messages have expired.
    pub(super) fn is_expired(&self, now: Time) -> bool {
        self.expires_at.is_some_and(|at| at <= now) && self.last_expiry().is_some_and(|at| at <= now)
    }

    /// Makes the message expire earlier, because it is older than assumed.
    pub(super) fn shorten_expiry(&mut self, millis: u64) {
        self.expires_at = self.expires_at.map(|at| at.before_millis(millis));
        self.shorten_last_expiry(millis);
        if let Some(body) = self.body.as_mut().filter(|body| body.message.expires_at != self.expires_at) {
            Arc::make_mut(&mut body.message).expires_at = self.expires_at;
        }
    }

    /// Restores a missing body. The expiry known here counts, because the store uses the wall clock, which may have
    /// been adjusted since.
    pub(super) fn load(&mut self, mut body: Delivery) {
        if self.body.is_some() {
            return;
        }
        if body.message.expires_at != self.expires_at {
            Arc::make_mut(&mut body.message).expires_at = self.expires_at;
        }
        self.body = Some(body);
    }

    /// Drops a body that the store has too. A delivery for a shared subscription keeps its body, because it may have to
    /// move to another member.
    pub(super) fn unload(&mut self) {
        if self.is_stored() && self.body.as_ref().is_some_and(|body| body.shared.is_none()) {
            self.body = None;
        }
    }
}
