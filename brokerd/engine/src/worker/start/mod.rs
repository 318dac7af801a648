//! Starts and stops the worker threads, and runs their main loop.

pub(super) mod rounds;
pub(super) mod sweep;
pub(super) mod timers;

use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use brokerd_access::auth::Access;
use brokerd_base::BackgroundThread;
use brokerd_base::alarms::Repeats;
use brokerd_base::metrics::{Counters, Metrics};
use brokerd_base::overload::Overload;
use brokerd_base::registry::{
    Boxed, Clock, Deletion, Elsewhere, Epoch, Fetch, Fetched, Holder, LastWill, Loss, Owned, OwnedPage, Owners,
    Reception, Relayed, WillPage, exclusive_filter,
};
use brokerd_base::retain::Retained;
use brokerd_base::router::{Forward, Index};
use brokerd_base::time::NodeClock;
use brokerd_config::Config;
use mqtt::message::SharedMessage;
use platform::simulation;
use store::Store;
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

use super::shard::{Shard, Shared};
use crate::listener::{Clients, Connected, Place};
use crate::transport::{SharedThread, Sockets, StdSocket};
use crate::worker::close::parting;
use crate::worker::connect::{attach, greet};
use crate::worker::journal::transactions::Transactions;
use crate::worker::shard::handle::Handle;
use crate::worker::shard::mailbox::{Mail, Mailbox};
use crate::worker::shard::new_connections::Accepted;
use crate::worker::shard::rewrite::{Automatic, Rewrite};
use crate::worker::shard::settings::settings;
use crate::worker::shard::workers::Workers;
use crate::worker::takeover::restore::Restored;
use crate::worker::takeover::{evacuate, relay, resume, serve, shared_store, unclaimed};

pub struct Parts {
    pub index: Arc<Index>,
    pub retained: Arc<Retained>,
    pub clock: Arc<Clock>,
    /// The node's own values under `$SYS`.
    pub system: Arc<Retained>,
    pub forward: Arc<dyn Forward>,
    pub elsewhere: Arc<dyn Elsewhere>,
    pub access: Access,
    /// Which work to skip under memory pressure.
    pub overload: Arc<Overload>,
    pub repeats: Arc<Repeats>,
    /// `None` if sessions live in memory only.
    pub store: Option<Arc<Store>>,
    pub metrics: Metrics,
    pub node: Arc<str>,
    /// Identifies this node and its generation in message ids.
    pub origin: u64,
    pub time: NodeClock,
    /// Cancelled when timers may run. In a cluster, the node first learns which sessions other nodes own.
    pub begins: CancellationToken,
}

impl Workers {
    pub async fn start(&self, config: &Config, parts: Parts, restored: Vec<Restored>) -> std::io::Result<()> {
        let settings = settings(config, self.queue_troubles.clone());
        self.rulebook.configure(config);
        if let Some(one_in) = NonZeroU64::new(config.otel.sample).filter(|_| config.otel.steps.is_some()) {
            self.traces.note_ways(one_in);
        }
        let is_store_shared = parts.store.as_ref().is_some_and(|store| store.caps().is_shared);
        self.is_store_shared.store(is_store_shared, Ordering::Relaxed);
        let are_many = self.workers() > 1;
        let transactions = parts.store.clone().filter(|_| are_many).map(|store| {
            let boxes = self.boxes.clone();
            Transactions::new(store, move |worker| boxes.of(worker).post(Mail::Joined))
        });
        let shared = Arc::new(Shared {
            handle_while_asleep: Shard::handle_while_asleep,
            boxes: self.boxes.clone(),
            index: parts.index,
            retained: parts.retained,
            system: parts.system,
            forward: parts.forward,
            elsewhere: parts.elsewhere,
            exclusives: self.exclusives.clone(),
            access: parts.access,
            overload: parts.overload,
            repeats: parts.repeats,
            store: parts.store,
            transactions,
            delayed: self.delayed.clone(),
            backlogs: Arc::default(),
            offline: Arc::default(),
            connected: self.connected.clone(),
            refusals: Arc::default(),
            traces: self.traces.clone(),
            rulebook: self.rulebook.clone(),
            rewrite: Rewrite::new(&config.rewrite, settings.decode),
            automatic: config.auto_subscribe.iter().map(Automatic::new).collect(),
            settings,
            time: parts.time,
            begins: parts.begins,
            background: Arc::new(BackgroundThread::start("workers")?),
            origin: parts.origin,
            node: parts.node,

            hybrid: parts.clock,
        });
        if let Some(store) = &shared.store {
            let boxes = self.boxes.clone();
            store.when_late(move || boxes.iter().for_each(|mailbox| mailbox.post(Mail::Late)));
        }
        let (mut restored, mut waits) = (restored.into_iter(), Vec::new());
        for worker in 0..self.boxes.iter().len() {
            let worker = u16::try_from(worker).map_err(std::io::Error::other)?;
            let (shared, counters) = (shared.clone(), parts.metrics.block());
            let restored = restored.next().unwrap_or_default();
            let (ready, is_ready) = oneshot::channel();
            waits.push(is_ready);
            if simulation::is_active() {
                start_task(worker, shared, counters, restored, ready)?;
                continue;
            }
            let thread = std::thread::Builder::new().name(format!("worker-{worker}")).spawn(move || {
                let begun = Sockets::new().and_then(|sockets| Ok((sockets.registry()?, sockets.waker()?, sockets)));
                match begun {
                    Ok(begun) => run(worker, &shared, counters, restored, begun, ready),
                    Err(error) => drop(ready.send(Err(error))), // the caller may be gone
                }
            })?;
            self.threads.lock().push(thread);
        }
        for is_ready in waits {
            is_ready.await.unwrap_or(Ok(()))?; // a worker that has ended has already reported its error
        }
        self.boxes.open();
        Ok(())
    }

    /// Disconnects all clients (MQTT 5: 0x8B), publishes their wills, and ends the threads. The second round makes each
    /// worker process what the others sent in the first, for stored sessions.
    pub async fn stop(&self) {
        self.is_stopping.store(true, Ordering::Release);
        for _ in 0..2 {
            let mut waits = Vec::new();
            for mailbox in self.boxes.iter() {
                let (done, wait) = oneshot::channel();
                mailbox.post(Mail::Shutdown(done));
                waits.push(wait);
            }
            for wait in waits {
                let _ = wait.await; // a worker that has ended has no clients
            }
        }
        let threads = std::mem::take(&mut *self.threads.lock());
        for thread in threads {
            let _ = thread.join();
        }
    }
}

impl Workers {
    fn next_in_turn(&self) -> &Mailbox {
        let turn = self.next.fetch_add(1, Ordering::Relaxed);
        self.boxes.of(u16::try_from(turn % self.boxes.iter().len()).unwrap_or(0))
    }
}

impl Clients for Workers {
    fn run(&self, accepting: Boxed<'static, ()>) {
        self.next_in_turn().post(Mail::Run(accepting));
    }

    fn accept(&self, socket: StdSocket, connected: Connected, place: Option<Place>) {
        self.next_in_turn().post(Mail::Accepted(Accepted { socket, connected, place }));
    }

    fn send_cut_off_away(&self) -> Boxed<'_, ()> {
        Box::pin(async {
            for worker in 0..self.boxes.iter().len() {
                let worker = u16::try_from(worker).unwrap_or(0);
                let _ = self.ask(worker, Shard::send_cut_off_away).await; // a worker that has ended has no clients
            }
        })
    }

    fn close_revoked(&self) -> Boxed<'_, u64> {
        Box::pin(self.close_revoked_connections())
    }
}

impl Owners for Workers {
    fn superseded(&self, client_id: &Arc<str>, loss: Loss) -> Boxed<'_, ()> {
        self.supersede(client_id, loss)
    }

    fn relayed(&self, relayed: Relayed) -> Boxed<'_, Reception> {
        Box::pin(self.take_relayed(relayed))
    }

    fn rematched(&self, messages: Vec<SharedMessage>) -> Boxed<'_, bool> {
        Box::pin(self.rematch_all(messages))
    }

    fn end_turns(&self) -> Boxed<'_, ()> {
        Box::pin(self.end_all_turns())
    }

    fn may_have(&self, client_id: &Arc<str>) -> Boxed<'_, bool> {
        Box::pin(self.knows_session(client_id.clone()))
    }

    fn let_go(&self, client_id: &Arc<str>, epoch: Epoch) -> Boxed<'_, ()> {
        Box::pin(self.let_go_of(client_id.clone(), epoch))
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
        Box::pin(self.send_will_of(last))
    }

    fn fetched(&self, fetch: Fetch) -> Boxed<'_, Fetched> {
        Box::pin(self.page_of(fetch))
    }

    fn taken(&self, owned: Owned, session_expiry: u32, from: String) -> Boxed<'_, bool> {
        Box::pin(self.take_given(owned, session_expiry, from))
    }

    fn owned(&self, cursor: u64, limit: usize) -> Boxed<'_, OwnedPage> {
        Box::pin(self.owned_page(cursor, limit))
    }

    fn owned_one(&self, client_id: &Arc<str>) -> Boxed<'_, Option<(Epoch, Holder)>> {
        let client_id = client_id.clone();
        Box::pin(async move {
            match exclusive_filter(&client_id) {
                Some(_) => self.exclusives.owned_one(&client_id),
                None => self.session_owned(&client_id).await,
            }
        })
    }
    fn repeated(&self, message: &mqtt::Message) {
        crate::worker::deliver::wills::repeat_for_recovered(&self.boxes, &Arc::new(message.clone()));
    }
    fn owned_among(&self, ids: Vec<Arc<str>>) -> Boxed<'_, Vec<Owned>> {
        Box::pin(self.find_owned(ids))
    }
    fn batches(&self) -> Option<&dyn brokerd_base::registry::batch::Sessions> {
        Some(self)
    }
    fn has_later(&self, client_id: &Arc<str>, epoch: Epoch) -> Boxed<'_, Option<bool>> {
        let (worker, client_id) = (self.boxes.worker_of(client_id), client_id.clone());
        Box::pin(async move { self.ask(worker, move |shard| shard.has_later_than(&client_id, epoch)).await? })
    }
    fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }
    fn is_awaited(&self, client_id: &Arc<str>) -> Boxed<'_, bool> {
        let (worker, client_id) = (self.boxes.worker_of(client_id), client_id.clone());
        let ask = self.ask(worker, move |shard| shard.claims.pending.has(&client_id));
        Box::pin(async { ask.await.unwrap_or(false) }) // a worker that has ended has no clients
    }
}

fn run(
    worker: u16,
    shared: &Arc<Shared>,
    counters: Arc<Counters>,
    restored: Restored,
    (registry, waker, mut sockets): (mio::Registry, mio::Waker, Sockets),
    ready: oneshot::Sender<std::io::Result<()>>,
) {
    let _timers = shared.background.runtime().enter();
    let shard = restore(worker, shared, counters, restored, registry);
    let mailbox = shared.boxes.of(worker);
    mailbox.alarm.wakes(Box::new(move || drop(waker.wake()))); // writing to an eventfd cannot fail here
    let _ = ready.send(Ok(())); // the caller may be gone
    rounds::go(&shard, mailbox, &mut sockets, live(shard.clone(), shared, mailbox));
}

/// Like [`run`], for a simulated node, whose workers are tasks of one thread.
fn start_task(
    worker: u16,
    shared: Arc<Shared>,
    counters: Arc<Counters>,
    restored: Restored,
    ready: oneshot::Sender<std::io::Result<()>>,
) -> std::io::Result<()> {
    let mut sockets = Sockets::new()?;
    let (registry, mut thread, wake) = (sockets.registry()?, SharedThread::take(), Arc::new(Notify::new()));
    simulation::with(|machine| machine.watch_clients(wake.clone()));
    let mut work = Box::pin(async move {
        let shard = restore(worker, &shared, counters, restored, registry);
        let (mailbox, rung) = (shared.boxes.of(worker), wake.clone());
        mailbox.alarm.wakes(Box::new(move || rung.notify_one()));
        let _ = ready.send(Ok(())); // the caller may be gone
        rounds::go_as_task(&shard, mailbox, &mut sockets, &wake, live(shard.clone(), &shared, mailbox)).await;
    });
    tokio::task::spawn_local(std::future::poll_fn(move |context| thread.enter(|| work.as_mut().poll(context))));
    Ok(())
}

fn restore(
    worker: u16,
    shared: &Arc<Shared>,
    counters: Arc<Counters>,
    restored: Restored,
    registry: mio::Registry,
) -> Handle {
    let shard = Handle::new(Shard::new(worker, shared.clone(), counters, registry));
    shard.borrow_mut().restore(restored);
    shard
}

async fn live(shard: Handle, shared: &Shared, mailbox: &Mailbox) {
    let (begins, waiting) = (shared.begins.clone(), shard.clone());
    tokio::task::spawn_local(async move {
        begins.cancelled().await;
        waiting.look().wakeup.has_begun = true;
        let former = std::mem::take(&mut waiting.look().wakeup.interrupted);
        waiting.borrow().tell_failure_soon(former);
    });
    let (mut mail, mut streak) = (Vec::new(), 0);
    loop {
        mailbox.arrival(&mut streak).await;
        let was_full = mailbox.take(&mut mail);
        let mut farewell = None;
        for one in mail.drain(..) {
            match one {
                Mail::Spawn(spawn) => spawn(shard.clone()),
                Mail::Run(task) => drop(tokio::task::spawn_local(task)),
                Mail::Accepted(accepted) => drop(tokio::task::spawn_local(greet::greet(shard.clone(), accepted))),
                Mail::Attach(handover) => drop(tokio::task::spawn_local(attach::arrive(shard.clone(), *handover))),
                Mail::Rematch(messages, done) => {
                    drop(tokio::task::spawn_local(relay::rematch(shard.clone(), messages, done)));
                }
                Mail::LoadedMembers(members) => {
                    drop(tokio::task::spawn_local(resume::load_members(shard.clone(), members)));
                }
                Mail::Unclaimed => drop(tokio::task::spawn_local(unclaimed::settle_all(shard.clone()))),
                Mail::Adopt(head, done) => {
                    drop(tokio::task::spawn_local(shared_store::adopt(shard.clone(), *head, done)));
                }
                Mail::Fetch(fetch, page) => {
                    drop(tokio::task::spawn_local(serve::hand_over(shard.clone(), *fetch, page)));
                }
                Mail::Take(owned, expiry, from, done) => {
                    drop(tokio::task::spawn_local(evacuate::take(shard.clone(), *owned, expiry, from, done)));
                }
                // Process the rest of the mail first. Its senders would count dropped messages as delivered.
                Mail::Shutdown(done) => farewell = Some(done),
                other => shard.borrow_mut().handle(other),
            }
        }
        if let Some(done) = farewell {
            let is_second = shard.borrow().is_stopping;
            shard.borrow_mut().shut_down();
            hand_over_all(&shard, shared).await; // from here on, no task waits for another worker
            let _ = done.send(());
            if is_second {
                parting::all_parted(&shard).await;
                return;
            }
        }
        if was_full {
            shared.boxes.announce_drained();
        }
    }
}

/// Hands the last changes to the store, however long that takes. Whoever stops the node sets the deadline.
async fn hand_over_all(shard: &Handle, shared: &Shared) {
    loop {
        let is_taken = shard.borrow_mut().submit_all();
        match &shared.store {
            Some(store) if !is_taken => store.taken().await,
            _ => return,
        }
    }
}

impl Shard {
    /// Handles small mail on another thread while the worker sleeps. Returns whether the worker must still wake up.
    pub(super) fn handle_while_asleep(&mut self, mail: Mail) -> bool {
        self.handle(mail);
        self.end_turn();
        self.is_to_wake()
    }

    fn handle(&mut self, mail: Mail) {
        self.refresh_now();
        match mail {
            Mail::Deliver(batch, done, transaction) => self.delivered(batch, done, transaction),
            Mail::Joined => self.submit_ready(),
            Mail::Settled(tickets) => self.settled(tickets),
            Mail::Kept(kept) => self.kept(kept),
            Mail::Room => self.room(),
            Mail::Late => self.late(),
            Mail::Uncongested => {
                self.resume_paused();
                self.route_outbox();
            }
            Mail::Superseded(client_id, loss, done) => self.superseded(&client_id, loss, done),
            Mail::Ask(question) => question(self),
            // `live` handles these, because they need the runtime.
            Mail::Run(_)
            | Mail::Spawn(_)
            | Mail::Accepted(_)
            | Mail::Attach(_)
            | Mail::Shutdown(_)
            | Mail::Rematch(..)
            | Mail::Unclaimed
            | Mail::LoadedMembers(_)
            | Mail::Adopt(..) => {}
            Mail::Fetch(..) | Mail::Take(..) => {}
        }
    }

    fn send_cut_off_away(&mut self) {
        self.begin_turn();
        let conn = |slot: u32| self.sessions.at(slot).and_then(|entry| entry.conn.as_ref());
        let is_cut_off = |slot: &u32| conn(*slot).is_some_and(|conn| conn.connected.is_cut_off());
        let slots: Vec<u32> = self.sessions.slots().filter(is_cut_off).collect();
        for slot in slots {
            self.say_and_drop(slot, mqtt::ReasonCode::ServerShuttingDown);
        }
    }

    /// Disconnects all clients. Their wills leave with this last turn.
    fn shut_down(&mut self) {
        self.begin_turn();
        self.is_stopping = true;
        let slots: Vec<u32> = self.sessions.slots().collect();
        for slot in slots {
            self.say_and_drop(slot, mqtt::ReasonCode::ServerShuttingDown);
            self.send_last_will(slot);
        }
        super::deliver::undecided::stop(self);
        self.forget_wills_under_way();
        self.flush_all();
    }

    /// Publishes the will of a session that exists only in memory, because it ends with the process [MQTT-3.1.2-8].
    fn send_last_will(&mut self, slot: u32) {
        let Some(entry) = self.sessions.at_mut(slot) else {
            return; // it ended with its connection
        };
        if entry.sid().is_some() || entry.is_departing {
            return; // the session and its will return with the node, or belong to another node
        }
        let will = entry.session.take_will(self.turn.now);
        let (client_id, identity) = (entry.session.client_id().clone(), entry.identity.clone());
        let epoch = entry.will_epoch;
        if let Some(will) = will {
            self.send_will(&client_id, &identity, epoch, will, false);
        }
    }
}
