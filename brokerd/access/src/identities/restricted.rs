//! Restricted users may do only what a rule allows. With `auth.unrestricted_users`, the others may do everything until
//! a rule applies to them. Users are unrestricted if they were created with that key, or if their row lacks the mark.
//!
//! A restricted user is marked by a group with an empty name. Nobody can create that group, and members of a missing
//! group may do only what other rules allow.

use proto::identities::About;

use super::{Identities, Kind};

#[must_use]
pub fn is_restricted(about: &About) -> bool {
    about.groups.iter().any(String::is_empty)
}

pub fn groups(about: &About) -> impl Iterator<Item = &String> {
    about.groups.iter().filter(|name| !name.is_empty())
}

/// Adds or removes the marker of restricted users. `former` is the previous state, and `None` for a new user.
/// `may_be_free` is `auth.unrestricted_users`.
#[must_use]
pub fn mark_restricted(mut next: About, former: Option<&About>, may_be_free: bool) -> About {
    next.groups.retain(|name| !name.is_empty());
    let is_free = match former {
        Some(former) => !is_restricted(former) && (may_be_free || former.groups == next.groups),
        None => may_be_free,
    };
    if !is_free {
        next.groups.push(String::new());
    }
    next
}

impl Identities {
    /// Whether there are rules for this [full name](super::full_name), which restrict its user too.
    #[must_use]
    pub fn has_name_rules(&self, name: &str) -> bool {
        let about = self.named(Kind::UserName, name).and_then(|row| row.about);
        about.is_some_and(|about| !about.rules.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_groups(groups: &[&str]) -> About {
        About { groups: groups.iter().map(|name| (*name).to_owned()).collect(), ..About::default() }
    }

    #[test]
    fn new_users_are_restricted() {
        assert!(is_restricted(&mark_restricted(with_groups(&[]), None, false)));
        assert!(!is_restricted(&mark_restricted(with_groups(&[]), None, true)));
        let member = mark_restricted(with_groups(&["pumps"]), None, false);
        assert_eq!(groups(&member).collect::<Vec<_>>(), ["pumps"]);
        assert!(
            is_restricted(&mark_restricted(with_groups(&[]), Some(&member), true)),
            "who leaves its last group may do nothing more"
        );
    }

    #[test]
    fn old_users_stay_unrestricted_until_groups_change() {
        for former in [with_groups(&[]), with_groups(&["pumps"])] {
            assert!(!is_restricted(&mark_restricted(
                About { messages_rate: 5, ..former.clone() },
                Some(&former),
                false
            )));
            assert!(is_restricted(&mark_restricted(with_groups(&["fans"]), Some(&former), false)));
        }
        assert!(is_restricted(&mark_restricted(with_groups(&[]), Some(&with_groups(&["pumps"])), false)));
    }
}
