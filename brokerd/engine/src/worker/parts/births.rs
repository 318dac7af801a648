//! The births of Sparkplug that give aliases their names in rules and watches. A name is left out unless this node knows
//! that no later birth has replaced it. docs/contributing/decisions/0060-sparkplug-names-and-certificates.md

use std::sync::Arc;

use brokerd_base::registry::Epoch;
use brokerd_base::retain::Retained;
use mqtt::Time;
use mqtt::message::SharedMessage;
use platform::hash::HashMap;
use sparkplug::{Birth, Topic};

use crate::worker::sessions::table::{SessionHandle, Sessions, Slot};

/// For each worker. One birth can exceed it, because its size is unknown until it is parsed.
const MAX_BYTES: usize = 32 << 20;
/// The table's own memory for an entry.
const ENTRY_BYTES: usize = 256;
const SWEEP_INTERVAL_MS: u64 = 10_000;

/// Identifies a connection.
pub(crate) type Publisher = (SessionHandle, Epoch);

pub(crate) fn publisher_at(sessions: &Sessions, slot: Slot) -> Option<Publisher> {
    sessions.at(slot).filter(|entry| entry.conn.is_some()).map(|entry| (entry.handle(slot), entry.will_epoch))
}

/// The certificates since `sparkplug.aware` was turned on. An older one may have missed a rebirth.
#[derive(Clone)]
pub(crate) struct Certificates {
    pub(crate) retained: Arc<Retained>,
    /// A time of the hybrid clock.
    pub(crate) since: u64,
}

impl Certificates {
    /// The certificate for the aliases on a topic, and its time.
    pub(crate) fn get(&self, topic: &Topic<'_>, now: Time) -> Option<(SharedMessage, u64)> {
        let (message, stamp) = self.retained.message(&topic.certificate(), now)?;
        (stamp.hlc >= self.since).then_some((message, stamp.hlc))
    }
}

/// What needs births.
#[derive(Clone, Copy, Default)]
pub(crate) struct Readers {
    pub(crate) rules: bool,
    pub(crate) watches: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Connection(Publisher),
    /// The time of the certificate.
    Certificate(u64),
}

struct Known {
    source: Source,
    /// `None` for a damaged birth, so that it is parsed only once.
    birth: Option<Arc<Birth>>,
    size: usize,
    /// Since the last sweep.
    is_used: bool,
}

#[derive(Default)]
pub(crate) struct Births {
    is_on: bool,
    readers: Readers,
    /// `None` without `sparkplug.aware`.
    certificates: Option<Certificates>,
    /// By the topic of the birth or certificate.
    known: HashMap<Box<str>, Known>,
    bytes: usize,
    swept_at: Time,
    overflows: u64,
}

impl Births {
    /// Whether there are readers or certificates. Otherwise this check is all that a message costs.
    #[inline]
    pub(crate) const fn is_on(&self) -> bool {
        self.is_on
    }

    pub(crate) const fn readers(&self) -> Readers {
        self.readers
    }

    const fn has_readers(&self) -> bool {
        self.readers.rules || self.readers.watches
    }

    pub(crate) fn certificates(&self) -> Option<Certificates> {
        self.certificates.clone()
    }

    /// How often a birth, a certificate or a whole sample did not fit.
    pub(crate) const fn overflows(&self) -> u64 {
        self.overflows
    }

    pub(crate) const fn count_overflows(&mut self, count: u64) {
        self.overflows += count;
    }

    /// Without readers, all births are forgotten, because a rebirth would go unnoticed.
    pub(crate) fn configure(&mut self, readers: Readers, certificates: Option<Certificates>) {
        (self.readers, self.certificates) = (readers, certificates);
        self.is_on = self.has_readers() || self.certificates.is_some();
        if !self.has_readers() && !self.known.is_empty() {
            (self.known, self.bytes) = (HashMap::default(), 0);
        }
    }

    pub(crate) fn record(&mut self, topic: &str, payload: &[u8], publisher: Option<Publisher>) {
        match publisher.filter(|_| self.has_readers()) {
            Some(publisher) => drop(self.replace(topic, payload, Source::Connection(publisher))),
            None => self.forget(topic),
        }
    }

    /// The birth for a message that is published now: the certificate, or else the birth of the same connection.
    pub(crate) fn find(&mut self, topic: &Topic<'_>, publisher: Option<Publisher>, now: Time) -> Option<Arc<Birth>> {
        if !topic.needs_birth() {
            return None;
        }
        let Some((certificate, at)) = self.certificates.as_ref().and_then(|it| it.get(topic, now)) else {
            return self.get(&topic.birth(), Source::Connection(publisher?))?.birth.clone();
        };
        match self.get(certificate.topic(), Source::Certificate(at)) {
            Some(known) => known.birth.clone(),
            None => {
                self.forget(&topic.birth()); // frees the second copy
                self.replace(certificate.topic(), certificate.payload(), Source::Certificate(at))
            }
        }
    }

    fn get(&mut self, topic: &str, source: Source) -> Option<&Known> {
        let known = self.known.get_mut(topic).filter(|known| known.source == source)?;
        known.is_used = true;
        Some(known)
    }

    fn forget(&mut self, topic: &str) {
        self.bytes -= self.known.remove(topic).map_or(0, |known| known.size);
    }

    fn replace(&mut self, topic: &str, payload: &[u8], source: Source) -> Option<Arc<Birth>> {
        self.forget(topic);
        if self.bytes >= MAX_BYTES {
            self.overflows += 1;
            return None;
        }
        let birth = Birth::parse(payload).ok().map(Arc::new);
        let size = ENTRY_BYTES + topic.len() + birth.as_ref().map_or(0, |birth| birth.heap_size());
        self.bytes += size;
        self.known.insert(topic.into(), Known { source, birth: birth.clone(), size, is_used: true });
        birth
    }

    /// Forgets the births of closed connections, and unused certificates, which can be parsed again.
    pub(crate) fn sweep(&mut self, sessions: &Sessions, now: Time) {
        if now.since(self.swept_at) < SWEEP_INTERVAL_MS {
            return;
        }
        self.known.retain(|_, known| match known.source {
            Source::Connection(publisher) => publisher_at(sessions, publisher.0.slot) == Some(publisher),
            Source::Certificate(_) => std::mem::take(&mut known.is_used),
        });
        (self.bytes, self.swept_at) = (self.known.values().map(|known| known.size).sum(), now);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn full_table_refuses_births_until_connections_close() {
        let (mut births, publisher) =
            (Births::default(), Some((SessionHandle { slot: Slot(0), incarnation: 1 }, Epoch(1))));
        births.configure(Readers { rules: true, watches: false }, None);
        let json = serde_json::json!({"metrics": [{"name": "n".repeat(MAX_BYTES / 32)}]});
        let payload = sparkplug::from_json(json.to_string().as_bytes()).unwrap();
        let is_kept = |births: &mut Births, node: usize| {
            births.record(&format!("spBv1.0/g/NBIRTH/{node}"), &payload, publisher);
            births.find(&Topic::parse(&format!("spBv1.0/g/NDATA/{node}")).unwrap(), publisher, Time(0)).is_some()
        };
        assert_eq!(((0..34).filter(|node| is_kept(&mut births, *node)).count(), births.overflows()), (32, 2));
        assert!(is_kept(&mut births, 0), "a rebirth takes the place of its birth");
        births.sweep(&Sessions::default(), Time(SWEEP_INTERVAL_MS));
        assert!(is_kept(&mut births, 33));
    }
}
