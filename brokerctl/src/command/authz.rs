//! `brokerctl authz`: asks a node what its rules allow a client, and why.

pub(super) mod rules;

use std::net::{IpAddr, SocketAddr};

use clap::{Subcommand, ValueEnum};
use proto::admin::{
    Authz as AuthzResult, AuthzQuestion, Client, QueryAccess, QueryDecision, query_reply, query_request,
};
use serde::Serialize;

use super::auth::Auth;
use super::caches::NodeSelector;
use crate::api::Api;
use crate::args::Format;
use crate::failure::Failure;
use crate::output::json;
use crate::session::CommandContext;
use crate::text::non_empty;
use files::words::printable;

/// Explain and change the access rules for topics
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl authz explain sensor-17 publish commands/17
  brokerctl authz rules client pump-7 pump-7.acl")]
pub(crate) enum Authz {
    /// Show whether a user has access to a topic, and by which rule
    ///
    /// A node decides as it would for a packet, but asks external sources without their cache. If
    /// --client-id names a session of this user, its node uses the token, tenant, certificate and
    /// address of that client. Otherwise the node selected by --endpoint or --node answers.
    #[command(after_help = "Examples:
  brokerctl authz explain pump-7 publish cmd/7 --client-id p7 --ip 10.0.8.3
  brokerctl authz explain ann subscribe 'plant/#' --tenant acme --qos 1
  brokerctl authz explain '' publish plant/1")]
    Explain(Explain),
    #[command(subcommand)]
    Rules(rules::Rules),
    /// Clear the cached answers of external sources
    ///
    /// Each node asks its HTTP service or database again, also about the subscriptions of all
    /// sessions. It also reloads its files, as `auth reload` does.
    #[command(after_help = "Example:
  brokerctl authz cache-clean node n1")]
    CacheClean(NodeSelector),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Explain {
    /// User name; '' stands for a client without one
    user: String,
    /// Action of the client
    #[arg(value_name = "publish|subscribe", hide_possible_values = true)]
    what: Action,
    /// Topic or topic filter
    topic: String,
    /// Client id; without it, rules for client ids do not apply
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    client_id: String,
    /// IP address of the client [default: that of its session, or loopback]
    #[arg(long)]
    ip: Option<IpAddr>,
    /// Tenant of the user [default: that of its session, or none]
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// QoS of the message or subscription
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=2))]
    qos: u32,
    /// Ask about a retained message
    #[arg(long)]
    retain: bool,
}

impl Explain {
    /// The id of the described session, if its tenant has its own client ids.
    async fn tenant_client_id(&self, api: &mut Api) -> Result<Option<String>, Failure> {
        let Some(tenant) = self.tenant.as_ref().filter(|_| !self.client_id.is_empty()) else { return Ok(None) };
        let (owner, _) = super::clients::find_owner(api, &format!("@{tenant}:{}", self.client_id)).await?;
        // For another user or address, the question is about a new connection with the plain id.
        let fits = |client: &Client| {
            let ip = client.peername.parse().ok().map(|address: SocketAddr| address.ip().to_canonical());
            client.username.as_deref().unwrap_or_default() == self.user
                && self.ip.is_none_or(|wanted| Some(wanted.to_canonical()) == ip)
        };
        Ok(owner.map(|(_, client)| client).filter(fits).map(|client| client.client_id))
    }

    async fn ask(mut self, api: &mut Api) -> Result<QueryDecision, Failure> {
        if let Some(id) = self.tenant_client_id(api).await? {
            self.client_id = id;
        }
        let Self { user, what, topic, client_id, ip, tenant, qos, retain } = self;
        let owner = if client_id.is_empty() { None } else { super::clients::find_owner(api, &client_id).await?.0 };
        let ip = ip.map(|ip| ip.to_string()).unwrap_or_default();
        let question = AuthzQuestion { user, client_id, ip, publishes: what == Action::Publish, topic };
        let query = QueryAccess { request: Some(question), tenant, qos, retain };
        match api.query(owner.map(|(node, _)| node), query_request::Question::Access(query)).await? {
            query_reply::Answer::Access(decision) => Ok(decision),
            _ => Err(Failure::unexpected()),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Action {
    Publish,
    Subscribe,
}

#[derive(Serialize)]
struct DecisionJson<'a> {
    allowed: bool,
    /// `allowed`, `denied`, or `unavailable` if a source has not decided.
    result: &'a str,
    /// The topic that was checked, if `[[rewrite]]` has changed it.
    rewritten: Option<&'a str>,
    /// `null` if no rule matched.
    rule: Option<&'a str>,
    /// The line in `file`, or the position among the rules of `group` or `rules_of`. Without any of them, the position
    /// among the user's rules.
    number: Option<u32>,
    file: Option<&'a str>,
    group: Option<&'a str>,
    /// `client` for a rule of the client id, `user` of the user name, `all` for a rule that applies to all clients.
    rules_of: Option<&'a str>,
    /// The external source that decided, as in `authz.http`.
    source: Option<&'a str>,
    why: Option<&'a str>,
    /// How to allow the request, with the command. `null` if it is allowed.
    remedy: Option<&'a str>,
    next: Option<&'a str>,
    notes: &'a [String],
}

impl Authz {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let explain = match self {
            Self::Explain(explain) => explain,
            Self::Rules(rules) => return rules.run(session).await,
            Self::CacheClean(of) => {
                of.apply(session)?;
                return Auth::Reload.run(session).await;
            }
        };
        let decision = explain.ask(&mut Api::connect(&session.global).await?).await?;
        let explained = decision.explanation.as_ref().ok_or_else(Failure::unexpected)?;
        if session.global.output == Format::Json {
            return json(session.out, &decision_json(explained, &decision));
        }
        writeln!(session.out, "{}", printable(&describe_decision(explained)))?;
        if let Some(topic) = &decision.rewritten {
            writeln!(session.out, "after [[rewrite]] to {}", printable(topic))?;
        }
        for note in &explained.notes {
            writeln!(session.out, "but {}", printable(note))?;
        }
        if !explained.next.is_empty() {
            writeln!(session.err, "{}\n  {}", printable(&explained.remedy), printable(&explained.next))?;
        }
        Ok(())
    }
}

fn decision_json<'a>(explained: &'a AuthzResult, decision: &'a QueryDecision) -> DecisionJson<'a> {
    DecisionJson {
        allowed: explained.allowed,
        result: match (explained.allowed, decision.is_unavailable) {
            (true, _) => "allowed",
            (false, false) => "denied",
            (false, true) => "unavailable",
        },
        rewritten: decision.rewritten.as_deref(),
        rule: non_empty(&explained.rule),
        number: Some(explained.number).filter(|number| *number > 0),
        file: non_empty(&explained.file),
        group: non_empty(&explained.group),
        rules_of: non_empty(&explained.rules_of),
        source: non_empty(&explained.source),
        why: non_empty(&explained.why),
        remedy: non_empty(&explained.remedy),
        next: non_empty(&explained.next),
        notes: &explained.notes,
    }
}

fn describe_decision(explained: &AuthzResult) -> String {
    let AuthzResult { allowed, rule, number, file, group, why, rules_of, .. } = explained;
    let answer = if *allowed { "allowed" } else { "denied" };
    match rules_of.as_str() {
        "" => {}
        "client" => return format!("{answer}: rule {number} of the client id: {rule}"),
        "user" => return format!("{answer}: rule {number} of the user name: {rule}"),
        of => return format!("{answer}: rule {number} for {of}: {rule}"),
    }
    match (rule.is_empty(), file.is_empty(), group.is_empty()) {
        (true, ..) => format!("{answer}: {why}"),
        (false, false, _) => format!("{answer}: {file}:{number}: {rule}"),
        (false, true, false) => format!("{answer}: group {group}, rule {number}: {rule}"),
        (false, true, true) => format!("{answer}: rule {number} of the user: {rule}"),
    }
}

#[test]
fn deciding_rule_is_shown_with_location() {
    let by = |file: &str, group: &str| AuthzResult {
        rule: "deny all publish a".into(),
        number: 3,
        file: file.into(),
        group: group.into(),
        ..AuthzResult::default()
    };
    assert_eq!(describe_decision(&by("acl.conf", "")), "denied: acl.conf:3: deny all publish a");
    assert_eq!(describe_decision(&by("", "sensors")), "denied: group sensors, rule 3: deny all publish a");
    assert_eq!(describe_decision(&by("", "")), "denied: rule 3 of the user: deny all publish a");
    let of = |rules_of: &str| describe_decision(&AuthzResult { rules_of: rules_of.into(), ..by("", "") });
    assert_eq!(of("client"), "denied: rule 3 of the client id: deny all publish a");
    assert_eq!(of("all"), "denied: rule 3 for all: deny all publish a");
    let free = AuthzResult { allowed: true, why: "there are no rules".into(), ..AuthzResult::default() };
    assert_eq!(describe_decision(&free), "allowed: there are no rules");
}
