//! The step Compare: finds the clients that have a session on two members, and keeps one of the two.

use std::sync::Arc;

use brokerd_base::registry::{Candidate, Epoch};
use prost::Message;
use proto::peer::Call;

use super::client_filter::{self, ClientFilter};
use super::node::Handoff;
use super::pipeline::pipelined;
use super::view::{Member, View};
use proto::peer::DuplicateCheck;
use proto::peer::duplicate_check::Session;

/// The most sessions in one request, and the most bytes of their client ids.
const PAGE_SESSIONS: usize = 4096;
const PAGE_BYTES: usize = 256 << 10;

impl Handoff {
    /// Resolves sessions that are in two stores, because a move was interrupted or two clusters have merged.
    pub(super) async fn resolve_duplicates(self: &Arc<Self>, view: &View, own: &Member) -> Option<()> {
        let host = &self.parts.host;
        let is_joining = own.joined > view.served_round;
        if is_joining && view.is_merge {
            host.renew_bridge_epochs().await;
        }
        let mut candidates = host.candidates(is_joining).await;
        if candidates.len() > PAGE_SESSIONS {
            self.exclude_unique(view, &mut candidates).await;
        }
        let mut candidates = candidates.into_iter();
        let requests = std::iter::from_fn(|| {
            let (mut page, mut bytes) =
                (DuplicateCheck { round: view.round, node: own.name.clone(), sessions: Vec::new() }, 0);
            while page.sessions.len() < PAGE_SESSIONS
                && bytes < PAGE_BYTES
                && let Some(candidate) = candidates.next()
            {
                bytes += candidate.client_id.len();
                page.sessions.push(to_wire(&candidate));
            }
            (!page.sessions.is_empty()).then(|| Call::DuplicateCheck(page))
        });
        let contest = |request| async {
            for answer in self.request_members(view, |name| name != own.name, request).await? {
                let losers = DuplicateCheck::decode(answer).ok()?.sessions;
                if !losers.is_empty() {
                    host.concede(losers.into_iter().map(from_wire).collect(), view.is_merge).await;
                }
            }
            Some(())
        };
        pipelined(requests, contest).await
    }

    pub(super) async fn on_duplicate_check(&self, request: DuplicateCheck) -> Option<DuplicateCheck> {
        let DuplicateCheck { round, node, sessions } = request;
        let is_merge =
            self.state.lock().saved.view.as_ref().filter(|view| view.round == round && !view.is_settled())?.is_merge;
        let theirs = sessions.into_iter().map(from_wire).collect();
        let losers = self.parts.host.contest(theirs, self.name() < &*node, is_merge).await;
        let sessions = losers.iter().map(to_wire).collect();
        self.unless_stopping(Some(DuplicateCheck { sessions, ..DuplicateCheck::default() }))
    }

    /// Removes most sessions that no other member has. Removes none if a member does not answer.
    async fn exclude_unique(self: &Arc<Self>, view: &View, candidates: &mut Vec<Candidate>) -> Option<()> {
        let request = Call::ClientFilter(view.round);
        let answers = self.request_members(view, |name| name != self.name(), request).await?;
        let filters: Vec<ClientFilter> =
            answers.into_iter().map(|answer| ClientFilter::decode(answer).ok()).collect::<Option<_>>()?;
        candidates.retain(|candidate| {
            let hash = client_filter::hash(&candidate.client_id);
            filters.iter().any(|filter| filter.may_contain(hash))
        });
        Some(())
    }

    pub(super) async fn on_clients(&self, round: u64) -> Option<ClientFilter> {
        self.state.lock().saved.view.as_ref().filter(|view| view.round == round && !view.is_settled())?;
        let hashes = self.parts.host.client_hashes(client_filter::hash).await?;
        self.unless_stopping(Some(ClientFilter::new(&hashes)))
    }
}

fn to_wire(candidate: &Candidate) -> Session {
    Session { client_id: candidate.client_id.to_string(), epoch: candidate.epoch.0, queued: candidate.queued }
}

fn from_wire(session: Session) -> Candidate {
    Candidate { client_id: session.client_id.into(), epoch: Epoch(session.epoch), queued: session.queued }
}
