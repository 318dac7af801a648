//! The index entry of one filter: its subscribers on this node, and its peers.

use hashbrown::HashTable;

use super::super::{PeerSet, Subscriber};

/// A list with more subscribers has a table of positions.
const MAX_UNINDEXED: usize = 32;

/// The subscribers and peers of a filter, in 16 bytes, because most filters have only one.
#[derive(Debug, Default)]
pub(super) enum Row {
    #[default]
    Empty,
    One(Subscriber),
    /// Only peers, all with slots below 64.
    Peers(u64),
    /// Several subscribers, subscribers and peers, or other peers.
    Many(Box<LargeRow>),
}

impl Row {
    pub(super) fn local(&self) -> &[Subscriber] {
        match self {
            Self::Empty | Self::Peers(_) => &[],
            Self::One(one) => std::slice::from_ref(one),
            Self::Many(many) => &many.list,
        }
    }

    pub(super) fn remote(&self) -> PeerSet {
        match self {
            Self::Empty | Self::One(_) => PeerSet::default(),
            Self::Peers(peers) => PeerSet((*peers).into()),
            Self::Many(many) => many.remote,
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        matches!(self, Self::Empty)
    }

    /// Adds a subscriber, or replaces the one of its session. Returns whether it is new.
    pub(super) fn put(&mut self, subscriber: Subscriber) -> bool {
        match self {
            Self::Empty => {
                *self = Self::One(subscriber);
                true
            }
            Self::One(one) if key(one) == key(&subscriber) => {
                *one = subscriber;
                false
            }
            _ => self.modify(|many| many.put(subscriber)),
        }
    }

    pub(super) fn find(&self, worker: u16, session: u32) -> Option<&Subscriber> {
        match self {
            Self::Many(many) => many.find((worker, session)).map(|place| &many.list[place]),
            other => other.local().first().filter(|one| key(one) == (worker, session)),
        }
    }

    pub(super) fn remove(&mut self, worker: u16, session: u32) -> bool {
        match self {
            Self::Empty | Self::Peers(_) => false,
            Self::One(one) => {
                let found = key(one) == (worker, session);
                if found {
                    *self = Self::Empty;
                }
                found
            }
            Self::Many(_) => self.modify(|many| many.remove((worker, session))),
        }
    }

    pub(super) fn set_remote(&mut self, peers: PeerSet) {
        match (&self, u64::try_from(peers.0)) {
            (Self::Empty | Self::Peers(_), Ok(0)) => *self = Self::Empty,
            (Self::Empty | Self::Peers(_), Ok(few)) => *self = Self::Peers(few),
            _ => self.modify(|many| many.remote = peers),
        }
    }

    /// Changes the row in its largest form, and then stores it in the smallest one.
    fn modify<R>(&mut self, change: impl FnOnce(&mut LargeRow) -> R) -> R {
        let mut many = match std::mem::take(self) {
            Self::Many(many) => many,
            other => Box::new(LargeRow { list: other.local().to_vec(), remote: other.remote(), positions: None }),
        };
        let answer = change(&mut many);
        *self = match (&many.list[..], u64::try_from(many.remote.0)) {
            ([], Ok(0)) => Self::Empty,
            ([], Ok(few)) => Self::Peers(few),
            ([one], Ok(0)) => Self::One(*one),
            _ => Self::Many(many),
        };
        answer
    }
}

#[derive(Debug)]
pub(super) struct LargeRow {
    list: Vec<Subscriber>,
    remote: PeerSet,
    /// The position of each session in a large `list`. Without it, 100,000 departing clients would cause ten billion
    /// comparisons. It is boxed, because most lists are small.
    positions: Option<Box<HashTable<u32>>>,
}

impl LargeRow {
    fn put(&mut self, subscriber: Subscriber) -> bool {
        if let Some(place) = self.find(key(&subscriber)) {
            self.list[place] = subscriber;
            return false;
        }
        let place = self.list.len() as u32;
        self.list.push(subscriber);
        let Self { list, positions, .. } = self;
        let rehash = |place: &u32| hash(key(&list[*place as usize]));
        if let Some(places) = positions {
            places.insert_unique(hash(key(&subscriber)), place, rehash);
        } else if list.len() > MAX_UNINDEXED {
            let mut table = HashTable::with_capacity(2 * MAX_UNINDEXED);
            for (place, subscriber) in (0..).zip(list.iter()) {
                table.insert_unique(hash(key(subscriber)), place, rehash);
            }
            *positions = Some(Box::new(table));
        }
        true
    }

    fn remove(&mut self, session: (u16, u32)) -> bool {
        let Some(place) = self.find(session) else { return false };
        self.list.swap_remove(place);
        let Self { list, positions, .. } = self;
        if let Some(table) = positions {
            if let Ok(found) = table.find_entry(hash(session), |at| *at as usize == place) {
                found.remove();
            }
            if let Some(moved) = list.get(place)
                && let Some(at) = table.find_mut(hash(key(moved)), |at| *at as usize == list.len())
            {
                *at = place as u32;
            }
            if list.len() <= MAX_UNINDEXED / 2 {
                *positions = None;
            } else if table.capacity() > 4 * list.len() + MAX_UNINDEXED {
                table.shrink_to(2 * list.len(), |place| hash(key(&list[*place as usize])));
            }
        }
        if list.capacity() > 4 * list.len() + 4 {
            list.shrink_to(2 * list.len());
        }
        true
    }

    fn find(&self, session: (u16, u32)) -> Option<usize> {
        let Some(places) = &self.positions else {
            return self.list.iter().position(|subscriber| key(subscriber) == session);
        };
        places.find(hash(session), |place| key(&self.list[*place as usize]) == session).map(|place| *place as usize)
    }
}

fn key(subscriber: &Subscriber) -> (u16, u32) {
    (subscriber.worker, subscriber.session)
}

/// This process numbers its sessions densely, and clients cannot influence the numbers. So one multiplication spreads
/// them well enough. Its high half differs most, and is folded into the low bits, which choose the bucket.
fn hash((worker, session): (u16, u32)) -> u64 {
    let product = (u64::from(worker) << 32 | u64::from(session)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    product ^ product >> 32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_of_one_subscriber_takes_16_bytes() {
        assert_eq!((size_of::<Subscriber>(), size_of::<Row>()), (16, 16));
    }
}
