//! The command line. Each command has its own module, with its flags, help, output and tests.

mod admins;
mod alarms;
mod audit;
mod auth;
mod authz;
mod banned;
mod bench;
mod bridges;
mod broker;
mod caches;
mod clients;
mod cluster;
mod completions;
mod conf;
mod dashboard;
mod data;
mod doctor;
mod exclusive;
mod groups;
mod histories;
mod history;
mod identities;
mod listeners;
mod log;
mod migrate;
mod names;
mod node;
mod overview;
mod passwd;
mod rebalance;
mod retainer;
mod routes;
mod rules;
mod sessions;
mod status;
mod stores;
mod subscriptions;
mod tenants;
mod tls;
mod top;
mod topics;
mod trace;
mod users;

use clap::{CommandFactory, Parser, Subcommand};

use crate::args::GlobalArgs;
use crate::failure::Failure;
use crate::session::CommandContext;

/// Administer brokerd, a clustered MQTT broker
///
/// If something is wrong, start with `brokerctl status`. It shows each problem and its remedy.
///
/// Commands apply to the whole cluster unless you give --node. Nodes that are down are skipped. A
/// noun alone shows its list, so `brokerctl clients` is `brokerctl clients list`.
///
/// Exit codes: 0 success, 1 failure, 2 wrong usage, 3 a live member did not answer, 4 not found, 5
/// not authorized, 6 broker unreachable or too slow. With --check: 8 warnings, 9 critical problems.
#[derive(Debug, Parser)]
#[command(
    name = "brokerctl",
    version,
    help_template = overview::help_template::<Command>(),
    after_help = "Examples:
  brokerctl status
  brokerctl clients list --limit 20
  brokerctl --endpoint 127.0.0.1:7000 -o json clients count"
)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(crate) global: GlobalArgs,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Status(status::Status),
    Doctor(doctor::Doctor),
    Top(top::Top),
    Dashboard(dashboard::Dashboard),
    Broker(broker::Broker),
    #[command(subcommand)]
    Cluster(cluster::Cluster),
    #[command(subcommand)]
    Node(node::Node),
    #[command(subcommand)]
    Rebalance(rebalance::Rebalance),
    Alarms(alarms::Alarms),
    #[command(subcommand)]
    Routes(routes::Routes),
    #[command(subcommand)]
    Clients(clients::Clients),
    #[command(subcommand)]
    Sessions(sessions::Sessions),
    #[command(subcommand)]
    Subscriptions(subscriptions::Subscriptions),
    #[command(subcommand)]
    Topics(topics::Topics),
    History(history::History),
    #[command(subcommand)]
    Histories(histories::Histories),
    #[command(subcommand)]
    Exclusive(exclusive::Exclusive),
    #[command(subcommand)]
    Retainer(retainer::Retainer),
    #[command(subcommand)]
    Data(data::Data),
    #[command(subcommand)]
    Stores(stores::Stores),
    Listeners(listeners::Listeners),
    #[command(subcommand)]
    Bridges(bridges::Bridges),
    #[command(subcommand)]
    Rules(rules::Rules),
    #[command(subcommand)]
    Conf(conf::Conf),
    #[command(subcommand)]
    Tls(tls::Tls),
    #[command(subcommand)]
    Auth(auth::Auth),
    #[command(subcommand)]
    Admins(admins::Admins),
    #[command(subcommand)]
    Audit(audit::Audit),
    #[command(subcommand)]
    Users(users::Users),
    #[command(subcommand)]
    Groups(groups::Groups),
    #[command(subcommand)]
    Tenants(tenants::Tenants),
    #[command(subcommand)]
    Banned(banned::Banned),
    #[command(subcommand, name = "pem_cache", hide = true)]
    PemCache(caches::PemCache),
    #[command(subcommand)]
    Authz(authz::Authz),
    #[command(subcommand)]
    Log(log::Log),
    #[command(subcommand, alias = "traces")]
    Trace(trace::Trace),
    Passwd(passwd::Passwd),
    #[command(subcommand)]
    Migrate(::migrate::Migrate),
    #[command(subcommand)]
    Bench(Box<bench::Bench>),
    Completions(completions::Completions),
}

impl Command {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        match self {
            Self::Status(status) => status.run(session).await,
            Self::Doctor(doctor) => doctor.run(session).await,
            Self::Top(top) => top.run(session).await,
            Self::Dashboard(dashboard) => dashboard.run(session).await,
            Self::Broker(broker) => broker.run(session).await,
            Self::Cluster(cluster) => cluster.run(session).await,
            Self::Node(node) => node.run(session).await,
            Self::Rebalance(rebalance) => rebalance.run(session).await,
            Self::Alarms(alarms) => alarms.run(session).await,
            Self::Routes(routes) => routes.run(session).await,
            Self::Clients(clients) => clients.run(session).await,
            Self::Sessions(sessions) => sessions.run(session).await,
            Self::Subscriptions(subscriptions) => subscriptions.run(session).await,
            Self::Topics(topics) => topics.run(session).await,
            Self::History(history) => history.run(session).await,
            Self::Histories(histories) => histories.run(session).await,
            Self::Stores(stores) => stores.run(session).await,
            Self::Exclusive(exclusive) => exclusive.run(session).await,
            Self::Retainer(retainer) => retainer.run(session).await,
            Self::Data(data) => data.run(session).await,
            Self::Listeners(listeners) => listeners.run(session).await,
            Self::Bridges(bridges) => bridges.run(session).await,
            Self::Rules(rules) => rules.run(session).await,
            Self::Conf(conf) => conf.run(session).await,
            Self::Tls(tls) => tls.run(session).await,
            Self::Auth(auth) => auth.run(session).await,
            Self::Admins(admins) => admins.run(session).await,
            Self::Audit(audit) => audit.run(session).await,
            Self::Users(users) => users.run(session).await,
            Self::Groups(groups) => groups.run(session).await,
            Self::Tenants(tenants) => tenants.run(session).await,
            Self::Banned(banned) => banned.run(session).await,
            Self::PemCache(cache) => cache.run(session).await,
            Self::Authz(authz) => authz.run(session).await,
            Self::Log(log) => log.run(session).await,
            Self::Trace(trace) => trace.run(session).await,
            Self::Passwd(passwd) => passwd.run(session),
            Self::Migrate(command) => migrate::run(command, session),
            Self::Bench(bench) => bench::run(&bench, session),
            Self::Completions(completions) => completions.run(session, Args::command()),
        }
    }

    /// Whether the command prints rows, which `-o csv` requires.
    pub(crate) const fn has_rows(&self) -> bool {
        if let Self::History(history) = self {
            return history.has_rows();
        }
        match self {
            Self::Bridges(bridges) => bridges.has_rows(),
            Self::Broker(broker) => broker.has_rows(),
            Self::Conf(conf) => conf.has_rows(),
            Self::Listeners(listeners) => listeners.has_rows(),
            Self::Users(users) => users.has_rows(),
            Self::Admins(admins::Admins::List(_))
            | Self::Alarms(_)
            | Self::Audit(_)
            | Self::Authz(authz::Authz::Rules(authz::rules::Rules::List(_)))
            | Self::Banned(banned::Banned::List(_))
            | Self::Clients(clients::Clients::List(_) | clients::Clients::Show { .. } | clients::Clients::Queue(_))
            | Self::Cluster(cluster::Cluster::Status)
            | Self::Exclusive(exclusive::Exclusive::List(_))
            | Self::Groups(groups::Groups::List(_))
            | Self::Histories(histories::Histories::List)
            | Self::Node(node::Node::Status)
            | Self::Rebalance(rebalance::Rebalance::Status)
            | Self::Retainer(retainer::Retainer::Topics { .. })
            | Self::Routes(routes::Routes::List(_) | routes::Routes::Show { .. })
            | Self::Rules(rules::Rules::List)
            | Self::Sessions(sessions::Sessions::List(_) | sessions::Sessions::Show { .. })
            | Self::Stores(stores::Stores::List)
            | Self::Subscriptions(subscriptions::Subscriptions::List(_) | subscriptions::Subscriptions::Show { .. })
            | Self::Tenants(tenants::Tenants::List)
            | Self::Tls(_)
            | Self::Topics(topics::Topics::List(_) | topics::Topics::Show { .. })
            | Self::Trace(trace::Trace::List) => true,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests;
