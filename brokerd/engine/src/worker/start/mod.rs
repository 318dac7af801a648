//! Starts and stops the worker threads, and runs their main loop.

pub(crate) mod main_loop;

use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use brokerd_access::auth::Access;
use brokerd_base::alarms::Repeats;
use brokerd_base::metrics::{Counters, Metrics};
use brokerd_base::overload::Overload;
use brokerd_base::registry::{Clock, ClusterRegistry};
use brokerd_base::retain::Retained;
use brokerd_base::router::{Forward, Index};
use brokerd_base::time::NodeClock;
use brokerd_base::{BackgroundThread, ClusterMode};
use brokerd_config::Config;
use platform::simulation;
use store::Store;
use tokio::sync::{Notify, oneshot};
use tokio::task::{JoinHandle, spawn_local};
use tokio_util::sync::CancellationToken;

use crate::transport::{SimulatedThread, Sockets};
use crate::worker::connect::{attach, handshake, history, linger};
use crate::worker::handle::ShardHandle;
use crate::worker::journal::transactions::Transactions;
use crate::worker::mailbox::command::Task;
use crate::worker::mailbox::{Mail, Mailbox};
use crate::worker::settings::rewrite::{AutoSubscription, Rewrite};
use crate::worker::settings::settings;
use crate::worker::shard::restore::Restored;
use crate::worker::shard::shared_store::abandon_relays;
use crate::worker::shard::{Shard, clean_wills, sources};
use crate::worker::shared::Shared;
use crate::worker::transfer::batch::{source, target};
use crate::worker::transfer::{
    catch_up, evacuate, paging, queue_tenants, relay, resume, segments, serve, shared_store, stored_jobs, unclaimed,
    unstored_jobs,
};
use crate::worker::workers::Workers;

pub struct Dependencies {
    pub index: Arc<Index>,
    pub retained: Arc<Retained>,
    pub clock: Arc<Clock>,
    /// The node's own values under `$SYS`.
    pub system: Arc<Retained>,
    pub forward: Arc<dyn Forward>,
    pub elsewhere: Arc<dyn ClusterRegistry>,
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
    pub async fn start(&self, config: &Config, parts: Dependencies, restored: Vec<Restored>) -> std::io::Result<()> {
        let settings = settings(config, self.queue_problems.clone()).with_histories(&self.histories.configured.lock());
        self.rulebook.configure(config);
        if let Some(one_in) = NonZeroU64::new(config.otel.sample).filter(|_| config.otel.steps.is_some()) {
            self.traces.note_ways(one_in);
        }
        let mode = ClusterMode::new(config, parts.store.as_deref());
        self.is_store_shared.store(mode.has_database(), Ordering::Relaxed);
        self.queue_space.max_memory.store(parts.overload.limit(), Ordering::Relaxed);
        let are_many = self.workers() > 1;
        let transactions = parts.store.clone().filter(|_| are_many).map(|store| {
            let boxes = self.mailboxes.clone();
            Transactions::new(store, move |worker| boxes.get(worker).post(Mail::TransactionSubmitted))
        });
        self.histories.index.get_or_init(|| parts.index.clone());
        let shared = Arc::new(Shared {
            mailboxes: self.mailboxes.clone(),
            index: parts.index,
            retained: parts.retained,
            system_retained: parts.system,
            forward: parts.forward,
            cluster: parts.elsewhere,
            exclusives: self.exclusives.clone(),
            history_filters: Arc::default(),
            tenants: self.tenants.clone(),
            certificates_since: self.certificates_since.clone(),
            access: parts.access,
            overload: parts.overload,
            repeats: parts.repeats,
            store: parts.store,
            mode,
            transactions,
            delayed: self.delayed.clone(),
            backlogs: Arc::default(),
            queue_space: self.queue_space.clone(),
            uncommitted_row_bytes: Arc::default(),
            offline: self.offline.clone(),
            has_saved_jobs: self.has_saved_jobs.clone(),
            queued_wills: self.queued_wills.clone(),
            superseded: self.superseded.clone(),
            holds_segments: self.holds_segments.clone(),
            last_deletions: self.last_deletions.clone(),
            unconfirmed_wills: self.unconfirmed_wills.clone(),
            connected: self.connected.clone(),
            histories: self.histories.clone(),
            log_limits: Arc::default(),
            traces: self.traces.clone(),
            rulebook: self.rulebook.clone(),
            rewrite: Rewrite::new(&config.rewrite, settings.decode),
            auto_subscribe: config.auto_subscribe.iter().map(AutoSubscription::new).collect(),
            settings,
            time: parts.time,
            timers_start: parts.begins,
            background: Arc::new(BackgroundThread::start("workers")?),
            origin: parts.origin,
            node: parts.node,

            hybrid_clock: parts.clock,
        });
        if let Some(store) = &shared.store {
            let boxes = self.mailboxes.clone();
            store.when_late(move || boxes.iter().for_each(|mailbox| mailbox.post(Mail::StoreTimeout)));
        }
        // A member of a cluster cannot tell which of its stored sessions it has taken over.
        if config.cluster.secret.is_none() {
            self.count_restored_sessions(&restored, config.persistence.max_offline_sessions);
        }
        let (mut restored, mut waits) = (restored.into_iter(), Vec::new());
        for worker in 0..self.mailboxes.iter().len() {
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
        self.mailboxes.open();
        Ok(())
    }

    /// Makes each worker apply `persistence.max_offline_sessions` to its stored sessions, before it gets a client.
    fn count_restored_sessions(&self, restored: &[Restored], limit: usize) {
        let was_offline = |head: &store::SessionHead| head.record.as_ref().is_some_and(|it| it.detached_at.is_some());
        // Clients alone cannot exceed the limit. The stop has disconnected some of them, and no record shows which.
        let is_within_limit = restored.iter().flat_map(|it| &it.sessions).filter(|it| was_offline(it)).count() <= limit;
        for (mailbox, restored) in self.mailboxes.iter().zip(restored) {
            let sessions = Vec::from_iter(restored.sessions.iter().map(|head| (head.sid, was_offline(head))));
            mailbox.post(Mail::Call(Box::new(move |shard: &mut Shard| {
                for (sid, was_offline) in sessions {
                    let Some(slot) = shard.sessions().find_by_sid(sid) else { continue };
                    shard.offline_mut().apply_limit(slot);
                    if was_offline && is_within_limit {
                        shard.offline_mut().count(slot, limit);
                    }
                }
            })));
        }
    }

    /// Disconnects all clients (MQTT 5: 0x8B), publishes their wills, and ends the threads. The second round makes each
    /// worker process what the others sent in the first, for stored sessions.
    pub async fn stop(&self) {
        self.stop_and_keep_wills().await;
        self.delete_published_wills().await;
    }

    /// Stores the wills of clean sessions, when no holder may be left. Returns their rows, and how many of them the
    /// store could not take.
    pub async fn store_clean_wills(&self) -> (Vec<store::Delayed>, usize) {
        let mut wills = clean_wills::WillScan::default();
        for worker in (0..).take(self.workers()) {
            let mut next = Some(0);
            while let Some(from) = next {
                let store_page = move |shard: &mut Shard| (clean_wills::store_page(shard, from, &mut wills), wills);
                (next, wills) = self.call_paced(worker, store_page).await.unwrap_or_default();
            }
        }
        (wills.rows, wills.unstored)
    }

    /// [`Workers::stop`] without its last step.
    pub async fn stop_and_keep_wills(&self) {
        self.is_stopping.store(true, Ordering::Release);
        shut_down(self).await;
        unstored_jobs::await_answers(self).await;
        shut_down(self).await;
        let threads = std::mem::take(&mut *self.threads.lock());
        for thread in threads {
            let _ = thread.join();
        }
    }

    /// The last step of [`Workers::stop`]. It does nothing while a failed store lacks their queue entries.
    pub async fn delete_published_wills(&self) {
        self.last_deletions.write().await;
    }

    /// With a shared store: the wills of clean sessions that are lost unless the last commits of a stop succeed.
    pub async fn take_unconfirmed_wills(&self) -> Vec<store::Delayed> {
        self.unconfirmed_wills.take(self.workers()).await
    }
}

async fn shut_down(workers: &Workers) {
    let mut waits = Vec::new();
    for mailbox in workers.mailboxes.iter() {
        let (done, wait) = oneshot::channel();
        mailbox.post(Mail::Shutdown(done));
        waits.push(wait);
    }
    for wait in waits {
        let _ = wait.await; // a worker that has ended has no clients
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
    let mailbox = shared.mailboxes.get(worker);
    mailbox.unparker.set_waker(Box::new(move || drop(waker.wake()))); // writing to an eventfd cannot fail here
    let _ = ready.send(Ok(())); // the caller may be gone
    main_loop::run(&shard, mailbox, &mut sockets, mail_loop(shard.clone(), shared, mailbox));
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
    let (registry, mut thread, wake) = (sockets.registry()?, SimulatedThread::take(), Arc::new(Notify::new()));
    simulation::with(|machine| machine.watch_clients(wake.clone()));
    let mut work = Box::pin(async move {
        let shard = restore(worker, &shared, counters, restored, registry);
        let (mailbox, rung) = (shared.mailboxes.get(worker), wake.clone());
        mailbox.unparker.set_waker(Box::new(move || rung.notify_one()));
        let _ = ready.send(Ok(())); // the caller may be gone
        main_loop::run_as_task(&shard, mailbox, &mut sockets, &wake, mail_loop(shard.clone(), &shared, mailbox)).await;
    });
    spawn_local(std::future::poll_fn(move |context| thread.enter(|| work.as_mut().poll(context))));
    Ok(())
}

fn restore(
    worker: u16,
    shared: &Arc<Shared>,
    counters: Arc<Counters>,
    restored: Restored,
    registry: mio::Registry,
) -> ShardHandle {
    let shard = ShardHandle::new(Shard::new(worker, shared.clone(), counters, registry));
    shard.borrow_mut().restore(restored);
    shard
}

async fn mail_loop(shard: ShardHandle, shared: &Shared, mailbox: &Mailbox) {
    let (begins, waiting) = (shared.timers_start.clone(), shard.clone());
    spawn_local(async move {
        begins.cancelled().await;
        waiting.borrow_no_clock().begin_timers();
    });
    let (mut mail, mut streak) = (Vec::new(), 0);
    loop {
        mailbox.wait(&mut streak).await;
        let was_full = mailbox.take(&mut mail);
        let mut farewell = None;
        for one in mail.drain(..) {
            match one {
                Mail::Task(task) => spawn_task(shard.clone(), task),
                // Process the rest of the mail first. Its senders would count dropped messages as delivered.
                Mail::Shutdown(done) => farewell = Some(done),
                other => shard.borrow_mut().handle_mail(other),
            }
        }
        if let Some(done) = farewell {
            let is_second = shard.borrow().is_stopping();
            shard.borrow_mut().shut_down();
            shared.unconfirmed_wills.add(sources::take_unconfirmed(&mut shard.borrow_mut()));
            submit_remaining(&shard, shared).await; // from here on, no task waits for another worker
            if is_second {
                unstored_jobs::save(&shard, shared).await;
                submit_remaining(&shard, shared).await;
                if let Some(store) = &shared.store {
                    shared.last_deletions.add(store, sources::take_last_deletions(&mut shard.borrow_mut()));
                }
                mailbox.post(Mail::Unfinished { _receipts: abandon_relays(&mut shard.borrow_mut()) });
            }
            let _ = done.send(());
            if is_second {
                linger::await_lingering(&shard).await;
                return;
            }
        }
        if was_full {
            shared.mailboxes.notify_drained();
        }
    }
}

/// Submits the last changes to the store, however long that takes. The caller that stops the node sets the deadline.
async fn submit_remaining(shard: &ShardHandle, shared: &Shared) {
    loop {
        let is_taken = shard.borrow_mut().submit_all();
        match &shared.store {
            Some(store) if !is_taken => store.taken().await,
            _ => return,
        }
    }
}

fn spawn_task(shard: ShardHandle, task: Task) {
    drop(match task {
        Task::Listen(accepting) => spawn_local(accepting),
        Task::Handshake(accepted) => spawn_local(handshake::handle_connection(shard, accepted)),
        Task::Attach(handover) => spawn_local(attach::attach_handover(shard, *handover)),
        Task::OpenHistory { client_id, is_before_join, done } => {
            spawn_with_reply(history::open(shard, client_id, is_before_join), done)
        }
        Task::Rematch(messages, done) => spawn_local(relay::rematch(shard, messages, done)),
        Task::ResolveUnclaimed => spawn_local(unclaimed::resolve_all(shard)),
        Task::HandOverStored(unread) => spawn_local(stored_jobs::hand_over(shard, unread)),
        Task::WriteJobCopies => spawn_local(unstored_jobs::write_copies(shard)),
        Task::ReadLog(node) => spawn_local(catch_up::read_log_of(shard, node)),
        Task::LoadMembers(members) => spawn_local(resume::load_group_member_queues(shard, members)),
        Task::LoadPages(session) => spawn_local(paging::load_pages(shard, session)),
        Task::ReadSegment(read, done) => spawn_with_reply(segments::serve(shard, read), done),
        Task::RecountQueues => spawn_local(paging::recount_queues(shard)),
        Task::CountBeyond(client_id, after, done) => {
            spawn_with_reply(paging::count_beyond(shard, client_id, after), done)
        }
        Task::ReadTenants(session) => spawn_local(queue_tenants::read(shard, session)),
        Task::SettleDeparture(session) => spawn_local(shared_store::settle_departure(shard, session)),
        Task::Adopt(head, done) => spawn_with_reply(shared_store::adopt_session(shard, *head), done),
        Task::Fetch(fetch, done) => spawn_with_reply(serve::serve_page(shard, *fetch), done),
        Task::Take(owned, expiry, from, done) => {
            spawn_with_reply(evacuate::accept_offer(shard, *owned, expiry, from), done)
        }
        Task::TakeBatch(from, part, done) => spawn_with_reply(target::take_batch(shard, from, part), done),
        Task::FetchBatch(part, done) => spawn_with_reply(serve::serve_pages(shard, part), done),
        Task::DeleteBatch(part, done) => spawn_with_reply(source::delete_moved(shard, part), done),
    });
}

fn spawn_with_reply<T: 'static>(work: impl Future<Output = T> + 'static, done: oneshot::Sender<T>) -> JoinHandle<()> {
    spawn_local(async { drop(done.send(work.await)) }) // the caller may have given up
}
