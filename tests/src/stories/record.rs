//! The events of a run in the order in which they were seen. Wakes tasks that wait for an event.

use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use tokio::sync::watch;

pub(super) type EventIndex = usize;

#[derive(Clone, Debug)]
pub(super) struct Conn {
    pub(super) client: usize,
    pub(super) node: usize,
    /// How often the node had been killed before.
    pub(super) restarts: usize,
    pub(super) is_persistent: bool,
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
    Received {
        conn: usize,
        number: usize,
        qos: u8,
        is_dup: bool,
        is_retained: bool,
    },

    Pingresp(usize),
    /// Messages between two nodes are lost, in at least one direction.
    LinkDown(usize, usize),
    Healed,
    Settled,
    Killed(usize),
}

#[derive(Debug)]
pub(super) struct EventRecorder {
    log: Mutex<EventLog>,
    length: watch::Sender<usize>,
    began: Instant,
}

#[derive(Clone, Debug, Default)]
pub(super) struct EventLog {
    pub(super) conns: Vec<Conn>,
    pub(super) events: Vec<(Duration, Event)>,
}

impl EventRecorder {
    pub(super) fn new() -> Self {
        Self { log: Mutex::default(), length: watch::Sender::new(0), began: Instant::now() }
    }

    pub(super) fn lock_log(&self) -> MutexGuard<'_, EventLog> {
        self.log.lock().expect("the lock is not poisoned")
    }

    pub(super) fn push(&self, event: Event) {
        let count = {
            let mut log = self.lock_log();
            log.events.push((self.began.elapsed(), event));
            log.events.len()
        };
        self.length.send_replace(count);
    }

    pub(super) fn add_connection(&self, conn: Conn) -> usize {
        let mut log = self.lock_log();
        log.conns.push(conn);
        let number = log.conns.len() - 1;
        log.events.push((self.began.elapsed(), Event::Connecting(number)));
        number
    }

    /// Waits until the record satisfies `condition`. Returns `false` after the deadline.
    pub(super) async fn wait_until(&self, deadline: Duration, condition: impl Fn(&EventLog) -> bool) -> bool {
        let mut length = self.length.subscribe();
        let waiting = async {
            loop {
                length.mark_unchanged();
                if condition(&self.lock_log()) {
                    return;
                }
                let _ = length.changed().await; // cannot fail, because we own the sender
            }
        };
        tokio::time::timeout(deadline, waiting).await.is_ok()
    }
}
