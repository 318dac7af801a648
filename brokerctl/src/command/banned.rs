//! `brokerctl banned`: clients that every node refuses, whatever their password.

use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use proto::admin::BanOrder;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::lists::BANS;

use super::names::require_tenant;
use super::users::changes;
use crate::api::Api;
use crate::args::lasting;
use crate::failure::Failure;
use crate::lists::{self, ListOptions, ListQuery};
use crate::session::CommandContext;
use crate::time::{millis, parse_date};

/// Ban addresses, users and client ids on all nodes
///
/// Bans require `auth.identities = true`.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl banned add ip 203.0.113.0/24 --for 1h --reason scan
  brokerctl banned list
  brokerctl banned delete ip 203.0.113.0/24")]
pub(crate) enum Banned {
    /// Ban an address, user or client id, and close its connections
    ///
    /// A ban applies to exactly this address, network or name; patterns are not supported. A new
    /// ban replaces an earlier one. A name can be banned for all tenants or for just one.
    #[command(after_help = "Examples:
  brokerctl banned add ip 203.0.113.0/24 --for 1h --reason scan
  brokerctl banned add client pump-7 --reason 'sends nonsense'
  brokerctl banned add user ann --until 2030-01-31
  brokerctl banned add user ann --tenant acme")]
    Add(Box<Add>),
    /// List all bans
    #[command(after_help = lists::help(&BANS, "Examples:
  brokerctl banned list --filter kind=ip --sort until
  brokerctl -o json banned list --filter 'who=203.0.113.*'"))]
    List(ListOptions),
    /// Lift a ban
    #[command(after_help = "Example:
  brokerctl banned delete ip 203.0.113.0/24")]
    Delete(Subject),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Add {
    #[command(flatten)]
    whom: Subject,
    /// Duration of the ban, such as 30m, 1h or 7d [default: unlimited]
    #[arg(long = "for", value_name = "TIME", value_parser = nonzero_duration, conflicts_with = "until")]
    lasts: Option<Duration>,
    /// End of the ban: a date (meaning 00:00 UTC) or a timestamp, such as 2030-01-31T18:00Z
    #[arg(long, value_name = "DATE", value_parser = parse_date)]
    until: Option<u64>,
    /// Reason, shown in the list
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    reason: String,
    /// Ban a network even if it contains your own address or a node's address
    #[arg(long)]
    yes: bool,
}

/// The subject of a ban.
#[derive(Debug, clap::Args)]
pub(crate) struct Subject {
    /// Type of ban (clientid, username, peerhost and peerhost_net are also accepted)
    #[arg(value_name = "ip|user|client", hide_possible_values = true)]
    kind: Kind,
    /// Address or network, user name, or client id
    who: String,
    /// Tenant to which the ban is limited; not for addresses
    #[arg(long, default_value = "", hide_default_value = true)]
    tenant: String,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    #[value(aliases = ["peerhost", "peerhost_net"])]
    Ip,
    #[value(alias = "username")]
    User,
    #[value(alias = "clientid")]
    Client,
}

impl Subject {
    fn into_order(self) -> BanOrder {
        let kind = match self.kind {
            Kind::Ip => "ip",
            Kind::User => "user",
            Kind::Client => "client",
        };
        BanOrder { kind: kind.into(), who: self.who, tenant: self.tenant, ..BanOrder::default() }
    }
}

impl Banned {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let (order, done) = match self {
            Self::List(selection) => {
                // All nodes have the same bans, so one answer is enough.
                let all = ListQuery { page: Some(0), ..ListQuery::all(&BANS, Question::Bans) };
                return lists::list(session, all, &selection).await;
            }
            Self::Add(add) => {
                let Add { whom, lasts, until, reason, yes } = *add;
                let (for_ms, until, own) = (lasts.map_or(0, millis), until.unwrap_or(0), ssh_addresses());
                (BanOrder { for_ms, until, reason, own, is_sure: yes, ..whom.into_order() }, "banned")
            }
            Self::Delete(whom) => (BanOrder { is_lifted: true, ..whom.into_order() }, "ban lifted"),
        };
        let mut api = Api::connect(&session.global).await?;
        // A ban in a mistyped tenant would refuse nobody. The node itself refuses a tenant for an address.
        if !order.is_lifted && order.kind != "ip" {
            require_tenant(&mut api, &order.tenant).await?;
        }
        let question = if order.tenant.is_empty() { Question::Ban } else { Question::BanOfTenant };
        match api.ask_local(question(order)).await? {
            Answer::IdentitiesChanged(changed) => changes::print_result(session, &changed, done),
            _ => Err(Failure::unexpected()),
        }
    }
}

/// Both addresses of the SSH connection through which the user is logged in.
fn ssh_addresses() -> Vec<String> {
    let addresses = std::env::var("SSH_CONNECTION").unwrap_or_default();
    addresses.split(' ').step_by(2).filter(|address| !address.is_empty()).map(str::to_owned).collect()
}

/// Rejects 0, which would mean a permanent ban.
fn nonzero_duration(text: &str) -> Result<Duration, String> {
    lasting(text).and_then(|time| if time.is_zero() { Err("must not be 0".into()) } else { Ok(time) })
}

#[cfg(test)]
mod tests {
    use proto::admin::{Ban, BanOfTenant};

    use super::*;
    use crate::lists::render;

    #[test]
    fn list_shows_expiry_and_reason() {
        let (at, until) = (951_868_800_000, 951_868_860_000);
        let ban = Ban { kind: "ip".into(), who: "203.0.113.0/24".into(), reason: "scan".into(), at, until };
        let user = Ban { kind: "user".into(), who: "ann".into(), until: 0, ..ban.clone() };
        let row = |tenant: &str, ban| ("n1", BanOfTenant { tenant: tenant.into(), ban: Some(ban) });
        let rows = [row("", ban), row("acme", user)];
        let expected = "\
KIND  WHO             TENANT  UNTIL                     REASON
ip    203.0.113.0/24          2000-03-01T00:01:00.000Z  scan
user  ann             acme    for good                  scan
";
        assert_eq!(render(&BANS, &rows, "table"), expected);
        let expected = r#"[
{"kind":"ip","who":"203.0.113.0/24","until":951868860000,"reason":"scan","at":951868800000,"tenant":""},
{"kind":"user","who":"ann","until":null,"reason":"scan","at":951868800000,"tenant":"acme"}
]
"#;
        assert_eq!(render(&BANS, &rows, "json"), expected);
    }

    #[test]
    fn zero_duration_is_rejected() {
        assert_eq!(nonzero_duration("1h"), Ok(Duration::from_secs(3600)));
        assert!(nonzero_duration("0s").is_err() && nonzero_duration("soon").is_err());
    }
}
