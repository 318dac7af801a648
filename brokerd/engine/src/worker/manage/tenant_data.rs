//! Counts or deletes what one tenant has on this node, a page at a time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use brokerd_access::auth::split_client_id;
use brokerd_config::TenantRoots;
use mqtt::Message;

use crate::worker::mailbox::Mail;
use crate::worker::shard::Shard;
pub use crate::worker::shard::tenant_data::Sweep;
use crate::worker::shard::tenant_data::{sweep_delayed, sweep_sessions};
use crate::worker::workers::Workers;

const RETAINED_PER_STEP: usize = 1000;
/// Each removal passes over the whole history.
const RECORDED_PER_STEP: usize = 8192;
const STOPPING: &str = "the node is stopping";

/// What a sweep has found so far.
#[derive(Debug, Default)]
pub struct TenantFindings {
    pub sessions: AtomicU64,
    pub delayed: AtomicU64,
    pub retained: AtomicU64,
    pub recorded: AtomicU64,
}

/// Removes a tenant from the connection logs and the traces. These are no findings, because each refused login adds to them.
pub(super) fn forget_events(workers: &Workers, tenant: &str) {
    let tenant = Arc::<str>::from(tenant);
    for (worker, mailbox) in workers.mailboxes.iter().enumerate() {
        let (tenant, traces) = (tenant.clone(), (worker == 0).then(|| workers.traces().clone()));
        mailbox.post(Mail::Call(Box::new(move |shard: &mut Shard| {
            shard.log().connection_log.forget_tenant(&tenant);
            let Some(traces) = traces else { return };
            let roots = shard.policy().listeners().tenant_roots();
            let is_own_client = |id: &str| split_client_id(id).is_some_and(|(named, _)| *named == *tenant);
            traces.forget(is_own_client, |topic| roots.tenant_of(topic) == Some(&*tenant));
        })));
    }
}

pub struct TenantSweep<'a> {
    pub workers: &'a Workers,
    pub tenant: Arc<str>,
    pub roots: Arc<TenantRoots>,
    pub sweep: Sweep,
    pub found: &'a TenantFindings,
}

impl TenantSweep<'_> {
    /// Sessions come first, because they cause all other data.
    ///
    /// # Errors
    /// Why some data may be left.
    pub async fn run(&self) -> Result<(), String> {
        for worker in self.workers.worker_ids() {
            self.sessions(worker).await.ok_or(STOPPING)?;
            self.delayed(worker).await.ok_or(STOPPING)?;
        }
        self.retained().await?;
        let names = self.workers.histories.present.lock().clone();
        for name in names {
            Box::pin(self.history(&name)).await?;
        }
        if self.sweep == Sweep::Count {
            return Ok(());
        }
        self.workers.tenants.forget(&self.tenant);
        forget_events(self.workers, &self.tenant);
        self.workers.commit().await.then_some(()).ok_or_else(|| "the store accepts no changes".to_owned())
    }

    /// A message belongs to the tenant that has published it, and to the one whose mountpoint has its topic.
    fn owns(&self) -> impl Fn(&Message) -> bool + Send + use<> {
        let (tenant, roots) = (self.tenant.clone(), self.roots.clone());
        move |message| message.tenant() == &*tenant || roots.tenant_of(message.topic()) == Some(&*tenant)
    }

    async fn sessions(&self, worker: u16) -> Option<()> {
        let mut next = Some(0);
        while let Some(place) = next {
            let (tenant, sweep) = (self.tenant.clone(), self.sweep);
            let step = move |shard: &mut Shard| sweep_sessions(shard, &tenant, place, sweep);
            let (count, after) = self.workers.call_paced(worker, step).await.ok()?;
            self.found.sessions.fetch_add(count, Relaxed);
            next = after;
        }
        Some(())
    }

    async fn delayed(&self, worker: u16) -> Option<()> {
        loop {
            let (tenant, sweep) = (self.tenant.clone(), self.sweep);
            let owns = self.owns();
            let step = move |shard: &mut Shard| sweep_delayed(shard, &tenant, owns, sweep);
            let (count, has_more) = self.workers.call_paced(worker, step).await.ok()?;
            self.found.delayed.fetch_add(count, Relaxed);
            if !has_more {
                return Some(());
            }
        }
    }

    async fn retained(&self) -> Result<(), String> {
        let mut after: Option<String> = None;
        loop {
            let owns = self.owns();
            let (count, next) = if self.sweep == Sweep::Delete {
                let page = self.workers.clean_retained_where(None, after, RETAINED_PER_STEP, owns).await;
                page.map(|page| (page.messages, page.next)).map_err(|error| error.to_string())?
            } else {
                let count = move |shard: &mut Shard| {
                    let page = shard.shared().retained.all(after.as_deref(), RETAINED_PER_STEP, shard.shared().now());
                    (page.messages.iter().filter(|message| owns(message)).count(), page.next)
                };
                self.workers.call(0, count).await.ok_or(STOPPING)?
            };
            self.found.retained.fetch_add(count as u64, Relaxed);
            if next.is_none() {
                return Ok(());
            }
            after = next;
        }
    }

    async fn history(&self, name: &str) -> Result<(), String> {
        let (history, owns) = (self.workers.history(name), self.owns());
        let moving = || format!("the history {name} is moving");
        if !self.workers.has_session(history.client_id()).await {
            return Ok(());
        }
        let session = history.session_handle().await.ok_or_else(moving)?;
        let mut left = history.seqs_between(0, u64::MAX).await.ok_or_else(moving)?;
        let mut seqs = Vec::new();
        while !left.is_empty() {
            let chunk =
                history.read(left.clone(), false).await.map_err(|error| format!("the history {name}: {error}"))?;
            left.start = chunk.last().map_or(left.end, |last| last.seq + 1);
            let owned: Vec<u64> =
                chunk.iter().filter(|one| one.message.as_deref().is_some_and(&owns)).map(|one| one.seq).collect();
            self.found.recorded.fetch_add(owned.len() as u64, Relaxed);
            if self.sweep == Sweep::Delete {
                seqs.extend(owned);
            }
            if seqs.len() >= RECORDED_PER_STEP || left.is_empty() && !seqs.is_empty() {
                history.remove(session, std::mem::take(&mut seqs)).await.ok_or_else(moving)?;
            }
        }
        Ok(())
    }
}
