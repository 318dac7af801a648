//! The node that runs a bridge, and the state of the bridges for brokerctl and Prometheus.

use std::sync::Arc;

use proto::admin as wire;

use crate::admin::Bridging;
use crate::bridges::{Bridges, IsHere, Phase, State};
use crate::cluster::Cluster;
use crate::drain::{self, Drain};
use crate::health::Named;
use crate::registry::Boxed;
use crate::worker::Workers;

/// The node with the session runs the bridge. If no node has it, the registrar begins it. A session that leaves a
/// draining node must not be fetched back.
pub(super) fn is_here(workers: &Workers, cluster: Option<&Cluster>, drain: &Drain) -> IsHere {
    let Some(cluster) = cluster.cloned() else { return Arc::new(|_| Box::pin(std::future::ready(true))) };
    let (workers, drain) = (workers.clone(), drain.clone());
    Arc::new(move |session| {
        let (workers, cluster, drain) = (workers.clone(), cluster.clone(), drain.clone());
        Box::pin(async move {
            let is_leaving = matches!(drain.progress().phase, drain::Phase::Moving | drain::Phase::Drained);
            !is_leaving && (workers.has_session(&session).await || cluster.claims().must_begin(&session).await)
        })
    })
}

impl Bridging for Bridges {
    fn rows(&self) -> Vec<wire::Bridge> {
        let row = |(name, address, state): (&str, String, State)| wire::Bridge {
            name: name.to_owned(),
            address,
            state: match state.phase {
                Phase::Elsewhere => "elsewhere",
                Phase::Down => "down",
                Phase::Up => "up",
            }
            .to_owned(),
            since: state.since,
            why: state.why,
            waiting: state.waiting,
            sent: state.sent,
            received: state.received,
            refused: state.refused,
            dropped: state.dropped,
        };
        self.states().map(row).collect()
    }

    fn count_waiting(&self) -> Boxed<'_, ()> {
        Box::pin(Self::count_waiting(self))
    }

    fn skip(&self, name: &str) -> Option<Result<(), &'static str>> {
        Self::skip(self, name)
    }

    fn test<'a>(&'a self, name: &'a str) -> Boxed<'a, Option<Result<(), String>>> {
        Box::pin(Self::test(self, name))
    }
}

type Read = fn(&State) -> u64;

const FIGURES: [(&str, &str, Read); 6] = [
    ("brokerd_bridge_up", "Whether the bridge is connected to the remote endpoint", |state| {
        (state.phase == Phase::Up).into()
    }),
    ("brokerd_bridge_waiting", "Messages that the remote endpoint has not acknowledged", |state| state.waiting),
    ("brokerd_bridge_sent_total", "Messages sent to the remote endpoint", |state| state.sent),
    ("brokerd_bridge_received_total", "Messages received from the remote broker", |state| state.received),
    ("brokerd_bridge_refused_total", "Messages permanently rejected by either side", |state| state.refused),
    ("brokerd_bridge_dropped_total", "Messages dropped because the queue was full", |state| state.dropped),
];

/// The name in Prometheus and the help of each metric that a bridge has.
pub fn bridge_metrics() -> impl Iterator<Item = (&'static str, &'static str)> {
    FIGURES.into_iter().map(|(name, help, _)| (name, help))
}

pub(super) fn figures(bridges: &Bridges) -> Vec<Named> {
    let states: Vec<_> = bridges.states().collect();
    let figure = |(name, help, read): (&'static str, &'static str, Read)| Named {
        name,
        is_counter: name.ends_with("_total"),
        help,
        values: states.iter().map(|(whose, _, state)| ((*whose).to_owned(), read(state))).collect(),
    };
    FIGURES.into_iter().map(figure).collect()
}
