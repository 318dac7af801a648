//! Collects messages for a session that has moved here, but that reached its previous node. Then that node deletes the
//! session.

use brokerd_base::metrics::Counter;
use brokerd_base::registry::Fetch;
use tokio::time::{Instant, sleep};

use crate::worker::parts::takeover::TransferResult;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::transfer::catch_up;
use crate::worker::transfer::fetch::{BUSY_RETRY_DELAY, SessionFetcher};
use crate::worker::transfer::serve::flush_store;

impl SessionFetcher {
    /// Collects messages that reached the previous node before all nodes knew the new route. Returns false if that node
    /// did not answer. It then keeps the messages until it is asked again.
    pub(crate) async fn collect_late(
        &self,
        node: &str,
        session: SessionHandle,
        (version, mut after): (u64, u64),
        until: Instant,
    ) -> bool {
        let unreachable = self.shard.borrow().shared().forward.unreachable(version);
        let cluster = self.shard.borrow().shared().cluster.clone();
        // Newer messages are in the queue already. They can be sorted only before the client gets them.
        let rest = async {
            loop {
                match self.deliver_remaining_messages(node, session, &mut after, true, until).await {
                    Err(TransferResult::Unfinished) if Instant::now() < until && cluster.hears(node) => {
                        sleep(BUSY_RETRY_DELAY).await
                    }
                    result => break result,
                }
            }
        };
        let result = tokio::select! {
            biased;
            result = rest => result,
            never = catch_up::read_logs_early(&self.shard, session) => never,
        };
        catch_up::begin_catch_up(&self.shard, session, unreachable).await;
        let mut shard = self.shard.borrow_mut();
        shard.counters().add(Counter::TakeoverFailed, u64::from(result.is_err()));
        if result == Err(TransferResult::Unfinished) {
            tracing::warn!(
                client = &*self.client_id,
                node,
                "the previous node did not transfer the latest changes of a session yet: asking again"
            );
            shard.expect_late_messages(&self.client_id, node.into(), after);
        }
        shard.finish_late_messages(session);
        shard.complete_transfer(session);
        result.is_ok()
    }

    /// Asks the previous node again. False if it does not answer. `after` becomes the number of the last message.
    pub(crate) async fn retry_late(&self, node: &str, session: SessionHandle, after: &mut u64, until: Instant) -> bool {
        match self.deliver_remaining_messages(node, session, after, true, until).await {
            Ok(()) => {
                self.shard.borrow_mut().sort_loaded_queue(&self.client_id);
                self.release_source(node, None).await;
            }
            Err(outcome) => return outcome == TransferResult::NotFound, // that node no longer has the session
        }
        true
    }

    /// Delivers the messages of `node` after number `after`, and advances `after`. See [`Fetch::is_drained`].
    pub(crate) async fn deliver_remaining_messages(
        &self,
        node: &str,
        session: SessionHandle,
        after: &mut u64,
        is_drained: bool,
        until: Instant,
    ) -> Result<(), TransferResult> {
        let mut next = Fetch { is_drained, ..self.new_fetch(*after) };
        let mut piece = Vec::new();
        loop {
            let page = self.fetch_page(node, next.clone(), until).await?;
            next.is_drained = false;
            // The previous node must keep these messages. It gives the jobs among them to their groups.
            if !page.messages.is_empty() && self.shard.borrow().sessions().get(session).is_none() {
                return Err(TransferResult::NotFound);
            }
            let is_last = page.is_last;
            (next.after, next.offset) =
                self.shard.borrow_mut().deliver_late_messages(session, page, &mut piece, next.after);
            *after = next.after;
            if is_last {
                return Ok(());
            }
        }
    }

    /// Lets the previous node delete the session, once everything is stored here.
    pub(crate) async fn release_source(&self, node: &str, incoming: Option<store::Coming>) {
        if let Some(store) = &self.store
            && let Err(error) = flush_store(&self.shard, store).await
        {
            return tracing::warn!(%error, client = &*self.client_id, "a transferred session is not stored yet");
        }
        drop(incoming); // before the previous node deletes the session
        let cluster = self.shard.borrow().shared().cluster.clone();
        let (node, client_id, epoch) = (node.to_owned(), self.client_id.clone(), self.epoch);
        // The client does not wait for this.
        drop(tokio::task::spawn_local(async move { cluster.collect(node, client_id, epoch).await }));
    }
}
