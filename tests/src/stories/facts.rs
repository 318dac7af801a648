//! Derives facts from a record: sessions and how long they lived, subscriptions, publications and their
//! acknowledgements, and nodes that could not reach each other. Checks nothing.

use std::collections::HashMap;
use std::time::Duration;

use guarantees::Exception;

use super::ClusterSetup;
use super::record::{Event, EventIndex, EventLog};

/// A shorter fault cannot have made a node declare another one down.
pub(super) const SHORT_FAULT: Duration = Duration::from_millis(600);
const SAME_FAULT_WINDOW: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub(super) struct Subscription {
    pub(super) filter: String,
    pub(super) qos: u8,
    pub(super) asked: EventIndex,
    pub(super) begun: Option<EventIndex>,
    pub(super) left: Option<EventIndex>,
    pub(super) ended: Option<EventIndex>,
}

#[derive(Clone, Debug)]
pub(super) struct Session {
    pub(super) client: usize,
    pub(super) node: usize,
    pub(super) conns: Vec<usize>,
    pub(super) begun: EventIndex,
    /// From this event on, the session may be missing.
    pub(super) ended: Option<EventIndex>,
    pub(super) is_persistent: bool,
    /// The client resumed a session that the record cannot identify, so its subscriptions are unknown.
    pub(super) is_uncertain: bool,
    pub(super) subs: Vec<Subscription>,
}

#[derive(Clone, Debug)]
pub(super) struct Publication {
    pub(super) number: usize,
    pub(super) conn: usize,
    pub(super) node: usize,
    pub(super) topic: String,
    pub(super) qos: u8,
    pub(super) is_retained: bool,
    pub(super) is_empty: bool,
    pub(super) sent: EventIndex,
    pub(super) acknowledged: Option<(EventIndex, u8)>,
}

/// Two nodes that could not reach each other for long. Consequences are possible up to `until`.
#[derive(Clone, Copy, Debug)]
struct Partition {
    pair: (usize, usize),
    from: EventIndex,
    until: EventIndex,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Facts {
    pub(super) record: EventLog,
    pub(super) sessions: Vec<Session>,
    pub(super) publications: Vec<Publication>,
    pub(super) session_of: HashMap<usize, usize>,
    /// CONNACKs: the connection, Session Present, and the expected value, if that is certain.
    pub(super) connacks: Vec<(usize, bool, Option<bool>)>,
    pub(super) deaths: Vec<(EventIndex, usize)>,
    pub(super) has_replicas: bool,
    pub(super) has_replicas_in_memory: bool,
    partitions: Vec<Partition>,
}

impl Facts {
    pub(super) fn of(record: &EventLog, setup: ClusterSetup) -> Self {
        let mut facts =
            Self { record: record.clone(), has_replicas: setup.replica_backend.is_some(), ..Self::default() };
        facts.has_replicas_in_memory = setup.replica_backend == Some("memory");
        facts.find_partitions();
        let mut current: HashMap<usize, usize> = HashMap::new();
        for (at, (_, event)) in record.events.iter().enumerate() {
            facts.apply_event(at, event, &mut current);
        }
        facts
    }

    fn find_partitions(&mut self) {
        let mut open: HashMap<(usize, usize), (EventIndex, Duration, bool)> = HashMap::new();
        for (at, (time, event)) in self.record.events.iter().enumerate() {
            match event {
                Event::LinkDown(one, other) => {
                    open.entry((*one.min(other), *one.max(other))).or_insert((at, *time, false));
                }
                Event::Healed => {
                    open.retain(|_, (_, since, is_long)| *is_long || *time - *since > SHORT_FAULT);
                    open.values_mut().for_each(|(.., is_long)| *is_long = true);
                }
                Event::Settled => {
                    let ended = open.drain().map(|(pair, (from, ..))| Partition { pair, from, until: at });
                    self.partitions.extend(ended);
                }
                _ => {}
            }
        }
        self.partitions.extend(open.drain().map(|(pair, (from, ..))| Partition { pair, from, until: EventIndex::MAX }));
    }

    fn partitions_in(&self, from: EventIndex, until: EventIndex) -> impl Iterator<Item = &Partition> {
        self.partitions.iter().filter(move |one| one.from <= until && from <= one.until)
    }

    /// Whether two nodes could reach each other all that time, except for short faults.
    pub(super) fn were_linked(&self, one: usize, other: usize, from: EventIndex, until: EventIndex) -> bool {
        self.partitions_in(from, until).all(|partition| partition.pair != (one.min(other), one.max(other)))
    }

    /// Whether a node could not reach another one at any moment of that time, however short.
    pub(super) fn had_link_failure(&self, node: usize, from: EventIndex, until: EventIndex) -> bool {
        let events = &self.record.events;
        let healed = events[..from].iter().rposition(|(_, event)| *event == Event::Healed).unwrap_or_default();
        let is_failure = |event: &Event| matches!(event, Event::LinkDown(one, other) if [one, other].contains(&&node));
        events[healed..until].iter().any(|(_, event)| is_failure(event))
    }

    /// Whether all nodes could reach each other all that time, except for short faults.
    pub(super) fn had_all_links(&self, from: EventIndex, until: EventIndex) -> bool {
        self.partitions_in(from, until).next().is_none()
    }

    /// Whether a node could not reach another one for long, at some moment of that time.
    pub(super) fn was_partitioned(&self, node: usize, from: EventIndex, until: EventIndex) -> bool {
        self.partitions_in(from, until).any(|one| one.pair.0 == node || one.pair.1 == node)
    }

    /// Whether a node was partitioned at that time by a fault that came before the cluster had recovered from an earlier one.
    pub(super) fn had_second_fault(&self, node: usize, from: EventIndex, until: EventIndex) -> bool {
        let is_second = |one: &Partition| {
            let mut together = self.partitions.iter().filter(|first| first.until == one.until);
            together.any(|first| self.time(first.from) + SHORT_FAULT < self.time(one.from))
        };
        self.partitions_in(from, until).any(|one| (one.pair.0 == node || one.pair.1 == node) && is_second(one))
    }

    /// The subscriptions of a session. If it is unknown which of a client's sessions was resumed, those of all of them.
    pub(super) fn possible_subs<'s>(&'s self, session: &'s Session) -> impl Iterator<Item = &'s Subscription> {
        let is_candidate =
            move |one: &&Session| std::ptr::eq(*one, session) || session.is_uncertain && one.client == session.client;
        self.sessions.iter().filter(is_candidate).flat_map(|one| &one.subs)
    }

    /// Whether the faults came one at a time, and each partition separated exactly one node from all others.
    pub(super) fn has_only_single_faults(&self) -> bool {
        let nodes = self.record.conns.iter().map(|conn| conn.node + 1).max().unwrap_or_default();
        self.partitions.iter().all(|one| {
            let together: Vec<&Partition> = self.partitions.iter().filter(|other| other.until == one.until).collect();
            let is_isolated = |node| together.iter().all(|other| other.pair.0 == node || other.pair.1 == node);
            // The steps of a story fail all links of an isolated node at once.
            let is_sudden =
                together.iter().all(|other| self.time(other.from).abs_diff(self.time(one.from)) < SAME_FAULT_WINDOW);
            let has_death = self.deaths.iter().any(|(at, _)| *at < one.until);
            together.len() + 1 == nodes && (0..nodes).any(is_isolated) && is_sudden && !has_death
        })
    }

    fn time(&self, at: EventIndex) -> Duration {
        self.record.events[at].0
    }

    fn apply_event(&mut self, at: EventIndex, event: &Event, current: &mut HashMap<usize, usize>) {
        match event {
            Event::Connecting(conn) => self.on_connecting(at, *conn, current),
            Event::Connected { conn, is_present } => self.on_connected(at, *conn, *is_present, current),
            Event::Leaving(conn) | Event::Closed { conn, .. } => {
                if let Some(session) = self.session_of.get(conn).copied() {
                    let session = &mut self.sessions[session];
                    if !session.is_persistent && session.conns.last() == Some(conn) {
                        session.ended = session.ended.or(Some(at));
                    }
                }
            }
            Event::Killed(node) => {
                self.deaths.push((at, *node));
                let is_lost =
                    |session: &&mut Session| session.node == *node && !(session.is_persistent && self.has_replicas);
                for session in self.sessions.iter_mut().filter(is_lost) {
                    session.ended = session.ended.or(Some(at));
                }
            }
            Event::Publishing { conn, number, topic, qos, is_retained } => {
                self.on_publishing(at, (*conn, *number, *qos), topic, *is_retained, false);
            }
            Event::Clearing { conn, number, topic } => self.on_publishing(at, (*conn, *number, 1), topic, true, true),
            Event::Acknowledged { number, code } => {
                let acknowledged = self.publications.iter_mut().find(|one| one.number == *number);
                if let Some(publication) = acknowledged {
                    publication.acknowledged = Some((at, *code));
                }
            }
            _ => self.on_subscription_event(at, event),
        }
    }

    fn on_publishing(
        &mut self,
        at: EventIndex,
        ids: (usize, usize, u8),
        topic: &str,
        is_retained: bool,
        is_empty: bool,
    ) {
        let (conn, number, qos) = ids;
        let node = self.record.conns[conn].node;
        let (topic, sent) = (topic.to_owned(), at);
        let publication =
            Publication { number, conn, node, topic, qos, is_retained, is_empty, sent, acknowledged: None };
        self.publications.push(publication);
    }

    fn on_subscription_event(&mut self, at: EventIndex, event: &Event) {
        let (Event::Subscribing { conn, filter, .. }
        | Event::Subscribed { conn, filter, .. }
        | Event::Unsubscribing { conn, filter }
        | Event::Unsubscribed { conn, filter }) = event
        else {
            return;
        };
        let Some(session) = self.session_of.get(conn) else { return };
        let subs = &mut self.sessions[*session].subs;
        let mut same = subs.iter_mut().rev().filter(|sub| sub.filter == *filter && sub.ended.is_none());
        match event {
            Event::Subscribing { qos, .. } => {
                // The new subscription replaces the old one without a gap, so messages due to the old one remain due.
                // At QoS 0, none are.
                let (filter, qos) = (filter.clone(), *qos);
                if qos == 0 {
                    same.for_each(|sub| sub.left = sub.left.or(Some(at)));
                }
                subs.push(Subscription { filter, qos, asked: at, begun: None, left: None, ended: None });
            }
            Event::Subscribed { code, .. } => {
                if let Some(sub) = same.find(|sub| sub.begun.is_none()) {
                    sub.begun = (*code < 0x80).then_some(at);
                    sub.qos = sub.qos.min(*code);
                }
            }
            Event::Unsubscribing { .. } => same.for_each(|sub| sub.left = sub.left.or(Some(at))),
            _ => same.for_each(|sub| sub.ended = sub.left.map(|_| at)),
        }
    }

    fn on_connecting(&mut self, at: EventIndex, conn: usize, current: &mut HashMap<usize, usize>) {
        let now = self.record.conns[conn].clone();
        let Some(session) = current.get(&now.client).copied() else { return };
        let session = &mut self.sessions[session];
        if !(now.is_persistent && session.is_persistent) {
            session.ended = session.ended.or(Some(at));
        }
    }

    fn on_connected(&mut self, at: EventIndex, conn: usize, is_present: bool, current: &mut HashMap<usize, usize>) {
        let now = self.record.conns[conn].clone();
        let before = current.get(&now.client).copied();
        let expected = self.expected_session_present(at, conn, before);
        self.connacks.push((conn, is_present, expected));
        // Without replicas, a node that cannot reach the session's node may resume an older session of the client.
        let is_reached =
            |before: usize| self.has_replicas || self.were_linked(self.sessions[before].node, now.node, at, at);
        let resumed =
            before.filter(|before| is_present && self.sessions[*before].ended.is_none() && is_reached(*before));
        let number = if let Some(before) = resumed {
            self.sessions[before].node = now.node;
            before
        } else {
            if let Some(before) = before {
                self.sessions[before].ended = self.sessions[before].ended.or(Some(at));
            }
            self.sessions.push(Session {
                client: now.client,
                node: now.node,
                conns: vec![],
                begun: at,
                ended: None,
                is_persistent: now.is_persistent,
                is_uncertain: is_present,
                subs: vec![],
            });
            self.sessions.len() - 1
        };
        self.sessions[number].conns.push(conn);
        self.session_of.insert(conn, number);
        current.insert(now.client, number);
    }

    /// The expected value of Session Present, if it is certain.
    fn expected_session_present(&self, at: EventIndex, conn: usize, before: Option<usize>) -> Option<bool> {
        let now = &self.record.conns[conn];
        let Some(before) = before.map(|before| &self.sessions[before]) else { return Some(false) };
        if !now.is_persistent {
            return Some(false);
        }
        if Exception::IndependentSides.applies_if(!self.has_replicas && !self.had_all_links(before.begun, at)) {
            return None;
        }
        (before.ended.is_none() && before.is_persistent).then_some(true)
    }
}
