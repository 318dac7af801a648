//! The events of a run in the order in which they were seen. Wakes tasks that wait for an event.

use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use tokio::sync::watch;

pub(super) type At = usize;

#[derive(Clone, Debug)]
pub(super) struct Conn {
    pub(super) client: usize,
    pub(super) node: usize,
    /// How often the node had been killed before.
    pub(super) life: usize,
    pub(super) is_kept: bool,
}

/// Connections and publications have numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Connecting(usize),
    Connected {
        conn: usize,
        is_present: bool,
    },
    Leaving(usize),
    /// The broker cannot serve the client now. The client tries again.
    Refused(usize),
    /// The end of a connection, with the reason code that the broker sent.
    Closed {
        conn: usize,
        code: Option<u8>,
    },
    Subscribing {
        conn: usize,
        filter: String,
        qos: u8,
    },
    Subscribed {
        conn: usize,
        filter: String,
        code: u8,
    },
    Unsubscribing {
        conn: usize,
        filter: String,
    },
    Unsubscribed {
        conn: usize,
        filter: String,
    },
    Publishing {
        conn: usize,
        number: usize,
        topic: String,
        qos: u8,
        is_retained: bool,
    },
    /// An empty retained message, which deletes the previous one.
    Clearing {
        conn: usize,
        number: usize,
        topic: String,
    },
    Acknowledged {
        number: usize,
        code: u8,
    },
    Came {
        conn: usize,
        number: usize,
        qos: u8,
        is_dup: bool,
        is_retained: bool,
    },
    /// The answer to a PINGREQ.
    Fenced(usize),
    /// Messages between two nodes are lost, in at least one direction.
    Struck(usize, usize),
    Healed,
    Settled,
    Killed(usize),
}

#[derive(Debug)]
pub(super) struct Record {
    inner: Mutex<Inner>,
    grown: watch::Sender<usize>,
    began: Instant,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Inner {
    pub(super) conns: Vec<Conn>,
    pub(super) events: Vec<(Duration, Event)>,
}

impl Record {
    pub(super) fn new() -> Self {
        Self { inner: Mutex::default(), grown: watch::Sender::new(0), began: Instant::now() }
    }

    pub(super) fn so_far(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("nobody panicked with it")
    }

    pub(super) fn note(&self, event: Event) {
        let count = {
            let mut inner = self.so_far();
            inner.events.push((self.began.elapsed(), event));
            inner.events.len()
        };
        self.grown.send_replace(count);
    }

    pub(super) fn begin(&self, conn: Conn) -> usize {
        let mut inner = self.so_far();
        inner.conns.push(conn);
        let number = inner.conns.len() - 1;
        inner.events.push((self.began.elapsed(), Event::Connecting(number)));
        number
    }

    /// Waits until the record satisfies `says`. Returns `false` after the deadline.
    pub(super) async fn until(&self, deadline: Duration, says: impl Fn(&Inner) -> bool) -> bool {
        let mut grown = self.grown.subscribe();
        let waiting = async {
            loop {
                grown.mark_unchanged();
                if says(&self.so_far()) {
                    return;
                }
                let _ = grown.changed().await; // cannot fail, because we own the sender
            }
        };
        tokio::time::timeout(deadline, waiting).await.is_ok()
    }
}
