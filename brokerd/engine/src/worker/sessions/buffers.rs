//! A pool of unused write buffers with a limited size.

/// Maximum total size of the pool in bytes.
const LIMIT: usize = 8 << 20;
const LARGEST: usize = 256 << 10;

#[derive(Debug, Default)]
pub(crate) struct BufferPool {
    buffers: Vec<Vec<u8>>,
    bytes: usize,
}

impl BufferPool {
    pub(crate) fn take(&mut self) -> Vec<u8> {
        let buffer = self.buffers.pop().unwrap_or_default();
        self.bytes -= buffer.capacity();
        buffer
    }

    pub(crate) fn keep(&mut self, mut buffer: Vec<u8>) {
        let capacity = buffer.capacity();
        if capacity != 0 && capacity <= LARGEST && self.bytes + capacity <= LIMIT {
            buffer.clear();
            self.bytes += capacity;
            self.buffers.push(buffer);
        }
    }

    pub(crate) fn halve(&mut self) {
        for _ in 0..self.buffers.len().div_ceil(2) {
            drop(self.take());
        }
        self.buffers.shrink_to(2 * self.buffers.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_is_bounded_in_bytes_and_goes_by_halves() {
        let mut buffer_pool = BufferPool::default();
        (0..2 * LIMIT / LARGEST).for_each(|_| buffer_pool.keep(vec![0; LARGEST]));
        buffer_pool.keep(vec![0; LARGEST + 1]);
        assert_eq!((buffer_pool.buffers.len(), buffer_pool.bytes), (LIMIT / LARGEST, LIMIT));
        buffer_pool.halve();
        assert_eq!((buffer_pool.buffers.len(), buffer_pool.bytes), (LIMIT / LARGEST / 2, LIMIT / 2));
        assert!(buffer_pool.take().is_empty());
    }
}
