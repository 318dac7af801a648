//! Gossip on a simulated machine. The simulator supplies the lists of members, because chitchat's random numbers and
//! clock cannot be replaced. The search for peers is the real one.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::anyhow;
use chitchat::ChitchatId;
use platform::simulation::{self, Member};
use platform::watch;
use tokio::task::JoinSet;

use super::member::{self, KEY_ROUTES, Members, RouteHead};
use super::seal::Sealer;
use super::suppression::ExchangeLimiter;
use super::{Gossip, GossipError, GossipSettings, Probes, watch_for_others};
use crate::discovery::{DiscoveryTasks, SearchOptions, Seeds};

impl Gossip {
    pub(super) fn simulate(
        settings: GossipSettings,
        head: RouteHead,
        keys: Vec<(String, String)>,
    ) -> Result<Self, GossipError> {
        let GossipSettings { node, generation, advertise: address, interval, metrics, ring, .. } = settings;
        let own = Member { name: node.clone(), generation, address, keys: keys.into_iter().collect(), is_alive: true };
        let opened = simulation::with(|machine| (machine.gossip(own), machine.datagrams()));
        let (mut lists, mut datagrams) = opened.ok_or_else(|| GossipError(anyhow!("it has no socket")))?;
        let sealer =
            Sealer::new(ring.borrow().current(), 0).ok_or_else(|| GossipError(anyhow!("no random numbers")))?;
        let probes = Arc::new(Probes::new(None, sealer, ExchangeLimiter::new(interval)));

        let (members_tx, members) = watch::channel(parse(&lists.borrow_and_update()));
        let (head, mut head_rx) = watch::channel(head);
        let (joined_tx, is_joined) = watch::channel(false);
        let (mut tasks, receiver) = (JoinSet::new(), probes.clone());
        tasks.spawn(brokerd_base::boxed(watch_for_others(members.clone(), node, joined_tx)));
        tasks.spawn(brokerd_base::boxed(async move {
            while lists.changed().await.is_ok() {
                members_tx.send_replace(parse(&lists.borrow_and_update()));
            }
        }));
        tasks.spawn(brokerd_base::boxed(async move {
            while head_rx.changed().await.is_ok() {
                publish(KEY_ROUTES, &head_rx.borrow_and_update().to_string(), false);
            }
        }));
        tasks.spawn(brokerd_base::boxed(async move {
            while let Some(datagram) = datagrams.recv().await {
                receiver.receive(&datagram);
            }
        }));

        let (seeds, seeds_rx) = watch::channel(settings.seeds);
        let plan = SearchOptions {
            sources: vec![Box::new(Seeds::new(seeds_rx))],
            own: address,
            contact: Arc::new(contact),
            is_joined,
            interval,
            metrics,
        };
        let (search, unusable) = (DiscoveryTasks::start(plan), watch::channel(member::InvalidMembers::new()).1);
        Ok(Self {
            chitchat: None,
            members,
            unusable,
            head,
            seeds,
            push: Arc::default(),
            probes,
            search,
            tasks,
            _on_change: None,
        })
    }
}

pub(super) fn publish(key: &str, value: &str, is_urgent: bool) {
    simulation::with(|machine| machine.publish(key, value.to_owned(), is_urgent));
}

pub(super) fn contact(address: SocketAddr) {
    simulation::with(|machine| machine.contact(address));
}

fn parse(list: &[Member]) -> Members {
    let one = |member: &Member| {
        let id = ChitchatId::new(member.name.as_str(), member.generation, member.address);
        let parsed = member::parse(&id, |key| member.keys.get(key).map(String::as_str), member.is_alive);
        Some((member.name.clone(), parsed.ok()?))
    };
    Arc::new(list.iter().filter_map(one).collect())
}
