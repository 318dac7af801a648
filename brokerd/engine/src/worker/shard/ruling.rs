//! The rules that a worker runs, and the steps that they have taken for a client in this turn.

use std::sync::Arc;

use brokerd_base::rulebook::Active;
use mqtt::Time;

use crate::worker::sessions::table::SessionHandle;

/// Well below the steps of a rule, so that two expensive messages never share a turn.
const STEPS_OF_TURN: usize = rules::MAX_STEPS / 4;

#[derive(Default)]
pub(crate) struct Ruling {
    pub(crate) active: Option<Arc<Active>>,
    /// Whether events of clients are published. That goes on after the last event rule is removed, because other nodes hold
    /// the last events of the connected clients.
    pub(crate) has_events: bool,
    /// Whether a clean start is closing the earlier connection of its client.
    pub(crate) is_discarding: bool,
    /// The last client with its turn, and its steps. A worker handles the packets of one read in a row.
    spent: Option<((Option<SessionHandle>, Time), usize)>,
}

impl Ruling {
    pub(crate) fn follow(&mut self, active: Option<Arc<Active>>, has_presence: bool) {
        self.has_events |= has_presence || active.as_ref().is_some_and(|active| active.has_events());
        self.active = active;
    }

    /// Returns whether the other packets of this client must wait for the next turn. `None` stands for all senders
    /// without a connection.
    pub(crate) fn charge(&mut self, client: (Option<SessionHandle>, Time), steps: usize) -> bool {
        let steps = steps + self.spent.filter(|(last, _)| *last == client).map_or(0, |(_, steps)| steps);
        self.spent = (steps < STEPS_OF_TURN).then_some((client, steps));
        self.spent.is_none()
    }
}
