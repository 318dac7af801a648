//! Client certificates, stored and found by a digest of the certificate or of its public key.

use aws_lc_rs::digest::{SHA256, digest};
use files::pem::Facts;
use proto::identities::{Credential, Row};

use super::credential::Kind;
use super::{Identities, Key, is_valid_at};

pub const LENGTH: usize = 32;

pub struct Fingerprints([(Kind, Vec<u8>); 2]);

impl Fingerprints {
    /// Takes a certificate in DER that the listener has verified.
    #[must_use]
    pub fn of(certificate: &[u8]) -> Self {
        let print = |der: &[u8]| digest(&SHA256, der).as_ref().to_vec();
        let public_key = Facts::of(certificate).map(|facts| print(facts.public_key));
        Self([(Kind::Certificate, print(certificate)), (Kind::PublicKey, public_key.unwrap_or_default())])
    }

    #[must_use]
    pub fn opens<'r>(&self, row: &'r Row, now: u64) -> Option<&'r Credential> {
        let is_it =
            |one: &Credential| self.0.iter().any(|(kind, print)| one.kind == *kind as i32 && one.check == *print);
        row.credentials.iter().find(|one| is_it(one) && is_valid_at(row, one, now))
    }
}

pub(super) fn fingerprints(row: &Row) -> impl Iterator<Item = &[u8]> {
    let is_one = |one: &&Credential| matches!(one.kind(), Kind::Certificate | Kind::PublicKey) && !one.check.is_empty();
    row.credentials.iter().filter(is_one).map(|one| &*one.check)
}

impl Identities {
    /// The identities of a tenant with this certificate. After a network partition there can be two.
    #[must_use]
    pub fn holders(&self, tenant: &str, prints: &Fingerprints) -> Vec<Key> {
        let table = self.0.table.read();
        let found = prints
            .0
            .iter()
            .filter(|(_, print)| print.len() == LENGTH)
            .flat_map(|(_, print)| table.keys_by_fingerprint(print));
        let keys =
            found.filter_map(Key::from_text).filter(|key| key.kind == super::Kind::Identity && *key.tenant == *tenant);
        let mut keys: Vec<Key> = keys.collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    #[must_use]
    pub fn holder_of(&self, check: &[u8]) -> Option<Key> {
        self.0.table.read().keys_by_fingerprint(check).find_map(Key::from_text)
    }
}
