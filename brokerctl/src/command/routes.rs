//! `brokerctl routes`: which nodes have subscribers for which filters, and whether all nodes agree on that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Subcommand;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{ListQuestion, Nothing, RouteSum, RouteSums};
use proto::lists::TOPICS;
use serde::Serialize;

use super::topics::Topics;
use crate::api::{Api, QueryScope};
use crate::args::Format;
use crate::failure::Failure;
use crate::lists::{self, ListOptions};
use crate::output::json;
use crate::session::CommandContext;
use files::words::pluralize;

/// Route changes arrive within this time. A difference that lasts longer is an error.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// List routes, and check that all nodes agree on them
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl routes list
  brokerctl routes check --fix")]
pub(crate) enum Routes {
    /// Same as `topics list`
    #[command(after_help = lists::help(&TOPICS, "Example:
  brokerctl routes list --node n1"))]
    List(ListOptions),
    /// Same as `topics show`
    #[command(after_help = "Example:
  brokerctl routes show 'sensors/+'")]
    Show {
        /// Topic filter, exactly as subscribed
        topic: String,
    },
    /// Compare the routes on all nodes with the subscriptions
    ///
    /// Exit code 1 means that some routes differ.
    #[command(after_help = "Examples:
  brokerctl routes check
  brokerctl -o json routes check --fix")]
    Check {
        /// Make the owning nodes re-announce the routes that differ
        #[arg(long)]
        fix: bool,
    },
}

impl Routes {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        match self {
            Self::List(selection) => Topics::List(selection).run(session).await,
            Self::Show { topic } => Topics::Show { filter: topic }.run(session).await,
            Self::Check { fix } => check(session, fix).await,
        }
    }
}

/// A route that a node lacks, or holds although the owner does not have it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct RouteDifference {
    /// The node with the subscribers.
    owner: String,
    /// The node that is wrong. This is the owner itself if it announces other routes than it has.
    node: String,
    topic: String,
    /// `missing` or `stale`.
    what: &'static str,
}

#[derive(Serialize)]
struct Report {
    nodes: usize,
    routes: u64,
    differences: Vec<RouteDifference>,
    fixed: bool,
    /// Whether every running node answered. `nodes` does not count the others.
    complete: bool,
}

async fn check(session: &mut CommandContext<'_>, fix: bool) -> Result<(), Failure> {
    session.refuse_node_flag("`routes check` compares all nodes: leave out --node")?;
    let mut api = Api::connect(&session.global).await?;
    let (all, silent_at_first) = fetch_checksums(&mut api).await?;
    let suspects = lasting_mismatches(&mut api, &all).await?;
    let mut differences = diff_routes(&mut api, &suspects).await?;
    if !differences.is_empty() {
        tokio::time::sleep(SETTLE_TIME).await;
        let again = diff_routes(&mut api, &suspects).await?;
        differences.retain(|one| again.contains(one));
    }
    let fixed = fix && !differences.is_empty();
    if fixed {
        let wrong: BTreeSet<(&str, &str)> =
            differences.iter().map(|one| (one.owner.as_str(), one.node.as_str())).collect();
        for (owner, node) in wrong {
            api.ask_one(node, Question::RoutesFix(owner.to_owned())).await?;
        }
    }
    let (all, silent) = fetch_checksums(&mut api).await?;
    let silent = silent_at_first.and(silent);
    let routes = all.values().filter_map(|sums| sums.live.as_ref()).map(|live| live.routes).sum();
    let differences = differences.into_iter().collect();
    let report = Report { nodes: all.len(), routes, differences, fixed, complete: silent.is_ok() };
    print(session, &report)?;
    silent?;
    match report.differences.len() {
        0 => Ok(()),
        _ if report.fixed => Ok(()),
        wrong => Err(Failure::Failed(format!("{wrong} routes differ: run `brokerctl routes check --fix`"))),
    }
}

/// Pairs of owner and holder that disagree on the owner's routes, even after [`SETTLE_TIME`].
pub(super) async fn disagreements(api: &mut Api) -> Result<BTreeSet<(String, String)>, Failure> {
    let (all, _) = fetch_checksums(api).await?;
    lasting_mismatches(api, &all).await
}

async fn lasting_mismatches(api: &mut Api, first: &Checksums) -> Result<BTreeSet<(String, String)>, Failure> {
    let mut wrong = mismatches(first);
    if !wrong.is_empty() {
        tokio::time::sleep(SETTLE_TIME).await;
        let again = mismatches(&fetch_checksums(api).await?.0);
        wrong.retain(|pair| again.contains(pair));
    }
    Ok(wrong)
}

type Checksums = BTreeMap<String, RouteSums>;

async fn fetch_checksums(api: &mut Api) -> Result<(Checksums, Result<(), Failure>), Failure> {
    let mut gathered = api.ask_all_with_new_timeout(QueryScope::Cluster, Question::RouteSums(Nothing {})).await?;
    let of_node = |(node, answer)| if let Answer::RouteSums(sums) = answer { Some((node, sums)) } else { None };
    let sums = std::mem::take(&mut gathered.answers).into_iter().filter_map(of_node).collect();
    Ok((sums, gathered.ensure_complete()))
}

fn mismatches(all: &Checksums) -> BTreeSet<(String, String)> {
    let is_same = |a: &RouteSum, b: &RouteSum| (a.routes, &a.hash) == (b.routes, &b.hash);
    let mut suspects = BTreeSet::new();
    for (owner, sums) in all {
        let Some(live) = &sums.live else { continue };
        if sums.announced.as_ref().is_some_and(|announced| !is_same(live, announced)) {
            suspects.insert((owner.clone(), owner.clone()));
        }
        for (node, others) in all.iter().filter(|(node, _)| *node != owner) {
            let held = others.held.iter().find(|held| held.owner == *owner);
            if held.is_some_and(|held| !is_same(live, held)) {
                suspects.insert((owner.clone(), node.clone()));
            }
        }
    }
    suspects
}

async fn diff_routes(
    api: &mut Api,
    suspects: &BTreeSet<(String, String)>,
) -> Result<BTreeSet<RouteDifference>, Failure> {
    let mut differences = BTreeSet::new();
    let mut live: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for (owner, node) in suspects {
        if !live.contains_key(owner.as_str()) {
            live.insert(owner, fetch_routes(api, owner, owner).await?);
        }
        if owner == node {
            let topic = "(what it announces)".to_owned();
            differences.insert(RouteDifference { owner: owner.clone(), node: node.clone(), topic, what: "stale" });
            continue;
        }
        let (held, wanted) = (fetch_routes(api, node, owner).await?, &live[owner.as_str()]);
        let one = |topic: &String, what| RouteDifference {
            owner: owner.clone(),
            node: node.clone(),
            topic: topic.clone(),
            what,
        };
        differences.extend(wanted.difference(&held).map(|topic| one(topic, "missing")));
        differences.extend(held.difference(wanted).map(|topic| one(topic, "stale")));
    }
    Ok(differences)
}

async fn fetch_routes(api: &mut Api, node: &str, owner: &str) -> Result<BTreeSet<String>, Failure> {
    let question = Question::RoutesOf(ListQuestion { only: Some(owner.to_owned()), ..ListQuestion::default() });
    let topics = |answer| if let Answer::Topics(topics) = answer { topics.rows } else { Vec::new() };
    Ok(api.ask_all_pages(node, question).await?.into_iter().flat_map(topics).collect())
}

fn print(session: &mut CommandContext<'_>, report: &Report) -> Result<(), Failure> {
    if session.global.output == Format::Json {
        return json(session.out, report);
    }
    if report.differences.is_empty() {
        return Ok(writeln!(session.out, "{}", agreement_text(report))?);
    }
    let cells =
        |one: &RouteDifference| vec![one.owner.clone(), one.node.clone(), one.what.to_owned(), one.topic.clone()];
    session.table(&["OWNER", "NODE", "WHAT", "TOPIC"]).print(report.differences.iter().map(cells))?;
    if report.fixed {
        writeln!(session.err, "announced again")?;
    }
    Ok(())
}

/// For a single node, only states its number of routes, because there is no other node to agree with.
fn agreement_text(Report { nodes, routes, complete, .. }: &Report) -> String {
    let routes = pluralize(routes, "route");
    match (nodes, complete) {
        (1, true) => format!("1 node has {routes}"),
        (1, false) => format!("only 1 node answered, which has {routes}"),
        (_, true) => format!("{nodes} nodes agree on {routes}"),
        (_, false) => format!("{nodes} nodes that answered agree on {routes}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_depends_on_node_count() {
        let report = |nodes, routes, complete| Report { nodes, routes, differences: vec![], fixed: false, complete };
        let said = |nodes, complete| agreement_text(&report(nodes, 7, complete));
        assert_eq!(said(1, true), "1 node has 7 routes");
        assert_eq!(said(1, false), "only 1 node answered, which has 7 routes");
        assert_eq!(said(3, true), "3 nodes agree on 7 routes");
        assert_eq!(said(2, false), "2 nodes that answered agree on 7 routes");
        assert_eq!(agreement_text(&report(2, 1, true)), "2 nodes agree on 1 route");
    }

    fn sum(owner: &str, hash: u8) -> RouteSum {
        RouteSum { owner: owner.into(), routes: 1, hash: vec![hash] }
    }

    #[test]
    fn checksum_mismatch_is_detected() {
        let node = |live: RouteSum, announced: RouteSum, held: Vec<RouteSum>| RouteSums {
            live: Some(live),
            announced: Some(announced),
            held,
        };
        let all: Checksums = [
            ("a".into(), node(sum("a", 1), sum("a", 1), vec![sum("b", 2)])),
            ("b".into(), node(sum("b", 2), sum("b", 3), vec![sum("a", 9)])),
            ("c".into(), node(sum("c", 5), sum("c", 5), vec![])),
        ]
        .into();
        let found: Vec<(String, String)> = mismatches(&all).into_iter().collect();
        assert_eq!(found, [("a".to_owned(), "b".to_owned()), ("b".to_owned(), "b".to_owned())]);
    }
}
