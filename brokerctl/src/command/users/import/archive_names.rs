//! Finds the stored users and rules that an archive does not have. EMQX may have deleted them since an earlier import, or
//! an operator may have added them here. So an import removes only the rules of the users that it replaces.

use std::hash::{BuildHasher, RandomState};

use proto::admin::Identity;

use crate::failure::Failure;
use files::words::shell_quote;
use migrate::archive::import::Source;

const USER: &str = "identity";
/// A user of an authenticator whose users this import does not take.
const OTHER_USER: &str = "other";

/// What the import does with the archive's lists of rules.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lists {
    /// The operator has not asked for them.
    Ignored,
    /// The import cannot store them, so the stored ones may all be outdated.
    LeftOut,
    Imported,
}

/// The names of an archive's users and lists of rules, in 8 bytes each.
pub(super) struct ArchiveNames {
    hasher: RandomState,
    /// Sorted.
    fingerprints: Vec<u64>,
    lists: Lists,
    /// The kind of list that belongs to a user.
    own_kind: &'static str,
}

pub(super) enum Stored {
    /// The archive has it too, or it has no effect.
    Current,
    /// The archive has its user, but no rules for it.
    Replaced,
    /// With a line for the operator.
    Kept(String),
}

impl ArchiveNames {
    pub(super) async fn read(source: &Source, lists: Lists) -> Result<Self, Failure> {
        let hasher = RandomState::new();
        let mut fingerprints = Vec::with_capacity(source.user_count());
        let mut names = source.user_names();
        while let Some((_, (name, is_imported))) = names.next().await? {
            fingerprints.push(hasher.hash_one((if is_imported { USER } else { OTHER_USER }, &name)));
        }
        if lists == Lists::Imported {
            let mut lists = source.rules();
            while let Some((_, list)) = lists.next().await? {
                fingerprints.push(hasher.hash_one((list.kind, &list.name)));
            }
        }
        fingerprints.sort_unstable();
        Ok(Self { hasher, fingerprints, lists, own_kind: if source.is_by_client_id { "client" } else { "user" } })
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
        if self.lists == Lists::Imported && kind == self.own_kind && self.contains(USER, &row.name) {
            return Stored::Replaced;
        }
        let name = shell_quote(&row.name);
        if kind == USER && self.contains(OTHER_USER, &row.name) {
            return Stored::Kept(format!(
                "not replaced: the archive has user {name} only for another listener. See --chain"
            ));
        }
        let tenant =
            if row.tenant.is_empty() { String::new() } else { format!(" --tenant={}", shell_quote(&row.tenant)) };
        let arguments = format!("{tenant}{} {name}", if row.name.starts_with('-') { " --" } else { "" });
        let (what, remedy) = match kind {
            USER => (format!("user {name} can still log in"), format!("users delete{arguments}")),
            "all" => ("the rules of all still apply".to_owned(), "authz rules all /dev/null".to_owned()),
            _ => {
                (format!("the rules of {kind} {name} still apply"), format!("authz rules {kind}{arguments} /dev/null"))
            }
        };
        let why = if kind != USER && self.lists == Lists::LeftOut { "not replaced" } else { "not in the archive" };
        Stored::Kept(format!("{why}: {what}. To remove: `brokerctl {remedy}`"))
    }
}
