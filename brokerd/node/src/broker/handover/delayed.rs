//! The delayed messages of a draining node. If the answer to a page is lost, both nodes keep that page.

use std::sync::Arc;

use brokerd_base::boxed;
use store::legacy::Form;
use store::{Delayed, decode_delayed_file, encode_delayed_file};

use super::{Answer, Handover, Item};

impl Handover {
    /// One node gets all messages if it can, so that they keep their order.
    pub(in crate::broker) async fn give_delayed(self: Arc<Self>, successors: Vec<String>) {
        // A task of its own, which finishes its page even if the drain is aborted meanwhile.
        let giving = tokio::spawn(boxed(async move {
            for node in &successors {
                self.workers.hand_over_delayed(|rows| Box::pin(self.send_delayed(node, rows))).await;
            }
        }));
        let _ = giving.await; // a panic was reported where it happened
    }

    async fn send_delayed(&self, node: &str, rows: Vec<Delayed>) -> bool {
        self.cluster.as_ref().is_some_and(brokerd_cluster::Cluster::is_draining)
            && self.send(node, Item::Delayed(encode_delayed_file(&rows, Form::Typed).into())).await == Answer::Taken
    }

    pub(super) async fn receive_delayed(&self, bytes: &[u8], clock_offset: i64) -> Option<Answer> {
        if self.cluster.as_ref().is_some_and(brokerd_cluster::Cluster::is_draining) {
            return None;
        }
        let mut rows = decode_delayed_file(bytes)?;
        for row in &mut rows {
            row.due = row.due.saturating_add_signed(clock_offset);
            row.expires_at = row.expires_at.map(|at| at.saturating_add_signed(clock_offset));
        }
        let is_taken = self.workers.take_over_delayed(rows).await && (!self.has_store || self.workers.commit().await);
        is_taken.then_some(Answer::Taken)
    }
}
