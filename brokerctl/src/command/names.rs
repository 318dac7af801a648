//! Checks that names exist. Otherwise a mistyped name would select nobody, and look like a success.

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{Nothing, Setting};
use proto::similar;

use super::{identities, tenants};
use crate::api::Api;
use crate::failure::Failure;

/// Fails unless all these groups exist.
pub(super) async fn require_groups(api: &mut Api, tenant: &str, groups: &[String]) -> Result<(), Failure> {
    for name in groups.iter().filter(|name| !name.is_empty()) {
        if identities::find(api, "group", tenant, name).await?.is_none() {
            return Err(unknown_group(api, tenant, name).await);
        }
    }
    Ok(())
}

/// The error for a group that does not exist. Looks for a similar name among the first thousand groups.
pub(super) async fn unknown_group(api: &mut Api, tenant: &str, name: &str) -> Failure {
    let groups = identities::page(api, identities::first_page_query("group", tenant)).await.unwrap_or_default().rows;
    let of_tenant = if tenant.is_empty() { String::new() } else { format!(" in the tenant `{tenant}`") };
    let advice = match similar::nearest(name, groups.iter().map(|group| group.name.as_str())) {
        Some(guess) => format!("did you mean `{guess}`?"),
        None => "`brokerctl groups list` shows all groups, and `brokerctl groups set` creates one".to_owned(),
    };
    Failure::NotFound(format!("there is no group `{name}`{of_tenant}: {advice}"))
}

/// Fails if no token can have this name: it is not a user, and no node accepts tokens.
pub(super) async fn require_token_user(api: &mut Api, tenant: &str, name: &str) -> Result<(), Failure> {
    if identities::find(api, "identity", tenant, name).await?.is_some() {
        return Ok(());
    }
    let gathered = api.gather_from_all(Question::Settings(Nothing {})).await?;
    let is_key = |it: &Setting| matches!(&*it.key, "auth.jwt.keys" | "auth.jwt.secret_file") && it.source != "default";
    let has_keys = |answer: &Answer| matches!(answer, Answer::Settings(settings) if settings.rows.iter().any(is_key));
    // An unresponsive node may accept tokens, and a revocation must not wait for it.
    if !gathered.unresponsive_nodes().is_empty() || gathered.answers.iter().any(|(_, answer)| has_keys(answer)) {
        return Ok(());
    }
    Err(gathered.not_found(format!("there is no user `{name}`, and no node accepts tokens (`auth.jwt`)")))
}

/// Fails unless the tenant has a user, a group, rules, a listener, limits or clients on any node.
pub(super) async fn require_tenant(api: &mut Api, tenant: &str) -> Result<(), Failure> {
    if tenant.is_empty() {
        return Ok(());
    }
    for kind in ["identity", "group", "user"] {
        if !identities::page(api, identities::first_page_query(kind, tenant)).await?.rows.is_empty() {
            return Ok(());
        }
    }
    let gathered = api.gather_from_all(Question::Settings(Nothing {})).await?;
    let settings = gathered.answers.iter().flat_map(|(_, answer)| match answer {
        Answer::Settings(settings) => &settings.rows[..],
        _ => &[],
    });
    let mut tenants = settings.filter(|setting| setting.key.ends_with(".tenant"));
    if tenants.any(|setting| setting.value.trim_matches('"') == tenant) || tenants::query::exists(api, tenant).await {
        return Ok(());
    }
    Err(gathered.not_found(format!("there is no tenant `{tenant}`: no listener, user or group has it")))
}
