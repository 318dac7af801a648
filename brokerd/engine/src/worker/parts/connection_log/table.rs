//! The latest events of each client, in limited memory. One client or one source of clients cannot push the others out.
//!
//! A client has a limited number of events. A *source*, such as an address, may still invent client ids. So each client
//! belongs to the *lane* that its source hashes to, and a full table forgets clients of the largest lane.

use std::collections::VecDeque;
use std::hash::{BuildHasher, Hash};
use std::sync::Arc;

use platform::hash::HashMap;

const LANES: usize = 256;
/// For one client. Refusals have their own limit, because anybody can cause them.
const MAX_EVENTS: usize = 32;
const MAX_REFUSALS: usize = 16;
/// A client's share of the map and of its lane while both have spare room, and the headers of its allocations.
const CLIENT_BYTES: usize = 240;
/// Spreads the cost of finding the largest lane.
const EVICTIONS_AT_ONCE: usize = 8;

pub(super) trait Event {
    /// Milliseconds since 1970.
    fn at(&self) -> u64;
    fn is_refusal(&self) -> bool;
    fn heap_size(&self) -> usize;
    /// Merges an event that repeats this one. Returns whether it did.
    fn absorb(&mut self, next: &Self) -> bool;
}

struct Client<E> {
    /// The oldest comes first.
    events: Vec<E>,
    complete_since: u64,
    /// As counted in its lane.
    bytes: usize,
    lane: u8,
    /// Whether it has had an event since it entered its lane. It then gets another round.
    is_active: bool,
}

impl<E: Event> Client<E> {
    fn add(&mut self, event: E) {
        if self.events.last_mut().is_some_and(|last| last.absorb(&event)) {
            return;
        }
        let is_alike = |other: &E| other.is_refusal() == event.is_refusal();
        let most = if event.is_refusal() { MAX_REFUSALS } else { MAX_EVENTS };
        if self.events.iter().filter(|other| is_alike(other)).count() >= most
            && let Some(oldest) = self.events.iter().position(is_alike)
        {
            self.complete_since = self.complete_since.max(self.events.remove(oldest).at() + 1);
        }
        if self.events.len() == self.events.capacity() {
            self.events.reserve_exact(2); // a connect and its disconnect
        }
        self.events.push(event);
    }

    fn size(&self, client_id: &str) -> usize {
        let events = self.events.capacity() * size_of::<E>() + self.events.iter().map(E::heap_size).sum::<usize>();
        CLIENT_BYTES + client_id.len() + events
    }
}

#[derive(Default)]
struct Lane {
    clients: VecDeque<Arc<str>>,
    bytes: usize,
}

pub(super) struct Table<E> {
    clients: HashMap<Arc<str>, Box<Client<E>>>,
    lanes: Vec<Lane>,
    bytes: usize,
    max_bytes: usize,
    /// No forgotten client had an event since then.
    complete_since: u64,
}

impl<E: Event> Table<E> {
    pub(super) fn new(max_bytes: usize, now: u64) -> Self {
        let lanes = std::iter::repeat_with(Lane::default).take(LANES).collect();
        Self { clients: HashMap::default(), lanes, bytes: 0, max_bytes, complete_since: now }
    }

    /// Returns the number of clients that were forgotten to make room.
    pub(super) fn add(&mut self, client_id: &Arc<str>, source: &impl Hash, event: E) -> u64 {
        let (lane, is_verified) = (self.clients.hasher().hash_one(source) as u8, !event.is_refusal());
        let client = self.clients.entry(client_id.clone()).and_modify(|client| client.is_active = true);
        let client = client.or_insert_with(|| {
            self.lanes[usize::from(lane)].clients.push_back(client_id.clone());
            Box::new(Client {
                events: Vec::new(),
                complete_since: self.complete_since,
                bytes: 0,
                lane,
                is_active: false,
            })
        });
        client.add(event);
        let (before, after) = (client.bytes, client.size(client_id));
        self.lanes[usize::from(client.lane)].bytes -= before;
        // A client that logs in leaves the lane of whoever has tried its id. It changes queues at its next eviction.
        if is_verified {
            client.lane = lane;
        }
        client.bytes = after;
        self.lanes[usize::from(client.lane)].bytes += after;
        self.bytes = self.bytes - before + after;

        let count = self.clients.len();
        while self.bytes > self.max_bytes {
            self.evict_from_largest_lane();
        }
        (count - self.clients.len()) as u64
    }

    fn evict_from_largest_lane(&mut self) {
        let occupied = (0..LANES).filter(|lane| !self.lanes[*lane].clients.is_empty());
        let Some(lane) = occupied.max_by_key(|lane| self.lanes[*lane].bytes) else { return };
        for _ in 0..EVICTIONS_AT_ONCE {
            let Some(client_id) = self.lanes[lane].clients.pop_front() else { break };
            let Some(client) = self.clients.get_mut(&client_id) else { continue };
            if std::mem::take(&mut client.is_active) {
                self.lanes[usize::from(client.lane)].clients.push_back(client_id);
                continue;
            }
            self.lanes[usize::from(client.lane)].bytes -= client.bytes;
            self.bytes -= client.bytes;
            self.complete_since = self.complete_since.max(client.events.last().map_or(0, |last| last.at() + 1));
            self.clients.remove(&client_id);
        }
        let queue = &mut self.lanes[lane].clients;
        if queue.len() < queue.capacity() / 4 {
            queue.shrink_to(2 * queue.len());
        }
    }

    /// Forgets the clients that have no other events.
    pub(super) fn remove_events(&mut self, is_removed: impl Fn(&E) -> bool) {
        let count = self.clients.len();
        self.clients.retain(|client_id, client| {
            client.events.retain(|event| !is_removed(event));
            let size = if client.events.is_empty() { 0 } else { client.size(client_id) };
            let freed = std::mem::replace(&mut client.bytes, size) - size;
            self.lanes[usize::from(client.lane)].bytes -= freed;
            self.bytes -= freed;
            size > 0
        });
        if self.clients.len() < count {
            self.lanes.iter_mut().for_each(|lane| lane.clients.retain(|id| self.clients.contains_key(id)));
        }
    }

    pub(super) fn events_of(&self, client_id: &str) -> &[E] {
        self.clients.get(client_id).map_or(&[], |client| &client.events)
    }

    pub(super) fn complete_since(&self, client_id: &str) -> u64 {
        self.clients.get(client_id).map_or(self.complete_since, |client| client.complete_since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time, and whether it is a refusal.
    impl Event for (u64, bool) {
        fn at(&self) -> u64 {
            self.0
        }
        fn is_refusal(&self) -> bool {
            self.1
        }
        fn heap_size(&self) -> usize {
            0
        }
        fn absorb(&mut self, _: &Self) -> bool {
            false
        }
    }

    const MAX_BYTES: usize = 1 << 20;

    fn id(name: &str, number: u64) -> Arc<str> {
        format!("{name}-{number}").into()
    }

    #[test]
    fn flapping_client_keeps_its_latest_events_and_says_so() {
        let (mut table, pump) = (Table::new(MAX_BYTES, 5), id("pump", 0));
        (10..1000).for_each(|at| assert_eq!(table.add(&pump, &0, (at, false)), 0));
        (1000..2000).for_each(|at| assert_eq!(table.add(&pump, &0, (at, true)), 0));
        assert_eq!(table.events_of(&pump).len(), MAX_EVENTS + MAX_REFUSALS);
        assert_eq!(table.events_of(&pump)[MAX_EVENTS - 1], (999, false), "refusals push out no connection");
        assert_eq!((table.complete_since(&pump), table.complete_since("other")), (1984, 5));
    }

    #[test]
    fn source_that_invents_client_ids_pushes_out_only_its_own_lane() {
        let mut table = Table::new(MAX_BYTES, 0);
        (0..1000).for_each(|number| assert_eq!(table.add(&id("calm", number), &number, (1, false)), 0));
        let evicted: u64 =
            (0..100_000).map(|number| table.add(&id("flood", number), &"flood", (2 + number, true))).sum();
        assert!(evicted > 90_000 && table.bytes <= MAX_BYTES);
        let lane_of_flood = table.clients[&id("flood", 99_999)].lane;
        let is_elsewhere = |number: &u64| table.clients.hasher().hash_one(number) as u8 != lane_of_flood;
        assert!((0..1000).filter(is_elsewhere).all(|number| !table.events_of(&id("calm", number)).is_empty()));
        assert!(table.complete_since("unknown") > 90_000);
    }

    #[test]
    fn accounts_stay_right_while_clients_change_their_lanes() {
        let mut table = Table::new(4000, 0);
        for step in 0..20_000_u64 {
            table.add(&id("c", step * 7 % 23), &(step % 11), (step, step % 3 == 0));
            if step % 100 == 0 {
                table.remove_events(|(at, _)| at % 23 < 12);
            }
            assert!(table.bytes <= 4000);
        }
        assert_eq!(table.lanes.iter().map(|lane| lane.bytes).sum::<usize>(), table.bytes);
        assert_eq!(table.lanes.iter().map(|lane| lane.clients.len()).sum::<usize>(), table.clients.len());
    }
}
