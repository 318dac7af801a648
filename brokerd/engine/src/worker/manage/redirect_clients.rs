//! Disconnects a number of clients, so that they connect to other nodes. MQTT 5 clients learn where to go. Their
//! sessions stay here.

use std::sync::Arc;

use brokerd_base::metrics::Metric;
use mqtt::session::Closing;
use mqtt::{ReasonCode, Version, codec};

use crate::worker::shard::Shard;
use crate::worker::shard::workers::Workers;

/// Sessions visited per turn, which takes about a millisecond.
const SCAN_LIMIT: usize = 64 * 1024;

/// What the DISCONNECT for MQTT 5 clients contains. MQTT 3 clients are just closed.
#[derive(Clone, Debug)]
pub struct Redirect {
    /// 0x9C for a temporary move, 0x9D for a permanent one.
    pub reason: ReasonCode,
    /// Server References, distributed among the clients. May be empty.
    pub references: Vec<String>,
}

#[derive(Clone, Debug, Default)]
pub struct Places(Vec<u32>);

impl Workers {
    /// Disconnects up to `at_most` clients, evenly from all workers. Continues after those of the last call. Returns
    /// their number. Fewer than requested does not mean that none is left: see [`Workers::count`].
    pub async fn send_away(&self, places: &mut Places, at_most: usize, to: &Arc<Redirect>) -> usize {
        let workers = self.boxes.iter().len();
        places.0.resize(workers, 0);
        let mut sent = 0;
        for (number, place) in places.0.iter_mut().enumerate() {
            let share = (at_most - sent).div_ceil(workers - number);
            let (from, to) = (*place, to.clone());
            let worker = u16::try_from(number).unwrap_or(0);
            let answer = self.ask(worker, move |shard| shard.send_away(from, share, &to)).await;
            let (gone, next) = answer.unwrap_or_default(); // a worker that has ended has no clients
            sent += gone;
            *place = next;
        }
        sent
    }
}

impl Shard {
    /// Returns how many clients were disconnected, and the slot to continue from.
    fn send_away(&mut self, from: u32, at_most: usize, to: &Redirect) -> (usize, u32) {
        if at_most == 0 {
            return (0, from);
        }
        self.begin_turn();
        let (mut slots, mut looked, mut next) = (Vec::new(), 0, 0);
        for at in from..self.sessions.places() {
            if slots.len() == at_most || looked == SCAN_LIMIT {
                next = at;
                break;
            }
            looked += 1;
            if self.sessions.at(at).is_some_and(|entry| entry.conn.is_some()) {
                slots.push(at);
            }
        }
        for slot in &slots {
            self.redirect_client(*slot, to);
        }
        (slots.len(), next)
    }

    /// Keeps the will, because a server's DISCONNECT does not delete it (MQTT 5, 3.1.2.5). Without a delay, the will is
    /// published now. Otherwise it waits for the client to reconnect to any node.
    fn redirect_client(&mut self, slot: u32, to: &Redirect) {
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        let Some(conn) = &mut entry.conn else { return };
        conn.drop_held();
        if entry.session.version() == Version::V5 && !conn.is_unanswered() {
            let reference = to.references.get(slot as usize % to.references.len().max(1)).map(String::as_str);
            self.counters.inc(Metric::DisconnectSent);
            self.counters.inc(Metric::PacketsSent);
            self.step(slot, |session, _, _, out| {
                let limit = session.connection().map(|connection| connection.maximum_packet_size);
                codec::redirect(&mut out.wire, to.reason, reference, limit);
            });
        }
        self.counters.inc(Metric::ClientSentAway);
        self.close(slot, Closing::Redirected);
    }
}
