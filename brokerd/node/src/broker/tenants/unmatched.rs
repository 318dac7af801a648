//! Finds the settings that name a topic or a client id as a tenant's client does. Such a setting misses that client, because
//! it sees topics with their mountpoints and ids with their tenants.

use brokerd_admin::doctor::Finding;
use brokerd_config::{Config, Listener, ListenerScope, Running};
use brokerd_engine::worker::Workers;
use rules::Source;

/// A rule, a bridge, a history or a priority.
struct Setting {
    name: String,
    filters: Vec<String>,
    /// That its SQL compares with `clientid`.
    client_ids: Vec<String>,
    /// Invalid messages pass if it misses them.
    rejects: bool,
}

impl Setting {
    /// Leaves out the topics of the broker, which have no mountpoint.
    fn new(name: String, filters: impl IntoIterator<Item = String>) -> Self {
        let filters = filters.into_iter().filter(|filter| !filter.starts_with('$')).collect();
        Self { name, filters, client_ids: Vec::new(), rejects: false }
    }
}

fn settings(config: &Config, workers: &Workers) -> Vec<Setting> {
    let mut all = Vec::new();
    for entry in workers.rulebook().list() {
        let (Ok(rule), true) = (&entry.rule, entry.definition.enable) else { continue };
        let topic = |source: &Source| if let Source::Topic(filter) = source { Some(filter.clone()) } else { None };
        let (name, sql, rejects) = (rule_name(rule.id()), &entry.definition.sql, rule.rejects());
        let from = Setting::new(name.clone(), rule.sources().iter().filter_map(topic));
        all.push(Setting { client_ids: compared_texts(sql, "clientid"), rejects, ..from });
        all.push(Setting { rejects, ..Setting::new(name, compared_texts(sql, "topic")) });
    }
    for bridge in &config.bridges {
        let filters = bridge.topics.iter().filter(|line| line.goes_out).map(|line| line.here.filter.clone());
        all.push(Setting::new(format!("the bridge {}", bridge.name), filters));
    }
    for history in &config.histories {
        all.push(Setting::new(format!("the history {}", history.name), history.filters.clone()));
    }
    for priority in &config.queue_priority {
        all.push(Setting::new("[[queue_priority]]".to_owned(), [priority.topic.clone()]));
    }
    all
}

fn rule_name(id: &str) -> String {
    format!("the rule {id}")
}

/// The texts in `FIELD = 'text'`, `'text' = FIELD`, `FIELD IN ('text', ...)` and similar comparisons.
fn compared_texts(sql: &str, field: &str) -> Vec<String> {
    const OPERATORS: [&str; 4] = ["=~", "!=", "<>", "="];
    let is_in_name = |c: char| c.is_alphanumeric() || "_.".contains(c);
    let mut texts = Vec::new();
    for (at, _) in sql.match_indices(field) {
        let (before, after) = (&sql[..at], &sql[at + field.len()..]);
        if before.ends_with(is_in_name) || after.starts_with(is_in_name) {
            continue;
        }
        let left = OPERATORS.iter().find_map(|it| before.trim_end().strip_suffix(it));
        texts.extend(left.and_then(|left| Some(left.trim_end().strip_suffix('\'')?.rsplit_once('\'')?.1)));
        let mut right =
            OPERATORS.iter().find_map(|it| after.trim_start().strip_prefix(it)).or_else(|| list_after(after));
        while let Some((text, rest)) = right.and_then(|it| it.trim_start().strip_prefix('\'')?.split_once('\'')) {
            texts.push(text);
            right = rest.trim_start().strip_prefix(',');
        }
    }
    texts.into_iter().map(str::to_owned).collect()
}

/// What follows `IN (` or `NOT IN (`.
fn list_after(text: &str) -> Option<&str> {
    let (keywords, list) = text.split_once('(')?;
    let keywords: Vec<String> = keywords.split_whitespace().take(3).map(str::to_ascii_uppercase).collect();
    (keywords == ["IN"] || keywords == ["NOT", "IN"]).then_some(list)
}

/// The first levels of the topics that rules and bridges publish to. A setting may be meant for those.
fn other_sources(config: &Config, workers: &Workers) -> Vec<String> {
    let rules = workers.rulebook().list();
    let of_rules = rules.iter().flat_map(|rule| {
        let republished = rule.definition.actions.iter().filter_map(|action| action["args"]["topic"].as_str());
        republished.chain(rule.definition.on_error.as_deref())
    });
    let incoming = config.bridges.iter().flat_map(|bridge| &bridge.topics).filter(|line| line.comes_in);
    of_rules.chain(incoming.map(|line| &*line.here.filter)).map(|topic| first_level(topic).to_owned()).collect()
}

fn first_level(filter: &str) -> &str {
    filter.split_once('/').map_or(filter, |(first, _)| first)
}

/// One finding for each setting that matches no client of a tenant. With `has_other_clients`, a setting may be meant for
/// clients without a mountpoint, and only a rule that rejects messages is reported.
pub(in crate::broker) fn findings(config: &Config, workers: &Workers, has_other_clients: bool) -> Vec<Finding> {
    let scopes: Vec<&ListenerScope> = config.listeners.with_tenants().map(|(_, scope)| scope).collect();
    let Some(first) = scopes.first() else { return Vec::new() };
    let other_sources = other_sources(config, workers);
    let can_match = |filter: &String| {
        scopes.iter().any(|scope| scope.own_filter(filter, |name| workers.has_tenant(name)).is_some())
            || other_sources.iter().any(|level| level == first_level(filter) || level == "#")
    };
    let mut found = Vec::new();
    for Setting { name, filters, client_ids, rejects } in settings(config, workers) {
        if has_other_clients && !rejects {
            continue;
        }
        if let Some((filter, mountpoint)) = filters.first().zip(first.mountpoint.as_ref())
            && !filters.iter().any(can_match)
        {
            let what = format!("{name} matches no topic of a tenant: `{filter}` lacks the mountpoint");
            let why =
                format!("it sees whole topics. Add a filter that begins like {mountpoint}, with + for a placeholder");
            found.push(Finding::warning("tenant_settings", what, &why, "brokerctl conf show"));
        }
        if let Some(id) = client_ids.first().filter(|_| config.tenants.separate_client_ids)
            && !client_ids.iter().any(|id| id.starts_with('@'))
        {
            let what = format!("{name} compares `clientid` with '{id}', which matches no client of a tenant");
            let why = format!("it sees the ids of tenants as '@TENANT:{id}'");
            found.push(Finding::warning("tenant_settings", what, &why, "brokerctl rules list"));
        }
    }
    found
}

/// Sessions from before the listeners had tenants. Nothing shows whose they are, so only the operator can end them.
pub(in crate::broker) async fn old_sessions(running: &Running, workers: &Workers) -> Option<Finding> {
    let listeners = running.config().listeners.0.len();
    if listeners == 0 || running.config().listeners.with_tenants().count() < listeners {
        return None;
    }
    let (count, example) = workers.sessions_without_tenant().await?;
    let what = format!("{count} offline sessions have no tenant, but all listeners of this node have one: {example:?}");
    let why = "unless another node has a listener without a tenant, their clients cannot resume them. They collect \
               messages until they expire. End each with `brokerctl sessions delete`";
    Some(Finding::warning("tenant_sessions", what, why, "brokerctl sessions list"))
}

/// One warning for each setting that a new mountpoint makes miss the topics that it has matched so far.
pub(in crate::broker) fn after_reload(old: &Config, new: &Config, workers: &Workers) -> Vec<String> {
    let mut changed = Vec::new();
    for Listener { kind, name, scope: now, .. } in new.listeners.0.values() {
        let before = old.listeners.get(*kind, name).map(|listener| &listener.scope);
        if let Some(before) = before.filter(|before| before.mountpoint != now.mountpoint) {
            changed.push((format!("{}:{name}", kind.name()), before, now));
        }
    }
    // The rules of the new file do not run yet, so those that it changes are left out.
    let changed_rules = old.rules.iter().filter(|rule| !new.rules.contains(rule));
    let changed_rules: Vec<String> = changed_rules.map(|rule| rule_name(&rule.id)).collect();
    let mut warnings = Vec::new();
    for Setting { name, filters, .. } in settings(new, workers) {
        let lost =
            changed.iter().find_map(|(id, before, now)| Some((id, lost_filter(&filters, before, now, workers)?)));
        if let Some((listener, filter)) = lost.filter(|_| !changed_rules.contains(&name)) {
            warnings.push(format!(
                "{name} no longer matches `{filter}` for the clients of {listener}: write it with their new mountpoint"
            ));
        }
    }
    warnings
}

/// The first filter whose topics none of the filters matches below the new mountpoint.
fn lost_filter<'f>(
    filters: &'f [String],
    before: &ListenerScope,
    now: &ListenerScope,
    workers: &Workers,
) -> Option<&'f String> {
    let matched_now: Vec<&str> = filters.iter().filter_map(|filter| now.own_filter(filter, |_| true)).collect();
    let is_lost = |own: &str| !matched_now.iter().any(|it| *it == own || *it == "#");
    let is_for_new_mountpoint = |filter: &str| {
        !filter.starts_with('+')
            && now.mountpoint.is_some()
            && now.own_filter(filter, |it| workers.has_tenant(it)).is_some()
    };
    filters
        .iter()
        .find(|filter| !is_for_new_mountpoint(filter) && before.own_filter(filter, |_| true).is_some_and(is_lost))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comparisons_of_a_field_are_found() {
        let sql = "SELECT clientid FROM \"#\" WHERE clientid='a' OR clientid <> 'é' OR payload.clientid = 'c' OR clientid = b";
        assert_eq!(compared_texts(sql, "clientid"), ["a", "é"]);
        let sql = "WHERE clientid in ('a', 'b') AND clientid NOT IN('c') AND 'd' = clientid AND 'e' = clientids";
        assert_eq!(compared_texts(sql, "clientid"), ["a", "b", "c", "d"]);
    }
}
