//! `brokerctl bench`: load tests for any MQTT broker, over MQTT alone. Each thread drives its clients with one epoll,
//! so that the load generator is not the bottleneck.

mod batch;
mod client;
mod devices;
mod dial;
mod failure;
mod fleet;
mod histogram;
mod link;
mod load;
mod monitor;
mod plot;
mod process;
mod progress;
mod report;
mod scenario;
mod seen;
mod subscribing;
mod target;
mod template;
mod traffic;
mod wire;

use std::time::Duration;

use clap::Subcommand;

pub use failure::Failure;
pub use report::Report;
use scenario::{
    connections, devices as many_devices, handshakes, messages, offline, retained, subscriptions, wildcard,
};
use target::TargetArgs;

/// Benchmark brokerd or any other MQTT broker
///
/// Latency is measured from the scheduled send time. --timeout limits the wait for a response. Exit
/// code 1 means that a message at QoS 1 or 2 was lost, a message at QoS 2 arrived twice, messages
/// arrived out of order, or a connection was lost.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl bench p2p --pairs 50 --rate 20000 --qos 1 --pid $(pidof brokerd)
  brokerctl bench idle --connections 15000 --pid $(pidof brokerd)
  brokerctl -o json bench fanout --publishers 5 --subscribers 1000 --rate 250")]
pub enum Bench {
    Conn(connections::Conn),
    Idle(connections::Idle),
    Pub(messages::Pub),
    Sub(subscriptions::Sub),
    P2p(messages::P2p),
    Fanout(messages::Fanout),
    Fanin(messages::Fanin),
    Shared(messages::Shared),
    Retained(retained::Retained),
    Wildcard(wildcard::Wildcard),
    Churn(handshakes::Churn),
    Storm(connections::Storm),
    Devices(many_devices::Devices),
    Tls(handshakes::Tls),
    #[command(subcommand)]
    Offline(offline::Offline),
}

impl Bench {
    const fn target(&self) -> &TargetArgs {
        match self {
            Self::Conn(scenario) => &scenario.place,
            Self::Idle(scenario) => &scenario.place,
            Self::Pub(scenario) => &scenario.place,
            Self::Sub(scenario) => &scenario.place,
            Self::P2p(scenario) => &scenario.place,
            Self::Fanout(scenario) => &scenario.place,
            Self::Fanin(scenario) => &scenario.place,
            Self::Shared(scenario) => &scenario.place,
            Self::Retained(scenario) => &scenario.place,
            Self::Wildcard(scenario) => &scenario.p2p.place,
            Self::Churn(scenario) => &scenario.place,
            Self::Storm(scenario) => &scenario.place,
            Self::Devices(scenario) => &scenario.place,
            Self::Tls(scenario) => &scenario.place,
            Self::Offline(scenario) => scenario.target(),
        }
    }

    /// `timeout` limits each wait for the broker.
    pub fn run(&self, timeout: Duration) -> Result<Report, Failure> {
        // The phases of `offline` are separate processes that share their sessions.
        let name = match self {
            Self::Offline(_) => "bench-offline".to_owned(),
            _ => format!("bench-{}", std::process::id()),
        };
        let place = self.target().resolve(&name, timeout)?;
        let report = match self {
            Self::Conn(scenario) => scenario.run(&place),
            Self::Idle(scenario) => scenario.run(&place),
            Self::Pub(scenario) => scenario.run(&place),
            Self::Sub(scenario) => scenario.run(&place),
            Self::P2p(scenario) => scenario.run(&place),
            Self::Fanout(scenario) => scenario.run(&place),
            Self::Fanin(scenario) => scenario.run(&place),
            Self::Shared(scenario) => scenario.run(&place),
            Self::Retained(scenario) => scenario.run(&place),
            Self::Wildcard(scenario) => scenario.run(&place),
            Self::Churn(scenario) => scenario.run(&place),
            Self::Storm(scenario) => scenario.run(&place),
            Self::Devices(scenario) => scenario.run(&place),
            Self::Tls(scenario) => scenario.run(&place),
            Self::Offline(scenario) => scenario.run(&place),
        }?;
        if let Some(path) = &self.target().plot {
            let written = std::fs::write(path, report.plot.svg());
            written.map_err(|error| Failure::Failed(format!("{}: {error}", path.display())))?;
        }
        Ok(report)
    }
}
