//! Implements [`Backend`] for the embedded stores. The calls block, so committer and reader run them on their own
//! threads.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use async_trait::async_trait;
use mqtt::MessageId;

use super::Embedded;
use super::engine::Engine;
use super::replica::Outgoing;
use super::unfinished::Listing;
use crate::backend::{
    Backend, Caps, Claim, Claimed, Delayed, Expired, Page, QueuedId, Retained, SessionHead, Stored, Waiting,
};
use crate::error::StoreError;
use crate::new_sessions::NewSessions;
use crate::note::Note;
use crate::op::{Op, Outcome};
use crate::record::{Sid, UnixMillis};
use crate::stats::BackendStats;

#[async_trait]
impl<E: Engine> Backend for Embedded<E> {
    fn caps(&self) -> Caps {
        self.caps
    }

    async fn apply(&self, batches: &[&[Op]], is_durable: bool) -> Result<Vec<Outcome>, StoreError> {
        self.apply_all(batches, is_durable)
    }

    async fn claim(&self, claim: &Claim) -> Result<Claimed, StoreError> {
        self.claim_session(claim)
    }

    async fn claim_many(&self, claims: &[Claim]) -> Result<Vec<Sid>, StoreError> {
        self.claim_new(claims)
    }

    async fn insert_sessions(&self, sessions: &NewSessions) -> Result<Vec<Sid>, StoreError> {
        self.insert_new(sessions)
    }

    async fn fetch(&self, sid: Sid, after: u64, max_n: usize, max_bytes: usize) -> Result<Vec<Stored>, StoreError> {
        self.fetch_page(sid, after, max_n, max_bytes)
    }

    async fn list(&self, sid: Sid, after: u64, max_n: usize) -> Result<Vec<Waiting>, StoreError> {
        self.list_page(sid, after, max_n)
    }

    async fn scan_sessions(
        &self,
        after: Option<Sid>,
        limit: usize,
        with_queues: bool,
    ) -> Result<Page<SessionHead, Sid>, StoreError> {
        self.session_page(after, limit, with_queues.then(|| Listing::for_sessions(limit)))
    }

    async fn scan_retained(&self, after: Option<&str>, limit: usize) -> Result<Page<Retained, Box<str>>, StoreError> {
        self.retained_page(after, limit)
    }

    async fn scan_delayed(
        &self,
        after: Option<MessageId>,
        limit: usize,
    ) -> Result<Page<Delayed, MessageId>, StoreError> {
        self.delayed_page(after, limit)
    }

    async fn expire(&self, now: UnixMillis, limit: usize) -> Result<Expired, StoreError> {
        self.expire_some(now, limit)
    }

    async fn maintain(&self) -> Result<bool, StoreError> {
        self.maintain_some()
    }

    fn copies(&self) -> Option<&Arc<Outgoing>> {
        self.engine.outgoing()
    }

    async fn queued_ids(&self, sids: std::ops::RangeInclusive<Sid>) -> Result<Vec<QueuedId>, StoreError> {
        self.scan_queued_ids(&sids)
    }

    async fn notes(&self) -> Result<Vec<Note>, StoreError> {
        self.all_notes()
    }

    fn is_full(&self) -> bool {
        !self.engine.has_space()
    }

    fn stats(&self) -> BackendStats {
        BackendStats {
            shared_messages: self.shared_messages.load(Relaxed),
            corrupt: self.corrupt.load(Relaxed),
            ..BackendStats::default()
        }
    }
}
