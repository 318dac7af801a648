//! What a departing node still has. A drain, a leave and a stop all decide by this list whether they have succeeded.

use brokerd_cluster::internal::{down_peer_with_queue, has_running_peer};
use proto::admin::{QueryInventory, QueryInventoryItem};

use super::{Member, Mode, replicas};

struct Item {
    name: String,
    count: u64,
    /// Whether a drain is there to move it.
    must_move: bool,
    /// Whether it outlives this process, as the mode guarantees.
    is_stored: bool,
}

pub(in crate::broker) struct Inventory(Vec<Item>);

impl Inventory {
    pub(in crate::broker) fn to_reply(&self) -> QueryInventory {
        let mut reply = QueryInventory::default();
        for item in &self.0 {
            let mut row = QueryInventoryItem::default();
            row.name.clone_from(&item.name);
            row.count = item.count;
            row.fails_drain = item.must_move || !item.is_stored;
            reply.items.push(row);
        }
        reply
    }
}

impl Member {
    pub(in crate::broker) async fn inventory(&self) -> Inventory {
        let is_stored = self.is_data_stored();
        let must_move = self.drain_moves_sessions();
        let clients = self.workers.count_clients().await.total;
        let queues = self.workers.count().await.total.saturating_sub(clients);
        let mut items = vec![
            Item { name: "sessions".into(), count: clients, must_move, is_stored },
            Item { name: "queues of bridges, histories and groups".into(), count: queues, must_move, is_stored },
            Item { name: "delayed messages".into(), count: self.workers.delayed() as u64, must_move: false, is_stored },
        ];
        if let Some((node, count)) = down_peer_with_queue(&self.cluster) {
            items.push(Item { name: format!("messages for `{node}`"), count, must_move: false, is_stored });
        }
        items.retain(|item| item.count > 0);
        Inventory(items)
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

    /// Call this after the drain of a stop. The error names what the nodes that go on will lack.
    pub(in crate::broker) async fn check_stop(&self) -> Result<(), String> {
        let Inventory(items) = self.inventory().await;
        let unstored = items.iter().filter(|item| !item.is_stored);
        let names: Vec<String> = unstored.map(|item| format!("{}: {}", item.name, item.count)).collect();
        if names.is_empty() || !has_running_peer(&self.cluster).await {
            return Ok(());
        }
        let remedy = match self.has_durable_store() {
            true => "keep `node.data_dir`, and start this node again",
            false => "it was only in memory, so run `brokerctl node drain` before the next stop",
        };
        Err(format!("this node has stopped with data that no other node can serve ({}): {remedy}", names.join(", ")))
    }
}
