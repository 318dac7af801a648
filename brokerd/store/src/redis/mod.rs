//! The store in a Redis server, shared by all nodes. The server refuses changes by former owners of a session. Redis
//! Cluster is not supported. All keys must be in one slot, so that a script can change a queue, its messages and their
//! reference counts atomically.
//!
//! The keys are described in `docs/contributing/store-format.md`, and the scripts are in `lua/`.

mod calls;
mod changes;
mod claims;
mod failover;
mod guarantees;
mod link;
pub(crate) mod lookup;
mod memory;
mod owner;
mod read;
mod reader;
mod rows;
mod scripts;

use std::future::Future;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use mqtt::MessageId;
use parking_lot::Mutex;

use crate::backend::{
    Backend, Caps, Claim, Claimed, Delayed, Expired, Opening, Page, Retained, SessionHead, Stored, Survives,
};
use crate::error::StoreError;
use crate::op::{Op, Outcome};
use crate::record::{Sid, UnixMillis};
use crate::stats::BackendStats;
use guarantees::SettingsCheck;
use link::Link;

#[derive(Clone)]
pub struct RedisSettings {
    /// `redis://host:port`, `rediss://host:port` or `unix:///path`, without credentials.
    pub address: String,
    /// `None` is the server's default user.
    pub user: Option<String>,
    /// Never printed.
    pub password: Option<String>,
    /// If set, each new connection reads its password from this file.
    pub password_file: Option<PathBuf>,
    pub database: u32,
    /// The prefix of all keys. A hash tag, as in `{brokerd}:`, keeps them together if they are moved.
    pub prefix: String,
    pub timeout: Duration,
    /// Certificate authorities for the server (PEM); `None` uses those of the machine.
    pub authorities: Option<Vec<u8>>,
    /// Accepts a server whose settings may lose acknowledged changes.
    pub allow_unsafe: bool,
}

impl RedisSettings {
    #[must_use]
    pub fn new(address: String) -> Self {
        let (prefix, timeout) = ("{brokerd}:".into(), Duration::from_secs(2));
        Self {
            address,
            user: None,
            password: None,
            password_file: None,
            database: 0,
            prefix,
            timeout,
            authorities: None,
            allow_unsafe: false,
        }
    }
}

impl std::fmt::Debug for RedisSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RedisSettings")
            .field("address", &self.address)
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct Server {
    address: String,
    prefix: String,
    timeout: Duration,
    /// The connection for changes, which run one after the other.
    changes: Link,
    /// The connection for reads, so that they need not wait for large changes.
    reads: Link,
    /// Identifies this process at the server. `calls` counts its calls: see `is_late` in `lua/common.lua`.
    writer: String,
    calls: AtomicU64,
    last_answered: AtomicU64,
    /// The last connection whose server was checked for lost changes.
    checked_conn: AtomicU64,
    /// The server process of that connection.
    checked_run_id: Mutex<Arc<str>>,
    settings_check: SettingsCheck,
    /// Set by `fence`.
    process: OnceLock<WriterIdentity>,
    /// Whether the last change that needed memory was refused.
    is_full: AtomicBool,
    spare_bytes: AtomicU64,
    /// The additions since the memory was measured.
    unmeasured_bytes: AtomicU64,
    memory_measured_at: Mutex<Option<tokio::time::Instant>>,
    /// As last measured.
    space_for_due_messages: AtomicU64,
    /// Whether ended sessions may have left rows.
    needs_sweep: AtomicBool,
    shared_messages: AtomicU64,
    corrupt: AtomicU64,
}

#[derive(Debug)]
struct WriterIdentity {
    node: Box<str>,
    /// The start time and the writer. A later process of the node sorts after it.
    writer: String,
}

/// Connects to a server.
///
/// # Errors
/// The server does not answer, refuses the login, is not supported, or has unsafe settings.
pub fn redis(settings: &RedisSettings) -> Opening<'_> {
    Box::pin(open(settings, settings.password_file.as_deref()))
}

async fn open(settings: &RedisSettings, password_file: Option<&Path>) -> Result<Arc<dyn Backend>, StoreError> {
    let server = Server {
        address: settings.address.clone(),
        prefix: settings.prefix.clone(),
        timeout: settings.timeout,
        changes: Link::new(settings, password_file)?,
        reads: Link::new(settings, password_file)?,
        writer: format!("{:016x}", platform::random()),
        calls: AtomicU64::new(0),
        last_answered: AtomicU64::new(0),
        checked_conn: AtomicU64::new(0),
        checked_run_id: Mutex::new("".into()),
        settings_check: SettingsCheck::new(settings.allow_unsafe),
        process: OnceLock::new(),
        is_full: AtomicBool::new(false),
        spare_bytes: AtomicU64::new(u64::MAX),
        unmeasured_bytes: AtomicU64::new(0),
        memory_measured_at: Mutex::default(),
        space_for_due_messages: AtomicU64::new(u64::MAX),
        needs_sweep: AtomicBool::new(true),
        shared_messages: AtomicU64::new(0),
        corrupt: AtomicU64::new(0),
    };
    let open = server.changes.connect_first().await?;
    if let Some(why) = server.why_unsafe(&open).await? {
        return Err(StoreError::Open(server.address, why));
    }
    server.writer().await?;
    Ok(Arc::new(server))
}

impl Server {
    /// Repeats a request that failed quickly. An idle connection may have been lost before, which only the next request
    /// detects.
    async fn retry_once<T, F: Future<Output = Result<T, StoreError>>>(
        &self,
        ask: impl Fn() -> F,
    ) -> Result<T, StoreError> {
        let begin = tokio::time::Instant::now();
        match ask().await {
            Err(StoreError::Unavailable(_)) if begin.elapsed() < self.timeout / 2 => ask().await,
            result => result,
        }
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Counts and logs an unreadable record, which stays in place.
    fn report_corrupt(&self, what: &str, key: impl std::fmt::Display) {
        self.corrupt.fetch_add(1, Relaxed);
        tracing::error!(server = self.address, what, %key, "cannot read a record");
    }
}

#[async_trait]
impl Backend for Server {
    fn caps(&self) -> Caps {
        Caps { name: "redis", survives: Survives::Node, is_shared: true, is_atomic: false }
    }

    async fn apply(&self, batches: &[&[Op]], _is_durable: bool) -> Result<Vec<Outcome>, StoreError> {
        self.apply_all(batches).await
    }

    async fn claim(&self, claim: &Claim) -> Result<Claimed, StoreError> {
        let claims = std::slice::from_ref(claim);
        self.claim_all(claims).await.pop().unwrap_or_else(|| Err(self.unexpected_answer("a claim")))
    }

    async fn claim_all(&self, claims: &[Claim]) -> Vec<Result<Claimed, StoreError>> {
        match self.retry_once(|| self.claim_sessions(claims)).await {
            Ok(claimed) => claimed,
            Err(error) => vec![Err(error); claims.len()],
        }
    }

    async fn fence(&self, node: &str) -> Result<(), StoreError> {
        self.retry_once(|| self.fence_node(node)).await
    }

    async fn fetch(&self, sid: Sid, after: u64, max_n: usize, max_bytes: usize) -> Result<Vec<Stored>, StoreError> {
        self.retry_once(|| self.fetch_page(sid, after, max_n, max_bytes)).await
    }

    async fn scan_sessions(
        &self,
        after: Option<Sid>,
        limit: usize,
        with_queues: bool,
    ) -> Result<Page<SessionHead, Sid>, StoreError> {
        self.retry_once(async || self.session_page(&self.reader().await?, after, limit, with_queues).await).await
    }

    async fn expired_sessions(&self, now: UnixMillis, limit: usize) -> Result<Vec<SessionHead>, StoreError> {
        self.retry_once(|| self.expired_heads(now, limit)).await
    }

    async fn scan_retained(&self, after: Option<&str>, limit: usize) -> Result<Page<Retained, Box<str>>, StoreError> {
        self.retry_once(|| self.retained_page(after, limit)).await
    }

    async fn scan_delayed(
        &self,
        after: Option<MessageId>,
        limit: usize,
    ) -> Result<Page<Delayed, MessageId>, StoreError> {
        self.retry_once(|| self.delayed_page(after, limit)).await
    }

    async fn expire(&self, now: UnixMillis, limit: usize) -> Result<Expired, StoreError> {
        self.retry_once(|| self.expire_some(now, limit)).await
    }

    async fn maintain(&self) -> Result<bool, StoreError> {
        self.sweep().await
    }

    async fn unsafe_settings(&self) -> Result<Vec<String>, StoreError> {
        self.retry_once(|| self.current_warnings()).await
    }

    async fn owner_record(&self) -> Result<Option<Vec<u8>>, StoreError> {
        self.retry_once(|| self.read_owner()).await
    }

    async fn replace_owner_record(&self, expected: Option<&[u8]>, new: &[u8]) -> Result<(), StoreError> {
        self.retry_once(|| self.replace_owner(expected, new)).await
    }

    fn space_for_due_messages(&self) -> u64 {
        self.space_for_due_messages.load(Relaxed)
    }

    fn spare_bytes(&self) -> u64 {
        if self.is_full() { 0 } else { self.spare_bytes.load(Relaxed) }
    }

    fn is_full(&self) -> bool {
        self.is_full.load(Relaxed)
    }

    fn stats(&self) -> BackendStats {
        BackendStats {
            shared_messages: self.shared_messages.load(Relaxed),
            corrupt: self.corrupt.load(Relaxed),
            ..BackendStats::default()
        }
    }
}
