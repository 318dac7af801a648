//! A member's steps in a round. No session moves meanwhile, and messages at QoS 1 or 2 are routed only during the
//! step Import. If the members change again, a new round repeats the steps, and keeps what this one has loaded.

use std::sync::Arc;

use bytes::Bytes;
use proto::peer::Call;
use store::{Label, Note, Op};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::Instrument;

use super::in_doubt::InDoubt;
use super::node::{Handoff, Role, Round, State, names};
use super::timeouts;
use super::view::{Member, View};
use super::wire::Step;

enum RoundWork {
    Step(Step),
    /// A round in which this node was a member has settled.
    Resume,
    /// This node is not a member yet, and its store is outdated.
    Clear,
    /// This node is not a member yet, and its last load has failed.
    Check,
}

impl Handoff {
    pub(super) async fn run_round_steps(self: Arc<Self>) {
        loop {
            self.wait_for(|state| self.next_work(state).map(drop)).await;
            let stepping = self.step_lock.lock().await;
            let Some((work, view)) = self.next_work(&self.state.lock()) else { continue };
            let span = tracing::info_span!("failover", round = view.round);
            match (work, self.own_member(&view)) {
                (RoundWork::Clear, _) => {
                    if self.clear_before_joining(&view).await.is_none() {
                        drop(stepping);
                        sleep(timeouts::STEP_TIMEOUT).await;
                    }
                }
                (RoundWork::Check, _) => {
                    if self.check_before_joining().await.is_none() {
                        drop(stepping);
                        sleep(timeouts::CHECK_RETRY_DELAY).await;
                    }
                }
                (_, None) => {}
                (RoundWork::Resume, Some(own)) => self.resume(&view, own).instrument(span).await,
                (RoundWork::Step(step), Some(own)) => {
                    let began = Instant::now();
                    if self.unless_stopping(self.take_step(step, &view, own).instrument(span).await).is_none() {
                        self.progress.fail();
                        drop(stepping);
                        sleep(timeouts::TICK).await;
                        continue;
                    }
                    self.progress.set_awaited(Vec::new());
                    tracing::debug!(round = view.round, ?step, took = ?began.elapsed(), "took a step of a round");
                    self.update(|state| {
                        state.round.done = if is_current(state, &view) { step } else { state.round.done }
                    });
                }
            }
        }
    }

    fn next_work(&self, state: &State) -> Option<(RoundWork, View)> {
        if state.role == Role::Joining && state.needs_check {
            return Some((RoundWork::Check, state.saved.view.clone().unwrap_or_default()));
        }
        if state.role == Role::Joining && super::rejoin::must_clear_store(state, &self.parts.network.contacts()) {
            return Some((RoundWork::Clear, state.saved.view.clone()?));
        }
        let view = state.saved.view.as_ref().filter(|_| state.role == Role::Member)?;
        let work = if view.served_round >= self.own_member(view)?.joined && state.round.served != view.served_round {
            RoundWork::Resume
        } else {
            let Round { done, target, .. } = state.round;
            let next = if target < Step::Flush { done.next()? } else { done.next()?.max(Step::Flush) };
            (next <= target && !view.is_settled()).then_some(RoundWork::Step(next))?
        };
        Some((work, view.clone()))
    }

    /// Discards a result if the workers may have ended too early. The round then waits until this node has left the
    /// view, and the next round repeats the work with the next owner of its store.
    pub(super) fn unless_stopping<T>(&self, result: Option<T>) -> Option<T> {
        result.filter(|_| !self.parts.host.is_stopping())
    }

    /// Runs work that depends on other nodes, until the round ends.
    pub(super) async fn unless_round_ends<T>(&self, view: &View, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.wait_for(|state| (!is_current(state, view)).then_some(())) => None,
            result = work => Some(result),
        }
    }

    /// Sends a page to these members at once. `None` unless all answer.
    pub(super) async fn request_members(
        self: &Arc<Self>,
        view: &View,
        is_asked: impl Fn(&str) -> bool,
        request: Call,
    ) -> Option<Vec<Bytes>> {
        let (answers, is_complete) = self.ask_members(view, is_asked, request).await;
        if is_complete {
            self.progress.advance();
        }
        is_complete.then_some(answers)
    }

    /// Returns the answers that came in time, and whether all did.
    pub(super) async fn ask_members(
        self: &Arc<Self>,
        view: &View,
        is_asked: impl Fn(&str) -> bool,
        request: Call,
    ) -> (Vec<Bytes>, bool) {
        let mut asked = JoinSet::new();
        for member in view.members.iter().filter(|member| is_asked(&member.name)) {
            let (this, node, request) = (self.clone(), member.name.clone(), request.clone());
            asked.spawn(brokerd_base::boxed(async move {
                // A link extends the deadline of a long request, but the cluster is paused meanwhile.
                let asking = this.ask(&node, request, timeouts::PAGE_TIMEOUT);
                let answer = tokio::time::timeout(timeouts::PAGE_TIMEOUT, asking).await;
                (answer.ok().flatten(), node)
            }));
        }
        let mut answers = Vec::new();
        let mut silent = Vec::new();
        for (answer, node) in asked.join_all().await {
            match answer {
                Some(answer) => answers.push(answer),
                None => silent.push(node),
            }
        }
        let is_complete = silent.is_empty();
        self.progress.set_awaited(silent);
        (answers, is_complete)
    }

    async fn flush_members(&self, view: &View) -> Option<()> {
        let report = |awaited| {
            self.progress.advance();
            self.progress.set_awaited(awaited);
        };
        self.unless_round_ends(view, self.parts.network.flush_members_reporting(&report)).await
    }

    async fn take_step(self: &Arc<Self>, step: Step, view: &View, own: &Member) -> Option<()> {
        let (host, network) = (&self.parts.host, &self.parts.network);
        match step {
            Step::None => Some(()),
            Step::Quiesce => {
                self.unless_round_ends(view, host.quiesce()).await?;
                self.flush_members(view).await
            }
            Step::Seal => self.unless_round_ends(view, self.seal(view)).await?,
            Step::Import => self.progress.track(self.import_early(view)).await,
            Step::Flush => {
                self.unless_round_ends(view, host.quiesce()).await?;
                let missed = host.take_missed().await.into_iter().map(InDoubt::for_offline_store);
                let in_doubt = missed.chain(network.take_in_doubt().into_iter().map(InDoubt::unacknowledged));
                self.state.lock().round.in_doubt.extend(in_doubt);
                self.flush_members(view).await
            }
            Step::Load => {
                self.progress.track(self.load_stores(view, own)).await?;
                // This also waits until the leases of fenced nodes have ended.
                self.unless_round_ends(view, host.await_routes()).await?.then_some(())
            }
            Step::Compare => {
                // All members do this before any announces the loaded sessions. A registrar would refuse those in favour of
                // the old rows, and then have neither.
                network.forget_owners(&self.removed_registrars(view));
                self.unless_round_ends(view, self.resolve_duplicates(view, own)).await?
            }
            Step::Replay => {
                self.pin_registrars(view);
                self.unless_round_ends(view, self.replay(view)).await??;
                self.progress.track(self.persist_for_offline_stores(view)).await
            }
        }
    }

    /// The registrars whose processes are no longer members.
    fn removed_registrars(&self, view: &View) -> Vec<String> {
        let state = self.state.lock();
        let before = state.round.pinned.iter().flat_map(|(_, members)| members);
        before.filter(|it| view.find_process(&it.name, it.generation).is_none()).map(|it| it.name.clone()).collect()
    }

    /// Sets the registrars of the round.
    fn pin_registrars(&self, view: &View) {
        // A removed row may have been a claim of a session that is still on this node.
        let has_removed = !self.removed_registrars(view).is_empty();
        let round = &mut self.state.lock().round;
        round.pinned = Some((view.round, view.members.clone()));
        let announces_all = has_removed || !round.loaded.is_empty() || view.is_merge;
        self.parts.network.pin(names(&view.members), view.round, announces_all);
    }

    /// Ends a round: the loaded sessions belong to this node, and the replayed messages are acknowledged.
    async fn resume(self: &Arc<Self>, view: &View, own: &Member) {
        let label = Label { cluster: view.cluster, store: own.store };
        let has_offline = view.offline().next().is_some();
        let mut ops = self.update(|state| {
            state.round.old_receipts.extend(std::mem::take(&mut state.round.loaded).into_values());
            state.round.old_receipts.retain(|_| has_offline);
            for import in std::mem::take(&mut state.round.imports) {
                state.saved.add_takeover(import);
                state.last_saved = None;
            }
            state.saved.merged.take().inspect(|_| state.last_saved = None);
            if !state.is_replica_behind && std::mem::take(&mut state.saved.has_unreplicated_jobs) {
                state.last_saved = None;
            }
            let mut ops: Vec<Op> = state.round.old_notes.drain(..).map(Op::DropNote).collect();
            ops.extend((state.label.replace(label) != Some(label)).then(|| Op::PutNote(Box::new(Note::Label(label)))));
            ops
        });
        ops.extend(self.settle_in_doubt(view));
        // An offline store may still have an outbox.
        let origins = view.members.iter().map(|member| member.origin);
        self.parts.host.resume((!has_offline && view.is_settled()).then(|| origins.collect())).await;
        if !ops.is_empty() {
            let store = self.parts.store.clone();
            tokio::spawn(brokerd_base::boxed(async move { drop(store.write(ops).await) })); // the next load finds what is left
        }
        self.update(|state| state.round.served = view.served_round);
    }
}

pub(super) fn is_current(state: &State, view: &View) -> bool {
    state.role == Role::Member
        && state.saved.view.as_ref().is_some_and(|now| (now.cluster, now.round) == (view.cluster, view.round))
}
