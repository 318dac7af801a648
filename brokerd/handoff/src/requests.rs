//! Sends requests to other nodes, and answers theirs.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::registry::Service;
use bytes::Bytes;
use tokio::task::JoinSet;

use super::node::{DivergedNode, Handoff, Role, State};
use super::raft::ViewDecision;
use super::timeouts;
use super::view::View;
use super::wire::{
    self, Command, ControlRequest, ControlResponse, Step, encode_json, encode_protobuf, read_json, read_protobuf,
};

impl Handoff {
    /// Answers another node. The answer is empty if the request is invalid, or if the sender has to try again.
    pub async fn answer(self: Arc<Self>, request: Bytes) -> Bytes {
        let answer = async {
            let kind = *request.first()?;
            match kind {
                wire::CONTROL => Some(encode_json(kind, &self.on_control(read_json(kind, &request)?).await)),
                wire::RAFT => self.on_raft(&request).await,
                wire::CHUNK => Some(encode_protobuf(kind, &self.on_chunk(read_protobuf(kind, &request)?).await)),
                wire::DUPLICATE_CHECK => {
                    Some(encode_protobuf(kind, &self.on_duplicate_check(read_protobuf(kind, &request)?).await?))
                }
                wire::CLIENTS => Some(encode_protobuf(kind, &self.on_clients(read_protobuf(kind, &request)?).await?)),
                wire::FILTERS => Some(encode_protobuf(kind, &self.on_filters(read_protobuf(kind, &request)?)?)),
                wire::REPLAY => Some(encode_protobuf(kind, &self.on_replay(read_protobuf(kind, &request)?).await?)),
                _ => None,
            }
        };
        answer.await.unwrap_or_default()
    }

    /// Sends a request to a node, which may be this one.
    pub(super) async fn ask(self: Arc<Self>, node: &str, request: Bytes, deadline: Duration) -> Option<Bytes> {
        match node == self.name() {
            true => Some(self.answer(request).await),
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
        let control = ControlRequest { view: decision.cloned(), legacy: <_>::default(), is_serving: self.is_serving(), ask };
        let (request, view) = (encode_json(wire::CONTROL, &control), decision.map(|it| &it.view));
        let mut asked = JoinSet::new();
        for node in nodes {
            let (this, request) = (self.clone(), request.clone());
            asked.spawn(brokerd_base::boxed(async move {
                let answer = this.ask(&node, request, timeouts::REQUEST_TIMEOUT).await?;
                Some((node, read_json::<ControlResponse>(wire::CONTROL, &answer)?))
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
        self.has_view(decision.map(|it| &it.view))
            && self.state.lock().saved.group() == decision.map(|it| &it.group)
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
