//! The permission that each request needs, and the change that the audit log records for it. The match lists every
//! request, so that a new one cannot be forgotten here.

use proto::admin as wire;
use proto::admin::admin_order::What as AdminWhat;
use proto::admin::drain_order::What as DrainWhat;
use proto::admin::identity_order::What as IdentityWhat;
use proto::admin::listener_order::What as ListenerWhat;
use proto::admin::node_question::Question;
use proto::admin::rejected_order::What as RejectedWhat;
use proto::admin::rule_order::What as RuleWhat;
use proto::admin::trace_order::What as TraceWhat;
use proto::admin::trial_order::What as TrialWhat;

use super::role::Need;

/// The brokerctl command of a change, and its subject.
pub(super) type Change = (&'static str, String);

pub(super) fn classify(question: &Question) -> (Need, Option<Change>) {
    let nothing = String::new;
    match question {
        Question::Node(_)
        | Question::Stats(_)
        | Question::Metrics(_)
        | Question::Count(_)
        | Question::Members(_)
        | Question::Listeners(_)
        | Question::Bridges(_)
        | Question::Rules(_)
        | Question::RulesDigest(_)
        | Question::Clients(_)
        | Question::TopClients(_)
        | Question::Subscriptions(_)
        | Question::Topics(_)
        | Question::Certificates(_)
        | Question::Retainer(_)
        | Question::Retained(_)
        | Question::Alarms(_)
        | Question::PastAlarms(_)
        | Question::Doctor(_)
        | Question::Sight(_)
        | Question::RouteSums(_)
        | Question::RoutesOf(_)
        | Question::Settings(_)
        | Question::UserBacklog(_)
        | Question::History(_) => (Need::See, None),

        Question::Disconnect(client) => (Need::Operate, Some(("clients disconnect", client.clone()))),
        Question::Kick(client) | Question::KickIfEmpty(client) => {
            (Need::Operate, Some(("clients kick", client.clone())))
        }
        Question::BridgeSkip(name) => (Need::Operate, Some(("bridges skip", name.clone()))),
        Question::BridgeTest(_) => (Need::Operate, None),
        Question::BridgeRejected(order) => (
            Need::Operate, // reasons can quote payloads
            match order.what() {
                RejectedWhat::List | RejectedWhat::Show => None,
                RejectedWhat::Retry => Some(("bridges rejected retry", order.name.clone())),
                RejectedWhat::Drop => Some(("bridges rejected drop", order.name.clone())),
            },
        ),
        Question::SessionDelete(client) | Question::SessionDeleteIfEmpty(client) => {
            (Need::Operate, Some(("sessions delete", client.clone())))
        }
        Question::Subscribe(order) => (Need::Operate, Some(("clients subscribe", subscription(order)))),
        Question::Unsubscribe(order) => (Need::Operate, Some(("clients unsubscribe", subscription(order)))),
        // These show payloads.
        Question::RetainedMessage(_) | Question::RetainedLevel(_) | Question::WatchTopics(_) => (Need::Operate, None),
        Question::RetainerClean(list) => {
            let filter = list.only.clone().unwrap_or_else(|| "#".into());
            (Need::Operate, Some(("retainer clean", filter)))
        }
        Question::Listener(order) => (Need::Operate, Some((listener_action(order.what()), order.id.clone()))),
        Question::Drain(order) => (
            Need::Operate,
            match order.what() {
                DrainWhat::Status => None,
                DrainWhat::Start if order.clients > 0 => Some(("rebalance start", nothing())),
                DrainWhat::Stop if order.is_rebalance => Some(("rebalance stop", nothing())),
                DrainWhat::Start => Some(("node drain", nothing())),
                DrainWhat::Stop => Some(("node undrain", nothing())),
            },
        ),
        Question::Forget(order) => {
            (Need::Operate, (!order.is_trial).then(|| ("cluster force-leave", order.node.clone())))
        }
        Question::RoutesFix(owner) => (Need::Operate, Some(("routes fix", owner.clone()))),
        Question::Trace(order) => {
            let subject = || format!("{} {}", order.kind, order.value);
            (Need::Operate, (order.what() == TraceWhat::Start).then(|| ("trace start", subject())))
        }
        Question::LogBy(filter) => (Need::Operate, (!filter.is_empty()).then(|| ("log set-level", filter.clone()))),
        Question::LogMore(order) => {
            let subject = || [&*order.room, &order.kind, &order.value, &order.level].join(" ").trim().to_owned();
            (Need::Operate, (!order.level.is_empty()).then(|| ("node log-level", subject())))
        }
        Question::ConfCheck(_) => (Need::Operate, None),
        Question::AuthReload(_) => (Need::Operate, Some(("auth reload", nothing()))),
        Question::ReloadTls(_) => (Need::Operate, Some(("tls reload", nothing()))),

        Question::Identities(_) | Question::Audit(_) | Question::Bans(_) | Question::Authz(_) | Question::Scram(_) => {
            (Need::Secure, None)
        }
        Question::Ban(order) | Question::BanOfTenant(order) => {
            let action = if order.is_lifted { "banned delete" } else { "banned add" };
            let tenant = if order.tenant.is_empty() { String::new() } else { format!(" of {}", order.tenant) };
            (Need::Secure, Some((action, format!("{} {}{tenant}", order.kind, order.who))))
        }
        Question::Identity(order) => (Need::Secure, identity_change(order)),
        Question::IdentityImport(import) => {
            let names = import.rows.iter().map(|row| &row.name);
            (Need::Secure, (!import.is_trial).then(|| ("users import", summarize(names))))
        }

        // These give access to all messages, to keys, or to an administrator's login.
        Question::Export(_) => (Need::Govern, None),
        Question::Rule(order) => (Need::Govern, Some((rule_action(order.what()), order.id.clone()))),
        Question::RuleReset(id) => (Need::Govern, Some(("rules reset", id.clone()))),
        Question::RuleTrial(order) => {
            (Need::Govern, (order.what() == TrialWhat::Start).then(|| ("rules try", nothing())))
        }
        Question::LoginsEnded(_) => (Need::Govern, None),
        Question::ReloadSecrets(_) => (Need::Govern, Some(("cluster secrets reload", nothing()))),
        Question::ConfReload(_) => (Need::Govern, Some(("conf reload", nothing()))), // includes the cluster secrets
        Question::Dashboard(_) => (Need::Govern, Some(("dashboard", nothing()))),
        Question::Login(login) => {
            let order = login.order.clone().unwrap_or_default();
            let action = if order.what() == AdminWhat::Edit { "admins passwd" } else { "admins add" };
            (Need::Govern, Some((action, order.name)))
        }
        Question::Admins(order) => (
            Need::Govern,
            match order.what() {
                AdminWhat::List => None,
                AdminWhat::Add => Some(("admins add", order.name.clone())),
                AdminWhat::Edit => Some(("admins edit", order.name.clone())),
                AdminWhat::Delete => Some(("admins delete", order.name.clone())),
            },
        ),
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct AuditDetails {
    /// The changed users or groups. A search for any of them finds the change.
    pub(super) names: Vec<String>,
    pub(super) detail: String,
}

/// [`super::AccessChange`] has the details of changes of access.
pub(super) fn audit_details(question: &Question) -> AuditDetails {
    let one = |name: &String| AuditDetails { names: vec![name.clone()], ..AuditDetails::default() };
    match question {
        Question::Subscribe(order) | Question::Unsubscribe(order) => one(&order.client_id),
        Question::Trace(order) => one(&order.value),
        _ => AuditDetails::default(),
    }
}

fn subscription(order: &wire::SubscribeOrder) -> String {
    format!("{} {}", order.client_id, order.topic)
}

const fn rule_action(what: RuleWhat) -> &'static str {
    match what {
        RuleWhat::Nothing => "rules",
        RuleWhat::Add => "rules add",
        RuleWhat::Update => "rules update",
        RuleWhat::Delete => "rules delete",
        RuleWhat::Enable => "rules enable",
        RuleWhat::Disable => "rules disable",
    }
}

const fn listener_action(what: ListenerWhat) -> &'static str {
    match what {
        ListenerWhat::None => "listeners",
        ListenerWhat::Start => "listeners start",
        ListenerWhat::Stop => "listeners stop",
        ListenerWhat::Drain => "listeners drain",
        ListenerWhat::Restart => "listeners restart",
    }
}

fn identity_change(order: &wire::IdentityOrder) -> Option<Change> {
    match (&*order.kind, order.names.first()) {
        (of @ ("client" | "user"), Some(_)) => {
            return Some(("authz rules", format!("{of} {}", summarize(order.names.iter()))));
        }
        ("all", _) => return Some(("authz rules", "all".into())),
        _ => {}
    }
    let is_group = order.kind == "group";
    let action = match order.what() {
        IdentityWhat::Nothing => return None,
        IdentityWhat::Edit | IdentityWhat::Add if is_group => "groups set",
        IdentityWhat::Delete if is_group => "groups delete",
        IdentityWhat::Add => "users add",
        IdentityWhat::Rotate => "users rotate",
        IdentityWhat::RollBack => "users rollback",
        IdentityWhat::Revoke | IdentityWhat::RevokeTokens => "users revoke",
        IdentityWhat::Disable => "users disable",
        IdentityWhat::Enable => "users enable",
        IdentityWhat::Delete => "users delete",
        IdentityWhat::Edit => "users edit",
    };
    let of_tokens = match (order.what(), order.tokens_before) {
        (IdentityWhat::RevokeTokens, 0) => ", tokens before now".to_owned(),
        (IdentityWhat::RevokeTokens, before) => format!(", tokens before {}", proto::time::rfc3339(before)),
        _ => String::new(),
    };
    Some((action, summarize(order.names.iter()) + &of_tokens))
}

pub(super) fn summarize<'n>(mut names: impl ExactSizeIterator<Item = &'n String>) -> String {
    match (names.next(), names.len()) {
        (None, _) => String::new(),
        (Some(first), 0) => first.clone(),
        (Some(first), more) => format!("{first} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::role::Role;

    #[test]
    fn lower_roles_cannot_escalate_privileges() {
        let (link, add) = (Question::Dashboard(wire::Nothing {}), Question::Admins(wire::AdminOrder::default()));
        for question in [link, add, Question::Export(wire::ExportQuestion::default())] {
            let (need, _) = classify(&question);
            let may: Vec<Role> = Role::ALL.into_iter().filter(|role| role.may(need)).collect();
            assert_eq!(may, [Role::Administrator], "{question:?}");
        }
    }

    #[test]
    fn bulk_change_has_file_groups_and_names() {
        let row = |name: &str, group: &str| wire::ImportedIdentity {
            name: name.into(),
            about: Some(wire::IdentityAbout { groups: vec![group.into()], ..Default::default() }),
            ..Default::default()
        };
        let rows = vec![row("a", "pumps"), row("b", "fans"), row("c", "pumps")];
        let import = wire::IdentityImport { rows, source: "file users.csv".into(), ..Default::default() };
        let change = crate::grpc::AccessChange::requested(&Question::IdentityImport(import)).unwrap_or_default();
        assert_eq!(change.names, ["a", "b", "c"]);
        assert_eq!(change.detail(), "file users.csv, group fans, group pumps");
    }

    #[test]
    fn only_changes_are_audited() {
        let drain = |what: DrainWhat| {
            classify(&Question::Drain(wire::DrainOrder { what: what.into(), ..Default::default() })).1
        };
        assert_eq!(drain(DrainWhat::Status), None);
        assert_eq!(drain(DrainWhat::Start), Some(("node drain", String::new())));
        let rebalance = |what: DrainWhat| {
            let order = wire::DrainOrder { what: what.into(), clients: 9, is_rebalance: true, ..Default::default() };
            classify(&Question::Drain(order)).1.map(|(action, _)| action)
        };
        assert_eq!(
            [DrainWhat::Start, DrainWhat::Stop].map(rebalance),
            [Some("rebalance start"), Some("rebalance stop")]
        );
        let names = ["a", "b", "c"].map(str::to_owned).to_vec();
        let order = wire::IdentityOrder { what: IdentityWhat::Disable.into(), names, ..Default::default() };
        assert_eq!(identity_change(&order), Some(("users disable", "a and 2 more".to_owned())));
        let order = wire::IdentityOrder { kind: "client".into(), ..order };
        assert_eq!(identity_change(&order), Some(("authz rules", "client a and 2 more".to_owned())));
    }
}
