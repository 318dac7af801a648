//! What a departing node still has. A drain, a leave and a stop all decide by this list whether they have succeeded.

use std::time::Duration;

use brokerd_admin::grpc::count_set_aside;
use proto::admin::{QueryInventory, QueryInventoryItem};
use tokio::time::{Instant, sleep};

use super::{Member, Mode, replicas};

/// After a restart or a join, the members need a moment to confirm that they have the data of a replica.
const CONFIRMATION_TIME: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

enum Item {
    Sessions,
    Queues,
    DelayedMessages,
    MessagesFor(String),
    /// Replicas whose owners are gone, and whose data no other node has.
    Replicas,
    StoresSetAside,
    /// Wills of failed nodes, which no other node has taken.
    Wills,
    /// Acknowledged messages that no disk has taken.
    Unwritten,
}

impl Item {
    fn name(&self) -> String {
        match self {
            Self::Sessions => "sessions".into(),
            Self::Queues => "queues of bridges, histories and groups".into(),
            Self::DelayedMessages => "delayed messages".into(),
            Self::MessagesFor(node) => format!("messages for `{node}`"),
            Self::Replicas => "replicas of nodes that are down".into(),
            Self::StoresSetAside => "stores in `brokerctl stores list`".into(),
            Self::Wills => "wills of nodes that are down".into(),
            Self::Unwritten => "messages that the disk has not taken".into(),
        }
    }
}

#[derive(Default)]
pub(in crate::broker) struct Inventory(Vec<(Item, u64)>);

impl Inventory {
    fn add(&mut self, item: Item, count: u64) {
        if count > 0 {
            self.0.push((item, count));
        }
    }

    pub(in crate::broker) fn add_wills(&mut self, count: usize) {
        self.add(Item::Wills, count as u64);
    }

    pub(in crate::broker) fn add_unwritten(&mut self, count: usize) {
        self.add(Item::Unwritten, count as u64);
    }

    /// `None` if no item is selected.
    fn list(&self, is_selected: impl Fn(&Item) -> bool) -> Option<String> {
        let selected = self.0.iter().filter(|(item, _)| is_selected(item));
        let names: Vec<String> = selected.map(|(item, count)| format!("{}: {count}", item.name())).collect();
        (!names.is_empty()).then(|| names.join(", "))
    }

    /// For what the last steps of a stop could neither hand over nor store.
    pub(in crate::broker) fn check_empty(&self) -> Result<(), String> {
        match self.list(|_| true) {
            None => Ok(()),
            Some(lost) => Err(format!("this node has stopped without saving all its data ({lost}): see the log above")),
        }
    }
}

impl Member {
    async fn inventory(&self) -> Inventory {
        let until = Instant::now() + CONFIRMATION_TIME;
        while self.count_last_copies() > 0 && Instant::now() < until {
            sleep(POLL_INTERVAL).await;
        }
        let mut inventory = Inventory::default();
        let clients = self.workers.count_clients().await.total;
        inventory.add(Item::Sessions, clients);
        inventory.add(Item::Queues, self.workers.count().await.total.saturating_sub(clients));
        inventory.add(Item::DelayedMessages, self.workers.delayed() as u64);
        if let Some((node, count)) = self.cluster.down_peer_with_queue() {
            inventory.add(Item::MessagesFor(node), count);
        }
        inventory.add(Item::Replicas, self.count_last_copies());
        inventory.add(Item::StoresSetAside, count_set_aside(self.data_dir.clone()).await as u64);
        inventory
    }

    fn count_last_copies(&self) -> u64 {
        self.handoff().map_or(0, |handoff| handoff.count_last_copies() as u64)
    }

    /// Whether an item outlives this process, as the mode guarantees.
    fn is_stored(&self, item: &Item) -> bool {
        match item {
            Item::Sessions | Item::Queues | Item::DelayedMessages | Item::MessagesFor(_) => self.is_data_stored(),
            Item::Replicas => self.has_durable_store(),
            Item::StoresSetAside => true,
            Item::Wills | Item::Unwritten => false,
        }
    }

    /// Whether an operator must not delete this node's disk after a drain.
    fn fails_drain(&self, item: &Item) -> bool {
        match item {
            Item::Sessions | Item::Queues => self.drain_moves_sessions() || !self.is_stored(item),
            Item::DelayedMessages | Item::MessagesFor(_) => !self.is_stored(item),
            Item::Replicas | Item::StoresSetAside | Item::Wills | Item::Unwritten => true,
        }
    }

    fn is_data_stored(&self) -> bool {
        match &self.mode {
            Mode::Replicas(handoff) if self.cluster.service().is_replicated() => replicas::can_fail_over(self, handoff),
            Mode::Unreplicated | Mode::Replicas(_) => self.has_durable_store(),
            Mode::Database => true,
        }
    }

    fn has_durable_store(&self) -> bool {
        self.store.as_ref().is_some_and(|store| store.caps().survives != store::Survives::Nothing)
    }

    /// The answer from which brokerctl decides whether a drain has succeeded.
    pub(in crate::broker) async fn report_inventory(&self) -> QueryInventory {
        let mut reply = QueryInventory::default();
        for (item, count) in self.inventory().await.0 {
            let row = QueryInventoryItem { name: item.name(), count, fails_drain: self.fails_drain(&item) };
            reply.items.push(row);
        }
        reply
    }

    /// Messages for other nodes have a check with its own remedies, which follows this one.
    pub(super) async fn check_leave(&self) -> Result<(), String> {
        let Some(left) = self.inventory().await.list(|item| !matches!(item, Item::MessagesFor(_))) else {
            return Ok(());
        };
        Err(format!(
            "the cluster would lose what this node still has ({left}): check with `brokerctl status` that the other \
             nodes are up, not drained and not full, and try again. With replicas or a database, you can stop this \
             node and run `brokerctl cluster force-leave` on another one instead. To accept the loss, run `brokerctl \
             node undrain` and `brokerctl cluster leave --keep-clients`"
        ))
    }

    /// Call this after the drain of a stop. The error names what the nodes that go on will lack.
    pub(in crate::broker) async fn check_stop(&self) -> Result<(), String> {
        let Some(left) = self.inventory().await.list(|item| !self.is_stored(item)) else { return Ok(()) };
        if !self.cluster.has_running_peer().await {
            return Ok(());
        }
        let remedy = match self.has_durable_store() {
            true => "keep `node.data_dir`, and start this node again",
            false => "it was only in memory, so run `brokerctl node drain` before the next stop",
        };
        Err(format!("this node has stopped with data that no other node can serve ({left}): {remedy}"))
    }
}
