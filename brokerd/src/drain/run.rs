//! The task of a drain: waits, closes the listeners, disconnects clients at the given rate, and transfers offline
//! sessions. It can be aborted at any moment, and the counts remain correct.

use std::time::Duration;

use tokio::task::{JoinError, JoinSet};
use tokio::time::MissedTickBehavior;

use super::{Drain, HandOver, Order, Phase};
use crate::worker::Places;

const TICK: Duration = Duration::from_millis(100);
/// The interval once all clients have gone. The sessions of a failed node may still arrive, and other nodes may return.
const WATCH: Duration = Duration::from_secs(1);
/// New owners confirm a session within milliseconds. After this time, one of them has failed.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const PAGE: usize = 1000;
const AT_A_TIME: usize = 64;
const ATTEMPTS: u32 = 5;

impl Drain {
    /// `wait` is how long clients are still accepted if all must move.
    pub(super) async fn run(self, order: Order, wait: Duration) {
        if order.clients == 0 {
            tokio::time::sleep(wait).await;
            self.close_listeners().await;
            if self.progress().phase == Phase::Waiting {
                self.enter(Phase::Moving);
            }
        }
        let (mut places, mut allowance) = (Places::default(), Allowance::new(self.progress().rate));
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let mut lot = allowance.next();
            if order.clients > 0 {
                let left = order.clients.saturating_sub(self.progress().moved);
                lot = lot.min(usize::try_from(left).unwrap_or(usize::MAX));
            }
            let (drain, to) = (self.clone(), order.redirect.clone());
            // A task of its own, which counts these clients even if the drain is aborted meanwhile.
            let sending = tokio::spawn(crate::boxed(async move {
                let sent = drain.0.parts.workers.send_away(&mut places, lot, &to).await;
                drain.0.progress.lock().moved += sent as u64;
                (places, sent)
            }));
            let Ok((next, sent)) = sending.await else { return }; // a panic there was reported where it happened
            places = next;
            let moved = self.progress().moved;
            // Keep this order: a CONNECT that ends in between has become a connection.
            let has_arriving = self.0.parts.workers.has_arriving().await;
            let count = self.0.parts.workers.count().await;
            let connected = count.connected;
            if order.clients > 0 {
                if moved >= order.clients || connected == 0 {
                    tracing::info!(moved, "moved some clients to other nodes");
                    self.enter(Phase::Off);
                    return;
                }
            } else if connected > 0 || has_arriving {
                continue;
            } else if sent > 0 || self.progress().phase != Phase::Drained {
                tracing::info!(moved, "moved all clients to other nodes");
                self.hand_sessions_over(&order).await;
                self.enter(Phase::Drained);
                ticks = tokio::time::interval_at(tokio::time::Instant::now() + WATCH, WATCH);
                ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            } else if let Some(sessions) = self.0.parts.sessions.as_deref().filter(|_| count.total > 0) {
                self.hand_over_once(sessions, &order).await;
            }
        }
    }

    /// Transfers the remaining sessions at the given rate. Retries refused ones several times, because a node may have
    /// been slow. Others stay here for their clients to return.
    async fn hand_sessions_over(&self, order: &Order) {
        let Some(sessions) = &self.0.parts.sessions else { return };
        for attempt in 0..ATTEMPTS {
            if self.hand_over_once(&**sessions, order).await == 0 {
                break;
            }
            tokio::time::sleep(TICK * (1 << attempt)).await;
        }
        // A session that is still stored here would return at the next start, and its queue would be reported as lost.
        let until = tokio::time::Instant::now() + CONFIRM_TIMEOUT;
        while self.0.parts.workers.has_departing().await && tokio::time::Instant::now() < until {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        tracing::info!(handed_over = self.progress().handed_over, "transferred sessions without a connection");
    }

    /// Tries each session once, as long as a node takes sessions. Returns how many were refused.
    async fn hand_over_once(&self, sessions: &dyn HandOver, order: &Order) -> u64 {
        let mut allowance = Allowance::new(self.progress().rate);
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut from, mut on_their_way, mut left) = (None, JoinSet::new(), 0);
        loop {
            let (page, next) = self.0.parts.workers.offline(from, PAGE).await;
            let mut page = page.into_iter().peekable();
            while page.peek().is_some() {
                ticks.tick().await;
                let others = sessions.others();
                if others.is_empty() {
                    return 0;
                }
                for client_id in page.by_ref().take(allowance.next()) {
                    if on_their_way.len() >= AT_A_TIME {
                        left += self.handed_over(on_their_way.join_next().await);
                    }
                    match order.successor(&client_id, &others) {
                        Some(successor) => {
                            drop(on_their_way.spawn(crate::boxed(sessions.hand_over(client_id, successor))))
                        }
                        None => left += 1,
                    }
                }
            }
            from = next;
            if from.is_none() {
                break;
            }
        }
        while let Some(done) = on_their_way.join_next().await {
            left += self.handed_over(Some(done));
        }
        left
    }

    /// Counts a successful transfer. Returns 1 for a refused one.
    fn handed_over(&self, done: Option<Result<bool, JoinError>>) -> u64 {
        let is_taken = matches!(done, Some(Ok(true)));
        self.0.progress.lock().handed_over += u64::from(is_taken);
        u64::from(!is_taken)
    }
}

/// Distributes the rate per second over the ticks.
struct Allowance {
    rate: u64,
    owed: u64,
}

impl Allowance {
    fn new(rate: u32) -> Self {
        Self { rate: rate.into(), owed: 0 }
    }

    fn next(&mut self) -> usize {
        const SECOND: u64 = 1000;
        self.owed += self.rate * TICK.as_millis() as u64;
        let lot = self.owed / SECOND;
        self.owed %= SECOND;
        usize::try_from(lot).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lots_of_a_second_are_the_rate() {
        for rate in [1, 7, 10, 500, 12_345] {
            let mut allowance = Allowance::new(rate);
            let lots: Vec<usize> = (0..10).map(|_| allowance.next()).collect();
            assert_eq!(lots.iter().sum::<usize>(), rate as usize, "{lots:?}");
            assert!(lots.iter().max().unwrap_or(&0) - lots.iter().min().unwrap_or(&0) <= 1, "unevenly: {lots:?}");
        }
    }
}
