//! The events of the future, in the order of their times.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::clock::Millis;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Event {
    /// The next segments from one end of a connection between nodes are due at the other end.
    Segments {
        connection: u64,
        side: usize,
    },
    Datagram {
        from: usize,
        to: usize,
        bytes: Vec<u8>,
    },
    /// The kernels check the connections that have a user timeout.
    KeepAlive,
    GossipRound {
        node: usize,
    },
    GossipExchange {
        from: usize,
        to: usize,
    },
    ClientTick {
        client: usize,
    },
    ClientConnects {
        socket: u64,
    },
    /// `None` closes the socket.
    ToNode {
        socket: u64,
        bytes: Option<Vec<u8>>,
    },
    ToClient {
        client: usize,
        socket: u64,
        bytes: Option<Vec<u8>>,
    },
}

#[derive(Clone, Debug, Default)]
pub(crate) struct EventQueue(Arc<Mutex<Events>>);

#[derive(Debug, Default)]
struct Events {
    heap: BinaryHeap<Reverse<(Millis, u64, Event)>>,
    /// Keeps events of the same time in the order in which they were added.
    added: u64,
}

impl EventQueue {
    pub(crate) fn add(&self, at: Millis, event: Event) {
        let events = &mut *self.0.lock();
        events.added += 1;
        events.heap.push(Reverse((at, events.added, event)));
    }

    /// Removes the first event, unless it is later than `until`.
    pub(crate) fn take(&self, until: Millis) -> Option<(Millis, Event)> {
        let heap = &mut self.0.lock().heap;
        if heap.peek()?.0.0 > until {
            return None;
        }
        heap.pop().map(|Reverse((at, _, event))| (at, event))
    }
}
