//! The operation of each gRPC request. The matches list every request, so that a new one cannot be forgotten here.

use brokerd_config::stored::TENANT_PREFIX;
use proto::admin as wire;
use proto::admin::admin_order::What as AdminWhat;
use proto::admin::drain_order::What as DrainWhat;
use proto::admin::identity_order::What as IdentityWhat;
use proto::admin::listener_order::What as ListenerWhat;
use proto::admin::node_question::Question;
use proto::admin::query_edit::Action;
use proto::admin::query_request::Question as Query;
use proto::admin::rejected_order::What as RejectedWhat;
use proto::admin::rule_order::What as RuleWhat;
use proto::admin::trace_order::What as TraceWhat;
use proto::admin::trial_order::What as TrialWhat;

use super::operation::Operation::{self, *};

/// An operation, and what the audit log says about it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Intent {
    pub(super) operation: Operation,
    pub(super) subject: String,
    /// A search for any of these finds the change. Empty for the subject alone.
    pub(super) names: Vec<String>,
}

impl Operation {
    pub(super) fn on(self, subject: impl Into<String>) -> Intent {
        Intent { operation: self, subject: subject.into(), names: Vec::new() }
    }
}

impl From<Operation> for Intent {
    fn from(operation: Operation) -> Self {
        operation.on("")
    }
}

impl Intent {
    fn found_by(self, name: &str) -> Self {
        Self { names: vec![name.to_owned()], ..self }
    }
}

/// For the service `Admin`.
pub(super) fn of_question(question: &Question) -> Intent {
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
        | Question::History(_) => Read.into(),
        Question::RetainedMessage(_) | Question::RetainedLevel(_) | Question::WatchTopics(_) => ReadPayloads.into(),
        Question::BridgeTest(_) | Question::ConfCheck(_) => Inspect.into(),
        Question::Identities(_) | Question::Audit(_) | Question::Bans(_) | Question::Authz(_) | Question::Scram(_) => {
            ReadAccess.into()
        }
        Question::Export(_) | Question::LoginsEnded(_) => ReadSecrets.into(),

        Question::Disconnect(client) => ClientsDisconnect.on(client),
        Question::Kick(client) | Question::KickIfEmpty(client) => ClientsKick.on(client),
        Question::SessionDelete(client) | Question::SessionDeleteIfEmpty(client) => SessionsDelete.on(client),
        Question::Subscribe(order) => subscription(ClientsSubscribe, order),
        Question::Unsubscribe(order) => subscription(ClientsUnsubscribe, order),
        Question::RetainerClean(list) => RetainerClean.on(list.only.as_deref().unwrap_or("#")),
        Question::BridgeSkip(name) => BridgesSkip.on(name),
        Question::BridgeRejected(order) => match order.what() {
            RejectedWhat::List | RejectedWhat::Show => ReadPayloads.into(),
            RejectedWhat::Retry => BridgesRejectedRetry.on(&order.name),
            RejectedWhat::Drop => BridgesRejectedDrop.on(&order.name),
        },
        Question::Listener(order) => listener_operation(order.what()).on(&order.id),
        Question::Drain(order) => drain_operation(order).into(),
        Question::Forget(order) if !order.is_trial => ClusterForceLeave.on(&order.node),
        Question::RoutesFix(owner) => RoutesFix.on(owner),
        Question::Trace(order) if order.what() == TraceWhat::Start => {
            TraceStart.on(format!("{} {}", order.kind, order.value)).found_by(&order.value)
        }
        Question::LogBy(filter) if !filter.is_empty() => LogSetLevel.on(filter),
        Question::LogMore(order) if !order.level.is_empty() => {
            NodeLogLevel.on([&*order.room, &order.kind, &order.value, &order.level].join(" ").trim())
        }
        Question::Forget(_) | Question::Trace(_) | Question::LogBy(_) | Question::LogMore(_) => Inspect.into(),
        Question::AuthReload(_) => AuthReload.into(),
        Question::ReloadTls(_) => TlsReload.into(),

        Question::Ban(order) | Question::BanOfTenant(order) => {
            let tenant = if order.tenant.is_empty() { String::new() } else { format!(" of {}", order.tenant) };
            if order.is_lifted { BannedDelete } else { BannedAdd }.on(format!("{} {}{tenant}", order.kind, order.who))
        }
        Question::Identity(order) => identity_change(order),
        Question::IdentityImport(import) if import.is_trial => ReadAccess.into(),
        Question::IdentityImport(import) => UsersImport.on(summarize(import.rows.iter().map(|row| &row.name))),

        Question::Rule(order) => rule_operation(order.what()).on(&order.id),
        Question::RuleReset(id) => RulesReset.on(id),
        Question::RuleTrial(order) if order.what() == TrialWhat::Start => RulesTry.into(),
        Question::RuleTrial(_) => ReadSecrets.into(),
        Question::ReloadSecrets(_) => ClusterSecretsReload.into(),
        Question::ConfReload(_) => ConfReload.into(),
        Question::Dashboard(_) => Dashboard.into(),
        Question::Login(login) => {
            let order = login.order.clone().unwrap_or_default();
            if order.what() == AdminWhat::Edit { AdminsPasswd } else { AdminsAdd }.on(order.name)
        }
        Question::Admins(order) => admin_operation(order.what()).on(&order.name),
    }
}

/// For the service `Query`. `None` for a question that only other nodes ask.
pub(super) fn of_query(question: &Query) -> Option<Intent> {
    Some(match question {
        Query::ClientQueue(page) if page.with_payloads => ReadPayloads.into(),
        Query::Tenants(page) if page.whole_cluster => ReadCluster.into(),
        Query::ClientEvents(_) | Query::Histories(_) | Query::TenantDeletion(_) => ReadCluster.into(),
        Query::Refusals(_)
        | Query::ClientQueue(_)
        | Query::Tenants(_)
        | Query::Inventory(_)
        | Query::Stores(_)
        | Query::Units(_) => Read.into(),
        Query::Sparkplug(_) => ReadPayloads.into(),
        Query::Replay(it) if it.cursor.is_empty() && !it.dry_run => {
            HistoryReplay.on(format!("{} {}", it.filter, it.to))
        }
        Query::History(_) | Query::Replay(_) => SearchHistory.into(),
        Query::Access(_) => ReadAccess.into(),
        Query::ClientPurge(id) => ClientsPurge.on(id),
        Query::Rebalance(_) => RebalanceStart.into(),
        Query::StoreExport(page) if page.cursor.is_empty() && page.offset == 0 => StoresExport.on(&page.id),
        Query::StoreExport(_) => ReadSecrets.into(),
        Query::StoreDelete(id) => StoresDelete.on(id),
        Query::TenantData(_) => PreviewConfig.into(),
        Query::BridgeProbe(edit) => BridgesProbe.on(&edit.key),
        Query::ConfigChange(change) => config_change(change),
        Query::LocalHistories(_)
        | Query::HistoryScan(_)
        | Query::ReplayDelivery(_)
        | Query::AccessDigests(_)
        | Query::TenantClients(_)
        | Query::ConfigPeer(_)
        | Query::LocalClientEvents(_)
        | Query::ConditionalChange(_) => return None,
    })
}

fn subscription(operation: Operation, order: &wire::SubscribeOrder) -> Intent {
    operation.on(format!("{} {}", order.client_id, order.topic)).found_by(&order.client_id)
}

fn drain_operation(order: &wire::DrainOrder) -> Operation {
    match order.what() {
        DrainWhat::Status => Inspect,
        DrainWhat::Start if order.clients > 0 => RebalanceStart,
        DrainWhat::Stop if order.is_rebalance => RebalanceStop,
        DrainWhat::Start => NodeDrain,
        DrainWhat::Stop => NodeUndrain,
    }
}

const fn admin_operation(what: AdminWhat) -> Operation {
    match what {
        AdminWhat::List => ReadSecrets,
        AdminWhat::Add => AdminsAdd,
        AdminWhat::Edit => AdminsEdit,
        AdminWhat::Delete => AdminsDelete,
    }
}

const fn rule_operation(what: RuleWhat) -> Operation {
    match what {
        RuleWhat::Nothing => ReadSecrets,
        RuleWhat::Add => RulesAdd,
        RuleWhat::Update => RulesUpdate,
        RuleWhat::Delete => RulesDelete,
        RuleWhat::Enable => RulesEnable,
        RuleWhat::Disable => RulesDisable,
    }
}

const fn listener_operation(what: ListenerWhat) -> Operation {
    match what {
        ListenerWhat::None => Inspect,
        ListenerWhat::Start => ListenersStart,
        ListenerWhat::Stop => ListenersStop,
        ListenerWhat::Drain => ListenersDrain,
        ListenerWhat::Restart => ListenersRestart,
    }
}

fn identity_change(order: &wire::IdentityOrder) -> Intent {
    let names = summarize(order.names.iter());
    match &*order.kind {
        kind @ ("client" | "user") if !order.names.is_empty() => return AuthzRules.on(format!("{kind} {names}")),
        "all" => return AuthzRules.on("all"),
        _ => {}
    }
    let is_group = order.kind == "group";
    let operation = match order.what() {
        IdentityWhat::Nothing => ReadAccess,
        IdentityWhat::Edit | IdentityWhat::Add if is_group => GroupsSet,
        IdentityWhat::Delete if is_group => GroupsDelete,
        IdentityWhat::Add => UsersAdd,
        IdentityWhat::Rotate => UsersRotate,
        IdentityWhat::RollBack => UsersRollback,
        IdentityWhat::Revoke | IdentityWhat::RevokeTokens => UsersRevoke,
        IdentityWhat::Disable => UsersDisable,
        IdentityWhat::Enable => UsersEnable,
        IdentityWhat::Delete => UsersDelete,
        IdentityWhat::Edit => UsersEdit,
    };
    let of_tokens = match (order.what(), order.tokens_before) {
        (IdentityWhat::RevokeTokens, 0) => ", tokens before now".to_owned(),
        (IdentityWhat::RevokeTokens, before) => format!(", tokens before {}", proto::time::rfc3339(before)),
        _ => String::new(),
    };
    operation.on(names + &of_tokens)
}

/// Values are left out, because they can be secrets.
fn config_change(change: &wire::QueryConfigChange) -> Intent {
    let Some(first) = change.edits.first().filter(|_| !change.is_dry_run) else { return PreviewConfig.into() };
    let operation = match (first.action(), first.key.split('.').next().unwrap_or_default()) {
        (Action::Remove, _) => ConfUnset,
        (Action::Rollback, _) => ConfRollback,
        (Action::Create, "bridges") => BridgesAdd,
        (Action::Create, "history") => HistoriesAdd,
        (Action::Create, "tenants") => TenantsAdd,
        (Action::Delete, "bridges") => BridgesDelete,
        (Action::Delete, "history") => HistoriesDelete,
        (Action::Delete, "tenants") => TenantsDelete,
        _ => ConfSet,
    };
    let names: Vec<String> = change.edits.iter().map(|edit| edit.key.clone()).collect();
    let subject = summarize(names.iter());
    // A search finds the only key by the subject, so the name is free for the tenant.
    let tenant = subject.strip_prefix(TENANT_PREFIX).filter(|_| names.len() == 1);
    Intent { names: tenant.map_or(names, |tenant| vec![tenant.to_owned()]), operation, subject }
}

/// As in `pump and 2 more`.
#[must_use]
pub fn summarize<'n>(mut names: impl ExactSizeIterator<Item = &'n String>) -> String {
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
            let need = of_question(&question).operation.need();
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
        let action = |what: DrainWhat, clients| {
            let order =
                wire::DrainOrder { what: what.into(), clients, is_rebalance: clients > 0, ..Default::default() };
            of_question(&Question::Drain(order)).operation.action()
        };
        assert_eq!(action(DrainWhat::Status, 0), None);
        assert_eq!(action(DrainWhat::Start, 0), Some("node drain"));
        assert_eq!(action(DrainWhat::Start, 9), Some("rebalance start"));
        assert_eq!(action(DrainWhat::Stop, 9), Some("rebalance stop"));
        let names = ["a", "b", "c"].map(str::to_owned).to_vec();
        let order = wire::IdentityOrder { what: IdentityWhat::Disable.into(), names, ..Default::default() };
        assert_eq!(identity_change(&order), UsersDisable.on("a and 2 more"));
        let order = wire::IdentityOrder { kind: "client".into(), ..order };
        assert_eq!(identity_change(&order), AuthzRules.on("client a and 2 more"));
    }
}
