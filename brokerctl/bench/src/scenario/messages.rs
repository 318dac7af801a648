//! Scenarios that consist of a message plan only: `pub`, `p2p`, `fanout`, `fanin`, `shared`.

use clap::Args;

use crate::failure::Failure;
use crate::load::LoadArgs;
use crate::report::Report;
use crate::target::{Target, TargetArgs};
use crate::traffic::{Filter, FilterLayout, TrafficPlan, run, summary};

/// Publish without subscribers; measure the message rate and PUBACK latency
#[derive(Args, Clone, Debug)]
#[command(after_help = "Example: brokerctl bench pub --publishers 10 --qos 1 --window 100 --duration 10s")]
pub struct Pub {
    #[command(flatten)]
    pub(crate) place: TargetArgs,
    #[command(flatten)]
    load: LoadArgs,
    /// Number of publishers
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    publishers: u32,
    /// Number of topics, used round-robin [default: one for each publisher]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=99_999_999))]
    topics: Option<u32>,
    /// Publish retained messages
    #[arg(long)]
    retain: bool,
}

/// Point to point: each publisher has its own topic and subscriber
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  brokerctl bench p2p --pairs 50 --rate 20000 --qos 1 --pid $(pidof brokerd)
  brokerctl bench p2p --qos 1 --rate 5000 --persistent --ack-delay 50ms
  brokerctl bench p2p --pairs 50 \\
    --pub-target 127.0.0.1:1881 --sub-target 127.0.0.1:1882")]
pub struct P2p {
    #[command(flatten)]
    pub(crate) place: TargetArgs,
    #[command(flatten)]
    pub(crate) load: LoadArgs,
    /// Number of publisher/subscriber pairs
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub(crate) pairs: u32,
    /// Topics per pair, used round-robin; the subscriber subscribes to each
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    topics: u32,
    /// Type of filter used to subscribe to each topic
    #[arg(long, value_enum, default_value_t)]
    filter: Filter,
}

/// Fan-out: each subscriber receives the messages of all publishers
#[derive(Args, Clone, Debug)]
#[command(after_help = "Example: brokerctl bench fanout --publishers 5 --subscribers 1000 --rate 250")]
pub struct Fanout {
    #[command(flatten)]
    pub(crate) place: TargetArgs,
    #[command(flatten)]
    load: LoadArgs,
    /// Number of publishers
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    publishers: u32,
    /// Number of subscribers; each subscribes to all publishers' topics
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    subscribers: u32,
}

/// Fan-in: many publishers, and few subscribers with a wildcard
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  brokerctl bench fanin --publishers 1000 --rate 20000
  brokerctl bench fanin --publishers 20 --subscribers 20 \\
    --qos 1 --window 100 --acks-only")]
pub struct Fanin {
    #[command(flatten)]
    pub(crate) place: TargetArgs,
    #[command(flatten)]
    load: LoadArgs,
    /// Number of publishers
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    publishers: u32,
    /// Number of subscribers, each of which receives every message
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    subscribers: u32,
}

/// Shared subscription: each message goes to one member
#[derive(Args, Clone, Debug)]
#[command(after_help = "Example: brokerctl bench shared --publishers 500 --subscribers 5 --qos 1 --rate 20000")]
pub struct Shared {
    #[command(flatten)]
    pub(crate) place: TargetArgs,
    #[command(flatten)]
    load: LoadArgs,
    /// Number of publishers
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    publishers: u32,
    /// Number of members of the group
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    subscribers: u32,
}

/// Maximum number of checked flows, from a publisher to a subscriber. Each takes about 50 bytes of this process.
const MAX_FLOWS: u64 = 20_000_000;
/// Topic numbers have eight digits.
const MAX_TOPICS: u32 = 99_999_999;

fn run_plan(plan: &TrafficPlan, place: &Target) -> Result<Report, Failure> {
    let is_paired = matches!(plan.filters, FilterLayout::Paired(_));
    if !is_paired && plan.publishers as u64 * plan.subscribers as u64 > MAX_FLOWS {
        return Err(Failure::Usage(format!("publishers times subscribers is over {MAX_FLOWS}: use fewer")));
    }
    Ok(summary(plan, &run(plan, place)?))
}

impl Pub {
    pub(crate) fn run(&self, place: &Target) -> Result<Report, Failure> {
        let mut plan = self.load.plan("pub", place, (self.publishers, 0, FilterLayout::Paired(Filter::Exact)));
        plan.topics = self.topics.unwrap_or(self.publishers);
        plan.retain = self.retain;
        run_plan(&plan, place)
    }
}

impl P2p {
    pub(crate) fn run(&self, place: &Target) -> Result<Report, Failure> {
        self.run_as("p2p", place)
    }

    pub(crate) fn run_as(&self, scenario: &'static str, place: &Target) -> Result<Report, Failure> {
        let mut plan = self.load.plan(scenario, place, (self.pairs, self.pairs, FilterLayout::Paired(self.filter)));
        plan.topics = self.pairs.saturating_mul(self.topics);
        if plan.topics > MAX_TOPICS {
            return Err(Failure::Usage(format!("pairs times topics is over {MAX_TOPICS}: use fewer")));
        }
        run_plan(&plan, place)
    }
}

impl Fanout {
    pub(crate) fn run(&self, place: &Target) -> Result<Report, Failure> {
        run_plan(&self.load.plan("fanout", place, (self.publishers, self.subscribers, FilterLayout::Each)), place)
    }
}

impl Fanin {
    pub(crate) fn run(&self, place: &Target) -> Result<Report, Failure> {
        run_plan(&self.load.plan("fanin", place, (self.publishers, self.subscribers, FilterLayout::All)), place)
    }
}

impl Shared {
    pub(crate) fn run(&self, place: &Target) -> Result<Report, Failure> {
        run_plan(&self.load.plan("shared", place, (self.publishers, self.subscribers, FilterLayout::Shared)), place)
    }
}
