//! Imports users and groups of another broker. Checks every row before it writes any.

use brokerd_access::auth::{check_hash, check_rules};
use brokerd_access::identities::{self, About, Identities, Key, Kind, Refusal, Row, Stamp, orders, row_exists};
use proto::admin::node_answer::Answer;
use proto::admin::{IdentitiesImported, IdentityImport, ImportedIdentity, Mistake, NodeAnswer};

use super::answer::{refusal, single_page};
use super::identities::{
    MAX_ROWS, about_from_wire, check_groups, has_no_permissions, node_results, parse_kind, password,
};

/// Imports on all nodes. `may_be_free` is `auth.unrestricted_users`.
pub(super) async fn import(table: Identities, asked: IdentityImport, may_be_free: bool) -> NodeAnswer {
    let Some(kind) = parse_kind(&asked.kind) else { return refusal("unsupported import of another version") };
    if asked.rows.len() > MAX_ROWS {
        return refusal("an import can have at most 1,000 rows at a time");
    }
    let mut imported = IdentitiesImported::default();
    let mut keys = Vec::new();
    for (place, row) in (0..).zip(&asked.rows) {
        if place % 16 == 15 {
            tokio::task::yield_now().await; // revocations use the same thread
        }
        match validate_row(&table, kind, &asked, row) {
            Ok(key) => keys.push(key),
            Err(why) => imported.mistakes.push(Mistake { row: place, why }),
        }
    }
    if !imported.mistakes.is_empty() || asked.is_trial && asked.replaces {
        return single_page(Answer::IdentitiesImported(imported));
    }
    if asked.is_trial {
        imported.kept = (0..).zip(&keys).filter(|(_, key)| table.get(key).is_some()).map(|(place, _)| place).collect();
        return single_page(Answer::IdentitiesImported(imported));
    }
    let mut rows = asked.rows.into_iter();
    let mut without_rights = 0;
    let write = |key: &Key, row: &mut Row, stamp: Stamp| {
        let new = rows.next().unwrap_or_default();
        let mut said = about_from_wire(new.about.clone().unwrap_or_default());
        let was_there = row_exists(row);
        if key.kind == Kind::Identity {
            said = identities::mark_restricted(said, row.about.as_ref().filter(|_| was_there), may_be_free);
        }
        write_row(row, stamp, said, new, asked.replaces && was_there)?;
        without_rights += u32::from(key.kind == Kind::Identity && has_no_permissions(row));
        Ok(())
    };
    let (done, told) = table.change_all(&keys, write).await;
    imported.without_rights = without_rights;
    for (place, done) in (0..).zip(done) {
        match done {
            Ok(()) => {}
            Err(Refusal::Taken) => imported.kept.push(place),
            Err(why) => imported.mistakes.push(Mistake { row: place, why: why.to_string() }),
        }
    }
    imported.nodes = node_results(told);
    single_page(Answer::IdentitiesImported(imported))
}

/// Error messages must never contain a hash.
fn validate_row(table: &Identities, kind: Kind, asked: &IdentityImport, row: &ImportedIdentity) -> Result<Key, String> {
    // No check would find such rules, and they may be denials.
    if matches!(kind, Kind::Client | Kind::Everybody) && !asked.tenant.is_empty() {
        return Err("rules for client ids and for all clients have no tenant: remove them from the import, and write \
                    them into `auth.acl_file` or into a group of the tenant"
            .into());
    }
    if !row.hash.is_empty() {
        check_hash(&row.hash)?;
    }
    if let Some(about) = &row.about {
        check_rules(&about.rules)?;
        check_groups(table, &asked.tenant, about.groups.iter().filter(|name| !asked.groups.contains(name)))?;
        if let Some(what) = files::hidden(&about.label) {
            return Err(format!("the label contains {what}"));
        }
    }
    let key = Key::of_tenant(kind, &asked.tenant, &row.name).map_err(|why| why.to_string())?;
    // Otherwise the imported users would get the permissions of an unrelated group.
    let has_others = |there: Row| there.about.unwrap_or_default().rules != row.about.clone().unwrap_or_default().rules;
    if kind != Kind::Identity && !asked.replaces && table.get(&key).filter(row_exists).is_some_and(has_others) {
        return Err("exists with other rules: rename it in the file, or replace its rules with --replace".into());
    }
    Ok(key)
}

fn write_row(row: &mut Row, stamp: Stamp, said: About, new: ImportedIdentity, replaces: bool) -> Result<(), Refusal> {
    let credential = || (!new.hash.is_empty()).then(|| password(new.hash)).transpose();
    if replaces {
        orders::replace(row, stamp, said, credential()?)?;
    } else {
        orders::make(row, stamp, said)?;
        if let Some(credential) = credential()? {
            orders::add(row, stamp, credential)?;
        }
    }
    if new.is_disabled { orders::disable(row, stamp) } else { Ok(()) }
}
