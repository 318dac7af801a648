//! The modules of the other crates under their released paths, so that a program needs only this crate.

pub use brokerd_access::{auth as access, identities};
pub use brokerd_admin::{doctor, drain, grpc as admin, health};
pub use brokerd_base::{
    alarms, audit, datadir, limits, metrics, notify, overload, registry, retain, router, rulebook, shutdown, sockets,
    telemetry, tickets, time, trace,
};
pub use brokerd_cluster as cluster;
pub use brokerd_config as config;
pub use brokerd_connectors as bridges;
pub use brokerd_engine::{listener, transport, worker};
pub use brokerd_handoff as handoff;
pub use brokerd_http as http;

pub(crate) mod in_broker {
    pub use crate::broker::StartOptions as Given;
}
