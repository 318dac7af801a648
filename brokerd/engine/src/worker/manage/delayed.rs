//! Moves delayed messages from a departing node to another one.

use brokerd_base::registry::{Boxed, LocalSessions};
use store::Delayed;

use crate::worker::shard::delayed;
use crate::worker::workers::Workers;

impl Workers {
    /// Gives all delayed messages to `send`, page by page, until it returns false. Run this to its end: no timer sees the page
    /// that is on its way.
    pub async fn hand_over_delayed<'a>(&self, send: impl Fn(Vec<Delayed>) -> Boxed<'a, bool>) {
        for worker in self.worker_ids() {
            while let Some((page, rows)) = self.call(worker, delayed::begin_handover).await
                && !page.is_empty()
            {
                let is_taken = send(rows).await;
                self.call(worker, move |shard| delayed::finish_handover(shard, page, is_taken)).await;
                if !is_taken {
                    return;
                }
            }
        }
    }

    /// Returns whether the workers have the messages. The caller must commit them.
    pub async fn take_over_delayed(&self, rows: Vec<Delayed>) -> bool {
        super::export::count_unrecorded_move(self);
        let results = self.call_sharded(rows, |row| &row.client_id, delayed::take_over).await;
        !results.contains(&false) && !self.is_stopping()
    }
}
