//! Reuses messages that have no owner any more, so that forwarding a message does not allocate. The pool keeps few
//! messages, and no large ones.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::Message;
use crate::message::SharedMessage;

/// Receivers on other threads release their messages late, so the pool needs some depth.
const MAX_MESSAGES: usize = 128;
/// In bytes.
const MAX_MESSAGE_SIZE: usize = 1 << 10;

/// Used messages, some of which may still have receivers.
#[derive(Debug, Default)]
pub struct Pool {
    /// The oldest message is first, because its receivers had the most time to release it.
    used: VecDeque<SharedMessage>,
}

impl Pool {
    /// Like [`Message::new`], but reuses memory if possible. `set` sets the other fields.
    pub fn message(
        &mut self,
        topic: &str,
        properties: &[u8],
        payload: &[u8],
        set: impl FnOnce(&mut Message),
    ) -> SharedMessage {
        let mut message = self.take_unused(topic.len() + properties.len() + payload.len()).unwrap_or_default();
        if let Some(own) = Arc::get_mut(&mut message) {
            own.set_contents(topic, properties, payload);
            set(own);
        }
        message
    }

    /// Returns a message to the pool. Receivers may still use it.
    pub fn give_back(&mut self, message: SharedMessage) {
        if message.capacity() > MAX_MESSAGE_SIZE {
            return;
        }
        if self.used.len() == MAX_MESSAGES {
            self.used.pop_front();
        }
        self.used.push_back(message);
    }

    /// Returns the oldest message if it has no receivers left and its memory is not much larger than needed.
    fn take_unused(&mut self, needed: usize) -> Option<SharedMessage> {
        let capacity = Arc::get_mut(self.used.front_mut()?)?.capacity();
        let oldest = self.used.pop_front();
        oldest.filter(|_| (needed..=2 * needed + 64).contains(&capacity))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn make_message(pool: &mut Pool, payload: &[u8]) -> SharedMessage {
        pool.message("a/b", b"", payload, |message| message.retain = payload.is_empty())
    }

    #[test]
    fn unreferenced_message_is_reused() {
        let mut pool = Pool::default();
        let first = make_message(&mut pool, b"12345678");
        let (place, receiver) = (Arc::as_ptr(&first), first.clone());
        pool.give_back(first);
        let second = make_message(&mut pool, b"other");
        assert_ne!(Arc::as_ptr(&second), place, "somebody has it");
        assert_eq!(receiver.payload(), b"12345678");
        drop(receiver);
        let third = make_message(&mut pool, b"");
        assert_eq!(Arc::as_ptr(&third), place);
        assert_eq!((third.topic(), third.payload(), third.retain), ("a/b", &b""[..], true));
    }

    #[test]
    fn small_message_does_not_reuse_large_buffer() {
        let mut pool = Pool::default();
        let large = make_message(&mut pool, &[0; 900]);
        pool.give_back(large);
        assert!(make_message(&mut pool, b"x").capacity() < 100);
        pool.give_back(Arc::new(Message::new("a", b"", &[0; 5000])));
        assert!(pool.used.is_empty());
    }
}
