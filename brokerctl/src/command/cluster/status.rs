//! `brokerctl cluster status`: the members as one node sees them, and what each reports about itself and its links.

use std::collections::BTreeMap;
use std::io::Write;

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{Member, Members, NodeRole, Nothing, Sight};
use serde::Serialize;

use crate::api::{Api, GatheredAnswers, QueryScope};
use crate::args::Format;
use crate::command::status::uptime;
use crate::drain;
use crate::failure::Failure;
use crate::output::json;
use crate::session::CommandContext;
use crate::table::{self, Layout};

/// The connected node reports the members. Members that do not answer are listed with fewer details.
pub(super) async fn status(session: &mut CommandContext<'_>) -> Result<(), Failure> {
    let mut api = Api::connect(&session.global).await?;
    let answer = api.ask_all(QueryScope::Local, Question::Members(Nothing {})).await?.into_answer()?;
    let Answer::Members(members) = answer else { return Err(Failure::unexpected()) };
    let sights = api.gather_from_all(Question::Sight(Nothing {})).await.map(GatheredAnswers::into_node_reports);
    print(session, members, sights.unwrap_or_default())
}

pub(super) fn print(
    session: &mut CommandContext<'_>,
    Members { members, mut roles }: Members,
    sights: Vec<(String, Sight)>,
) -> Result<(), Failure> {
    let links = links(&sights);
    let said: BTreeMap<String, Sight> = sights.into_iter().collect();
    let mut nodes: Vec<MemberRow> =
        members.into_iter().map(|member| MemberRow::new(said.get(&member.name), member)).collect();
    nodes.sort_by(|a, b| a.name.cmp(&b.name));
    // The view still lists former members that gossip has forgotten.
    roles
        .retain(|role| !matches!(&*role.role, "fenced" | "stopped") || nodes.iter().any(|node| node.name == role.name));
    for node in &mut nodes {
        if let Some(NodeRole { role, replica, zone, .. }) = roles.iter().find(|role| role.name == node.name).cloned() {
            node.role = Some(role);
            node.replica = Some(replica).filter(|replica| !replica.is_empty());
            node.zone = Some(zone).filter(|zone| !zone.is_empty());
        }
    }
    render(Status { nodes, links, roles }, session.global.output, session.layout(), session.out)
}

#[derive(Debug, Serialize)]
struct Status {
    nodes: Vec<MemberRow>,
    links: Vec<LinkRow>,
    #[serde(skip)]
    roles: Vec<NodeRole>,
}

#[derive(Clone, Debug, Serialize)]
struct MemberRow {
    name: String,
    generation: u64,
    state: String,
    address: String,
    version: String,
    /// Ids of its secrets, the one in use first. Empty if the node did not report them.
    secrets: String,
    #[serde(rename = "self")]
    is_self: bool,
    /// In seconds. `None` if the node did not report it.
    uptime: Option<u64>,
    clients: Option<u64>,
    /// `off`, or the progress of its drain.
    drain: Option<String>,
    routes: u64,
    route_version: u64,
    route_version_known: u64,
    /// Changes of this member's routes that the connected node knows of but has not applied.
    route_lag: u64,
    /// Milliseconds since 1970.
    since: u64,
    reason: String,
    /// The member's role in the agreed view. This field and the next two are omitted where they do not apply.
    #[serde(skip_serializing_if = "Option::is_none")]
    role: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replica: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<String>,
}

impl MemberRow {
    fn new(sight: Option<&Sight>, member: Member) -> Self {
        let node = sight.and_then(|sight| sight.node.as_ref());
        Self {
            uptime: node.map(uptime),
            clients: sight.map(drain::connected),
            drain: sight.and_then(|sight| sight.drain.as_ref()).map(|drain| drain.state.clone()),
            name: member.name,
            generation: member.generation,
            state: member.state,
            address: member.address,
            version: member.version,
            secrets: member.secrets,
            is_self: member.is_self,
            routes: member.routes,
            route_version: member.route_version,
            route_version_known: member.route_version_known,
            route_lag: member.route_version_known.saturating_sub(member.route_version),
            since: member.since,
            reason: member.reason,
            role: None,
            replica: None,
            zone: None,
        }
    }
}

#[derive(Clone, Debug, Serialize)]
struct LinkRow {
    from: String,
    to: String,
    is_open: bool,
    /// Since the last received frame.
    silent_ms: Option<u64>,
    queued: u64,
    queued_bytes: u64,
    gossip: String,
    reason: String,
}

fn links(sights: &[(String, Sight)]) -> Vec<LinkRow> {
    let mut rows = Vec::new();
    for (from, sight) in sights {
        for member in &sight.members {
            let Some(link) = &member.link else { continue };
            rows.push(LinkRow {
                from: from.clone(),
                to: member.name.clone(),
                is_open: link.is_open,
                silent_ms: link.frame_age_ms,
                queued: link.queued,
                queued_bytes: link.queued_bytes,
                gossip: link.gossip.clone(),
                reason: member.reason.clone(),
            });
        }
    }
    rows.sort_by(|a, b| (&a.from, &a.to).cmp(&(&b.from, &b.to)));
    rows
}

/// The table lists links only if one is closed.
fn render(status: Status, format: Format, layout: Layout, out: &mut dyn Write) -> Result<(), Failure> {
    if format == Format::Json {
        return json(out, &status);
    }
    let columns = &[
        "NAME",
        "STATE",
        "ADDRESS",
        "VERSION",
        "GENERATION",
        "UPTIME",
        "CLIENTS",
        "ROUTES",
        "LAG",
        "SECRETS",
        "SELF",
        "REASON",
    ];
    let essential = ["NAME", "STATE", "ADDRESS", "VERSION", "UPTIME", "CLIENTS", "SELF", "REASON"];
    let mut table = table::Writer::new(out, columns, layout).with_essential_columns(&essential);
    let shown = |number: Option<u64>, unit: &str| number.map(|number| format!("{number}{unit}")).unwrap_or_default();
    for row in status.nodes {
        let is_self = if row.is_self { "*" } else { "" };
        table.push(vec![
            row.name.clone(),
            drain::member_state(&row.state, row.drain.as_deref()),
            row.address,
            row.version,
            row.generation.to_string(),
            shown(row.uptime, "s"),
            shown(row.clients, ""),
            row.routes.to_string(),
            row.route_lag.to_string(),
            row.secrets,
            is_self.into(),
            row.reason,
        ])?;
    }
    table.flush()?;
    if layout.is_csv {
        return Ok(());
    }
    if status.roles.len() > 1 {
        writeln!(out)?;
        let cells = |NodeRole { name, role, replica, zone }| vec![name, role, replica, zone];
        table::Writer::new(out, &["NODE", "ROLE", "REPLICA", "ZONE"], layout)
            .print(status.roles.into_iter().map(cells))?;
    }
    let closed: Vec<LinkRow> = status.links.into_iter().filter(|link| !link.is_open).collect();
    if closed.is_empty() {
        return Ok(());
    }
    writeln!(out)?;
    let rows = closed.into_iter().map(|link| vec![link.from, link.to, link.gossip, link.reason]);
    table::Writer::new(out, &["NO LINK FROM", "TO", "GOSSIP", "REASON"], layout).print(rows)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use proto::admin::{Count, Drain, Link, NodeInfo};

    use super::*;

    fn member(name: &str, state: &str, is_self: bool) -> Member {
        Member {
            name: name.into(),
            generation: 1_700_000_000_000,
            state: state.into(),
            address: "127.0.0.1:7946".into(),
            version: "0.1.0".into(),
            secrets: "0badcafe,00c0ffee".into(),
            is_self,
            routes: 3,
            route_version: 9,
            route_version_known: 11,
            since: 1_684_736_435_155,
            is_empty: false,
            reason: if state == "down" { "no frame for 5 s".into() } else { String::new() },
            link: (!is_self).then(|| Link { gossip: "dead".into(), ..Link::default() }),
        }
    }

    fn node_reports() -> Vec<(String, Sight)> {
        let sight = Sight {
            node: Some(NodeInfo { started_at: 1_000, now: 63_000, ..NodeInfo::default() }),
            count: Some(Count { total: 9, connected: 7 }),
            drain: Some(Drain { state: "moving".into(), ..Drain::default() }),
            members: vec![member("n1", "up", true), member("n2", "down", false)],
            ..Sight::default()
        };
        vec![("n1".into(), sight)]
    }

    fn rendered(format: Format) -> String {
        let (sights, mut out) = (node_reports(), Vec::new());
        let links = links(&sights);
        let said: BTreeMap<String, Sight> = sights.into_iter().collect();
        let nodes = [member("n1", "up", true), member("n2", "down", false)];
        let nodes = nodes.map(|member| MemberRow::new(said.get(&member.name), member)).into();
        render(Status { nodes, links, roles: Vec::new() }, format, Layout::FULL, &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn table_lists_down_members_and_missing_links() {
        let expected = "\
NAME  STATE      ADDRESS         VERSION  GENERATION     UPTIME  CLIENTS  ROUTES  LAG  SECRETS            SELF  REASON
n1    up,moving  127.0.0.1:7946  0.1.0    1700000000000  62s     7        3       2    0badcafe,00c0ffee  *
n2    down       127.0.0.1:7946  0.1.0    1700000000000                   3       2    0badcafe,00c0ffee        no frame for 5 s

NO LINK FROM  TO  GOSSIP  REASON
n1            n2  dead    no frame for 5 s
";
        assert_eq!(rendered(Format::Table), expected);
    }

    #[test]
    fn the_json_document_has_nodes_and_links() {
        let document: serde_json::Value = serde_json::from_str(&rendered(Format::Json)).unwrap();
        assert_eq!(document["nodes"][0]["clients"], 7);
        assert_eq!(document["nodes"][0]["self"], true);
        assert_eq!(document["nodes"][1]["clients"], serde_json::Value::Null);
        assert_eq!(document["nodes"][1]["route_lag"], 2);
        assert_eq!(document["links"][0]["to"], "n2");
        assert_eq!(document["links"][0]["is_open"], false);
    }
}
