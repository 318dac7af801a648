//! HTTP endpoints for load balancers and Prometheus: whether the process is alive, whether it is ready, and its
//! metrics. Read-only, and without data about clients. There is no authentication, so the operator must restrict access
//! to the address.

mod prometheus;
mod serve;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use brokerd_base::metrics::Histogram;
use brokerd_base::registry::Boxed;
use brokerd_base::sockets::Sockets;
use brokerd_config::Listen;
use parking_lot::RwLock;
use tokio::task::JoinHandle;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Figure {
    pub name: &'static str,
    pub value: u64,
    /// Whether this is a counter since the start, and not a gauge.
    pub is_counter: bool,
    pub help: &'static str,
}

/// A metric with one value for each configured name, such as that of a bridge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named {
    pub name: &'static str,
    pub is_counter: bool,
    pub help: &'static str,
    pub values: Vec<(String, u64)>,
}

pub trait Subject: Send + Sync {
    /// Why the node must not get clients. `None` if it is ready.
    fn why_not_ready(&self) -> Option<String>;
    fn figures(&self) -> Boxed<'_, Vec<Figure>>;
    fn histograms(&self) -> Vec<Histogram> {
        Vec::new()
    }
    fn named(&self) -> Vec<Named> {
        Vec::new()
    }
    /// The metrics with the label `tenant`.
    fn of_tenants(&self) -> Boxed<'_, Vec<Named>> {
        Box::pin(std::future::ready(Vec::new()))
    }
}

/// The current answer to readiness checks.
#[derive(Clone)]
enum Phase {
    NotReady(&'static str),
    /// The node itself decides whether it is ready.
    Serving(Arc<dyn Subject>),
}

type Shared = Arc<RwLock<Phase>>;

/// Sets the status before the node serves. Has no effect without an endpoint. Cheap to clone.
#[derive(Clone, Default)]
pub struct Readiness(Option<Shared>);

impl Readiness {
    pub fn set_not_ready(&self, why: &'static str) {
        if let Some(phase) = &self.0 {
            *phase.write() = Phase::NotReady(why);
        }
    }
}

/// The endpoint. Dropping it closes it.
pub struct Health {
    bound: Listen,
    phase: Shared,
    task: JoinHandle<()>,
}

impl Health {
    /// Binds `health.listen` and reports `starting`.
    ///
    /// # Errors
    /// If the address is unavailable.
    pub fn bind(listen: Listen) -> io::Result<Self> {
        let (sockets, bound) = Sockets::listen("health.listen", listen)?;
        let phase = Arc::new(RwLock::new(Phase::NotReady("starting")));
        let task = tokio::spawn(brokerd_base::boxed(serve::run(sockets, phase.clone())));
        Ok(Self { bound, phase, task })
    }

    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.bound.address()
    }

    /// The address, including the second one of `localhost`.
    #[must_use]
    pub const fn bound(&self) -> Listen {
        self.bound
    }

    pub fn set_not_ready(&self, why: &'static str) {
        self.sign().set_not_ready(why);
    }

    #[must_use]
    pub fn sign(&self) -> Readiness {
        Readiness(Some(self.phase.clone()))
    }

    /// From now on, the node itself decides whether it is ready.
    pub fn serves(&self, subject: Arc<dyn Subject>) {
        *self.phase.write() = Phase::Serving(subject);
    }
}

impl Drop for Health {
    fn drop(&mut self) {
        self.task.abort();
    }
}
