//! Load for tests that kill brokers and stores: publishers with many messages in flight, and subscribers with
//! persistent sessions, some of them offline. Records everything in a `History`.

mod publisher;
mod subscriber;
mod world;

use std::time::Duration;

use tokio::task::JoinHandle;

pub use publisher::Publisher;
pub use subscriber::{Behavior, Subscriber};
pub use world::{LoadContext, Phase};

use crate::load_checker::Checker;
use crate::packet::{Connect, Version};
use crate::raw::Raw;
use crate::read::Packet;
use crate::seed::Rng;
use crate::wait::{MAX_WAIT, within};

/// Timeout from the last fault until every message has arrived, on a busy machine.
pub const LOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of test iterations: `BROKERD_TEST_ROUNDS`, which `tests/nightly` sets, or else `usual`.
#[must_use]
pub fn rounds(usual: usize) -> usize {
    std::env::var("BROKERD_TEST_ROUNDS").ok().and_then(|text| text.parse().ok()).unwrap_or(usual)
}

/// Selects the size of a test: `nightly` under `tests/nightly`, and `each_change` otherwise.
#[must_use]
pub fn ci_or_nightly_size(each_change: usize, nightly: usize) -> usize {
    if std::env::var_os("BROKERD_NIGHTLY").is_some() { nightly } else { each_change }
}

#[derive(Debug)]
pub struct Load {
    publishers: Vec<JoinHandle<()>>,
    subscribers: Vec<JoinHandle<()>>,
}

impl Load {
    /// Starts six publishers and six subscribers. Subscribers come first, so that every SUBACK arrives before the first
    /// message.
    pub async fn start(world: &LoadContext, chance: &mut Rng) -> Self {
        let (mut publishers, mut subscribers) = (vec![], vec![]);
        let version = |number: usize| if number.is_multiple_of(2) { Version::V5 } else { Version::V311 };
        let habits = [
            Behavior::Online,
            Behavior::Online,
            Behavior::Flapping,
            Behavior::Flapping,
            Behavior::Offline,
            Behavior::Offline,
        ];
        for (number, habit) in habits.into_iter().enumerate() {
            let qos = [2, 2, 2, 1, 2, 1][number];
            let name = format!("subscriber-{number}");
            let subscriber = Subscriber::new(name, version(number), qos, habit, world.clone(), chance.fork());
            subscribers.push(tokio::spawn(subscriber.start().await.run()));
        }
        for number in 0..6 {
            let (qos, is_persistent) = [(2, true), (2, true), (1, true), (1, false), (2, true), (1, true)][number];
            let publisher = Publisher::new(number as u16, version(number), qos, is_persistent, world.clone());
            publishers.push(tokio::spawn(publisher.run(chance.fork())));
        }
        Self { publishers, subscribers }
    }

    /// Stops the publishers, waits until all clients have received their messages, and checks the guarantees.
    pub async fn finish(self, world: &LoadContext, checker: Checker) {
        world.set_phase(Phase::Drain);
        for publisher in self.publishers {
            within(LOAD_TIMEOUT, "a publisher's exchanges are finished", publisher).await.expect("a publisher's end");
        }
        world.wait_for_all_messages(LOAD_TIMEOUT).await;
        world.set_phase(Phase::Done);
        for subscriber in self.subscribers {
            within(LOAD_TIMEOUT, "a subscriber ends", subscriber).await.expect("a subscriber's end");
        }
        println!("refused: {:?}", world.refusals());
        world.with_history(|history| checker.assert(history));
    }
}

enum ConnectOutcome {
    /// With the value of Session Present.
    Accepted(Box<Raw>, bool),
    Refused(u8),
    /// The connection ended without a CONNACK.
    Lost,
}

async fn try_connect(address: std::net::SocketAddr, connect: &Connect) -> ConnectOutcome {
    let Some(client) = Raw::try_open(address, connect.version).await else { return ConnectOutcome::Lost };
    let mut client = client.timeout(6 * MAX_WAIT);
    client.send(&connect.encode()).await;
    match client.next_packet().await {
        None => ConnectOutcome::Lost,
        Some(Packet::Connack(connack)) if connack.code == 0 => {
            ConnectOutcome::Accepted(Box::new(client), connack.session_present)
        }
        Some(Packet::Connack(connack)) => ConnectOutcome::Refused(connack.code),
        other => panic!("{}: the first packet is {other:?} [MQTT-3.2.0-1]", connect.client_id),
    }
}
