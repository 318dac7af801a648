//! Flags of the scenarios that publish messages: what they send, and how fast.

use std::time::Duration;

use clap::Args;
use files::durations::{duration, lasting, time};
use mqtt::Qos;

use super::dial::SessionMode;
use super::target::Target;
use super::traffic::{FilterLayout, Pace, StopCondition, TrafficPlan};

/// The messages of a scenario, and their rate.
#[derive(Args, Clone, Debug)]
pub(crate) struct LoadArgs {
    /// QoS of messages and subscriptions
    #[arg(short, long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
    qos: u8,
    /// Size of a payload in bytes
    #[arg(short, long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(16..=200_000_000))]
    size: u32,
    /// Total messages per second across all publishers, regardless of broker speed (open loop)
    #[arg(short, long, conflicts_with = "window", value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    rate: Option<u64>,
    /// Maximum in-flight messages per publisher (closed loop)
    #[arg(short, long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=65_535))]
    window: u32,
    /// With --window: wait only for acknowledgements, not for deliveries (QoS 1 and 2)
    #[arg(long = "acks-only", conflicts_with = "rate")]
    hurried: bool,
    /// Warm-up time before the measurement starts
    #[arg(long, default_value = "1s", value_parser = time)]
    warm_up: Duration,
    /// Duration of the measurement
    #[arg(short, long, default_value = "10s", value_parser = duration)]
    duration: Duration,
    /// Send this many messages in total instead, and measure all of them
    #[arg(short, long, value_parser = clap::value_parser!(u64).range(1..=4_000_000_000))]
    count: Option<u64>,
    /// Give subscribers persistent sessions
    #[arg(long)]
    persistent: bool,
    /// Let subscribers wait this long before each acknowledgement, like distant devices; the run waits for the last one
    #[arg(long, default_value = "0s", value_parser = ack_delay)]
    ack_delay: Duration,
}

/// A bare `50` would be seconds, which is rarely meant.
fn ack_delay(text: &str) -> Result<Duration, String> {
    let delay = lasting(text).ok().or((text == "0").then_some(Duration::ZERO));
    delay
        .filter(|delay| *delay <= Duration::from_secs(60))
        .ok_or_else(|| "a time from 0s to 60s with its unit, as in 50ms".into())
}

impl LoadArgs {
    pub(crate) fn plan(
        &self,
        scenario: &'static str,
        place: &Target,
        (publishers, subscribers, filters): (u32, u32, FilterLayout),
    ) -> TrafficPlan {
        let nanoseconds = |time: Duration| time.as_nanos() as u64;
        let (warm_up, measured) = (nanoseconds(self.warm_up), nanoseconds(self.duration));
        TrafficPlan {
            scenario,
            publishers: publishers as usize,
            subscribers: subscribers as usize,
            filters,
            topics: publishers,
            prefix: place.name.clone(),
            qos: Qos::from_bits(self.qos).unwrap_or_default(),
            size: self.size as usize,
            retain: false,
            acks_only: self.hurried && self.qos > 0,
            ack_delay: nanoseconds(self.ack_delay),
            pace: self.rate.map_or(Pace::Window(self.window), Pace::Rate),
            until: self.count.map_or(StopCondition::Time { warm_up, measured }, StopCondition::Count),
            keep: if self.persistent { SessionMode::Persistent } else { SessionMode::Clean },
            publish_to: place.publish_to.clone(),
            subscribe_at: place.subscribe_at.clone(),
            version: place.any.version,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ack_delay_needs_a_unit_and_is_short() {
        assert_eq!(
            ["0", "50ms", "1m"].map(|text| ack_delay(text).map(|it| it.as_millis())),
            [Ok(0), Ok(50), Ok(60_000)]
        );
        assert!(["50", "61s", "-1s", ""].iter().all(|text| ack_delay(text).is_err()));
    }
}
