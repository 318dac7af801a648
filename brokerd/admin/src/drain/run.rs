//! The task of a drain: waits, closes the listeners, disconnects clients at the given rate, and transfers offline
//! sessions. It can be aborted at any moment, and the counts remain correct.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use brokerd_engine::worker::RedirectCursor;
use tokio::time::MissedTickBehavior;

use super::{Drain, Order, Phase};

const TICK: Duration = Duration::from_millis(100);
/// The interval once all clients have gone. The sessions of a failed node may still arrive, and other nodes may return.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

impl Drain {
    /// `wait` is how long a load balancer needs to notice that this node is not ready. Until then, it would send the clients back.
    pub(super) async fn run(self, order: Order, wait: Duration) {
        let wait = if order.is_rebalance() && order.clients == 0 { Duration::ZERO } else { wait };
        tokio::time::sleep(wait).await;
        if !order.is_rebalance() {
            self.close_listeners().await;
            if self.progress().phase == Phase::Waiting {
                self.enter_phase(Phase::Moving);
            }
        }
        let (mut places, mut allowance) = (RedirectCursor::default(), RateLimiter::new(self.progress().rate));
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let mut lot = allowance.next();
            if order.is_rebalance() {
                let left = order.clients.saturating_sub(self.progress().moved);
                lot = lot.min(usize::try_from(left).unwrap_or(usize::MAX));
            }
            let (drain, to) = (self.clone(), order.redirect.clone());
            // A task of its own, which counts these clients even if the drain is aborted meanwhile.
            let sending = tokio::spawn(brokerd_base::boxed(async move {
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
            if order.is_rebalance() {
                if moved >= order.clients || connected == 0 {
                    tokio::time::sleep(wait).await; // the last clients have yet to reconnect
                    self.0.sheds_clients.store(false, Relaxed);
                    return self.finish_rebalance(&order).await;
                }
            } else if connected > 0 || has_arriving {
                continue;
            } else if sent > 0 || self.progress().phase != Phase::Drained {
                tracing::info!(moved, "moved all clients to other nodes");
                self.move_sessions(&order).await;
                tracing::info!(handed_over = self.progress().handed_over, "transferred sessions without a connection");
                self.move_delayed(&order).await;
                self.enter_phase(Phase::Drained);
                ticks = tokio::time::interval_at(tokio::time::Instant::now() + IDLE_INTERVAL, IDLE_INTERVAL);
                ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            } else {
                if count.total > 0 {
                    self.move_sessions(&order).await;
                }
                self.move_delayed(&order).await;
            }
        }
    }

    async fn move_delayed(&self, order: &Order) {
        if let Some(peers) = &self.0.parts.sessions
            && self.0.parts.workers.delayed() > 0
        {
            let successors = peers.others().into_iter().filter(|node| order.allows_successor(node));
            peers.hand_over_delayed(successors.collect()).await;
        }
    }

    /// Ends a rebalance, after its clients have moved.
    async fn finish_rebalance(&self, order: &Order) {
        if let Some(peers) = &self.0.parts.sessions {
            for (session, node) in &order.bridges {
                if self.count_moved(peers.hand_over(session.clone(), node.clone()).await.into()) == 0 {
                    let session = &**session;
                    tracing::warn!(session, node, "a bridge stays on this node, because the other one did not take it");
                }
            }
        }
        self.move_sessions(order).await;
        let super::Progress { moved, handed_over, .. } = self.progress();
        tracing::info!(moved, handed_over, "moved some clients to other nodes");
        self.enter_phase(Phase::Off);
    }
}

/// Distributes the rate per second over the ticks.
struct RateLimiter {
    rate: u64,
    credit: u64,
}

impl RateLimiter {
    fn new(rate: u32) -> Self {
        Self { rate: rate.into(), credit: 0 }
    }

    fn next(&mut self) -> usize {
        const SECOND: u64 = 1000;
        self.credit += self.rate * TICK.as_millis() as u64;
        let lot = self.credit / SECOND;
        self.credit %= SECOND;
        usize::try_from(lot).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_of_one_second_sum_to_rate() {
        for rate in [1, 7, 10, 500, 12_345] {
            let mut allowance = RateLimiter::new(rate);
            let lots: Vec<usize> = (0..10).map(|_| allowance.next()).collect();
            assert_eq!(lots.iter().sum::<usize>(), rate as usize, "{lots:?}");
            assert!(lots.iter().max().unwrap_or(&0) - lots.iter().min().unwrap_or(&0) <= 1, "unevenly: {lots:?}");
        }
    }
}
