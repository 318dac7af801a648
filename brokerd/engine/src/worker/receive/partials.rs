//! Accounts for incomplete packets. If they take too much memory, the connection with the oldest one is closed.

use std::sync::Arc;

use brokerd_base::metrics::Metric;
use mqtt::ReasonCode;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::worker::sessions::partials::{Holder, Partials, Ticket};
use crate::worker::shard::Shard;

/// Memory charged for a connection before CONNECT, even if it sends nothing.
const SILENT: usize = 4096;

/// The memory of a connection before CONNECT. Released when dropped.
pub(crate) struct PreConnectMemory {
    partials: Arc<Mutex<Partials>>,
    sent_away: Arc<Notify>,
    ticket: Option<Ticket>,
}

impl PreConnectMemory {
    pub(crate) fn of(shard: &mut Shard) -> Self {
        let mut this = Self { partials: shard.intake.partials.clone(), sent_away: Arc::default(), ticket: None };
        this.hold(0);
        shard.close_oldest_partials();
        this
    }

    pub(crate) fn sent_away(&self) -> Arc<Notify> {
        self.sent_away.clone()
    }

    pub(crate) fn hold(&mut self, bytes: usize) {
        let holder = Holder::PreConnect(self.sent_away.clone());
        self.ticket = Some(self.partials.lock().hold(self.ticket, &holder, SILENT + bytes));
    }
}

impl Drop for PreConnectMemory {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            self.partials.lock().release(ticket);
        }
    }
}

impl Shard {
    /// Updates the memory of a connection's incomplete packet. `is_another` means that this packet is a new one.
    pub(crate) fn note_partial(&mut self, slot: u32, is_another: bool) {
        let Some(entry) = self.sessions.at_mut(slot) else {
            return;
        };
        let holder = Holder::Session(entry.handle(slot));
        let Some(conn) = &mut entry.conn else { return };
        let Some(partial) = &mut conn.partial else { return };
        let bytes = partial.bytes.capacity();
        if is_another {
            partial.seen = 0;
        }
        if (is_another || bytes == 0)
            && let Some(ticket) = partial.ticket.take()
        {
            self.intake.partials.lock().release(ticket);
        }
        if bytes == 0 {
            conn.partial = None;
            return;
        }
        partial.ticket = Some(self.intake.partials.lock().hold(partial.ticket, &holder, bytes));
        self.close_oldest_partials();
    }

    /// Closes connections with the oldest incomplete packets until the rest is within the limit.
    pub(crate) fn close_oldest_partials(&mut self) {
        loop {
            let excess = self.intake.partials.lock().excess();
            let Some(holder) = excess else { return };
            self.counters.inc(Metric::PartialDropped);
            match holder {
                Holder::Session(session) => {
                    if self.sessions.get(session).is_some() {
                        self.begin_turn();
                        let most = self.shared.settings.max_partial_bytes;
                        let why = "incomplete packets have reached `mqtt.max_partial_bytes`";
                        self.log_closed_client(
                            session.slot,
                            &format_args!("{why}, {most}, and this client's began first"),
                        );
                        self.say_and_drop(session.slot, ReasonCode::QuotaExceeded);
                    }
                }
                Holder::PreConnect(sent_away) => sent_away.notify_one(),
            }
        }
    }
}
