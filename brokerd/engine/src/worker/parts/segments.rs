//! Tracks which segments the sessions of a worker refer to. A segment is deleted only when no node reports it.
//! docs/contributing/decisions/0093-a-backlog-stays-in-a-segment.md

use std::collections::BTreeMap;
use std::time::Duration;

use brokerd_base::registry::Epoch;
use mqtt::Time;
use mqtt::session::Segment;

use crate::worker::sessions::table::SessionHandle;

/// All nodes must report their references within this time.
pub(crate) const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// A worker reports a reference for this many milliseconds after it has ended. A session that moves during a poll is thus
/// reported by its old node, if its new node has answered too early.
const LINGER: u64 = 3000;

#[derive(Default)]
pub(crate) struct Segments {
    readers: platform::hash::HashMap<SessionHandle, Reader>,
    /// The references that have ended: the first needed number, and until when to report it.
    lingering: BTreeMap<u64, (u64, Time)>,
    /// The sessions that are about to leave their queues to a segment.
    pub(crate) splitting: platform::hash::HashSet<SessionHandle>,
}

/// A session with segments.
#[derive(Default)]
pub(crate) struct Reader {
    /// The ids and first numbers as of the last report.
    reported: Vec<(u64, u64)>,
    /// The node that has answered the last read.
    pub(crate) holder: Option<String>,
    /// Since when all nodes deny having its first segment.
    pub(crate) missing_since: Option<Time>,
    /// The claim for whose move the session has left its queue. Earlier moves have got a record without that segment.
    pub(crate) split_for: Epoch,
}

impl Segments {
    /// Call this when a session gets segments.
    pub(crate) fn add(
        &mut self,
        session: SessionHandle,
        segments: impl Iterator<Item = Segment>,
    ) -> Option<&mut Reader> {
        let mut segments = segments.peekable();
        segments.peek()?;
        let reader = self.readers.entry(session).or_default();
        reader.reported.extend(segments.map(|segment| (segment.id, segment.first)));
        Some(reader)
    }

    pub(crate) fn reader(&mut self, session: SessionHandle) -> Option<&mut Reader> {
        self.readers.get_mut(&session)
    }

    pub(crate) fn sessions(&self) -> impl Iterator<Item = SessionHandle> {
        self.readers.keys().copied()
    }

    /// The first number that is needed of each segment. `current` returns the segments of a session, if it exists.
    pub(crate) fn report(&mut self, now: Time, current: impl Fn(SessionHandle) -> Vec<Segment>) -> BTreeMap<u64, u64> {
        let mut needed = BTreeMap::new();
        self.lingering.retain(|_, (_, until)| *until > now);
        self.readers.retain(|session, reader| {
            let segments = current(*session);
            for (id, first) in reader.reported.drain(..).filter(|(id, _)| segments.iter().all(|it| it.id != *id)) {
                let known = self.lingering.entry(id).or_insert((first, now));
                *known = (known.0.min(first), now.after_millis(LINGER));
            }
            reader.reported.extend(segments.iter().map(|segment| (segment.id, segment.first)));
            reader.reported.iter().for_each(|(id, first)| add_reference(&mut needed, *id, *first));
            !segments.is_empty()
        });
        self.lingering.iter().for_each(|(id, (first, _))| add_reference(&mut needed, *id, *first));
        needed
    }
}

pub(crate) fn add_reference(needed: &mut BTreeMap<u64, u64>, id: u64, first: u64) {
    needed.entry(id).and_modify(|known| *known = first.min(*known)).or_insert(first);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::sessions::table::Slot;

    #[test]
    fn reference_is_reported_for_a_while_after_its_session_has_left() {
        let session = SessionHandle { slot: Slot(1), incarnation: 1 };
        let segment = Segment { id: 7, replica_sid: None, first: 10, last: 99, average_size: 1 };
        let mut segments = Segments::default();
        segments.add(session, [segment].into_iter());
        assert_eq!(segments.report(Time(0), |_| vec![Segment { first: 20, ..segment }]), [(7, 20)].into());
        assert_eq!(segments.report(Time(60_000), |_| Vec::new()), [(7, 20)].into());
        assert_eq!(segments.report(Time(60_000 + LINGER - 1), |_| Vec::new()), [(7, 20)].into());
        assert_eq!(segments.report(Time(60_000 + LINGER), |_| Vec::new()), [].into());
    }
}
