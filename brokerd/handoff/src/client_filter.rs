//! A Bloom filter of the client ids on a node. It is part of the peer protocol, so its hash and its bits must not change.

use bytes::Bytes;

/// With two bits for each id, about one absent id in 70 seems present.
const BYTES_PER_CLIENT: usize = 2;
/// A link carries twice as much in one answer.
const MAX_BYTES: usize = 4 << 20;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ClientFilter {
    #[prost(bytes = "bytes", tag = "1")]
    bits: Bytes,
}

pub(super) fn hash(client_id: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64(client_id.as_bytes())
}

/// The byte and the mask of both bits of a hash, in a filter of `bytes`.
fn positions(hash: u64, bytes: usize) -> [(usize, u8); 2] {
    [hash >> 32, hash & u64::from(u32::MAX)].map(|half| (((half * bytes as u64) >> 32) as usize, 1 << (half % 8)))
}

impl ClientFilter {
    pub(super) fn new(hashes: &[u64]) -> Self {
        let bytes = (hashes.len() * BYTES_PER_CLIENT).clamp(1024, MAX_BYTES);
        let mut bits = vec![0; bytes];
        hashes.iter().flat_map(|hash| positions(*hash, bytes)).for_each(|(byte, mask)| bits[byte] |= mask);
        Self { bits: bits.into() }
    }

    /// A filter without bits excludes nothing.
    pub(super) fn may_contain(&self, hash: u64) -> bool {
        let is_set = |(byte, mask): (usize, u8)| self.bits.get(byte).is_none_or(|bits| bits & mask != 0);
        positions(hash, self.bits.len()).into_iter().all(is_set)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_has_all_its_clients_and_few_others() {
        let hashes: Vec<u64> = (0..20_000).map(|number| hash(&format!("device-{number}"))).collect();
        let (present, absent) = hashes.split_at(10_000);
        let filter = ClientFilter::new(present);
        assert!(present.iter().all(|hash| filter.may_contain(*hash)));
        assert!(absent.iter().filter(|hash| filter.may_contain(**hash)).count() < 200);
        assert!(!ClientFilter::new(&[]).may_contain(hashes[0]));
        assert!(ClientFilter::default().may_contain(hashes[0]));
    }

    #[test]
    fn bits_of_a_client_do_not_change() {
        assert_eq!(hash(""), 0x2d06_8005_38d3_94c2);
        assert_eq!(positions(hash(""), 256), [(0x2d, 1 << 5), (0x38, 1 << 2)]);
    }
}
