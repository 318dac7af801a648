//! Traces the routing and delivery of messages, and the packets that leave.

use brokerd_base::router::{Matches, PeerSet, Target};
use brokerd_base::trace;
use brokerd_base::trace::{About, Fields};
use mqtt::message::SharedMessage;
use mqtt::session::Tally;

use crate::worker::parts::tracer::{Position, Shown};
use crate::worker::shard::Shard;

const NAMED: usize = 10;

/// The state before a delivery, to see its result.
pub(crate) struct Before {
    tally: Tally,
    queued: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Sent,
    Queued,
    /// The reason, named like the metrics of `delivery.dropped`.
    Dropped(&'static str),
}

#[derive(Default)]
pub(crate) struct Fates {
    sent: u64,
    queued: u64,
    dropped: u64,
    names: Vec<String>,
    filters: Vec<String>,
}

impl Fates {
    pub(crate) fn add(&mut self, client_id: &str, fate: Fate) {
        *match fate {
            Fate::Sent => &mut self.sent,
            Fate::Queued => &mut self.queued,
            Fate::Dropped(_) => &mut self.dropped,
        } += 1;
        if self.names.len() < NAMED {
            self.names.push(client_id.to_owned());
        }
    }

    pub(crate) fn matched(&mut self, filter: &str) {
        if self.filters.len() < NAMED && !self.filters.iter().any(|known| known == filter) {
            self.filters.push(filter.to_owned());
        }
    }

    pub(crate) fn describe(&self, fields: &mut Fields) {
        let more = self.sent + self.queued + self.dropped - self.names.len() as u64;
        let more = if more == 0 { String::new() } else { format!(" and {more} more") };
        fields.text("to", self.names.join(", ") + &more);
        fields.text_if("filters", Some(&*self.filters.join(", ")).filter(|filters| !filters.is_empty()));
        for (name, count) in [("sent", self.sent), ("queued", self.queued), ("dropped", self.dropped)] {
            fields.number_if(name, Some(count).filter(|count| *count > 0));
        }
    }
}

impl Shard {
    /// Traces the routing of a message. From here on, traces of its publisher or topic also follow its deliveries.
    #[cold]
    pub(crate) fn trace_routed(&self, message: &SharedMessage, from: Option<u32>, matches: &Matches, peers: PeerSet) {
        let client = from.map_or_else(About::default, |slot| self.about(slot));
        let about = About { topic: Some(message.topic()), ..client };
        if !self.watching.traces.concern(&about) {
            return;
        }
        self.watching.traces.follow(&about, message.id);
        let members = |is_here: bool| {
            let is_there = move |target: &Target| matches!(target, Target::Here(_)) == is_here;
            matches.shared.iter().filter(move |chosen| is_there(&chosen.target)).count()
        };
        let here = matches.local.len() + members(true);
        let is_nobodys = here == 0 && members(false) == 0 && peers.is_empty();
        self.watching.traces.tell(&about, if is_nobodys { "dropped" } else { "routed" }, |fields| {
            fields.text("topic", message.topic());
            fields.number("qos", message.qos as u8);
            fields.flag("retain", message.retain);
            fields.number("size", message.payload().len() as u64);
            if is_nobodys {
                return fields.text("reason", "no_subscribers");
            }
            fields.number("subscriptions", here as u64);
            let nodes = self.shared.forward.names(peers).join(", ");
            fields.text_if("nodes", Some(&*nodes).filter(|nodes| !nodes.is_empty()));
        });
    }

    #[cold]
    pub(crate) fn before(&self, slot: u32) -> Before {
        let queued = self.sessions.at(slot).map_or(0, |entry| entry.session.depths().2);
        Before { tally: self.out.tally, queued }
    }

    #[cold]
    pub(crate) fn trace_member(&self, slot: u32, before: &Before, message: &SharedMessage, group: &str) {
        let (fate, mut fates) = (self.fate(slot, before, message), Fates::default());
        if let Some(entry) = self.sessions.at(slot) {
            fates.add(entry.session.client_id(), fate);
        }
        self.tell_fates(message, &fates, Some(group));
    }

    pub(crate) fn tell_fates(&self, message: &SharedMessage, fates: &Fates, group: Option<&str>) {
        let about = About { topic: Some(message.topic()), message: message.id, ..About::default() };
        self.watching.traces.tell(&about, "delivered", |fields| {
            fields.text("topic", message.topic());
            fields.text_if("group", group);
            fates.describe(fields);
        });
    }

    /// What happened to a message. Also tells the session's traces unless the message was sent, which they see in the
    /// packet.
    pub(crate) fn fate(&self, slot: u32, before: &Before, message: &SharedMessage) -> Fate {
        let (was, is) = (&before.tally, &self.out.tally);
        let queued = self.sessions.at(slot).map_or(0, |entry| entry.session.depths().2);
        let dropped = [
            ("queue_full", is.queue_full > was.queue_full),
            ("qos0_msg", is.qos0_away > was.qos0_away),
            ("too_large", is.too_large > was.too_large),
            ("control_character", is.control_character > was.control_character),
            ("expired", is.expired > was.expired),
        ];
        let reason = dropped.iter().find(|(_, is_so)| *is_so).map(|(reason, _)| *reason);
        let fate = match reason {
            _ if is.all_published() > was.all_published() => Fate::Sent,
            _ if queued > before.queued => Fate::Queued,
            Some(reason) => Fate::Dropped(reason),
            None => Fate::Dropped("no_local"), // or a duplicate
        };
        let event = match fate {
            Fate::Sent => return fate,
            Fate::Queued => "queued",
            Fate::Dropped(_) => "dropped",
        };
        self.watching.traces.tell(&self.about(slot), event, |fields| {
            fields.text("topic", message.topic());
            fields.number("size", message.payload().len() as u64);
            fields.text_if("reason", reason.or(if fate == Fate::Queued { None } else { Some("no_local") }));
            fields.number("waiting", queued as u64);
        });
        fate
    }

    /// Traces a buffer that was refilled after it had been empty.
    #[cold]
    pub(crate) fn show_refilled(&mut self, slot: u32) {
        self.watching.shown.places.remove(&slot);
        self.show(slot);
    }

    /// Traces the last output of a connection, and forgets its position for the next one.
    #[cold]
    pub(crate) fn show_last(&mut self, slot: u32) {
        self.show(slot);
        self.watching.shown.places.remove(&slot);
    }

    /// Traces the part of a connection's write buffer that was not traced yet. Returns whether the connection is
    /// traced.
    #[cold]
    pub(crate) fn show(&mut self, slot: u32) -> bool {
        let round = self.watching.traces.round();
        if self.watching.shown.round != round {
            self.watching.shown = Shown { round, ..Shown::default() };
        }
        let about = self.about(slot);
        let Some(entry) = self.sessions.at(slot).filter(|_| self.watching.traces.concern(&about)) else {
            return false;
        };
        let Some(conn) = &entry.conn else { return false };
        let known = self.watching.shown.places.get(&slot).filter(|place| place.session == entry.handle(slot));
        let (length, free) = (conn.wire.len(), conn.free());
        // Skip the rest of a packet that was partly sent before the trace began.
        let from = known.map_or(if conn.is_blocked { free } else { 0 }, |place| place.shown).min(free);
        let apart = conn.large.as_ref().and_then(|large| Some((large.at.checked_sub(from)?, large.message.payload())));
        trace::sent(entry.session.version(), &conn.wire[from..free], apart, |packet| {
            let named = |alias| entry.session.connection()?.topic_behind(alias);
            self.watching.traces.tell(&about, "sent", |fields| packet.describe(fields, named));
        });
        let place = Position { session: entry.handle(slot), shown: free, length };
        self.watching.shown.places.insert(slot, place);
        true
    }

    /// Adjusts the traced position after a write.
    #[cold]
    pub(crate) fn note_shown(&mut self, slot: u32) {
        let conn = self.sessions.at(slot).and_then(|entry| entry.conn.as_ref());
        let left = conn.map_or((0, false), |conn| (conn.wire.len(), conn.is_blocked));
        if let Some(place) = self.watching.shown.places.get_mut(&slot) {
            place.shown = place.shown.saturating_sub(place.length.saturating_sub(left.0));
            place.length = left.0;
            if place.shown == 0 && !left.1 {
                self.watching.shown.places.remove(&slot);
            }
        }
    }
}
