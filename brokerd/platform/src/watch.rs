//! Like `tokio::sync::watch`, but wakes its receivers in the order in which they began to wait. Tokio's own channel
//! wakes them in a random order, which the simulator cannot seed.

use std::sync::Arc;

use tokio::sync::Notify;
use tokio::sync::watch as inner;
pub use tokio::sync::watch::{Ref, error};

pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

#[derive(Debug)]
pub struct Sender<T> {
    inner: inner::Sender<T>,
    /// Dropped after `inner`, so that the woken receivers find the channel closed.
    waiters: WakeOnDrop,
}

#[derive(Debug)]
pub struct Receiver<T> {
    inner: inner::Receiver<T>,
    waiters: Arc<Notify>,
}

#[derive(Clone, Debug, Default)]
struct WakeOnDrop(Arc<Notify>);

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

impl<T> Sender<T> {
    pub fn new(value: T) -> Self {
        Self { inner: inner::Sender::new(value), waiters: WakeOnDrop::default() }
    }

    #[must_use]
    pub fn subscribe(&self) -> Receiver<T> {
        Receiver { inner: self.inner.subscribe(), waiters: self.waiters.0.clone() }
    }

    #[must_use]
    pub fn borrow(&self) -> Ref<'_, T> {
        self.inner.borrow()
    }

    pub fn send_replace(&self, value: T) -> T {
        let former = self.inner.send_replace(value);
        self.waiters.0.notify_waiters();
        former
    }

    pub fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.inner.send_modify(modify);
        self.waiters.0.notify_waiters();
    }

    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let is_modified = self.inner.send_if_modified(modify);
        if is_modified {
            self.waiters.0.notify_waiters();
        }
        is_modified
    }
}

impl<T> Receiver<T> {
    #[must_use]
    pub fn borrow(&self) -> Ref<'_, T> {
        self.inner.borrow()
    }

    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        self.inner.borrow_and_update()
    }

    pub fn has_changed(&self) -> Result<bool, error::RecvError> {
        self.inner.has_changed()
    }

    pub fn mark_changed(&mut self) {
        self.inner.mark_changed();
    }

    pub fn mark_unchanged(&mut self) {
        self.inner.mark_unchanged();
    }

    /// Cancel-safe.
    pub async fn changed(&mut self) -> Result<(), error::RecvError> {
        loop {
            let woken = self.waiters.notified(); // created before the check, so that no change is missed
            if !matches!(self.inner.has_changed(), Ok(false)) {
                return self.inner.changed().await; // completes at once
            }
            woken.await;
        }
    }

    /// Returns a copy of the first value that `is_wanted` accepts.
    pub async fn wait_for(&mut self, mut is_wanted: impl FnMut(&T) -> bool) -> Result<T, error::RecvError>
    where
        T: Clone,
    {
        loop {
            {
                let value = self.inner.borrow_and_update();
                if is_wanted(&value) {
                    return Ok(value.clone());
                }
            }
            self.changed().await?;
        }
    }
}

impl<T: Default> Default for Sender<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone(), waiters: self.waiters.clone() }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone(), waiters: self.waiters.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn receivers_wake_in_order_and_see_the_end() {
        let (sender, woken) = (Sender::new(0), Sender::new(Vec::new()));
        let mut tasks = tokio::task::JoinSet::new();
        for number in 0..20 {
            let (mut receiver, woken) = (sender.subscribe(), woken.clone());
            tasks.spawn(async move {
                while receiver.changed().await.is_ok() {
                    woken.send_modify(|woken| woken.push(number));
                }
            });
        }
        tokio::task::yield_now().await;
        sender.send_replace(1);
        drop(sender);
        tasks.join_all().await;
        assert_eq!(*woken.borrow(), (0..20).collect::<Vec<_>>());
    }
}
