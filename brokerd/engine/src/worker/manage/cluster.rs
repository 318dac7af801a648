//! Implements the traits through which the cluster and the listeners call the workers.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use brokerd_base::registry::{
    Boxed, Deletion, Epoch, Fetch, Fetched, Holder, LastWill, LocalSessions, Loss, Owned, OwnedPage, RelayResult,
    Relayed, WillPage, exclusive_filter,
};
use brokerd_base::router::NodeTag;
use mqtt::message::SharedMessage;
use tokio::sync::oneshot;

use crate::listener::{Clients, Connected, HandshakePermit};
use crate::transport::StdSocket;
use crate::worker::mailbox::command::{Command, Task};
use crate::worker::mailbox::new_connections::AcceptedSocket;
use crate::worker::mailbox::{Mail, Mailbox};
use crate::worker::parts::takeover::claims::ownership_of;
use crate::worker::shard::{Shard, gaps, wills};
use crate::worker::workers::{Cursor, POLL_INTERVAL, Workers};

impl Clients for Workers {
    fn run(&self, accepting: Boxed<'static, ()>) {
        self.next_mailbox().spawn(Task::Listen(accepting));
    }

    fn accept(&self, socket: StdSocket, connected: Connected, permit: Option<HandshakePermit>) {
        self.next_mailbox().spawn(Task::Handshake(AcceptedSocket { socket, connected, permit }));
    }

    fn send_cut_off_away(&self) -> Boxed<'_, ()> {
        Box::pin(async { drop(self.call_each(Shard::close_stopped_listeners).await) })
    }

    fn close_revoked(&self) -> Boxed<'_, u64> {
        Box::pin(self.close_connections_paged(Shard::close_revoked_page))
    }
}

impl LocalSessions for Workers {
    fn answer_about_queue(&self, request: proto::peer::QueueRequest) -> Boxed<'_, Option<proto::peer::QueueAnswer>> {
        Box::pin(self.answer_queue_request(request))
    }

    fn superseded(&self, client_id: &Arc<str>, loss: Loss) -> Boxed<'_, ()> {
        if exclusive_filter(client_id).is_some() {
            if let Some(loser) = self.exclusives.supersede(client_id, loss.epoch) {
                let mailbox = self.mailboxes.get(self.worker_of(&loser));
                mailbox.send(Command::ExclusiveSuperseded { client_id: loser, key: client_id.clone() });
            }
            return Box::pin(std::future::ready(()));
        }
        let (done, is_done) = oneshot::channel();
        self.mailboxes.get(self.worker_of(client_id)).post(Mail::Superseded(client_id.clone(), loss, done));
        if loss.is_awaited || self.is_store_shared.load(Ordering::Relaxed) {
            Box::pin(async { drop(is_done.await) }) // a worker that has ended has disconnected its clients
        } else {
            Box::pin(std::future::ready(()))
        }
    }

    fn relayed(&self, relayed: Relayed) -> Boxed<'_, RelayResult> {
        Box::pin(self.take_relayed(relayed))
    }

    fn rematched(&self, messages: Vec<SharedMessage>) -> Boxed<'_, bool> {
        Box::pin(self.rematch_all(messages))
    }

    /// Afterwards, all routed messages are in the queues to workers and peers.
    fn end_turns(&self) -> Boxed<'_, ()> {
        Box::pin(async { drop(self.call_all(Shard::flush).await) })
    }

    fn has_stored_backlog(&self, node: &str, and_log: bool) -> Boxed<'_, bool> {
        let node = NodeTag::of_name(node);
        Box::pin(async move {
            for worker in self.worker_ids() {
                let check = move |shard: &mut Shard| {
                    let is_pending = if and_log { gaps::needs_log(shard, node) } else { shard.is_fanning_out() };
                    (!is_pending).then(|| shard.when_committed())
                };
                let Some(Some(committed)) = self.call(worker, check).await else { return false };
                if committed.await != Ok(true) {
                    return false;
                }
            }
            true
        })
    }

    fn is_connected(&self, client_id: &Arc<str>) -> Boxed<'_, bool> {
        let worker = self.worker_of(client_id);
        let client_id = client_id.clone();
        let check =
            move |shard: &mut Shard| shard.sessions().by_id(&client_id).is_some_and(|entry| entry.conn.is_some());
        Box::pin(async move { self.call(worker, check).await == Some(true) })
    }

    fn may_have(&self, client_id: &Arc<str>) -> Boxed<'_, bool> {
        let (worker, client_id) = (self.worker_of(client_id), client_id.clone());
        let knows = move |shard: &mut Shard| {
            shard.sessions().find(&client_id).is_some() || shard.takeovers().pending_claims().has(&client_id)
        };
        Box::pin(async move { self.call(worker, knows).await == Some(true) })
    }

    fn let_go(&self, client_id: &Arc<str>, epoch: Epoch) -> Boxed<'_, ()> {
        // A silent node may have used up the caller's time. The session's timer must then not repeat its last jobs.
        let moved = client_id.clone();
        let confirm = move |shard: &mut Shard| shard.takeovers_mut().confirm_last_page(&moved, epoch);
        drop(self.call_paced(self.worker_of(client_id), confirm));
        Box::pin(self.await_departure(client_id.clone(), epoch))
    }

    fn settle_outboxes(&self) -> Boxed<'_, ()> {
        Box::pin(self.await_outboxes())
    }

    fn delete(&self, client_id: &Arc<str>, epoch: Epoch) -> Boxed<'_, Option<Deletion>> {
        Box::pin(self.delete_moved(client_id.clone(), epoch))
    }

    fn wills(&self, cursor: u64, limit: usize) -> Boxed<'_, WillPage> {
        Box::pin(self.wills_page(cursor, limit))
    }

    fn send_will(&self, last: LastWill) -> Boxed<'_, ()> {
        Box::pin(self.send_held_will(last))
    }

    fn fetched(&self, fetch: Fetch) -> Boxed<'_, Fetched> {
        Box::pin(self.fetch_page(fetch))
    }

    fn taken(&self, owned: Owned, session_expiry: u32, from: String) -> Boxed<'_, bool> {
        Box::pin(self.take_offered(owned, session_expiry, from))
    }

    fn owned(&self, cursor: u64, limit: usize) -> Boxed<'_, OwnedPage> {
        Box::pin(self.owned_ids_page(cursor, limit))
    }

    fn owned_one(&self, client_id: &Arc<str>) -> Boxed<'_, Option<(Epoch, Holder)>> {
        let client_id = client_id.clone();
        Box::pin(async move {
            match exclusive_filter(&client_id) {
                Some(_) => self.exclusives.owner(&client_id),
                None => {
                    let owned = self.with_entry(&client_id, |entry, _| ownership_of(entry)).await?;
                    Some((owned.epoch, owned.holder))
                }
            }
        })
    }

    fn exclusive_holder(&self, key: &Arc<str>) -> Boxed<'_, Option<Holder>> {
        let key = key.clone();
        Box::pin(async move {
            // The cluster starts before the workers, which answer only after they have restored their sessions.
            self.sessions_restored.get_or_init(async || drop(self.call_each(|_| ()).await)).await;
            self.exclusives.holder(&key)
        })
    }

    fn repeated(&self, message: &mqtt::Message) {
        wills::redeliver_to_recovered(&self.mailboxes, &Arc::new(message.clone()));
    }
    fn owned_among(&self, ids: Vec<Arc<str>>) -> Boxed<'_, Vec<Owned>> {
        Box::pin(self.find_owned(ids))
    }
    fn batches(&self) -> Option<&dyn brokerd_base::registry::batch::Sessions> {
        Some(self)
    }
    fn has_later(&self, client_id: &Arc<str>, epoch: Epoch) -> Boxed<'_, Option<bool>> {
        let (worker, client_id) = (self.mailboxes.worker_of(client_id), client_id.clone());
        Box::pin(async move { self.call(worker, move |shard| shard.has_later_session(&client_id, epoch)).await? })
    }
    fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }
    fn is_awaited(&self, client_id: &Arc<str>) -> Boxed<'_, bool> {
        if exclusive_filter(client_id).is_some() {
            // A grant may be on its way to the worker.
            return Box::pin(std::future::ready(self.exclusives.has_request(client_id)));
        }
        let (worker, client_id) = (self.mailboxes.worker_of(client_id), client_id.clone());
        let ask = self.call(worker, move |shard| shard.takeovers().pending_claims().has(&client_id));
        Box::pin(async { ask.await.unwrap_or(false) }) // a worker that has ended has no clients
    }
}

impl Workers {
    pub(crate) fn next_mailbox(&self) -> &Mailbox {
        let turn = self.next_worker.fetch_add(1, Ordering::Relaxed);
        self.mailboxes.get(u16::try_from(turn % self.mailboxes.iter().len()).unwrap_or(0))
    }

    pub(crate) async fn wills_page(&self, cursor: u64, limit: usize) -> WillPage {
        let Cursor { worker, place } = Cursor::from_number(cursor);
        if usize::from(worker) >= self.mailboxes.iter().len() {
            return (Vec::new(), None);
        }
        let question = move |shard: &mut Shard| shard.wills_to_replicate(place, limit);
        let (wills, next) = self.call(worker, question).await.unwrap_or_default();
        let next = next.map_or((u64::from(worker) + 1) << 32, |place| u64::from(worker) << 32 | u64::from(place));
        (wills, Some(next))
    }

    pub(crate) async fn send_held_will(&self, last: LastWill) {
        let (worker, (done, is_done)) =
            (self.worker_of(last.event_of().unwrap_or(&last.client_id)), oneshot::channel());
        self.mailboxes.get(worker).send(Command::SendHeldWill(last, done));
        let _ = is_done.await; // the sender is dropped when the will is delivered, or when the worker ends
    }

    /// Completes when the messages that are now in the outboxes are settled. Messages for a single group do not count,
    /// because they may wait for the move that called this method.
    pub(crate) async fn await_outboxes(&self) {
        let last_if_open = |shard: &mut Shard| {
            let (worker, outbox) = (shard.worker(), shard.outbox_mut());
            let last = outbox.last_number();
            outbox.has_open_broadcast_row(last).then_some((worker, last))
        };
        for (worker, last) in self.call_all(last_if_open).await.into_iter().flatten() {
            let has_open = move |shard: &mut Shard| shard.outbox_mut().has_open_broadcast_row(last);
            while self.call(worker, has_open).await == Some(true) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }

    pub(crate) async fn await_departure(&self, client_id: Arc<str>, epoch: Epoch) {
        self.call_each(Shard::flush).await;
        let worker = self.mailboxes.worker_of(&client_id);
        let mut last = None;
        loop {
            let client_id = client_id.clone();
            let look = move |shard: &mut Shard| {
                let is_gone = shard.try_finish_departure(&client_id, epoch, &mut last);
                (is_gone, last)
            };
            match self.call(worker, look).await {
                Some((false, known)) => last = known,
                Some((true, _)) | None => return,
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
