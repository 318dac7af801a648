//! A Bloom filter of the clients that have had a session since the store was opened. It spares an import a look-up in
//! every file for each of its sessions. After millions of clients it is full, and merely spares nothing.

/// 1 MiB. With 600,000 clients, about one other client in 40 seems to be among them.
const WORDS: usize = 1 << 17;

#[derive(Debug, Default)]
pub(super) struct SeenClients(Vec<u64>);

/// Both bits of a client are in one word, which costs one cache miss.
fn position(client_id: &[u8]) -> (usize, u64) {
    let hash = xxhash_rust::xxh3::xxh3_64(client_id);
    ((hash >> 32) as usize % WORDS, 1 << (hash % 64) | 1 << (hash / 64 % 64))
}

impl SeenClients {
    /// For a store with a session whose client is unreadable.
    pub(super) fn all() -> Self {
        Self(vec![u64::MAX; WORDS])
    }

    pub(super) fn add(&mut self, client_id: &str) {
        if self.0.is_empty() {
            self.0 = vec![0; WORDS];
        }
        let (word, bits) = position(client_id.as_bytes());
        self.0[word] |= bits;
    }

    pub(super) fn may_contain(&self, client_id: &str) -> bool {
        let (word, bits) = position(client_id.as_bytes());
        self.0.get(word).is_some_and(|word| word & bits == bits)
    }
}
