//! How this release speaks with nodes of 0.5.0 during a rolling upgrade. No other module knows their forms, or compares
//! releases. The next release can delete this module.

mod calls;
mod messages;

pub use calls::{AnswerForm, decode_call, downgrade_response, encode_call, upgrade_response};
pub use messages::{downgrade_forward, downgrade_messages, message_of, upgrade_forward};
use serde::ser::{Serialize, SerializeMap, Serializer};
pub use store::legacy::Form;

const OLDEST_PEER: [u64; 2] = [0, 5];
const FIRST_WITH_TYPED_FORM: [u64; 2] = [0, 6];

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

/// The form in which two nodes with these releases speak. Every node reads both, so an unknown release gets the former.
#[must_use]
pub fn form_between(one: &str, other: &str) -> Form {
    if [one, other].iter().all(|release| is_at_least(release, FIRST_WITH_TYPED_FORM)) {
        Form::Typed
    } else {
        Form::Legacy
    }
}

/// False for an unknown release.
#[must_use]
pub fn is_former_release(release: &str) -> bool {
    is_at_least(release, OLDEST_PEER) && !is_at_least(release, FIRST_WITH_TYPED_FORM)
}

/// The form of the records that a node wants in answer to this request.
#[must_use]
pub const fn form_of_fetch(fetch: &proto::claims::Fetch) -> Form {
    if fetch.legacy_records { Form::Legacy } else { Form::Typed }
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
