//! Sends a request to several nodes and streams their pages. Holds only a few pages of each node in memory, and does
//! not interpret them.

use std::sync::Arc;
use std::time::Duration;

use brokerd_cluster::{AskError, Member, MemberState};
use prost::Message;
use proto::admin::ask_part::Part;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{Absent, AskPart, AskRequest, ListQuestion, NodeAnswer, NodeQuestion, Silent, Summary};
use proto::peer::Call;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tonic::Status;

use super::answer::{ThisNode, refusal};
use super::convert;
use super::nodes::Nodes;
use super::page::MAX_PAGE_ROWS;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(4);
const MAX_TIMEOUT: Duration = Duration::from_secs(60);

/// Pages buffered for a member while the pages of earlier members are sent.
const BUFFERED_PAGES: usize = 2;

pub(super) struct Fanout {
    this: Arc<ThisNode>,
    nodes: Option<Arc<dyn Nodes>>,
    question: NodeQuestion,
    members: Vec<Member>,
    /// Whether the request goes to all members.
    is_broadcast: bool,
    limit: u64,
    timeout: Duration,
}

impl Fanout {
    /// Selects members that are up, and leaving ones that still have clients.
    pub(super) fn new(this: Arc<ThisNode>, nodes: Option<Arc<dyn Nodes>>, request: AskRequest) -> Result<Self, Status> {
        let AskRequest { question, node, here, limit, timeout_ms } = request;
        let Some(question) = question else {
            return Err(Status::invalid_argument("no question"));
        };
        if here && !node.is_empty() {
            return Err(Status::invalid_argument("`here` and `node` cannot be combined"));
        }
        let is_broadcast = !here && node.is_empty();
        let mut members = this.members();
        if !node.is_empty() {
            members.retain(|member| member.name == node);
            let Some(member) = members.first() else {
                return Err(Status::not_found(format!("no member is called `{node}`")));
            };
            if !can_answer(member) && !member.is_self {
                return Err(Status::unavailable(format!("`{node}` is not up")));
            }
        }
        members.retain(|member| member.is_self || (!here && can_answer(member)));
        Ok(Self { this, nodes, question, members, is_broadcast, limit, timeout: node_timeout(timeout_ms) })
    }

    /// Asks all members at once. Ends early if the receiver is closed.
    pub(super) async fn run(self, parts: mpsc::Sender<Result<AskPart, Status>>) {
        let name = self.this.name().to_owned();
        let (mut walks, mut pages) = (JoinSet::new(), Vec::new());
        for member in self.members {
            let (own, of_member) = mpsc::channel(BUFFERED_PAGES);
            pages.push(of_member);
            let walk = Pager {
                this: self.this.clone(),
                nodes: self.nodes.clone(),
                member,
                is_broadcast: self.is_broadcast,
                timeout: self.timeout,
                rows_left: (self.limit > 0).then_some(self.limit),
                parts: own,
            };
            walks.spawn(brokerd_base::boxed(walk.run(self.question.clone())));
        }
        // All members start at once, but their pages are sent in the order of the members. Lists thus have a stable
        // order. Dropping the set on return aborts the rest.
        for mut of_member in pages {
            loop {
                let part = tokio::select! {
                    biased;
                    () = parts.closed() => return,
                    part = of_member.recv() => part,
                };
                let Some(part) = part else { break };
                if parts.send(part).await.is_err() {
                    return;
                }
            }
        }
        let mut silent = Vec::new();
        while let Some(ended) = walks.join_next().await {
            silent.extend(ended.ok().flatten());
        }
        silent.sort_unstable_by(|a: &Silent, b| a.node.cmp(&b.node));
        let absent = if self.is_broadcast { absent_members(&self.this) } else { Vec::new() };
        let summary = Part::Summary(Summary { silent, absent });
        let _ = parts.send(Ok(AskPart { node: name, part: Some(summary) })).await;
    }
}

/// How long a node may take for a page.
pub(super) fn node_timeout(requested_ms: u32) -> Duration {
    match requested_ms {
        0 => DEFAULT_TIMEOUT,
        millis => Duration::from_millis(millis.into()).min(MAX_TIMEOUT),
    }
}

pub(super) fn can_answer(member: &Member) -> bool {
    matches!(member.state, MemberState::Up | MemberState::Leaving)
}

pub(super) fn absent_members(this: &ThisNode) -> Vec<Absent> {
    let members = this.members().into_iter().filter(|member| !member.is_self && !can_answer(member));
    members.map(|member| Absent { node: member.name, state: convert::state(member.state).to_owned() }).collect()
}

struct Pager {
    this: Arc<ThisNode>,
    nodes: Option<Arc<dyn Nodes>>,
    member: Member,
    is_broadcast: bool,
    timeout: Duration,
    rows_left: Option<u64>,
    parts: mpsc::Sender<Result<AskPart, Status>>,
}

impl Pager {
    async fn run(mut self, mut question: NodeQuestion) -> Option<Silent> {
        let mut is_first = true;
        loop {
            self.set_limit(&mut question, is_first);
            let mut answer = match self.fetch_page(&question).await {
                Ok(answer) => answer,
                // The member has just gone down or left, which the summary reports. But a list that breaks off is an
                // error.
                Err(AskError::NotUp(_)) if is_first && self.is_broadcast && !self.is_up() => return None,
                Err(error) => return Some(self.failure(error.to_string())),
            };
            if let Some(Answer::Error(why)) = &answer.answer {
                return Some(Silent { refused: true, ..self.failure(why.clone()) });
            }
            let next = std::mem::take(&mut answer.next);
            let rows = row_count(&answer);
            let part = AskPart { node: self.member.name.clone(), part: Some(Part::Answer(answer)) };
            if self.parts.send(Ok(part)).await.is_err() {
                return None;
            }
            self.rows_left = self.rows_left.map(|left| left.saturating_sub(rows));
            if next.is_empty() || self.rows_left == Some(0) {
                return None;
            }
            set_cursor(&mut question, next);
            is_first = false;
        }
    }

    /// Requests no more rows than needed, and their total if the list may be cut.
    fn set_limit(&self, question: &mut NodeQuestion, is_first: bool) {
        if let Some(list) = question.question.as_mut().and_then(list_params) {
            list.total = is_first && self.rows_left.is_some();
            let left = self.rows_left.and_then(|left| usize::try_from(left).ok());
            list.limit = left.unwrap_or(MAX_PAGE_ROWS).min(MAX_PAGE_ROWS) as u32;
        }
    }

    async fn fetch_page(&self, question: &NodeQuestion) -> Result<NodeAnswer, AskError> {
        let name = &self.member.name;
        if self.member.is_self {
            let answer = tokio::time::timeout(self.timeout, self.this.reply(question.clone())).await;
            return answer.map_err(|_| AskError::Silent(name.clone()));
        }
        let nodes = self.nodes.as_ref().ok_or_else(|| AskError::NotUp(name.clone()))?;
        // The cluster has its own deadline, which may be later.
        let asked = nodes.ask(name, Call::Admin(question.clone().into()), self.timeout);
        let bytes = tokio::time::timeout(self.timeout, asked).await.map_err(|_| AskError::Silent(name.clone()))??;
        let garbled = |error| refusal(&format!("its answer is unreadable: {error}"));
        Ok(NodeAnswer::decode(bytes).unwrap_or_else(garbled))
    }

    /// The node counts as up until its failure is certain.
    fn is_up(&self) -> bool {
        let members = self.this.members();
        members.iter().any(|member| member.name == self.member.name && member.state == MemberState::Up)
    }

    fn failure(&self, reason: String) -> Silent {
        Silent { node: self.member.name.clone(), reason, refused: false }
    }
}

pub(super) const fn list_params(question: &mut Question) -> Option<&mut ListQuestion> {
    match question {
        Question::Clients(list) | Question::Subscriptions(list) | Question::Topics(list) => Some(list),
        Question::Retained(list) | Question::RetainerClean(list) | Question::RoutesOf(list) => Some(list),
        Question::Bans(list) | Question::Rules(list) => Some(list),
        Question::Audit(list) => Some(list),
        _ => None,
    }
}

fn set_cursor(question: &mut NodeQuestion, cursor: Vec<u8>) {
    if let Some(Question::Export(export)) = &mut question.question {
        export.cursor = cursor;
    } else if let Some(list) = question.question.as_mut().and_then(list_params) {
        list.cursor = cursor;
    }
}

fn row_count(answer: &NodeAnswer) -> u64 {
    let rows = match &answer.answer {
        Some(Answer::Clients(clients)) => clients.rows.len(),
        Some(Answer::Subscriptions(subscriptions)) => subscriptions.rows.len(),
        Some(Answer::Topics(topics)) => topics.rows.len(),
        Some(Answer::Bans(bans)) => bans.rows.len() + bans.of_tenants.len(),
        Some(Answer::Audit(audit)) => audit.rows.len(),
        _ => 0,
    };
    rows as u64
}
