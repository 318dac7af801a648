//! Disconnects a number of clients, so that they connect to other nodes. MQTT 5 clients get a Server Reference. Their
//! sessions stay here.

use std::sync::Arc;

use crate::worker::shard::operate::Redirect;
use crate::worker::workers::Workers;

#[derive(Clone, Debug, Default)]
pub struct RedirectCursor(Vec<u32>);

impl Workers {
    /// Disconnects up to `at_most` clients, evenly from all workers. Continues after those of the last call. Returns
    /// their number. Fewer than requested does not mean that none is left: see [`Workers::count`].
    pub async fn send_away(&self, places: &mut RedirectCursor, at_most: usize, to: &Arc<Redirect>) -> usize {
        let workers = self.mailboxes.iter().len();
        places.0.resize(workers, 0);
        let mut sent = 0;
        for (number, place) in places.0.iter_mut().enumerate() {
            let share = (at_most - sent).div_ceil(workers - number);
            let (from, to) = (*place, to.clone());
            let worker = u16::try_from(number).unwrap_or(0);
            let answer = self.call(worker, move |shard| shard.redirect_clients(from, share, &to)).await;
            let (gone, next) = answer.unwrap_or_default(); // a worker that has ended has no clients
            sent += gone;
            *place = next;
        }
        sent
    }
}
