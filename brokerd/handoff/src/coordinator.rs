//! Changes the view. A node that needs a change notifies the first member that it reaches. That coordinator polls all
//! nodes, proposes what `controller` computes, and leads the members through the steps of the round. Two concurrent
//! coordinators are only slower: the voters choose one view, and each step is taken once.

use std::sync::Arc;

use brokerd_base::registry::Service;
use brokerd_base::time::wall_millis;
use tokio::time::{Instant, sleep, timeout};

use super::controller::{self, PollResult};
use super::node::{Handoff, Replication, Role, State};
use super::ports::Contact;
use super::raft::{Quorum, ViewDecision};
use super::timeouts;
use super::view::{Member, View, new_id};
use super::watchdog::Watchdog;
use super::wire::{Command, Status, Step};

/// What a coordinator remembers between two attempts.
#[derive(Default)]
struct RoundProgress {
    /// The round, and the step that the members are to take.
    step: (u64, Step),
    attempt: u64,
    watchdog: Watchdog,
}

impl Handoff {
    pub(super) async fn coordinate(self: Arc<Self>) {
        let (mut changes, mut progress, mut pause) =
            (self.changed.subscribe(), RoundProgress::default(), *timeouts::RETRY.start());
        let mut links = self.parts.network.changes();
        loop {
            let contacts = self.parts.network.contacts();
            let (is_nudged, view) = {
                let mut state = self.state.lock();
                let is_nudged = std::mem::take(&mut state.is_nudged);
                (is_nudged, (is_nudged || self.needs_change(&state, &contacts)).then(|| state.saved.view.clone()))
            };
            let Some(view) = view else {
                pause = *timeouts::RETRY.start();
                tokio::select! { biased; _ = changes.changed() => {} Ok(()) = links.changed() => {} }
                continue;
            };
            let has_progressed = match &view {
                None => self.bootstrap(&contacts).await,
                Some(view) if !is_nudged && self.ask_other_to_lead(view, &contacts).await => false,
                Some(view) => {
                    self.has_view(Some(view)) && self.advance_view_or_round(view, &contacts, &mut progress).await
                }
            };
            if has_progressed || !self.has_view(view.as_ref()) {
                pause = *timeouts::RETRY.start();
                continue;
            }
            // Jitter separates competing coordinators.
            let jitter = new_id(self.name(), progress.attempt, format_args!("pause")) % 20;
            sleep(*timeouts::RETRY.start() + std::time::Duration::from_millis(jitter)).await;
            let (was_patient, started) = (self.awaits_links(&self.state.lock()), Instant::now());
            let links_now = super::node::linked_peers(&contacts);
            let is_news = |state: &State| {
                (state.is_nudged || state.links.0 != links_now || state.saved.view != view).then_some(())
            };
            let _ = timeout(if was_patient { timeouts::TICK } else { pause }, self.wait_for(is_news)).await;
            pause = if started.elapsed() < pause { pause } else { (pause * 2).min(*timeouts::RETRY.end()) };
        }
    }

    fn needs_change(&self, state: &State, contacts: &[Contact]) -> bool {
        let view = match (state.role, &state.saved.view) {
            (Role::Fenced | Role::Gone, _) => return false,
            (Role::Member, _) if state.awaits_joint_stop => return false,
            (Role::Member, Some(view)) => view,
            _ => return true,
        };
        if state.raft_report().is_some_and(|report| report.has_other_voters(view)) {
            return true;
        }
        let named = self.own_store(view).and_then(|store| store.replica.as_ref());
        let is_replica_named = match &state.replication {
            Replication::None => named.is_none(),
            Replication::InSync { replica, .. } => named == Some(replica),
            Replication::Dropping { .. } => false,
        };
        let is_outside = |contact: &Contact| {
            is_participant(contact) && view.find_process(&contact.name, contact.generation).is_none()
        };
        let is_fit = |id| {
            state.replicas.get(&id).is_some_and(|held| held.backoff.is_some_and(|(until, _)| until <= Instant::now()))
        };
        let can_import = view.offline().any(|store| store.replica.as_ref().is_some_and(|replica| is_fit(replica.id)));
        let has_news = !state.removed.is_empty()
            || self.must_leave_for_failed_store(state)
            || can_import
            || contacts.iter().any(is_outside);
        !view.is_settled() || !is_replica_named || has_news || !self.down_members(state, view, contacts).is_empty()
    }

    /// Asks the first linked voter or member to lead. Returns false if that is this node, or if it does not answer in
    /// this view: it may have lost its directory and founded another cluster.
    async fn ask_other_to_lead(self: &Arc<Self>, view: &View, contacts: &[Contact]) -> bool {
        let is_reached = |member: &&Member| {
            member.name == self.name() || contacts.iter().any(|it| it.name == member.name && is_participant(it))
        };
        let first = view.voters().chain(&view.members).find(is_reached).filter(|first| first.name != self.name());
        let Some(first) = first else { return false };
        !self.request_all(vec![first.name.clone()], Some(view), Command::Nudge, |_| false).await.is_empty()
    }

    /// This node and all peers with replicas.
    fn participant_names(&self, contacts: &[Contact]) -> Vec<String> {
        let peers = contacts.iter().filter(|contact| is_participant(contact)).map(|contact| contact.name.clone());
        peers.chain([self.name().to_owned()]).collect()
    }

    async fn poll(self: &Arc<Self>, view: Option<&View>, contacts: &[Contact], step: Step) -> Vec<Status> {
        let answers = self.request_all(self.participant_names(contacts), view, Command::Poll(step), |_| false).await;
        let mut statuses: Vec<Status> = answers.into_iter().filter_map(|answer| answer.status).collect();
        statuses.sort_by(|one, next| one.name.cmp(&next.name));
        statuses
    }

    /// Without a view: adopts the view of a peer. If no peer has one, the node with the lowest name creates the first.
    async fn bootstrap(self: &Arc<Self>, contacts: &[Contact]) -> bool {
        let statuses = self.poll(None, contacts, Step::None).await;
        let (network, linked) = (&self.parts.network, contacts.iter().filter(|contact| contact.is_linked));
        if linked.clone().any(|contact| contact.replicates == Some(false)) {
            self.serve_unreplicated().await;
            return false;
        }
        let may_found = {
            let state = self.state.lock();
            let has_searched =
                statuses.len() > 1 || state.has_sessions || state.since.elapsed() >= self.parts.timeouts.first_contact;
            let is_first =
                statuses.len() == linked.count() + 1 && statuses.first().is_some_and(|first| first.name == self.name());
            let misses_member = state.role == Role::Unreplicated && network.misses_member();
            state.saved.view.is_none() && has_searched && is_first && network.is_ready() && !misses_member
        };
        let cluster = new_id(self.name(), network.generation(), format_args!("cluster/{}", wall_millis()));
        let empty = View { cluster, founded: wall_millis(), ..View::default() };
        let first =
            controller::next_view(&empty, &PollResult { statuses: &statuses, awaits_links: false, stalled: None })
                .filter(|_| may_found);
        let first = first.map(ViewDecision::first);
        first.map(|first| self.update(|state| self.install_view(state, first))).is_some()
    }

    /// One attempt to change the view, or to advance its round.
    async fn advance_view_or_round(
        self: &Arc<Self>,
        view: &View,
        contacts: &[Contact],
        progress: &mut RoundProgress,
    ) -> bool {
        if progress.step.0 != view.round || progress.step.1 == Step::None {
            progress.step = (view.round, if view.simple_failover_store().is_some() { Step::None } else { Step::Flush });
        }
        let mut statuses = self.poll(Some(view), contacts, progress.step.1).await;
        let has_majority = Quorum::new(view, &statuses).is_present() && !self.may_have_mixed_logs(view, &statuses);
        if (!has_majority || pair_is_incomplete(view, &statuses))
            && let Some(own) = statuses.iter_mut().find(|status| status.name == self.name())
        {
            own.removed.extend(self.departed_voters(view));
        }
        let awaits_links = self.awaits_links(&self.state.lock());
        let mut survey = PollResult { statuses: &statuses, awaits_links, stalled: None };
        if !has_majority {
            progress.watchdog = Watchdog::default();
            return self.force_view(view, contacts, &survey);
        }
        survey.stalled = self.find_stalled(view, &statuses, &mut progress.watchdog);
        if let Some(next) = controller::next_view(view, &survey).or_else(|| Self::renumbered_view(view, &statuses)) {
            // The partner may have continued alone.
            return !pair_is_incomplete(view, &statuses)
                && self.propose(view, contacts, &statuses, next, progress).await;
        }
        let step_of = |member| status_of(&statuses, member).map(|status| status.step);
        let done = view.members.iter().map(step_of).min().flatten().filter(|_| !view.is_settled());
        match done.map(Step::next) {
            None => false,
            Some(None) => self.propose(view, contacts, &statuses, controller::settled_view(view), progress).await,
            Some(Some(step)) => {
                progress.step.1 =
                    if controller::imports_before_flush(view, &survey) { step } else { step.max(Step::Flush) };
                // The next poll waits for the step, unless a member is leaving and takes no more steps.
                let mut departing = statuses.iter().filter(|it| it.departure.is_some());
                !departing.any(|it| view.find_process(&it.name, it.generation).is_some())
            }
        }
    }

    fn find_stalled<'v>(&self, view: &'v View, statuses: &[Status], watchdog: &mut Watchdog) -> Option<&'v Member> {
        // A fenced node may lack the link to a healthy member.
        view.member(self.name())?;
        let member = watchdog.observe(view, statuses, self.parts.timeouts.stall(), Instant::now())?;
        let status = status_of(statuses, member);
        if status.is_none() && !self.state.lock().links.0.contains(&(member.name.clone(), member.generation)) {
            return None; // the controller decides about broken links
        }
        if let Some(count) = self.logs.stall.record() {
            let finished_step = status.map(|status| tracing::field::debug(status.step));
            tracing::warn!(
                count,
                node = member.name,
                finished_step,
                "a node holds up the change of the view: fencing it"
            );
        }
        Some(member)
    }

    /// A node that starts from a snapshot can get its view from one line, and its Raft log from another. Its vote then never
    /// helps to choose a view.
    fn may_have_mixed_logs(&self, view: &View, statuses: &[Status]) -> bool {
        let state = self.state.lock();
        let has_two_lines = !state.diverged.is_empty() || Quorum::new(view, statuses).has_foreign_log();
        has_two_lines && !has_survivor(view, statuses) && self.has_refused_for_long(&state)
    }

    fn has_refused_for_long(&self, state: &State) -> bool {
        state.service == Service::Refusing && state.since.elapsed() >= self.parts.timeouts.stall()
    }

    /// The same view with the next number, to undo an interrupted change of Raft's voters.
    fn renumbered_view(view: &View, statuses: &[Status]) -> Option<View> {
        let is_needed = view.is_settled()
            && view.members.iter().all(|member| status_of(statuses, member).is_some())
            && Quorum::new(view, statuses).has_other_voters();
        is_needed.then(|| View { number: view.number + 1, ..view.clone() })
    }

    /// The nodes that will never vote in this view again, because they have an empty or old directory and another view. The
    /// rest goes on without them, and the two clusters then merge.
    fn departed_voters(&self, view: &View) -> Vec<String> {
        let state = self.state.lock();
        // A node that does not serve may be joining a cluster that this node is about to follow.
        let has_waited = view.is_pair() && state.role == Role::Joining || self.has_refused_for_long(&state);
        let departed = state.diverged.iter().filter(|node| node.is_serving || has_waited);
        departed.map(|node| node.name.clone()).collect()
    }

    /// Forces a view without a majority of the voters, if they are gone for good.
    fn force_view(&self, view: &View, contacts: &[Contact], survey: &PollResult<'_>) -> bool {
        let state = self.state.lock();
        // A node that answers without its vote has lost its directory.
        let is_known = |name: &String| survey.statuses.iter().any(|it| it.name == *name || it.removed.contains(name));
        // Raft's voters change before the view does. A silent new one may be part of a majority.
        let misses_new_voter = !Quorum::new(view, survey.statuses).new_voters().all(is_known);
        if misses_new_voter {
            return false;
        }
        let is_pair = view.is_pair() && matches!(state.role, Role::Member);
        let alone_since = state.since.max(state.link_lost_at);
        let has_waited = !state.service.is_serving()
            && self.parts.timeouts.pair.is_some_and(|timeout| alone_since.elapsed() >= timeout);
        let is_gone = |member: &Member| {
            let has_ended =
                contacts.iter().any(|contact| contact.name == member.name && contact.is_down && contact.has_ended);
            is_known(&member.name) || is_pair && (has_ended || has_waited)
        };
        let cluster = new_id(self.name(), self.parts.network.generation(), format_args!("forced/{}", view.cluster));
        // Silent witnesses can be a majority without any member.
        let is_alone = view.members.iter().all(is_gone) && !view.is_majority(|voter| !is_gone(voter));
        let next = is_alone.then(|| controller::next_view(&controller::forced_view(view, cluster), survey));
        drop(state);
        let Some(next) = next.flatten().filter(|_| self.has_view(Some(view))) else { return false };
        tracing::warn!("most voters are gone for good, or one of two nodes: going on with a forced view");
        self.update(|state| self.install_view(state, ViewDecision::first(next)));
        true
    }

    /// Has the voters choose the view after `view`. That is `next`, unless they may have chosen another one.
    async fn propose(
        self: &Arc<Self>,
        view: &View,
        contacts: &[Contact],
        statuses: &[Status],
        next: View,
        progress: &mut RoundProgress,
    ) -> bool {
        progress.attempt += 1;
        let Some(own) = self.state.lock().saved.decision().filter(|own| own.view == *view) else { return false };
        let Some(chosen) = self.submit(own.group, &Quorum::new(view, statuses), next).await else { return false };
        // Notify the peers first, because this node may drop its links when it learns that it is no longer a member.
        let peers = self.participant_names(contacts).into_iter().filter(|name| name != self.name()).collect();
        let is_member = self.own_member(&chosen.view).is_some();
        if is_member {
            self.learn_view(&chosen, false);
        }
        let (this, told) = (self.clone(), chosen.clone());
        let telling = tokio::spawn(brokerd_base::boxed(async move {
            drop(this.request_with_decision(peers, Some(&told), Command::Poll(Step::None), |_| false).await)
        }));
        if !is_member {
            let _ = timeout(timeouts::STEP_TIMEOUT, telling).await;
            self.learn_view(&chosen, false);
        }
        true
    }
}

fn status_of<'a>(statuses: &'a [Status], member: &Member) -> Option<&'a Status> {
    statuses.iter().find(|it| it.name == member.name && it.generation == member.generation)
}

fn is_participant(contact: &Contact) -> bool {
    contact.is_linked && contact.replicates == Some(true)
}

/// Whether one of two nodes has restarted, and the other has not answered.
fn pair_is_incomplete(view: &View, statuses: &[Status]) -> bool {
    let has_answered = |member: &Member| {
        let Member { name, directory, .. } = member;
        statuses.iter().any(|it| it.name == *name || it.directory == *directory || it.removed.contains(name))
    };
    view.members.len() == 2 && !has_survivor(view, statuses) && !view.members.iter().all(has_answered)
}

/// Whether a member has answered without having restarted.
fn has_survivor(view: &View, statuses: &[Status]) -> bool {
    statuses.iter().any(|status| view.find_process(&status.name, status.generation).is_some())
}
