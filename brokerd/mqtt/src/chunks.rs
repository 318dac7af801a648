//! A vector in chunks. It copies at most one chunk when it grows, and at most one chunk is not full.

use std::iter::Flatten;
use std::ops::{Index, IndexMut};
use std::vec::IntoIter;

/// Elements in a chunk. With 24 to 48 bytes each, a chunk has a size that the allocator supports well.
const CHUNK_LEN: usize = 256;

/// A vector that grows by chunks. Removing an element moves the last one to its index.
#[derive(Debug)]
pub struct Chunks<T> {
    chunks: Vec<Vec<T>>,
}

impl<T> Default for Chunks<T> {
    fn default() -> Self {
        Self { chunks: Vec::new() }
    }
}

impl<T> Chunks<T> {
    /// The number of elements.
    #[must_use]
    pub fn len(&self) -> usize {
        self.chunks.last().map_or(0, |last| (self.chunks.len() - 1) * CHUNK_LEN + last.len())
    }

    /// Whether there are no elements.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// The element at `place`.
    #[must_use]
    pub fn get(&self, place: usize) -> Option<&T> {
        self.chunks.get(place / CHUNK_LEN)?.get(place % CHUNK_LEN)
    }

    /// A mutable reference to the element at `place`.
    pub fn get_mut(&mut self, place: usize) -> Option<&mut T> {
        self.chunks.get_mut(place / CHUNK_LEN)?.get_mut(place % CHUNK_LEN)
    }

    /// Appends an element and returns its index.
    pub fn push(&mut self, element: T) -> usize {
        let place = self.len();
        if place.is_multiple_of(CHUNK_LEN) {
            // The first chunk grows as needed, because most vectors stay small.
            let room = if place == 0 { 0 } else { CHUNK_LEN };
            self.chunks.push(Vec::with_capacity(room));
        }
        if let Some(last) = self.chunks.last_mut() {
            last.push(element);
        }
        place
    }

    /// Removes the element at `place`, and moves the last element there.
    pub fn swap_remove(&mut self, place: usize) -> Option<T> {
        self.get(place)?;
        let last = self.pop()?;
        match self.get_mut(place) {
            Some(there) => Some(std::mem::replace(there, last)),
            None => Some(last),
        }
    }

    fn pop(&mut self) -> Option<T> {
        let is_alone = self.chunks.len() == 1;
        let chunk = self.chunks.last_mut()?;
        let last = chunk.pop();
        if chunk.is_empty() {
            self.chunks.pop();
        } else if is_alone && chunk.capacity() > 4 * chunk.len() + 16 {
            chunk.shrink_to(2 * chunk.len());
        }
        if self.chunks.capacity() > 4 * self.chunks.len() + 4 {
            self.chunks.shrink_to(2 * self.chunks.len());
        }
        last
    }

    /// Iterates over all elements in index order.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.chunks.iter().flatten()
    }
}

impl<T> IntoIterator for Chunks<T> {
    type Item = T;
    type IntoIter = Flatten<IntoIter<Vec<T>>>;

    fn into_iter(self) -> Self::IntoIter {
        self.chunks.into_iter().flatten()
    }
}

impl<T> Index<usize> for Chunks<T> {
    type Output = T;

    fn index(&self, place: usize) -> &T {
        &self.chunks[place / CHUNK_LEN][place % CHUNK_LEN]
    }
}

impl<T> IndexMut<usize> for Chunks<T> {
    fn index_mut(&mut self, place: usize) -> &mut T {
        &mut self.chunks[place / CHUNK_LEN][place % CHUNK_LEN]
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn behaves_like_a_vec(turns in prop::collection::vec((0..900_usize, any::<prop::sample::Index>()), 1..8)) {
            let (mut chunks, mut plain) = (Chunks::default(), Vec::new());
            for (length, pick) in turns {
                while plain.len() < length {
                    prop_assert_eq!(chunks.push(plain.len()), plain.len());
                    plain.push(plain.len());
                }
                while plain.len() > length {
                    let place = pick.index(plain.len());
                    prop_assert_eq!(chunks.swap_remove(place), Some(plain.swap_remove(place)));
                }
                prop_assert_eq!(chunks.len(), plain.len());
                prop_assert!(chunks.iter().eq(&plain));
                prop_assert_eq!(chunks.get(plain.len()), None);
                let room: usize = chunks.chunks.iter().map(Vec::capacity).sum();
                prop_assert!(room <= 4 * plain.len() + 16 + CHUNK_LEN, "room for {} of {}", room, plain.len());
            }
        }
    }
}
