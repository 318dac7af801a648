//! A pool of unused write buffers with a limited size.

/// Maximum total size of the pool in bytes.
const MAX_POOL_BYTES: usize = 8 << 20;
const MAX_BUFFER_BYTES: usize = 256 << 10;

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

    pub(crate) fn put(&mut self, mut buffer: Vec<u8>) {
        let capacity = buffer.capacity();
        if capacity != 0 && capacity <= MAX_BUFFER_BYTES && self.bytes + capacity <= MAX_POOL_BYTES {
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
    fn pool_is_bounded_and_shrinks_by_half() {
        let mut buffer_pool = BufferPool::default();
        (0..2 * MAX_POOL_BYTES / MAX_BUFFER_BYTES).for_each(|_| buffer_pool.put(vec![0; MAX_BUFFER_BYTES]));
        buffer_pool.put(vec![0; MAX_BUFFER_BYTES + 1]);
        assert_eq!((buffer_pool.buffers.len(), buffer_pool.bytes), (MAX_POOL_BYTES / MAX_BUFFER_BYTES, MAX_POOL_BYTES));
        buffer_pool.halve();
        assert_eq!(
            (buffer_pool.buffers.len(), buffer_pool.bytes),
            (MAX_POOL_BYTES / MAX_BUFFER_BYTES / 2, MAX_POOL_BYTES / 2)
        );
        assert!(buffer_pool.take().is_empty());
    }
}
