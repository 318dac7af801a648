//! The health of the cluster: all problems, and a row for each member. Other nodes get a short timeout, so that a
//! hanging one does not delay the status of this node.

use std::io::Write;
use std::time::Duration;

use proto::admin::node_question::Question;
use proto::admin::{Member, NodeInfo, Nothing, Sight, Silent};
use serde::Serialize;

use super::problems::{Problem, problems, suggested_command};
use crate::api::{Api, QueryScope};
use crate::failure::Failure;
use crate::output::paragraph;
use crate::table::{self, Layout};
use crate::text::wrapped;
use crate::{drain, time};
use files::words::printable;

const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of printed problems. `alarms list` shows all.
const MAX_SHOWN: usize = 12;

#[derive(Debug, Default)]
pub(crate) struct Health {
    pub(crate) problems: Vec<Problem>,
    pub(crate) nodes: Vec<NodeRow>,
    overloaded: Option<(String, u64)>,
}

#[derive(Debug, Serialize)]
pub(crate) struct NodeRow {
    pub(crate) name: String,
    /// Such as `up`, as the connected node sees it.
    pub(crate) state: String,
    /// `off`, or the progress of its drain. `None` if the node did not report it.
    pub(crate) drain: Option<String>,
    pub(crate) version: String,
    pub(crate) uptime: Option<u64>,
    pub(crate) clients: Option<u64>,
    /// The backend of its sessions, and the state of that store.
    pub(crate) store: Option<String>,
    pub(crate) alarms: Option<usize>,
    /// Set only if the node's sessions should have a replica, and have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    no_copy: Option<UnreplicatedSessions>,
}

#[derive(Debug, Serialize)]
struct UnreplicatedSessions {
    sessions: u64,
    why: String,
}

impl Health {
    /// Asks all nodes, or the one of `--node`. A missing answer becomes a problem in the result, because `info` has
    /// already arrived.
    pub(crate) async fn gather(api: &mut Api, info: &NodeInfo) -> Self {
        api.lower_timeout(TIMEOUT);
        let gathered = match api.ask_all_with_new_timeout(QueryScope::Cluster, Question::Sight(Nothing {})).await {
            Ok(gathered) => gathered,
            Err(why) => {
                let silent = Silent { node: info.name.clone(), reason: why.to_string(), refused: false };
                return Self { problems: problems(&[], &[silent], info.now), ..Self::default() };
            }
        };
        let silent = gathered.unresponsive_nodes().to_vec();
        let sights = gathered.into_node_reports();
        let own = sights.iter().find(|(name, _)| *name == info.name);
        let mut members = own.map(|(_, sight)| sight.members.clone()).unwrap_or_default();
        members.retain(|member| !api.has_target_node() || member.is_self);
        let row = |member: Member| NodeRow::new(sights.iter().find(|(name, _)| *name == member.name), member);
        Self {
            problems: problems(&sights, &silent, info.now),
            nodes: members.into_iter().map(row).collect(),
            overloaded: crate::command::rebalance::overloaded_node(&sights),
        }
    }

    /// The worst severity: `ok`, `warning` or `critical`.
    pub(crate) fn severity(&self) -> &str {
        self.problems.first().map_or("ok", |worst| &worst.severity)
    }

    pub(crate) fn render(&self, now: u64, layout: Layout, out: &mut dyn Write) -> Result<(), Failure> {
        for trouble in self.problems.iter().take(MAX_SHOWN) {
            writeln!(out)?;
            let Problem { severity, name, subject, since, next, nodes, statement, fields, remedy, .. } = trouble;
            let seen = if nodes.is_empty() { String::new() } else { format!(", on {}", nodes.join(", ")) };
            let ago = time::format_rough_duration(now.saturating_sub(*since) / 1000);
            let since = time::rfc3339(*since);
            let space = if subject.is_empty() { "" } else { " " };
            let line = format!("{}: {name}{space}{subject}, since {since} ({ago}){seen}", severity.to_uppercase());
            paragraph(out, &line)?;
            let fields = fields.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ");
            for part in [statement, &fields, remedy].into_iter().filter(|part| !part.is_empty()) {
                for line in wrapped(&printable(part), 76) {
                    writeln!(out, "  {line}")?;
                }
            }
            writeln!(out, "  -> {}", printable(&suggested_command(next, nodes)))?;
        }
        let more = self.problems.len().saturating_sub(MAX_SHOWN);
        match self.problems.len() {
            0 => writeln!(out, "\nno alarms\n")?,
            _ if more > 0 => writeln!(out, "\n{more} more: brokerctl alarms list\n")?,
            _ => writeln!(out)?,
        }
        let columns = &["NODE", "STATE", "VERSION", "UPTIME", "CLIENTS", "STORE", "ALARMS"];
        table::Writer::new(out, columns, layout).print(self.nodes.iter().map(NodeRow::cells))?;
        for node in &self.nodes {
            let Some(UnreplicatedSessions { sessions, why }) = &node.no_copy else { continue };
            let text = format!("sessions of {} without a replica: {sessions}; {why}", node.name);
            paragraph(out, &text)?;
        }
        if let Some((node, sessions)) = &self.overloaded {
            paragraph(out, &format!("{node} has {sessions} offline sessions, far more than the average"))?;
            writeln!(out, "  -> brokerctl rebalance start")?;
        }
        Ok(())
    }
}

pub(crate) const fn uptime(info: &NodeInfo) -> u64 {
    info.now.saturating_sub(info.started_at) / 1000
}

impl NodeRow {
    fn new(sight: Option<&(String, Sight)>, member: Member) -> Self {
        let sight = sight.map(|(_, sight)| sight);
        let node = sight.and_then(|sight| sight.node.as_ref());
        let store = node.and_then(|node| node.store.as_ref());
        let sessions = sight.and_then(|sight| sight.count.as_ref()).map_or(0, |count| count.total);
        let why = store.map(|store| store.no_copy.clone()).filter(|why| !why.is_empty());
        Self {
            no_copy: why.map(|why| UnreplicatedSessions { sessions, why }),
            name: member.name,
            state: member.state,
            version: member.version,
            drain: sight.and_then(|sight| sight.drain.as_ref()).map(|drain| drain.state.clone()),
            uptime: node.map(uptime),
            clients: sight.map(drain::connected),
            store: store.map(|store| format!("{} {}", store.backend, store.state)),
            alarms: sight.and_then(|sight| sight.alarms.as_ref()).map(|alarms| alarms.rows.len()),
        }
    }

    fn cells(&self) -> Vec<String> {
        let state = drain::member_state(&self.state, self.drain.as_deref());
        let number = |number: Option<u64>| number.map(|number| number.to_string()).unwrap_or_default();
        vec![
            self.name.clone(),
            state,
            self.version.clone(),
            self.uptime.map(time::format_rough_duration).unwrap_or_default(),
            number(self.clients),
            self.store.clone().unwrap_or_default(),
            number(self.alarms.map(|alarms| alarms as u64)),
        ]
    }
}
