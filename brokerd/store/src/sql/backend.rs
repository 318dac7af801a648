use std::sync::atomic::Ordering::Relaxed;

use async_trait::async_trait;
use mqtt::MessageId;

use super::SqlBackend;
use super::pool::retry_once;
use super::server::Server;
use crate::backend::{Backend, Caps, Claim, Claimed, Delayed, Expired, Page, Retained, SessionHead, Stored, Survives};
use crate::error::StoreError;
use crate::op::{Op, Outcome};
use crate::record::{Sid, UnixMillis};
use crate::stats::BackendStats;

/// All calls can be repeated safely: see [`retry_once`].
#[async_trait]
impl<S: Server> Backend for SqlBackend<S> {
    fn caps(&self) -> Caps {
        Caps { name: S::NAME, survives: Survives::Node, is_shared: true, is_atomic: true }
    }

    async fn apply(&self, batches: &[&[Op]], is_durable: bool) -> Result<Vec<Outcome>, StoreError> {
        Ok(retry_once(|| self.apply_all(batches, is_durable)).await?)
    }

    async fn probe(&self) -> Result<(), StoreError> {
        Ok(retry_once(|| self.probe_commit()).await?)
    }

    async fn claim(&self, claim: &Claim) -> Result<Claimed, StoreError> {
        Ok(retry_once(|| self.claim_session(claim)).await?)
    }

    async fn claim_all(&self, claims: &[Claim]) -> Vec<Result<Claimed, StoreError>> {
        let together = if claims.len() > 1 { self.claim_many(claims).await.ok() } else { None };
        let mut results = Vec::with_capacity(claims.len());
        let together = together.into_iter().flatten().chain(std::iter::repeat_with(|| None));
        for (claim, result) in claims.iter().zip(together) {
            results.push(match result {
                Some(result) => result.map_err(StoreError::from),
                None => self.claim(claim).await,
            });
        }
        results
    }

    async fn fence(&self, node: &str) -> Result<(), StoreError> {
        Ok(self.fence_node(node).await?)
    }

    async fn fetch(&self, sid: Sid, after: u64, max_n: usize, max_bytes: usize) -> Result<Vec<Stored>, StoreError> {
        Ok(retry_once(|| self.fetch_page(sid, after, max_n, max_bytes)).await?)
    }

    async fn scan_sessions(
        &self,
        after: Option<Sid>,
        limit: usize,
        with_queues: bool,
    ) -> Result<Page<SessionHead, Sid>, StoreError> {
        Ok(retry_once(|| self.session_page(after, limit, with_queues)).await?)
    }

    async fn expired_sessions(&self, now: UnixMillis, limit: usize) -> Result<Vec<SessionHead>, StoreError> {
        Ok(retry_once(|| self.expired_heads(now, limit)).await?)
    }

    async fn scan_retained(&self, after: Option<&str>, limit: usize) -> Result<Page<Retained, Box<str>>, StoreError> {
        Ok(retry_once(|| self.retained_page(after, limit)).await?)
    }

    async fn scan_delayed(
        &self,
        after: Option<MessageId>,
        limit: usize,
    ) -> Result<Page<Delayed, MessageId>, StoreError> {
        Ok(retry_once(|| self.delayed_page(after, limit)).await?)
    }

    async fn expire(&self, now: UnixMillis, limit: usize) -> Result<Expired, StoreError> {
        Ok(retry_once(|| self.expire_some(now, limit)).await?)
    }

    async fn maintain(&self) -> Result<bool, StoreError> {
        Ok(retry_once(|| self.maintain_some()).await?)
    }

    async fn unsafe_settings(&self) -> Result<Vec<String>, StoreError> {
        Ok(retry_once(|| self.pool.unsafe_settings()).await?)
    }

    async fn owner_record(&self) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(retry_once(|| self.read_owner()).await?)
    }

    async fn replace_owner_record(&self, expected: Option<&[u8]>, new: &[u8]) -> Result<(), StoreError> {
        Ok(retry_once(|| self.replace_owner(expected, new)).await?)
    }

    fn stats(&self) -> BackendStats {
        BackendStats {
            shared_messages: self.shared_messages.load(Relaxed),
            corrupt: self.corrupt.load(Relaxed),
            ..BackendStats::default()
        }
    }
}
