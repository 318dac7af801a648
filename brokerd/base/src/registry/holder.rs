//! Decides who may take a key from its live owner. Clients are authenticated in `access`.

/// The fingerprint of a holder: the principal of a session, or the client of an exclusive subscription. Nodes compare
/// it, so every version must compute the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holder(
    /// 0 is anonymous, and conflicts with no other holder.
    pub u64,
);

impl Holder {
    /// The fingerprint of a name. It takes 2^64 attempts to find another name with the same one.
    #[must_use]
    pub fn of(name: &str) -> Self {
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, name.as_bytes());
        let first = digest.as_ref().first_chunk::<8>().copied().unwrap_or_default();
        Self(u64::from_be_bytes(first).max(1))
    }

    /// Whether this holder must not take a key that `other` holds.
    #[must_use]
    pub fn is_rival_of(self, other: Self) -> bool {
        self != other && self.0 != 0 && other.0 != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_distinct_named_holders_conflict() {
        let (ann, bob, unknown) = (Holder::of("ann"), Holder::of("bob"), Holder::default());
        assert!(ann.is_rival_of(bob) && bob.is_rival_of(ann));
        assert!(!ann.is_rival_of(ann) && !ann.is_rival_of(unknown) && !unknown.is_rival_of(ann));
        // A literal, not computed: a different value would change the protocol.
        assert_eq!(Holder::of("abc"), Holder(0xba78_16bf_8f01_cfea));
    }
}
