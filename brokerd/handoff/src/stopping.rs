//! An orderly stop never removes the last copy of a store. Members stop one by one, each after the previous failover.
//! If all members stop, they end together and leave the view as it is, so that it still names their replicas.

use std::collections::BTreeSet;
use std::sync::Arc;

use brokerd_base::registry::Service;
use tokio::time::{Instant, sleep, timeout};

use super::node::{Handoff, Role};
use super::timeouts;
use super::view::{Member, View};
use super::wire::{Status, StopIntent};

#[derive(Debug, PartialEq, Eq)]
enum StopOrder {
    Stop,
    /// Another member has to yield, or is stopping already.
    Wait,
    Yield,
}

/// A member reports [`StopIntent::Stops`] before it polls the others. So if two poll at once, at least one sees the other.
fn stop_order(own: &str, statuses: &[Status]) -> StopOrder {
    match statuses.iter().filter(|it| it.name != own && it.intent == StopIntent::Stops).map(|it| &*it.name).min() {
        None => StopOrder::Stop,
        Some(other) if own < other => StopOrder::Wait,
        Some(_) => StopOrder::Yield,
    }
}

impl Handoff {
    /// The node with a complete replica of this node's store.
    #[must_use]
    pub fn replica_node(&self) -> Option<String> {
        let view = self.view()?;
        let replica = self.own_store(&view)?.replica.as_ref()?;
        Some(replica.node.clone())
    }

    /// If all members are stopping, waits until each has made its last commit. Call this after the last commit of this node,
    /// and before [`Handoff::stop`].
    pub async fn await_joint_stop(self: &Arc<Self>) {
        let is_joint = timeout(timeouts::JOINT_STOP_TIMEOUT, self.await_last_commits()).await == Ok(true);
        self.update(|state| state.awaits_joint_stop = is_joint);
        if is_joint {
            tracing::info!("all members stop together: each keeps its vote and its replica");
        }
    }

    /// Returns false as soon as the members cannot end together.
    async fn await_last_commits(self: &Arc<Self>) -> bool {
        if self.state.lock().is_replica_behind || !self.is_active_member() {
            return false;
        }
        self.state.lock().awaits_joint_stop = true;
        let mut finished = BTreeSet::new();
        while let Some(view) = self.view().filter(|view| view.is_settled() && view.members.len() > 1)
            && self.own_member(&view).is_some()
        {
            let Ok(statuses) = timeout(timeouts::LEAVE_TIMEOUT, self.poll_members(&view)).await else { return false };
            for status in statuses {
                if status.intent == StopIntent::Stays || status.departure.is_some() {
                    return false;
                }
                if status.awaits_joint_stop {
                    finished.insert(status.name);
                }
            }
            for contact in self.parts.network.contacts() {
                if contact.has_ended {
                    finished.insert(contact.name);
                } else if contact.is_down && view.member(&contact.name).is_some() && !finished.contains(&contact.name) {
                    return false;
                }
            }
            if view.members.iter().all(|member| finished.contains(&member.name)) {
                return true;
            }
            sleep(timeouts::TICK).await;
        }
        false
    }

    /// Tells the other members that this one will stop.
    pub fn announce_stop(&self) {
        self.state.lock().intent = StopIntent::Drains;
    }

    /// Completes when the other members can serve all stores without this node, or when waiting cannot help.
    /// `has_data` returns whether the local store has any data.
    pub async fn await_turn_to_stop<F: Future<Output = bool>>(self: &Arc<Self>, has_data: impl Fn() -> F) {
        let (mut deadline, mut stopping) = (Instant::now() + timeouts::STOP_TIMEOUT, BTreeSet::new());
        let mut copied = 0;
        while let Some(view) = self.view().filter(|_| self.is_active_member()) {
            let kept = self.parts.store.kept_replicas();
            let has_segments = !kept.ids().is_empty();
            if std::mem::replace(&mut copied, kept.messages_read()) < copied {
                deadline = Instant::now() + timeouts::STOP_TIMEOUT;
            }
            let needs_replica = has_segments || has_data().await && !self.has_replica();
            let (is_serving, is_copying) = {
                let state = self.state.lock();
                (state.service.is_serving(), state.is_copying)
            };
            let is_ready = is_serving && view.is_settled() && !needs_replica;
            self.state.lock().intent = if is_ready { StopIntent::Stops } else { StopIntent::Drains };
            let statuses = self.poll_members(&view).await;
            // If all members stop, their stores wait for them on their disks.
            let leavers = statuses.iter().filter(|it| it.intent != StopIntent::Stays);
            stopping.extend(leavers.map(|it| (it.name.clone(), it.generation)));
            let contacts = self.parts.network.contacts();
            let stays = |member: &Member| {
                !stopping.contains(&(member.name.clone(), member.generation))
                    && contacts.iter().any(|it| it.name == member.name && !it.is_down)
            };
            if !view.members.iter().any(stays) {
                break;
            }
            match stop_order(self.name(), &statuses) {
                StopOrder::Stop if is_ready && statuses.len() == view.members.len() => break,
                StopOrder::Wait => {}
                StopOrder::Stop | StopOrder::Yield => self.announce_stop(),
            }
            // A pause has its own limit, after which the node has no majority.
            if !is_serving || needs_replica && is_copying {
                deadline = Instant::now() + timeouts::STOP_TIMEOUT;
            }
            if Instant::now() >= deadline {
                self.report_unsafe_stop(&view, needs_replica);
                break;
            }
            sleep(timeouts::TICK).await;
        }
        self.state.lock().intent = StopIntent::Stops;
    }

    fn is_active_member(&self) -> bool {
        let state = self.state.lock();
        state.role == Role::Member && state.service != Service::Refusing
    }

    fn report_unsafe_stop(&self, view: &View, needs_replica: bool) {
        let why =
            if needs_replica { self.outgoing.why_missing() } else { "another member is silent or stopping".to_owned() };
        tracing::error!(
            why,
            round = view.round,
            "stopping although sessions may go offline: start this node again, and keep its data"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_of_two_stopping_members_yields() {
        let status = |(name, intent): (&str, StopIntent)| Status { name: name.into(), intent, ..Status::default() };
        let mut all = [("a", StopIntent::Stops), ("b", StopIntent::Stops), ("c", StopIntent::Stays)].map(status);
        assert_eq!([stop_order("a", &all), stop_order("b", &all)], [StopOrder::Wait, StopOrder::Yield]);
        all[1].intent = StopIntent::Drains;
        assert_eq!(stop_order("a", &all), StopOrder::Stop);
    }
}
