//! The active subscriptions of a session, indexed by serial and by filter.

use std::hash::{BuildHasher, Hasher};

use foldhash::quality::RandomState;

use super::Granted;
use crate::hash_index::HashIndex;

/// Up to this number, a filter is found by a linear search.
const MAX_LINEAR_SEARCH: usize = 32;

/// Up to this number, the list has no spare capacity, because most clients have one subscription.
const MAX_EXACT_CAPACITY: usize = 4;

const CHUNK_LEN: usize = 256;

/// Subscriptions in the order of their serials, which is the order of their creation.
#[derive(Debug)]
pub(super) enum SubscriptionTable {
    Linear(Vec<Granted>),
    Indexed(Box<IndexedTable>),
}

/// The approximate memory of a subscription in addition to its filter, here and in the index.
const OVERHEAD: usize = 128;

pub(super) const fn memory_cost(filter: &str) -> usize {
    filter.len() + OVERHEAD
}

#[derive(Debug)]
pub(super) struct IndexedTable {
    /// No chunk is empty. Two adjacent chunks together always exceed half of `CHUNK_LEN`.
    chunks: Vec<Vec<Granted>>,
    len: usize,
    cost: usize,
    /// Serials by the hash of the filter.
    by_filter: HashIndex,
    hasher: RandomState,
}

impl SubscriptionTable {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Granted> {
        self.chunks().iter().flatten()
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::Linear(list) => list.len(),
            Self::Indexed(many) => many.len,
        }
    }

    pub(super) fn cost(&self) -> usize {
        match self {
            Self::Linear(list) => list.iter().map(|one| memory_cost(&one.filter)).sum(),
            Self::Indexed(many) => many.cost,
        }
    }

    pub(super) fn get(&self, serial: u32) -> Option<&Granted> {
        let (run, at) = locate(self.chunks(), serial)?;
        self.chunks().get(run)?.get(at)
    }

    pub(super) fn get_mut(&mut self, serial: u32) -> Option<&mut Granted> {
        let (run, at) = locate(self.chunks(), serial)?;
        match self {
            Self::Linear(list) => list.get_mut(at),
            Self::Indexed(many) => many.chunks.get_mut(run)?.get_mut(at),
        }
    }

    pub(super) fn find(&self, filter: &str) -> Option<u32> {
        match self {
            Self::Linear(list) => list.iter().find(|one| &*one.filter == filter).map(|one| one.serial),
            Self::Indexed(many) => many
                .by_filter
                .find(hash(&many.hasher, filter), |serial| self.get(serial).is_some_and(|one| &*one.filter == filter)),
        }
    }

    /// Adds a subscription with the highest serial.
    pub(super) fn push(&mut self, granted: Granted) {
        if let Self::Linear(list) = self {
            if list.len() < MAX_EXACT_CAPACITY {
                list.reserve_exact(1);
            }
            if list.len() < MAX_LINEAR_SEARCH {
                return list.push(granted);
            }
            let list = std::mem::take(list);
            let (by_filter, hasher) = (HashIndex::default(), RandomState::default());
            let mut many = IndexedTable { chunks: vec![Vec::new()], len: 0, cost: 0, by_filter, hasher };
            list.into_iter().for_each(|one| many.push(one));
            *self = Self::Indexed(Box::new(many));
        }
        if let Self::Indexed(many) = self {
            many.push(granted);
        }
    }

    pub(super) fn remove(&mut self, serial: u32) -> Option<Granted> {
        let (run, at) = locate(self.chunks(), serial)?;
        let gone = match self {
            Self::Linear(list) => list.remove(at),
            Self::Indexed(many) => many.remove(run, at),
        };
        if self.len() == 0 {
            *self = Self::Linear(Vec::new());
        }
        Some(gone)
    }

    pub(super) fn into_chunks(self) -> Vec<Vec<Granted>> {
        match self {
            Self::Linear(list) => vec![list],
            Self::Indexed(many) => many.chunks,
        }
    }

    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.chunks().iter().map(Vec::capacity).sum()
    }

    fn chunks(&self) -> &[Vec<Granted>] {
        match self {
            Self::Linear(list) => std::slice::from_ref(list),
            Self::Indexed(many) => &many.chunks,
        }
    }
}

impl IndexedTable {
    fn push(&mut self, granted: Granted) {
        let Self { chunks, len, cost: all, by_filter, hasher } = self;
        (*len, *all) = (*len + 1, *all + memory_cost(&granted.filter));
        let (hash_of_new, serial) = (hash(hasher, &granted.filter), granted.serial);
        match chunks.last_mut() {
            Some(last) if last.len() < CHUNK_LEN => last.push(granted),
            _ => {
                let mut run = Vec::with_capacity(CHUNK_LEN);
                run.push(granted);
                chunks.push(run);
            }
        }
        by_filter.insert(hash_of_new, serial, |serial| hash_at(chunks, hasher, serial));
    }

    fn remove(&mut self, run: usize, at: usize) -> Granted {
        let Self { chunks, len, cost: all, by_filter, hasher } = self;
        let one = &chunks[run][at];
        (*len, *all) = (*len - 1, *all - memory_cost(&one.filter));
        let (hash_of_gone, serial) = (hash(hasher, &one.filter), one.serial);
        by_filter.remove(hash_of_gone, serial, |serial| hash_at(chunks, hasher, serial));
        let gone = chunks[run].remove(at);
        for left in [run, run.saturating_sub(1)] {
            if let [one, next, ..] = &mut chunks[left..]
                && (one.is_empty() || next.is_empty() || one.len() + next.len() <= CHUNK_LEN / 2)
            {
                one.append(next);
                chunks.remove(left + 1);
            }
        }
        gone
    }
}

fn locate(runs: &[Vec<Granted>], serial: u32) -> Option<(usize, usize)> {
    let oldest = runs.first()?.first()?.serial;
    let age = |one: &Granted| one.serial.wrapping_sub(oldest);
    let wanted = serial.wrapping_sub(oldest);
    let (run, at) = (wanted as usize / CHUNK_LEN, wanted as usize % CHUNK_LEN);
    if runs.get(run).and_then(|run| run.get(at)).is_some_and(|one| one.serial == serial) {
        return Some((run, at)); // no earlier subscription has ended
    }
    let run = runs.partition_point(|run| run.first().is_some_and(|one| age(one) <= wanted)).checked_sub(1)?;
    let at = runs[run].binary_search_by_key(&wanted, age).ok()?;
    Some((run, at))
}

fn hash(hasher: &RandomState, filter: &str) -> u32 {
    let mut hasher = hasher.build_hasher();
    hasher.write(filter.as_bytes());
    hasher.finish() as u32
}

/// `serial` must exist.
fn hash_at(runs: &[Vec<Granted>], hasher: &RandomState, serial: u32) -> u32 {
    locate(runs, serial).map_or(0, |(run, at)| hash(hasher, &runs[run][at].filter))
}
