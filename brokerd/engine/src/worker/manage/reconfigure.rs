//! Gives the workers the settings of a reloaded configuration, and applies changed listeners to connected clients.

use std::sync::Arc;

use brokerd_config::Config;
use mqtt::ReasonCode;

use crate::worker::shard::rewrite::{Automatic, Rewrite};
use crate::worker::shard::settings::settings;
use crate::worker::shard::workers::Workers;
use crate::worker::shard::{Shard, Shared};

/// Sessions checked per turn.
const PAGE: usize = 10_000;
/// Connections closed per turn, because other clients wait meanwhile.
const CLOSED: u64 = 100;

impl Workers {
    /// Makes all workers use the limits and rewrite rules of `config`, and the current access rules. Keys that need a
    /// restart must have their running values.
    pub async fn reconfigure(&self, config: &Config) {
        let Some(old) = self.ask(0, |shard| shard.shared.clone()).await else { return }; // the node is stopping
        let settings = settings(config, self.queue_troubles.clone());
        let rewrite = Rewrite::new(&config.rewrite, settings.decode);
        let automatic = config.auto_subscribe.iter().map(Automatic::new).collect();
        let new = Arc::new(Shared { settings, rewrite, automatic, ..Shared::clone(&old) });
        let mut former = Vec::new();
        for worker in self.numbers() {
            let new = new.clone();
            let exchange = move |shard: &mut Shard| {
                shard.reconfigure(new);
                shard.exchange_rules()
            };
            former.push(self.ask(worker, exchange).await);
        }
        // Freeing the rules of a million users takes a while, so a separate thread does it.
        drop(brokerd_base::blocking(move || drop(former)));
    }

    /// Gives connected clients the current limits of their listeners. Disconnects anonymous clients that need a login
    /// now, and returns their number.
    pub async fn follow_listeners(&self) -> u64 {
        let mut closed = 0;
        for worker in self.numbers() {
            let mut place = Some(0);
            while let Some(from) = place {
                let Ok((next, more)) = self.ask_a_piece(worker, move |shard| shard.follow_listeners(from)).await else {
                    break; // the node is stopping
                };
                (place, closed) = (next, closed + more);
            }
        }
        closed
    }
}

impl Shard {
    fn reconfigure(&mut self, new: Arc<Shared>) {
        self.begin_turn();
        let old = std::mem::replace(&mut self.shared, new.clone());
        let slow_qos0 = self.limits.queue.slow_qos0; // off under memory pressure
        self.limits = new.settings.session.clone();
        self.limits.queue.slow_qos0 = slow_qos0;
        self.intake.partials.lock().most = new.settings.max_partial_bytes / new.boxes.iter().len();
        // The tags are places in the table, so they must change in the same step as the table.
        for client_id in old.settings.own_queues.client_ids().chain(new.settings.own_queues.client_ids()) {
            if let Some(slot) = self.sessions.find(client_id) {
                self.retag(slot);
            }
        }
    }

    fn retag(&mut self, slot: u32) {
        let (Some(entry), queues) = (self.sessions.at_mut(slot), &self.shared.settings.own_queues) else { return };
        entry.session.tag = queues.find(entry.session.client_id(), &entry.identity);
        if entry.own_queue() == 0 {
            return self.accept_again(slot);
        }
        if !queues.at(entry.own_queue()).queue.refuses(entry.session.depths().3) {
            self.accept_again(slot);
        }
        self.caught_up(slot); // no publisher waits for a client with its own queue
        self.follow_own_queue(slot);
    }

    fn follow_listeners(&mut self, place: u32) -> (Option<u32>, u64) {
        self.begin_turn();
        let (mut slots, mut closed) = (Vec::new(), 0);
        let next = self.sessions.walk(place, PAGE, |slot, _| slots.push(slot));
        for slot in slots {
            if closed >= CLOSED {
                return (Some(slot), closed);
            }
            let Some(entry) = self.sessions.at_mut(slot) else { continue };
            let Some(conn) = &mut entry.conn else { continue };
            conn.connected.follow_reload();
            if self.rules.needs_login(&entry.identity, conn.connected.allows_anonymous()) {
                self.say_and_drop(slot, ReasonCode::NotAuthorized);
                closed += 1;
            }
        }
        (next, closed)
    }
}
