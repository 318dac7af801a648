//! Finds the nodes whose access rules differ from those of this node, for `doctor` and for an alarm. Only nodes see the
//! digests, and reports name only keys.

use std::collections::BTreeMap;
use std::time::Duration;

use brokerd_base::alarms::{AlarmCause, Board, Description};
use prost::Message;
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{Nothing, QueryAccessDigests, QueryReply, QueryRequest};
use proto::peer::Call;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::answer::ThisNode;
use super::fanout::can_answer;
use crate::doctor::{Finding, Report};

const NAME: &str = "access_differs";
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Shorter than the time for which brokerctl waits for `doctor`.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
/// Further keys are only counted.
const MAX_KEYS: usize = 6;
const REMEDY: &str = "The permissions of a client depend on its node. Give all nodes the same values and the same file \
                      contents, and run `brokerctl conf reload`.";
const NEXT: &str = "brokerctl conf diff";

/// The differing keys of each peer, or `None` if they are unknown.
#[derive(Default)]
pub(super) struct Comparison(BTreeMap<String, Option<Vec<String>>>);

impl Comparison {
    pub(super) async fn run(this: &ThisNode) -> Self {
        let mut requests = JoinSet::new();
        for peer in this.members().into_iter().filter(|member| !member.is_self && can_answer(member)) {
            let Some(nodes) = this.nodes() else { break };
            requests.spawn(brokerd_base::boxed(async move {
                let request =
                    QueryRequest { question: Some(Question::AccessDigests(Nothing {})), ..QueryRequest::default() };
                let reply = nodes.ask(&peer.name, Call::Query(request.into()), FETCH_TIMEOUT);
                // The cluster has its own deadline, which may be later.
                let reply = tokio::time::timeout(FETCH_TIMEOUT, reply).await;
                (peer.name, reply.ok().and_then(|bytes| QueryReply::decode(bytes.ok()?).ok()))
            }));
        }
        if requests.is_empty() {
            return Self::default();
        }
        let own = tokio::time::timeout(FETCH_TIMEOUT, of_this_node(this)).await.ok();
        let mut comparison = Self::default();
        for (node, reply) in requests.join_all().await {
            comparison.0.insert(node, own.as_ref().zip(reply).map(|(own, reply)| differing_keys(own, reply)));
        }
        comparison
    }

    /// Replaces the findings from the alarm, which may be outdated. They stay if a peer has not answered.
    pub(super) fn add_to(&self, report: &mut Report) {
        if self.0.is_empty() || self.0.values().any(Option::is_none) {
            return;
        }
        report.findings.retain(|finding| finding.check != NAME);
        report.findings.extend(self.statements().map(|(_, what)| Finding::warning(NAME, what, REMEDY, NEXT)));
        report.checked.push("permissions across nodes");
    }

    /// Each differing node, with a sentence about it.
    fn statements(&self) -> impl Iterator<Item = (&str, String)> {
        self.0.iter().filter_map(|(node, keys)| {
            let keys = keys.as_ref().filter(|keys| !keys.is_empty())?;
            let (named, others) = keys.split_at(keys.len().min(MAX_KEYS));
            let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
            Some((node.as_str(), format!("{node} has other access rules than this node: {}{more}", named.join(", "))))
        })
    }
}

pub(super) async fn of_this_node(this: &ThisNode) -> QueryAccessDigests {
    let mut answer = QueryAccessDigests::default();
    answer.digests.extend(this.local.access_digests().await);
    answer
}

/// There are none if the peer does not answer.
fn differing_keys(own: &QueryAccessDigests, reply: QueryReply) -> Vec<String> {
    let Some(Answer::AccessDigests(mut other)) = reply.answer else { return Vec::new() };
    other.digests.retain(|key, digest| own.digests.get(key).is_some_and(|own| own != digest));
    let mut keys: Vec<_> = other.digests.into_keys().collect();
    keys.sort_unstable();
    keys
}

/// Runs until it is dropped.
pub(super) async fn watch(this: &ThisNode, alarms: &Board) {
    let mut last = Comparison::default();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let mut next = Comparison::run(this).await;
        // A late answer must not end an alarm.
        for (node, keys) in next.0.iter_mut().filter(|(_, keys)| keys.is_none()) {
            *keys = last.0.remove(node).flatten();
        }
        let found =
            next.statements().map(|(node, what)| AlarmCause::warning(NAME, node, Description::new(what, REMEDY), NEXT));
        alarms.report("access rules", found.collect(), Instant::now());
        last = next;
    }
}
