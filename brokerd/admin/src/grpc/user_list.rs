//! Lists rows of the user database for operators.

use brokerd_access::identities::credential::{Fate, Kind as CredentialKind};
use brokerd_access::identities::{self, About, Identities, Key, Kind, Row};
use proto::admin as wire;
use proto::admin::node_answer::Answer;
use proto::admin::{IdentityQuestion, NodeAnswer};

use super::answer::{UNSUPPORTED, refusal, single_page};
use super::identities::{MAX_ROWS, NO_USER_DB, parse_kind};

pub(super) fn list(table: Option<&Identities>, ask: &IdentityQuestion, may_be_free: bool) -> NodeAnswer {
    let Some(table) = table else { return refusal(NO_USER_DB) };
    let Some(kind) = parse_kind(&ask.kind) else { return refusal(UNSUPPORTED) };
    let now = table.now();
    if !ask.name.is_empty() {
        let row = Key::of_tenant(kind, &ask.tenant, &ask.name).ok().and_then(|key| Some((table.get(&key)?, key)));
        let rows = row.map(|(row, key)| to_wire(table, &key, row, now, may_be_free)).into_iter().collect();
        return single_page(Answer::Identities(wire::Identities { rows, next: String::new() }));
    }
    let limit = if ask.limit == 0 { MAX_ROWS } else { (ask.limit as usize).min(MAX_ROWS) };
    let (rows, next) = table.page(kind, &ask.tenant, &ask.after, limit);
    let wanted = rows.into_iter().filter(|(_, row)| matches_query(ask, row, now));
    let rows = wanted.map(|(key, row)| to_wire(table, &key, row, now, may_be_free)).collect();
    single_page(Answer::Identities(wire::Identities { rows, next: next.unwrap_or_default() }))
}

fn matches_query(ask: &IdentityQuestion, row: &Row, now: u64) -> bool {
    let standing = || row.credentials.iter().filter(|one| identities::is_valid_at(row, one, now));
    let soon = now.saturating_add(ask.ends_within_ms.saturating_mul(1000));
    let ends_soon = |one: &identities::Credential| identities::expiry_of(row, one).is_some_and(|end| end <= soon);
    let is_of_group = || row.about.as_ref().is_some_and(|about| about.groups.contains(&ask.group));
    (ask.group.is_empty() || is_of_group())
        && (!ask.not_adopted || standing().next_back().is_some_and(|one| one.adopted == 0))
        && (ask.ends_within_ms == 0 || standing().any(ends_soon))
}

fn to_wire(table: &Identities, key: &Key, row: Row, now: u64, may_be_free: bool) -> wire::Identity {
    let tokens_before = table.tokens_before(&identities::full_name(&key.tenant, &key.name)) / 1000;
    let credentials = row.credentials.iter().map(|one| credential_view(&row, one, now)).collect();
    let edited = row.edited.unwrap_or_default();
    let is_disabled = identities::is_disabled(&row);
    let about = row.about.unwrap_or_default();
    let is_unrestricted = may_be_free && key.kind == Kind::Identity && is_unrestricted(table, key, &about);
    let groups = identities::groups(&about).cloned().collect();
    let About { label, rules, client_ids, messages_rate, bytes_rate, .. } = about;
    wire::Identity {
        name: key.name.to_string(),
        tenant: key.tenant.to_string(),
        made: row.made.unwrap_or_default().hlc / 1000,
        is_disabled,
        about: Some(wire::IdentityAbout { label, groups, rules, client_ids, messages_rate, bytes_rate }),
        is_unrestricted,
        credentials,
        edited: format!("{}-{}", edited.hlc, edited.node),
        tokens_before,
    }
}

/// Whether a user may do everything, because neither the user nor one of its groups has a rule.
fn is_unrestricted(table: &Identities, key: &Key, about: &About) -> bool {
    let is_silent = |name: &String| {
        let group = table.named(Kind::Group, &identities::full_name(&key.tenant, name));
        group.is_some_and(|row| row.about.is_none_or(|about| about.rules.is_empty()))
    };
    let name = identities::full_name(&key.tenant, &key.name);
    about.rules.is_empty() && about.groups.iter().all(is_silent) && !table.has_name_rules(&name)
}

fn credential_view(row: &Row, one: &identities::Credential, now: u64) -> wire::IdentityCredential {
    let kind = match one.kind() {
        CredentialKind::Secret => "secret",
        CredentialKind::Password => "password",
        CredentialKind::Certificate => "certificate",
        CredentialKind::PublicKey => "public_key",
        CredentialKind::Psk => "psk",
        CredentialKind::Scram => "scram",
        CredentialKind::Unknown => "unknown",
    };
    let end = identities::expiry_of(row, one);
    let state = match one.fate() {
        Fate::Revoked => "revoked",
        Fate::RolledBack => "rolled back",
        Fate::Stands if end.is_some_and(|end| end <= now) => "ended",
        Fate::Stands if one.not_before > now => "later",
        Fate::Stands => "valid",
    };
    wire::IdentityCredential {
        id: one.id.clone(),
        kind: kind.into(),
        label: one.label.clone(),
        made: one.made / 1000,
        adopted: one.adopted / 1000,
        ends: end.unwrap_or_default() / 1000,
        state: state.into(),
    }
}
