//! Fences off old links of a peer: only its newest links may change anything. A newer session or generation cancels the
//! older links, and starts only once they have ended.

use std::sync::Arc;

use parking_lot::Mutex;
use proto::peer::Link;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use tokio_util::sync::CancellationToken;

#[derive(Debug, Default)]
pub(crate) struct LinkPermits {
    newest: Mutex<NewestLinks>,
    control: Arc<AsyncMutex<()>>,
    messages: Arc<AsyncMutex<()>>,
}

#[derive(Debug, Default)]
struct NewestLinks {
    generation: u64,
    session: u64,
    control: CancellationToken,
    messages: CancellationToken,
}

/// An admitted link. While it exists, no other link of its kind does.
#[derive(Debug)]
pub(crate) struct LinkPermit {
    /// Cancelled by a newer link.
    pub(crate) token: CancellationToken,
    _guard: OwnedMutexGuard<()>,
}

impl LinkPermits {
    /// Admits a link if it is newer than all before it. Waits until those have ended.
    pub(crate) async fn admit(&self, link: Link, generation: u64, session: u64) -> Option<LinkPermit> {
        let token = self.supersede(link, generation, session)?;
        let turn = if link == Link::Messages { &self.messages } else { &self.control };
        let permit = LinkPermit { _guard: turn.clone().lock_owned().await, token };
        // An even newer link may have arrived during the wait.
        (!permit.token.is_cancelled()).then_some(permit)
    }

    fn supersede(&self, link: Link, generation: u64, session: u64) -> Option<CancellationToken> {
        let mut newest = self.newest.lock();
        let token = CancellationToken::new();
        if link == Link::Messages {
            // The second link of a pair. Its control link is always first.
            if (generation, session) != (newest.generation, newest.session) {
                return None;
            }
            std::mem::replace(&mut newest.messages, token.clone()).cancel();
            return Some(token);
        }
        if (generation, session) <= (newest.generation, newest.session) {
            return None;
        }
        newest.control.cancel();
        newest.messages.cancel();
        *newest = NewestLinks { generation, session, control: token.clone(), messages: CancellationToken::new() };
        Some(token)
    }

    pub(crate) async fn await_closed(&self) {
        drop(self.control.lock().await);
    }

    /// Admits no further link, and waits until the messages link has ended.
    pub(crate) async fn close_forever(&self) {
        self.supersede(Link::Control, u64::MAX, u64::MAX);
        drop(self.messages.lock().await);
    }

    pub(crate) fn close_older_generations(&self, generation: u64) {
        let newest = self.newest.lock();
        if newest.generation < generation {
            newest.control.cancel();
            newest.messages.cancel();
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn newer_link_replaces_older() {
        let fence = LinkPermits::default();
        let first = fence.admit(Link::Control, 1, 1).await.unwrap();
        let messages = fence.admit(Link::Messages, 1, 1).await.unwrap();
        assert!(fence.admit(Link::Control, 1, 1).await.is_none());
        let mut second = Box::pin(fence.admit(Link::Control, 1, 2));
        tokio::select! {
            biased;
            _ = &mut second => panic!("it did not wait for the first to end"),
            () = first.token.cancelled() => {}
        }
        assert!(messages.token.is_cancelled());
        drop(first);
        assert!(second.await.is_some());
        assert!(fence.admit(Link::Messages, 1, 1).await.is_none(), "its control link is gone");
        assert!(fence.admit(Link::Control, 0, 9).await.is_none(), "an older generation");
    }

    #[tokio::test]
    async fn closed_fence_ends_its_links_and_admits_none() {
        let fence = LinkPermits::default();
        drop(fence.admit(Link::Control, 1, 1).await.unwrap());
        let messages = fence.admit(Link::Messages, 1, 1).await.unwrap();
        tokio::select! {
            biased;
            () = fence.close_forever() => panic!("it did not wait for the link to end"),
            () = messages.token.cancelled() => drop(messages),
        }
        assert!(fence.admit(Link::Messages, 1, 1).await.is_none());
        assert!(fence.admit(Link::Control, 2, 2).await.is_none());
    }
}
