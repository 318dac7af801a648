//! All timeouts and delays of a bridge, in milliseconds, with their reasons.

/// The first pause before connecting again, or after "try later".
pub(crate) const FIRST_PAUSE: u64 = 1000;
/// The longest pause while the target is unreachable or accepts nothing, so that the messages leave soon after an outage.
pub(crate) const MAX_PAUSE: u64 = 15_000;
/// The longest pause after connections that broke soon. Another client may have the same client id, and each
/// disconnects the other.
pub(crate) const MAX_FLAPPING_PAUSE: u64 = 60_000;
/// The longest `Retry-After` that is respected.
pub(crate) const MAX_RETRY_AFTER: u64 = 3_600_000;
/// A connection that lasts this long has not broken because of a message.
pub(crate) const STABLE_AFTER: u64 = 10_000;
/// How long the bridge skips refused messages at full speed, in search of one that the target accepts.
pub(crate) const FAST_SKIP_DURATION: u64 = 3000;
/// Failures leave the bridge up for this long after the last accepted message. A rate limit causes such failures.
pub(crate) const STALL_TIMEOUT: u64 = 10_000;
/// The stall timeout for a topic with earlier rejections. One bad device must not make the bridge look broken.
pub(crate) const BAD_TOPIC_STALL_TIMEOUT: u64 = 60_000;
/// A bridge that recovers sooner causes no alarm.
pub(crate) const ALARM_DELAY: u64 = 5000;
/// A bridge that fails again sooner keeps its alarm.
pub(crate) const ALARM_HOLD: u64 = 3000;
/// How long outgoing messages wait for the subscriptions, so that it is clear which of them closes a connection.
pub(crate) const SUBSCRIBE_WAIT: u64 = 1000;
/// How long the subscription of a `both` line waits for the outgoing backlog. It fetches retained messages, which would
/// replace newer ones in the backlog.
pub(crate) const BACKLOG_WAIT: u64 = 30_000;
/// How long outgoing retained messages wait for the incoming backlog, so that the bridge sees which of them cross.
/// Steady traffic looks like a backlog, and holds them up for all this time.
pub(crate) const INCOMING_BACKLOG_WAIT: u64 = 2000;
/// How often the bridge looks for new messages behind those of postponed tenants.
pub(crate) const READ_AHEAD_INTERVAL: u64 = 100;
/// How long after a subscription its retained messages may arrive.
pub(crate) const RETAINED_FETCH_WINDOW: u64 = 300_000;

/// The pause after `failures` failures in a row. It begins at 100 ms, and doubles with every second failure.
pub(crate) fn backoff(failures: u32) -> u64 {
    let base = if failures.is_multiple_of(2) { 100 } else { 141 };
    (base << (failures / 2).min(10)).min(MAX_PAUSE)
}

/// The number of failures from which [`backoff`] exceeds [`FIRST_PAUSE`].
pub(crate) const SLOW_AFTER_FAILURES: u32 = 7;
