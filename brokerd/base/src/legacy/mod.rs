//! How this release speaks with nodes of 0.5.0 during a rolling upgrade. No other module knows their forms, or compares
//! releases. The next release can delete this module.

use serde::ser::{Serialize, SerializeMap, Serializer};

const OLDEST_PEER: [u64; 2] = [0, 5];

/// Checks the release of a peer.
///
/// # Errors
/// It is too old. The text says what to do.
pub fn check_release(release: &str) -> Result<(), String> {
    if is_at_least(release, OLDEST_PEER) {
        return Ok(());
    }
    Err(format!("brokerd {} is too old for this node: upgrade all nodes to 0.5.0 first", release.escape_debug()))
}

fn is_at_least(release: &str, first: [u64; 2]) -> bool {
    release.split(['.', '-', '+']).map_while(|number| number.parse::<u64>().ok()).ge(first)
}

/// JSON fields for requests and answers about the view. Without them, 0.5.0 takes a node for a still earlier one.
#[derive(Clone, Copy, Debug, Default)]
pub struct ViewFlags;

impl Serialize for ViewFlags {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        ["knows_raft", "allows_raft", "can_seal"].iter().try_for_each(|flag| map.serialize_entry(flag, &true))?;
        map.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_before_the_last_one_are_refused() {
        assert!(["0.5.0", "0.5.0-rc.1", "0.6.0", "0.10.0", "1.0.0"].iter().all(|it| check_release(it).is_ok()));
        for release in ["0.4.1", "0.3.9", "", "unknown"] {
            assert!(check_release(release).is_err_and(|why| why.ends_with("upgrade all nodes to 0.5.0 first")));
        }
    }
}
