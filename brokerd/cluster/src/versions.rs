//! Versions of the peer protocol that this build supports, and the choice of a common version.
//!
//! A new version may add frames, requests, fields and gossip keys. Older nodes ignore unknown frames, fields and keys,
//! and answer unknown requests with `refused`. They remain usable for everything else.

/// The newest version. Version 2 added the requests `Fetch`, `Take` and `Entrust`, which move sessions and wills
/// between nodes. Version 3 agrees on the view with Raft.
pub const NEWEST: u32 = 3;
/// The oldest version. It must be below the newest, which allows upgrades node by node.
pub const OLDEST: u32 = 1;

/// The first version with `Fetch`, `Take` and `Entrust`.
pub(super) const SESSION_MOVES_VERSION: u32 = 2;

/// The first release that fetches long requests and answers in parts.
const LONG_BODIES_RELEASE: [u64; 3] = [0, 4, 1];
/// The first release that answers one barrier for several nodes.
const SHARED_BARRIERS_RELEASE: [u64; 3] = [0, 5, 0];
/// The first release that reads the progress of a fan-out in a store.
const FAN_OUT_NOTES_RELEASE: [u64; 3] = [0, 5, 0];

pub(super) fn takes_long_bodies(release: &str) -> bool {
    is_at_least(release, LONG_BODIES_RELEASE)
}

pub(super) fn shares_barriers(release: &str) -> bool {
    is_at_least(release, SHARED_BARRIERS_RELEASE)
}

pub(super) fn resumes_fan_outs(release: &str) -> bool {
    is_at_least(release, FAN_OUT_NOTES_RELEASE)
}

fn is_at_least(release: &str, first: [u64; 3]) -> bool {
    release.split(['.', '-', '+']).map_while(|number| number.parse::<u64>().ok()).ge(first)
}

/// Chooses a version for this node, which supports up to `ours`, and a peer, which supports `oldest` to `theirs`. An
/// `oldest` of 0 means that the peer did not send one.
pub(super) fn negotiate(ours: u32, theirs: u32, oldest: u32) -> Result<u32, String> {
    let oldest = if oldest == 0 { theirs } else { oldest };
    let agreed = ours.min(theirs);
    if agreed < OLDEST || agreed < oldest || oldest > theirs {
        return Err(format!("this node speaks peer protocol {OLDEST} to {ours}, it {oldest} to {theirs}"));
    }
    Ok(agreed)
}

#[cfg(test)]
mod tests {
    use brokerd_config::{Sources, load};

    use super::*;

    #[test]
    fn config_accepts_the_supported_versions() {
        let load = |set: &[&str]| {
            let set = set.iter().map(|one| (*one).to_owned()).chain(["node.data_dir=/nowhere".to_owned()]).collect();
            load(&Sources { set, node_name: Some("n".to_owned()), ..Sources::default() })
        };
        let with = |version: u32| load(&[&format!("cluster.protocol={version}")]);
        assert_eq!(load(&[]).map(|config| config.cluster.protocol), Ok(NEWEST));
        assert!(with(OLDEST).is_ok() && with(NEWEST).is_ok());
        assert!(with(OLDEST - 1).is_err() && with(NEWEST + 1).is_err());
    }

    #[test]
    fn only_later_releases_take_long_bodies() {
        assert!(["0.4.1", "0.5.0-rc.1", "0.10.0", "1.0.0"].into_iter().all(takes_long_bodies));
        assert!(!["0.4.0", "0.3.9", "", "unknown"].into_iter().any(takes_long_bodies));
    }

    #[test]
    fn newest_common_version_is_chosen() {
        assert_eq!(negotiate(2, 2, 1), Ok(2));
        assert_eq!(negotiate(2, 1, 1), Ok(1));
        assert_eq!(negotiate(1, 2, 1), Ok(1));
        assert_eq!(negotiate(2, 3, 2), Ok(2), "a node of the next version");
        assert_eq!(negotiate(2, 1, 0), Ok(1), "one that says no oldest");
    }

    #[test]
    fn distant_versions_refuse_each_other() {
        for (ours, theirs, oldest) in [(2, 4, 3), (1, 3, 2), (2, 0, 0), (2, 7, 0), (2, 1, 9), (2, u32::MAX, u32::MAX)] {
            let why = negotiate(ours, theirs, oldest);
            assert!(why.as_ref().is_err_and(|why| why.contains("peer protocol 1 to")), "{why:?}");
        }
    }
}
