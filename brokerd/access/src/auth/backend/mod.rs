//! Queries an HTTP service or a database for logins and permissions. Limits concurrent and waiting requests and their
//! duration, and merges equal requests. It does not interpret replies.

mod driver;
mod values;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use brokerd_config::{AuthBackend, printable};
use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::{Instant, timeout};

use self::driver::{Driver, Secrets};
pub(super) use self::driver::{Reply, Request, check_content_type, column, is_form, parse_result};
pub(super) use self::values::{Placeholders, TopicAccess};
use super::file::AccessError;
use super::pool::PermitPool;

/// The longest wait for a connection while the backend answers other requests.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// The minimum time that an error is reported, so that errors for only some clients raise an alarm too.
const MIN_ALARM_TIME: Duration = Duration::from_secs(5);

/// Generations are unique across backends, so a cached response never applies to a backend that a reload creates.
static NEXT_GENERATION: AtomicU64 = AtomicU64::new(1);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    #[error("too many requests wait for it: raise `connections` or `queue`")]
    Busy,
    /// There is no reply, or it is unclear.
    #[error("{0}")]
    Down(String),
}

type QueryOutcome = Result<Arc<Reply>, Failure>;
type PendingQuery = watch::Receiver<Option<QueryOutcome>>;

pub(super) struct Backend {
    pub(super) settings: AuthBackend,
    driver: Driver,
    connections: PermitPool,
    generation: AtomicU64,
    state: Mutex<State>,
}

struct State {
    pending: HashMap<(u64, Request), PendingQuery>,
    replied_at: Instant,
    /// Whether the last request got no reply.
    is_unresponsive: bool,
    last_error: Option<(Instant, String)>,
    has_recovered: bool,
}

impl Backend {
    /// Reads the secret files. Returns `former` if nothing has changed, which keeps its connections. Cached responses
    /// also stay valid if only the limits change, because operators raise limits during an outage.
    pub(super) fn load(settings: &AuthBackend, former: Option<&Arc<Self>>) -> Result<Arc<Self>, AccessError> {
        let secrets = Secrets::read(settings)?;
        let former = former.filter(|it| it.settings.target == settings.target && it.driver.secrets == secrets);
        if let Some(former) = former.filter(|it| it.settings == *settings) {
            former.driver.reset_backoff();
            return Ok(former.clone());
        }
        let generation = former.map_or_else(|| NEXT_GENERATION.fetch_add(1, Ordering::Relaxed), |it| it.generation());
        let (pending, replied_at) = (HashMap::new(), Instant::now());
        Ok(Arc::new(Self {
            driver: Driver::new(settings, secrets)?,
            connections: PermitPool::new(settings.connections, settings.queue),
            generation: generation.into(),
            state: Mutex::new(State {
                pending,
                replied_at,
                is_unresponsive: false,
                last_error: None,
                has_recovered: true,
            }),
            settings: settings.clone(),
        }))
    }

    pub(super) const fn section(&self) -> &'static str {
        self.settings.kind.section(self.settings.role)
    }

    /// A cached response is valid only in the generation in which it was requested.
    pub(super) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub(super) fn invalidate(&self) {
        self.generation.store(NEXT_GENERATION.fetch_add(1, Ordering::Relaxed), Ordering::Release);
    }

    /// `None` if a value cannot be sent so that the backend reads it unchanged.
    pub(super) fn build_request(&self, values: &Placeholders<'_>) -> Option<Request> {
        self.driver.request(&self.settings, values)
    }

    /// Only a hint, because one client can cause it.
    pub(super) fn is_unresponsive(&self) -> bool {
        self.state.lock().is_unresponsive
    }

    pub(super) async fn query(self: &Arc<Self>, request: Request) -> QueryOutcome {
        let mut pending = {
            let (key, mut state) = ((self.generation(), request), self.state.lock());
            state.pending.get(&key).cloned().unwrap_or_else(|| self.spawn_request(&mut state, key))
        };
        let outcome = pending.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        outcome.unwrap_or_else(|| Err(Failure::Down("the node is stopping".into())))
    }

    /// Sends a request for an operator, who must see the current state and not the last failure.
    pub(super) async fn probe(self: &Arc<Self>, values: &Placeholders<'_>) -> Result<Arc<Reply>, String> {
        let request = self.build_request(values).ok_or("no valid request results from its templates")?;
        self.driver.reset_backoff();
        self.query(request).await.map_err(|failure| failure.to_string())
    }

    /// The request has its own task, because the first caller may give up before the others.
    fn spawn_request(self: &Arc<Self>, state: &mut State, key: (u64, Request)) -> PendingQuery {
        let (backend, (sender, pending)) = (self.clone(), watch::channel(None));
        state.pending.insert(key.clone(), pending.clone());
        tokio::spawn(brokerd_base::boxed(async move {
            let outcome = match backend.acquire_connection().await {
                Ok(_connection) => backend.send(&key.1).await,
                Err(failure) => Err(failure),
            };
            backend.state.lock().pending.remove(&key);
            sender.send_replace(Some(outcome));
        }));
        pending
    }

    /// A long queue is fine while it moves. If the backend is unresponsive, waiting fails as early as a request would.
    async fn acquire_connection(&self) -> Result<OwnedSemaphorePermit, Failure> {
        let (began, mut permit) = (Instant::now(), pin!(self.connections.permit()));
        loop {
            if let Ok(permit) = timeout(self.settings.timeout, &mut permit).await {
                return permit.map_err(|_| Failure::Busy);
            }
            if self.state.lock().replied_at.elapsed() >= self.settings.timeout {
                return Err(self.timeout_error());
            }
            if began.elapsed() >= MAX_WAIT {
                return Err(Failure::Busy);
            }
        }
    }

    async fn send(&self, request: &Request) -> QueryOutcome {
        let outcome = match timeout(self.settings.timeout, self.driver.send(&self.settings, request)).await {
            Ok(reply) => reply.map(Arc::new).map_err(Failure::Down),
            Err(_) => {
                self.driver.close();
                Err(self.timeout_error())
            }
        };
        let mut state = self.state.lock();
        state.is_unresponsive = outcome.is_err();
        if outcome.is_ok() {
            state.replied_at = Instant::now();
        }
        outcome
    }

    fn timeout_error(&self) -> Failure {
        Failure::Down(format!("no answer within {:?}", self.settings.timeout))
    }

    /// Call this after each attempt to interpret a reply.
    pub(super) fn record_result(&self, failure: Option<&Failure>) {
        let mut state = self.state.lock();
        state.has_recovered = failure.is_none();
        if let Some(failure) = failure {
            state.last_error = Some((Instant::now(), printable(&failure.to_string())));
        }
    }

    pub(super) fn alarm_cause(&self) -> Option<String> {
        let state = self.state.lock();
        let (at, why) = state.last_error.as_ref()?;
        (!state.has_recovered || at.elapsed() < MIN_ALARM_TIME).then(|| why.clone())
    }
}
