//! Lists the sessions that arrived from the stores of other nodes, in order. An export reads the stores of all nodes in
//! sequence, and uses this list to find sessions that moved meanwhile. The list is not persistent.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use platform::hash::HashSet;

use crate::record::Sid;

/// The capacity of the list. Older arrivals are only counted.
const MAX_ARRIVALS: usize = 1 << 18;

/// A position in the list. It is invalid in another process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ArrivalPos {
    pub(crate) process: u64,
    pub(crate) count: u64,
}

#[derive(Debug)]
pub(crate) struct Arrivals {
    process: u64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    incoming: HashSet<Sid>,
    arrived: VecDeque<Sid>,
    /// The number of arrivals that were evicted from the list.
    evicted: u64,
}

/// A session that is moving to this node. Drop it when the session has arrived, or will not arrive.
#[derive(Debug)]
pub struct Coming {
    arrivals: Arc<Arrivals>,
    sid: Sid,
}

impl Default for Arrivals {
    fn default() -> Self {
        Self { process: platform::random(), state: Mutex::default() }
    }
}

impl Arrivals {
    pub(super) fn begin(self: &Arc<Self>, sid: Sid) -> Coming {
        self.state.lock().incoming.insert(sid);
        Coming { arrivals: self.clone(), sid }
    }

    pub(crate) fn is_incoming(&self, sid: Sid) -> bool {
        self.state.lock().incoming.contains(&sid)
    }

    /// The position up to which all arrivals are complete.
    pub(crate) fn position(&self) -> ArrivalPos {
        let state = self.state.lock();
        ArrivalPos { process: self.process, count: state.evicted + state.arrived.len() as u64 }
    }

    /// Returns the first arrivals after a position, and the new position. `None` if the position is no longer known.
    pub(crate) fn since(&self, seen: ArrivalPos, limit: usize) -> Option<(Vec<Sid>, ArrivalPos)> {
        let state = self.state.lock();
        let behind = usize::try_from(seen.count.checked_sub(state.evicted)?).ok()?;
        if seen.process != self.process || behind > state.arrived.len() {
            return None;
        }
        let sids: Vec<Sid> = state.arrived.range(behind..).take(limit).copied().collect();
        let count = seen.count + sids.len() as u64;
        Some((sids, ArrivalPos { count, ..seen }))
    }
}

impl Drop for Coming {
    fn drop(&mut self) {
        let mut state = self.arrivals.state.lock();
        state.incoming.remove(&self.sid);
        if state.arrived.len() == MAX_ARRIVALS {
            state.arrived.pop_front();
            state.evicted += 1;
        }
        state.arrived.push_back(self.sid);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    #[test]
    fn arrivals_are_listed_once_until_evicted() {
        let arrivals = Arc::new(Arrivals::default());
        let start = arrivals.position();
        let incoming = arrivals.begin(Sid(1));
        assert!(arrivals.is_incoming(Sid(1)) && arrivals.since(start, 9).unwrap().0.is_empty());
        drop(incoming);
        drop(arrivals.begin(Sid(2)));
        let (first, seen) = arrivals.since(start, 1).unwrap();
        let (second, end) = arrivals.since(seen, 9).unwrap();
        assert_eq!((first, second, end), (vec![Sid(1)], vec![Sid(2)], arrivals.position()));
        assert!(arrivals.since(ArrivalPos { process: start.process ^ 1, ..start }, 9).is_none(), "of another process");
        (0..MAX_ARRIVALS as u64).for_each(|sid| drop(arrivals.begin(Sid(sid))));
        assert!(arrivals.since(start, 9).is_none(), "forgotten");
        assert!(arrivals.since(end, 9).is_some());
    }
}
