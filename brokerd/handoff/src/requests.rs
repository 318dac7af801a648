//! Sends requests to other nodes, and answers theirs.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::Service;
use bytes::Bytes;
use prost::Message;
use proto::peer::Call;
use tokio::task::JoinSet;

use super::node::{DivergedNode, Handoff, Role, State};
use super::raft::ViewDecision;
use super::timeouts;
use super::view::View;
use super::wire::{Command, ControlRequest, ControlResponse, Step, encode_json};

impl Handoff {
    /// Answers another node. `None` if the call is invalid, or if the sender has to try again.
    pub async fn answer(self: Arc<Self>, call: Call) -> Option<Bytes> {
        let answer = match call {
            Call::ViewControl(json) => {
                return Some(encode_json(&self.on_control(serde_json::from_slice(&json).ok()?).await));
            }
            Call::Raft(json) => return self.on_raft(&json).await,
            Call::ReplicaChunk(chunk) => self.on_chunk(chunk).await.encode_to_vec(),
            Call::DuplicateCheck(check) => self.on_duplicate_check(check).await?.encode_to_vec(),
            Call::ClientFilter(round) => self.on_clients(round).await?.encode_to_vec(),
            Call::ReplicaFilters(page) => self.on_filters(page)?.encode_to_vec(),
            Call::Replay(page) => self.on_replay(page).await?.encode_to_vec(),
            _ => return None,
        };
        Some(answer.into())
    }

    /// Sends a request to a node, which may be this one.
    pub(super) async fn ask(self: Arc<Self>, node: &str, request: Call, deadline: Duration) -> Option<Bytes> {
        match node == self.name() {
            true => self.answer(request).await,
            false => self.parts.network.ask(node, request, deadline).await,
        }
    }

    fn is_serving(&self) -> bool {
        matches!(self.state.lock().service, Service::Serving | Service::Degraded)
    }

    pub(super) fn has_view(&self, view: Option<&View>) -> bool {
        match (&self.state.lock().saved.view, view) {
            (Some(own), Some(view)) if (own.cluster, own.number) == (view.cluster, view.number) => {
                own == view || own.knows_members_of(view) && view.knows_members_of(own)
            }
            (own, view) => own.is_none() && view.is_none(),
        }
    }

    /// Asks these nodes, which may include this one, and learns their views. Returns the answers that belong to `view`,
    /// as soon as they are `enough`.
    pub(super) async fn request_all(
        self: &Arc<Self>,
        nodes: Vec<String>,
        view: Option<&View>,
        ask: Command,
        enough: impl Fn(&[ControlResponse]) -> bool,
    ) -> Vec<ControlResponse> {
        let decision = self.state.lock().saved.decision();
        if decision.as_ref().map(|it| &it.view) != view {
            return Vec::new(); // the group of an earlier view is not known any more
        }
        self.request_with_decision(nodes, decision.as_ref(), ask, enough).await
    }

    /// Like [`Self::request_all`], with a decision that this node need not have learned.
    pub(super) async fn request_with_decision(
        self: &Arc<Self>,
        nodes: Vec<String>,
        decision: Option<&ViewDecision>,
        ask: Command,
        enough: impl Fn(&[ControlResponse]) -> bool,
    ) -> Vec<ControlResponse> {
        let control =
            ControlRequest { view: decision.cloned(), legacy: <_>::default(), is_serving: self.is_serving(), ask };
        let (request, view) = (Call::ViewControl(encode_json(&control)), decision.map(|it| &it.view));
        let mut asked = JoinSet::new();
        for node in nodes {
            let (this, request) = (self.clone(), request.clone());
            asked.spawn(brokerd_base::boxed(async move {
                let answer = this.ask(&node, request, timeouts::REQUEST_TIMEOUT).await?;
                Some((node, serde_json::from_slice::<ControlResponse>(&answer).ok()?))
            }));
        }
        let mut answers = Vec::new();
        let mut diverged = Vec::new();
        while !enough(&answers)
            && let Some(answer) = asked.join_next().await
        {
            match answer.ok().flatten() {
                Some((node, ControlResponse { view: Some(theirs), is_serving, .. })) => {
                    if view.is_some_and(|own| own.has_diverged_from(&theirs.view)) {
                        diverged.push(DivergedNode { name: node, is_serving });
                    }
                    self.learn_view(&theirs, is_serving);
                }
                answer => answers.extend(answer.map(|(_, answer)| answer)),
            }
        }
        self.state.lock().diverged = diverged;
        asked.detach_all(); // each has a deadline, and a vote must reach its disk
        answers
    }

    /// Like [`Self::has_view`], and with the same group.
    fn has_decision(&self, decision: Option<&ViewDecision>) -> bool {
        self.has_view(decision.map(|it| &it.view)) && self.state.lock().saved.group() == decision.map(|it| &it.group)
    }

    async fn on_control(
        self: &Arc<Self>,
        ControlRequest { view, is_serving, ask, .. }: ControlRequest,
    ) -> ControlResponse {
        view.iter().for_each(|view| self.learn_view(view, is_serving));
        let mut answer = ControlResponse::default();
        match ask {
            _ if !self.has_decision(view.as_ref()) => {}
            Command::Nudge => self.update(|state| state.is_nudged = true),
            Command::Poll(step) => {
                self.request_and_await_step(step).await;
                answer.status = self.status();
            }
        }
        if self.has_decision(view.as_ref()) {
            return answer;
        }
        let view = self.state.lock().saved.decision();
        ControlResponse { view, is_serving: self.is_serving(), ..ControlResponse::default() }
    }

    async fn request_and_await_step(&self, step: Step) {
        let round = |state: &State| state.saved.view.as_ref().filter(|view| !view.is_settled()).map(|view| view.round);
        let current = {
            let state = self.state.lock();
            round(&state).filter(|_| state.role == Role::Member && state.round.done < step)
        };
        if current.is_some() {
            self.update(|state| state.round.target = state.round.target.max(step));
            let done = self.wait_for(|state| (state.round.done >= step || round(state) != current).then_some(()));
            let limit = if step == Step::Quiesce { timeouts::QUIESCE_TIMEOUT } else { timeouts::STEP_TIMEOUT };
            let _ = tokio::time::timeout(limit, done).await; // the coordinator polls again
        }
    }
}
