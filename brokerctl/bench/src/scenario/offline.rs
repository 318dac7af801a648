//! `offline`: sessions of offline clients. Each phase is a separate process, so that you can inspect, kill and restart
//! the broker between phases.

use std::time::Duration;

use clap::{Args, Subcommand};
use mqtt::{Qos, Version};

use crate::batch::{BatchResult, ClientScript, ConnectBatch, ConnectOnly};
use crate::dial::SessionMode;
use crate::failure::Failure;
use crate::fleet::ClientPool;
use crate::process::{BrokerProcesses, raise_fd_limit};
use crate::progress::Progress;
use crate::report::Report;
use crate::scenario::draining::QueueDrainScript;
use crate::subscribing::SubscribeScript;
use crate::target::{Target, TargetArgs};
use crate::template::topic;
use crate::traffic::{Filter, FilterLayout, Pace, StopCondition, TrafficPlan, run, summary};

/// Queue messages for disconnected clients, then deliver them
#[derive(Clone, Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl bench offline prepare --sessions 100000
  brokerctl bench offline fill --sessions 100000 --messages 1000000
  brokerctl bench offline drain --sessions 100000 --messages 1000000")]
pub enum Offline {
    /// Create the sessions: connect, subscribe, disconnect
    #[command(after_help = "Example: brokerctl bench offline prepare --sessions 100000")]
    Prepare(Sessions),
    /// Publish to the sessions round-robin, and wait for the last PUBACK
    #[command(after_help = "Example: brokerctl bench offline fill --sessions 100000 --messages 1000000")]
    Fill(Fill),
    /// Connect all clients, and wait until each has received its messages
    #[command(after_help = "Example: brokerctl bench offline drain --sessions 100000 --messages 1000000")]
    Drain(Drain),
    /// Delete the sessions
    #[command(after_help = "Example: brokerctl bench offline clear --sessions 100000")]
    Clear(Sessions),
}

/// The sessions of all phases.
#[derive(Args, Clone, Debug)]
pub struct Sessions {
    #[command(flatten)]
    place: TargetArgs,
    /// Number of sessions
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=99_999_999))]
    sessions: u32,
    /// Subscribe all sessions to one topic, instead of one topic each
    #[arg(long)]
    fan_out: bool,
    /// QoS of messages and subscriptions
    #[arg(short, long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=2))]
    qos: u8,
    /// Concurrent connections
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    connections: u32,
}

/// What to publish to them.
#[derive(Args, Clone, Debug)]
pub struct Fill {
    #[command(flatten)]
    sessions: Sessions,
    /// Total number of messages
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=4_000_000_000))]
    messages: u64,
    /// Size of a payload in bytes
    #[arg(short, long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(16..=200_000_000))]
    size: u32,
    /// Number of publishers
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    publishers: u32,
    /// Maximum in-flight messages per publisher
    #[arg(short, long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=65_535))]
    window: u32,
}

/// What was published to them.
#[derive(Args, Clone, Debug)]
pub struct Drain {
    #[command(flatten)]
    sessions: Sessions,
    /// Total number of messages
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..=4_000_000_000))]
    messages: u64,
}

impl Offline {
    pub(crate) const fn target(&self) -> &TargetArgs {
        match self {
            Self::Prepare(sessions) | Self::Clear(sessions) => &sessions.place,
            Self::Fill(fill) => &fill.sessions.place,
            Self::Drain(drain) => &drain.sessions.place,
        }
    }

    pub(crate) fn run(&self, place: &Target) -> Result<Report, Failure> {
        match self {
            Self::Prepare(sessions) => sessions.prepare(place),
            Self::Fill(fill) => fill.run(place),
            Self::Drain(drain) => drain.run(place),
            Self::Clear(sessions) => sessions.clear(place),
        }
    }
}

impl Sessions {
    /// The topic prefix: sessions have a topic each, or all share one.
    fn prefix(&self, place: &Target) -> String {
        format!("{}/{}", place.name, if self.fan_out { "all" } else { "each" })
    }

    /// Connects each session's client, runs its script and disconnects.
    fn run_script(
        &self,
        place: &Target,
        keep: SessionMode,
        errand: &mut dyn ClientScript,
        what: &str,
    ) -> Result<BatchResult, Failure> {
        raise_fd_limit(self.connections as usize)?;
        let mut fleet = ClientPool::new()?;
        let (dials, ids) = (std::slice::from_ref(&place.subscribe_at), format!("{}-session-", place.name));
        let (all, mut progress) = (self.sessions as usize, Progress::new());
        let visits = ConnectBatch {
            keep,
            disconnects: true,
            window: self.connections as usize,
            ..place.batch(dials, &ids, 0, all)
        };
        visits.run(&mut fleet, errand, &mut |done| progress.draw(what, done as u64, all as u64))
    }

    fn prepare(&self, place: &Target) -> Result<Report, Failure> {
        let broker = BrokerProcesses::new(&place.pids)?;
        let before = broker.memory();
        let prefix = self.prefix(place);
        let number_of = |session: usize| if self.fan_out { 0 } else { session as u32 };
        let filters = |session, round| (round == 0).then(|| vec![topic(&prefix, number_of(session))]);
        let mut errand = SubscribeScript::new(place.any.version, self.qos, 0, &filters);
        let visited =
            self.run_script(place, SessionMode::Persistent, &mut errand, "sessions made")?.ensure_complete()?;
        let mut report = Report::new("offline prepare")
            .with("sessions", self.sessions)
            .with_float("seconds", visited.elapsed() as f64 / 1e9)
            .with_rate("sessions_per_s", visited.done as u64, visited.elapsed())
            .with_fault("refused_filters", errand.refused, true)
            .with_percentiles("connect", &visited.connect)
            .with_percentiles("subscribe", &errand.durations);
        if let (Some(before), Some(after)) = (before, broker.memory()) {
            let each = (after.resident - before.resident) as f64 / f64::from(self.sessions);
            report = report.with("resident", after.resident).with_float("bytes_per_session", each);
        }
        Ok(report)
    }

    fn clear(&self, place: &Target) -> Result<Report, Failure> {
        let visited =
            self.run_script(place, SessionMode::Clean, &mut ConnectOnly, "sessions ended")?.ensure_complete()?;
        let report = Report::new("offline clear").with("sessions", visited.done);
        Ok(report.with_float("seconds", visited.elapsed() as f64 / 1e9))
    }
}

impl Fill {
    fn run(&self, place: &Target) -> Result<Report, Failure> {
        let sessions = &self.sessions;
        let broker = BrokerProcesses::new(&place.pids)?;
        let before = broker.memory();
        let plan = TrafficPlan {
            scenario: "offline fill",
            // One publisher, so that concurrent fan-outs do not disturb the measurement.
            publishers: if sessions.fan_out { 1 } else { self.publishers as usize },
            subscribers: 0,
            filters: FilterLayout::Paired(Filter::Exact),
            topics: if sessions.fan_out { 1 } else { sessions.sessions },
            prefix: sessions.prefix(place),
            qos: Qos::from_bits(sessions.qos).unwrap_or_default(),
            size: self.size as usize,
            retain: false,
            acks_only: false,
            ack_delay: 0,
            pace: Pace::Window(if sessions.fan_out { 1 } else { self.window }),
            until: StopCondition::Count(self.messages),
            keep: SessionMode::Clean,
            publish_to: place.publish_to.clone(),
            subscribe_at: place.subscribe_at.clone(),
            version: place.any.version,
        };
        let ran = run(&plan, place)?;
        let mut report = summary(&plan, &ran);
        if let (Some(before), Some(after)) = (before, broker.memory()) {
            let queued = self.messages * if sessions.fan_out { u64::from(sessions.sessions) } else { 1 };
            let each = (after.resident - before.resident) as f64 / queued as f64;
            report = report.with("resident_before", before.resident).with_float("bytes_per_queued", each);
        }
        Ok(report)
    }
}

impl Drain {
    fn run(&self, place: &Target) -> Result<Report, Failure> {
        let sessions = &self.sessions;
        let broker = BrokerProcesses::new(&place.pids)?;
        let (count, fan_out) = (u64::from(sessions.sessions), sessions.fan_out);
        let messages = self.messages;
        let share =
            move |session: usize| if fan_out { messages } else { (messages + count - 1 - session as u64) / count };
        let all: u64 = if fan_out { messages * count } else { messages };
        let mut errand = QueueDrainScript::new(place.any.version, &share);
        let before = broker.cpu();
        let visited = sessions.run_script(place, SessionMode::Persistent, &mut errand, "sessions drained")?;
        let cpu = broker.cpu_since(before);
        Ok(Report::new("offline drain")
            .with("mqtt", if place.any.version == Version::V5 { "5" } else { "3.1.1" })
            .with("sessions", sessions.sessions)
            .with("connections", sessions.connections)
            .with_float("seconds", Duration::from_nanos(visited.elapsed()).as_secs_f64())
            .with("delivered", errand.delivered)
            .with_rate("delivered_per_s", errand.delivered, visited.elapsed())
            .with_fault("lost", all.saturating_sub(errand.delivered), true)
            .with_fault("duplicates", errand.duplicates, sessions.qos == 2)
            .with_fault("out_of_order", errand.out_of_order, true)
            .with_fault("sessions_not_there", errand.lost_sessions, true)
            .with_percentiles("connect", &visited.connect)
            .with_cpu("cpu_us_per_delivery", cpu, errand.delivered))
    }
}
