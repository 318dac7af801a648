//! What administrators can do. Each operation declares here, once for gRPC and HTTP, the permission that it needs, the
//! nodes that answer it, and its name in the audit log. `requests.rs` and the HTTP routes only name their operation.

use super::role::Need;

/// The nodes that answer a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    /// Those that the caller names.
    Chosen,
    /// All. The called node adds their answers up.
    Cluster,
    /// The called node, which tells the others if necessary.
    CalledNode,
}

macro_rules! operations {
    ($($(#[$doc:meta])* $name:ident: $need:ident, $reach:ident $(, $action:literal)?;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Operation { $($(#[$doc])* $name,)* }

        impl Operation {
            #[must_use]
            pub const fn need(self) -> Need {
                match self { $(Self::$name => Need::$need,)* }
            }

            pub(super) const fn reach(self) -> Reach {
                match self { $(Self::$name => Reach::$reach,)* }
            }

            /// Its command in the audit log. `None` if it changes nothing.
            #[must_use]
            pub fn action(self) -> Option<&'static str> {
                match self { $(Self::$name => None$(.or(Some($action)))?,)* }
            }
        }
    };
}

operations! {
    // No login: for load balancers, scrapers and the login itself.
    Probe: Nothing, CalledNode;
    LogIn: Nothing, CalledNode, "login";
    ReadLogin: Login, CalledNode;
    LogOut: Login, CalledNode, "logout";
    ChangeOwnPassword: Login, CalledNode, "admins passwd";

    /// Metrics, nodes, clients and settings, but no payloads.
    Read: See, Chosen;
    /// The same, as one answer for the whole cluster.
    ReadCluster: See, Cluster;
    /// Needs less than `ReadAccess`, as in EMQX.
    ReadBansByHttp: See, CalledNode;

    Publish: Publish, CalledNode, "publish";

    /// Also the reasons of dead letters, which can quote payloads.
    ReadPayloads: Operate, Chosen;
    SearchHistory: Operate, Cluster;
    /// Its first request. The later ones count as a search.
    HistoryReplay: Operate, Cluster, "history replay";
    /// A test, a dry run, or the state of running work.
    Inspect: Operate, Chosen;
    ClientsDisconnect: Operate, Chosen, "clients disconnect";
    ClientsKick: Operate, Chosen, "clients kick";
    ClientsPurge: Operate, Chosen, "clients purge";
    ClientsSubscribe: Operate, Chosen, "clients subscribe";
    ClientsUnsubscribe: Operate, Chosen, "clients unsubscribe";
    SessionsDelete: Operate, Chosen, "sessions delete";
    RetainerClean: Operate, Chosen, "retainer clean";
    BridgesSkip: Operate, Chosen, "bridges skip";
    BridgesRejectedRetry: Operate, Chosen, "bridges rejected retry";
    BridgesRejectedDrop: Operate, Chosen, "bridges rejected drop";
    ListenersStart: Operate, Chosen, "listeners start";
    ListenersStop: Operate, Chosen, "listeners stop";
    ListenersDrain: Operate, Chosen, "listeners drain";
    ListenersRestart: Operate, Chosen, "listeners restart";
    NodeDrain: Operate, Chosen, "node drain";
    NodeUndrain: Operate, Chosen, "node undrain";
    RebalanceStart: Operate, Chosen, "rebalance start";
    RebalanceStop: Operate, Chosen, "rebalance stop";
    ClusterForceLeave: Operate, Chosen, "cluster force-leave";
    RoutesFix: Operate, Chosen, "routes fix";
    TraceStart: Operate, Chosen, "trace start";
    LogSetLevel: Operate, Chosen, "log set-level";
    NodeLogLevel: Operate, Chosen, "node log-level";
    AuthReload: Operate, Chosen, "auth reload";
    TlsReload: Operate, Chosen, "tls reload";

    /// Users, permissions, bans and the audit log.
    ReadAccess: Secure, Chosen;
    BannedAdd: Secure, Chosen, "banned add";
    BannedDelete: Secure, Chosen, "banned delete";
    AuthzRules: Secure, Chosen, "authz rules";
    GroupsSet: Secure, Chosen, "groups set";
    GroupsDelete: Secure, Chosen, "groups delete";
    UsersAdd: Secure, Chosen, "users add";
    UsersRotate: Secure, Chosen, "users rotate";
    UsersRollback: Secure, Chosen, "users rollback";
    UsersRevoke: Secure, Chosen, "users revoke";
    UsersDisable: Secure, Chosen, "users disable";
    UsersEnable: Secure, Chosen, "users enable";
    UsersDelete: Secure, Chosen, "users delete";
    UsersEdit: Secure, Chosen, "users edit";
    UsersImport: Secure, Chosen, "users import";
    /// The settings of EMQX's authenticators and sources, and their cache.
    ConfigureAccess: Secure, Chosen, "access settings";

    // These give access to all messages, to keys, or to an administrator's login.
    ReadSecrets: Govern, Chosen;
    StoresExport: Govern, Chosen, "stores export";
    StoresDelete: Govern, Chosen, "stores delete";
    RulesAdd: Govern, Chosen, "rules add";
    RulesUpdate: Govern, Chosen, "rules update";
    RulesDelete: Govern, Chosen, "rules delete";
    RulesEnable: Govern, Chosen, "rules enable";
    RulesDisable: Govern, Chosen, "rules disable";
    RulesReset: Govern, Chosen, "rules reset";
    RulesTry: Govern, Chosen, "rules try";
    ClusterSecretsReload: Govern, Chosen, "cluster secrets reload";
    ConfReload: Govern, Chosen, "conf reload";
    Dashboard: Govern, Chosen, "dashboard";
    AdminsAdd: Govern, Chosen, "admins add";
    AdminsPasswd: Govern, Chosen, "admins passwd";
    AdminsEdit: Govern, Chosen, "admins edit";
    AdminsDelete: Govern, Chosen, "admins delete";
    /// A dry run of a change of the stored configuration, or what a deletion would remove.
    PreviewConfig: Govern, CalledNode;
    ClusterJoin: Govern, CalledNode, "cluster join";
    ClusterLeave: Govern, CalledNode, "cluster leave";
    DataImport: Govern, CalledNode, "data import";
    BridgesProbe: Govern, CalledNode, "bridges probe";
    ConfSet: Govern, CalledNode, "conf set";
    ConfUnset: Govern, CalledNode, "conf unset";
    ConfRollback: Govern, CalledNode, "conf rollback";
    BridgesAdd: Govern, CalledNode, "bridges add";
    BridgesDelete: Govern, CalledNode, "bridges delete";
    HistoriesAdd: Govern, CalledNode, "histories add";
    HistoriesDelete: Govern, CalledNode, "histories delete";
    TenantsAdd: Govern, CalledNode, "tenants add";
    TenantsDelete: Govern, CalledNode, "tenants delete";
}
