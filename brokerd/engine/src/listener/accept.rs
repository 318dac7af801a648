//! Accepts the connections of one listener and limits their rate. Never waits for a client.

use std::future::poll_fn;
use std::os::fd::AsRawFd;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use brokerd_base::limits;
use tokio::time::Instant;

use super::bind::ListeningSockets;
use super::refusal_log::RefusalLog;
use super::{Clients, Connected, Listener, rate};

/// Connections accepted before the task yields, because the worker also serves its own clients.
const ACCEPT_BATCH: usize = 16;

/// Accepts forever. Connections above `max_connect_rate`, or without a TLS handshake permit, wait in the kernel's
/// backlog. Connections above `max_connections` or the descriptor limit are closed.
pub(super) async fn accept(socket: &ListeningSockets, listener: &Arc<Listener>, clients: &dyn Clients) {
    let mut rate = RateLimit::new(listener.config.max_connect_rate);
    let (mut has_waited, mut descriptors) = (false, limits::client_fd_limit());
    let mut full = RefusalLog::default();
    for count in (1..=ACCEPT_BATCH).cycle() {
        if count == ACCEPT_BATCH {
            tokio::task::yield_now().await;
        }
        let is_late = rate.acquire().await | std::mem::take(&mut has_waited);
        let mut next = pin!(socket.accept());
        let accepted = match poll_fn(|cx| Poll::Ready(next.as_mut().poll(cx))).await {
            Poll::Ready(accepted) => {
                // The connection already waited in the backlog.
                listener.shared.delayed.fetch_add(u64::from(is_late), Ordering::Relaxed);
                accepted
            }
            Poll::Pending => next.await,
        };
        let listener = &listener.latest(); // a reload keeps the socket, so that no waiting connection is lost
        if rate.per_second != u64::from(listener.config.max_connect_rate) {
            rate = RateLimit::new(listener.config.max_connect_rate);
        }
        match accepted {
            Ok((socket, peer)) => {
                let most = listener.config.max_connections;
                if most != 0 && listener.connections() >= most {
                    listener.shared.refused.fetch_add(1, Ordering::Relaxed);
                    full.log(listener, peer, &format!("the listener has reached its `max_connections`, {most}"));
                    continue;
                }
                let is_beyond = |most| u64::try_from(socket.as_raw_fd()).is_ok_and(|taken| taken >= most);
                if is_beyond(descriptors) {
                    descriptors = limits::client_fd_limit(); // an operator may have raised the limit
                }
                if is_beyond(descriptors) {
                    listener.shared.fd_refusals.fetch_add(1, Ordering::Relaxed);
                    full.log(listener, peer, "too many files and connections are open");
                    continue; // no event would end a wait in the backlog
                }
                listener.shared.accepted.fetch_add(1, Ordering::Relaxed);
                let connected = Connected::new(peer, listener.clone());
                let place;
                (place, has_waited) = listener.place().await; // meanwhile, later connections wait in the backlog
                clients.accept(socket, connected, place);
            }
            Err(error) => {
                // Files or memory ran out, or the client disconnected early. Other connections stay in the backlog.
                tracing::warn!(listener = listener.id(), %error, "accept failed");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// A rate limit that allows a burst of one second's worth.
struct RateLimit {
    per_second: u64,
    since: Instant,
    full_at: u64,
}

impl RateLimit {
    fn new(per_second: u32) -> Self {
        Self { per_second: per_second.into(), since: Instant::now(), full_at: 0 }
    }

    /// Takes one token, after waiting for it if necessary. Returns whether it waited.
    async fn acquire(&mut self) -> bool {
        if self.per_second == 0 {
            return false;
        }
        let now = u64::try_from(self.since.elapsed().as_nanos()).unwrap_or(u64::MAX);
        self.full_at = rate::consume(self.full_at, 1, self.per_second, now);
        let debt = rate::refill_delay(self.full_at, now);
        if debt.is_zero() {
            return false;
        }
        tokio::time::sleep(debt).await;
        true
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn rate_allows_one_second_burst() {
        let mut rate = RateLimit::new(10);
        let start = Instant::now();
        for _ in 0..10 {
            rate.acquire().await;
        }
        assert!(start.elapsed() < Duration::from_millis(1), "the burst waited {:?}", start.elapsed());
        for _ in 0..10 {
            rate.acquire().await;
        }
        let took = start.elapsed().as_millis();
        assert!((990..1_100).contains(&took), "ten more took {took} ms");
    }
}
