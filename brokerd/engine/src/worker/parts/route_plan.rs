//! Decides what a worker sends for one message. The awaited confirmations are counted from the same sends, because a
//! count that is too low would acknowledge the message early.

use std::sync::Arc;

use brokerd_base::router::{GroupTarget, PeerSet, Subscriber, Target};

use crate::worker::sessions::table::Slot;

/// The receivers of one message.
pub(crate) struct RoutePlan<'a> {
    /// The worker that routes it.
    pub(crate) worker: u16,
    pub(crate) has_store: bool,
    /// The plain subscribers on this node, sorted by worker.
    pub(crate) subscribers: &'a [Subscriber],
    pub(crate) groups: &'a [GroupTarget],
    /// Includes the peers with a chosen member.
    pub(crate) peers: PeerSet,
    /// Whether this worker's offline sessions get the message in later turns.
    pub(crate) is_fan_out: bool,
    /// The sessions for which the publisher has to wait, by worker and slot.
    pub(crate) slow_receivers: &'a [(u16, Slot)],
    /// Whether the acknowledgement leaves in a later turn even if no receiver has to confirm.
    pub(crate) is_ack_late: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Dispatch<'a> {
    OwnSubscribers(&'a [Subscriber]),
    FanOut(&'a [Subscriber]),
    OtherWorker(u16, &'a [Subscriber]),
    OwnMember(&'a Arc<str>, &'a Subscriber),
    OtherMember(&'a Arc<str>, &'a Subscriber),
    Peers(PeerSet),
    AwaitSlowReceivers(&'a [(u16, Slot)]),
    /// An acknowledgement waits for the commit of its own turn anyway. One that leaves later needs this.
    AwaitOwnCommit,
}

impl Dispatch<'_> {
    /// How often its ticket is confirmed.
    #[inline(always)]
    pub(crate) fn confirmations(self, has_store: bool) -> u32 {
        match self {
            Self::OwnSubscribers(_) | Self::OwnMember(..) => 0,
            Self::OtherWorker(..) | Self::OtherMember(..) => has_store.into(),
            Self::FanOut(_) | Self::AwaitOwnCommit => 1,
            Self::Peers(peers) => peers.len(),
            Self::AwaitSlowReceivers(sessions) => u32::try_from(sessions.len()).unwrap_or(u32::MAX),
        }
    }
}

impl<'a> RoutePlan<'a> {
    #[inline(always)]
    pub(crate) fn confirmations(&self) -> u32 {
        self.for_each(|_| ())
    }

    /// Visits the sends in order, and returns the number of their confirmations.
    #[inline(always)]
    pub(crate) fn for_each(&self, send: impl FnMut(Dispatch<'a>)) -> u32 {
        let mut sends = CountedSends { send, has_store: self.has_store, confirmations: 0 };
        let mut rest = self.subscribers;
        while let Some((worker, subscribers)) = take_first_worker(&mut rest) {
            match worker {
                _ if worker != self.worker => sends.add(Dispatch::OtherWorker(worker, subscribers)),
                _ if self.is_fan_out => sends.add(Dispatch::FanOut(subscribers)),
                _ => sends.add(Dispatch::OwnSubscribers(subscribers)),
            }
        }
        for GroupTarget { group, target } in self.groups {
            match target {
                Target::Here(member) if member.worker == self.worker => sends.add(Dispatch::OwnMember(group, member)),
                Target::Here(member) => sends.add(Dispatch::OtherMember(group, member)),
                Target::There(_) => {}
            }
        }
        if !self.peers.is_empty() {
            sends.add(Dispatch::Peers(self.peers));
        }
        if !self.slow_receivers.is_empty() {
            sends.add(Dispatch::AwaitSlowReceivers(self.slow_receivers));
        }
        if self.has_store && (sends.confirmations > 0 || self.is_ack_late) {
            sends.add(Dispatch::AwaitOwnCommit);
        }
        sends.confirmations
    }
}

/// Searches instead of scanning, because a message may have very many subscribers.
#[inline(always)]
fn take_first_worker<'a>(sorted: &mut &'a [Subscriber]) -> Option<(u16, &'a [Subscriber])> {
    let worker = sorted.first()?.worker;
    if sorted.last()?.worker == worker {
        return Some((worker, std::mem::take(sorted)));
    }
    Some((worker, sorted.split_off(..sorted.partition_point(|one| one.worker == worker))?))
}

struct CountedSends<F> {
    send: F,
    has_store: bool,
    confirmations: u32,
}

impl<'a, F: FnMut(Dispatch<'a>)> CountedSends<F> {
    #[inline(always)]
    fn add(&mut self, dispatch: Dispatch<'a>) {
        self.confirmations = self.confirmations.saturating_add(dispatch.confirmations(self.has_store));
        (self.send)(dispatch);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use brokerd_base::router::PeerSlot;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    const OWN: u16 = 1;

    #[derive(Debug)]
    struct Receivers {
        subscribers: Vec<Subscriber>,
        groups: Vec<GroupTarget>,
        peers: PeerSet,
        slow: Vec<(u16, Slot)>,
        flags: [bool; 3],
    }

    impl Receivers {
        fn plan(&self) -> RoutePlan<'_> {
            let [has_store, is_fan_out, is_ack_late] = self.flags;
            let Self { subscribers, groups, slow, .. } = self;
            let peers = self.peers;
            RoutePlan {
                worker: OWN,
                has_store,
                subscribers,
                groups,
                peers,
                is_fan_out,
                slow_receivers: slow,
                is_ack_late,
            }
        }

        fn members(&self) -> Vec<Subscriber> {
            let member = |it: &GroupTarget| if let Target::Here(member) = it.target { Some(member) } else { None };
            self.groups.iter().filter_map(member).collect()
        }
    }

    prop_compose! {
        fn subscriber()(worker in 0..3_u16, session: u32) -> Subscriber {
            Subscriber { session, serial: 1, subscription_id: 0, worker, qos: mqtt::Qos::AtLeastOnce, flags: 0 }
        }
    }

    prop_compose! {
        fn receivers()(
            mut subscribers in vec(subscriber(), 0..6),
            members in vec(proptest::option::of(subscriber()), 0..3),
            peers in prop_oneof![Just(0), any::<u128>()],
            slow in 0..3_usize,
            flags: [bool; 3],
        ) -> Receivers {
            subscribers.sort_by_key(|it| it.worker);
            let targets = members.into_iter().map(|it| it.map_or(Target::There(PeerSlot(0)), Target::Here));
            let groups = targets.map(|target| GroupTarget { group: "g".into(), target }).collect();
            let slow = subscribers.iter().take(slow).map(|it| (it.worker, Slot(it.session))).collect();
            Receivers { subscribers, groups, peers: PeerSet(peers), slow, flags }
        }
    }

    proptest! {
        #[test]
        fn each_receiver_gets_the_message_once_on_its_own_worker(receivers in receivers()) {
            let mut reached = Vec::new();
            let mut peers = Vec::new();
            receivers.plan().for_each(|dispatch| match dispatch {
                Dispatch::OwnSubscribers(all) | Dispatch::FanOut(all) => reached.extend(all.iter().map(|it| (OWN, *it))),
                Dispatch::OtherWorker(worker, all) => reached.extend(all.iter().map(|it| (worker, *it))),
                Dispatch::OwnMember(_, member) => reached.push((OWN, *member)),
                Dispatch::OtherMember(_, member) => reached.push((member.worker, *member)),
                Dispatch::Peers(all) => peers.extend(all.iter()),
                Dispatch::AwaitSlowReceivers(_) | Dispatch::AwaitOwnCommit => {}
            });
            let all = receivers.subscribers.iter().copied().chain(receivers.members());
            prop_assert_eq!(reached, all.map(|it| (it.worker, it)).collect::<Vec<_>>());
            prop_assert_eq!(peers, receivers.peers.iter().collect::<Vec<_>>());
        }

        #[test]
        fn acknowledgement_waits_for_each_peer_slow_receiver_and_commit(receivers in receivers()) {
            let plan = receivers.plan();
            let mut workers: BTreeSet<u16> = plan.subscribers.iter().map(|it| it.worker).collect();
            let has_fan_out = workers.remove(&OWN) && plan.is_fan_out;
            let mut expected = plan.peers.iter().count() + plan.slow_receivers.len() + usize::from(has_fan_out);
            if plan.has_store {
                expected += workers.len() + receivers.members().iter().filter(|it| it.worker != OWN).count();
                expected += usize::from(expected > 0 || plan.is_ack_late);
            }
            prop_assert_eq!(plan.confirmations() as usize, expected);
        }

        #[test]
        fn late_acknowledgement_waits_for_the_commit_of_all_own_deliveries(receivers in receivers()) {
            let plan = receivers.plan();
            let mut last = None;
            let is_late = plan.for_each(|dispatch| last = Some(dispatch)) > 0 || plan.is_ack_late;
            prop_assert_eq!(matches!(last, Some(Dispatch::AwaitOwnCommit)), plan.has_store && is_late);
        }
    }
}
