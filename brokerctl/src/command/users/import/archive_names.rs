//! Finds the stored users and rules that an archive does not have. EMQX may have deleted them since an earlier import, or
//! an operator may have added them here. So an import removes only the rules of the users that it replaces.

use std::hash::{BuildHasher, RandomState};

use proto::admin::Identity;

use crate::command::migrate::emqx::archive::import::Source;
use crate::failure::Failure;
use crate::text::shell_quote;

const USER: &str = "identity";

/// The names of an archive's users and lists of rules, in 8 bytes each.
pub(super) struct ArchiveNames {
    hasher: RandomState,
    /// Sorted.
    fingerprints: Vec<u64>,
    /// The kind of list that belongs to a user.
    own_kind: &'static str,
}

pub(super) enum Stored {
    /// The archive has it too, or it has no effect.
    Current,
    /// The archive has its user, but no rules for it.
    Replaced,
    /// With a line for the operator.
    Unknown(String),
}

impl ArchiveNames {
    pub(super) async fn read(source: &Source, with_rules: bool) -> Result<Self, Failure> {
        let hasher = RandomState::new();
        let mut fingerprints = Vec::with_capacity(source.user_count());
        let mut users = source.users();
        while let Some((_, user)) = users.next().await? {
            fingerprints.push(hasher.hash_one((USER, &user.user_id)));
        }
        if with_rules {
            let mut lists = source.rules();
            while let Some((_, list)) = lists.next().await? {
                fingerprints.push(hasher.hash_one((list.kind, &list.name)));
            }
        }
        fingerprints.sort_unstable();
        Ok(Self { hasher, fingerprints, own_kind: if source.is_by_client_id { "client" } else { "user" } })
    }

    fn contains(&self, kind: &str, name: &str) -> bool {
        self.fingerprints.binary_search(&self.hasher.hash_one((kind, name))).is_ok()
    }

    pub(super) fn compare(&self, kind: &str, row: &Identity) -> Stored {
        let has_rules = row.about.as_ref().is_some_and(|about| !about.rules.is_empty());
        let has_effect = if kind == USER { !row.is_disabled } else { has_rules };
        if !has_effect || self.contains(kind, &row.name) {
            return Stored::Current;
        }
        if kind == self.own_kind && self.contains(USER, &row.name) {
            return Stored::Replaced;
        }
        let name = shell_quote(&row.name);
        let tenant =
            if row.tenant.is_empty() { String::new() } else { format!(" --tenant {}", shell_quote(&row.tenant)) };
        let (what, remedy) = match kind {
            USER => (format!("user {name} can still log in"), format!("users delete {name}")),
            "all" => ("the rules of all still apply".to_owned(), "authz rules all /dev/null".to_owned()),
            _ => (format!("the rules of {kind} {name} still apply"), format!("authz rules {kind} {name} /dev/null")),
        };
        Stored::Unknown(format!("not in the archive: {what}. To remove: `brokerctl {remedy}{tenant}`"))
    }
}
