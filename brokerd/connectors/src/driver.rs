//! Performs the actions of a bridge's state machine, and feeds events back to it. Makes no decisions.

mod perform;

use std::sync::Arc;
use std::time::Duration;

use bridge::{Envelope, Failure, Machine, Note, QueueLength};
use brokerd_base::registry::Boxed;
use brokerd_base::time::wall_millis;
use brokerd_engine::worker::DEAD_LETTERS;
use mqtt::Time;
use mqtt::codec::client::ServerPacket;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

use super::link::{Link, local_message_of};
use super::queue::{self, Queue};
use super::remote::Remote;
use super::runner::Runner;
use super::target::{Progress, Sink, SinkResponse};

/// How often the queue is counted, in milliseconds: normally, and while the state machine waits for a count.
const TICK: u64 = 1000;
const QUICK_TICK: u64 = 25;

enum Connection {
    Broker(Box<Remote>),
    Sink(Box<Sink>),
}

enum TargetState {
    None,
    /// A connection attempt or a batch for the sink is in progress.
    Busy(Boxed<'static, Completion>),
    Ready(Connection),
}

/// The result of an asynchronous operation.
enum Completion {
    Connected(Connection),
    /// The flag says whether the target has answered.
    NotConnected(Failure, bool),
    Put(Box<Sink>, Vec<SinkResponse>),
    Queue(Result<Box<(Queue, Vec<Note>)>, Failure>),
    DeadLetters(Result<Box<Link>, Failure>),
    Stored(Vec<u128>, bool),
    LookedAhead(Option<(Envelope, bool)>),
    ReadAhead(Vec<(u64, Envelope)>, u64),
    RemovedAhead,
    Republished(u128, Result<(), String>),
    ReranRule(u128, Result<(), String>),
}

enum LocalLink<T> {
    Closed,
    Opening(Boxed<'static, Completion>),
    Open(Box<T>),
}

pub(super) struct Driver<'r> {
    runner: &'r mut Runner,
    machine: Machine,
    now: Time,
    ticked_at: Time,
    target: TargetState,
    /// Whether the other broker has refused a bridge's CONNECT before.
    is_plain: bool,
    /// The bytes that a sink has written, and their number at the last tick.
    progress: (Progress, u64),
    queue: LocalLink<Queue>,
    /// The task that closes the queue's last connection. The next connection must not overtake its acknowledgements.
    closing: Option<JoinHandle<()>>,
    dead_letters: LocalLink<Link>,
    jobs: JoinSet<Completion>,
}

impl<'r> Driver<'r> {
    pub(super) fn new(runner: &'r mut Runner) -> Self {
        let now = runner.shared.time.now();
        Self {
            machine: Machine::new(runner.settings.clone(), now),
            runner,
            now,
            ticked_at: now,
            target: TargetState::None,
            is_plain: false,
            progress: <_>::default(),
            queue: LocalLink::Closed,
            closing: None,
            dead_letters: LocalLink::Closed,
            jobs: JoinSet::new(),
        }
    }

    /// Returns when the bridge must stop, or its session is gone.
    pub(super) async fn run(mut self) {
        let stop = self.runner.stop.clone();
        stop.run_until_cancelled(Box::pin(self.event_loop())).await;
        self.close().await;
    }

    async fn event_loop(&mut self) {
        let mut timer = Box::pin(sleep_until(Instant::now()));
        let mut armed = self.now;
        let mut is_here = self.tick().await;
        while is_here {
            loop {
                let has_news = self.feed_packets();
                let mut has_acted = false;
                while let Some(action) = self.machine.poll() {
                    self.perform(action).await;
                    has_acted = true;
                }
                if !has_news && !has_acted {
                    self.machine.poll_queue().into_iter().for_each(|request| self.ask_queue(request));
                    break;
                }
                tokio::task::coop::consume_budget().await; // other bridges share the thread
            }
            self.runner.status.update(&self.runner.bridge, self.machine.health(), self.now);
            let next_tick = self.ticked_at.after_millis(if self.machine.wants_count() { QUICK_TICK } else { TICK });
            let due = self.machine.deadline().map_or(next_tick, |at| at.min(next_tick));
            // An early timer only costs a loop iteration, which is cheaper than resetting it.
            if due < armed || armed <= self.now {
                armed = due;
                timer.as_mut().reset(Instant::now() + Duration::from_millis(due.since(self.now)));
            }
            self.wait(timer.as_mut()).await;
            if self.now >= next_tick {
                is_here = self.tick().await;
            }
        }
    }

    fn advance_clock(&mut self) {
        self.now = self.runner.shared.time.now();
        self.machine.advance(self.now, wall_millis());
    }

    /// Waits for one event.
    async fn wait(&mut self, timer: impl Future<Output = ()>) {
        let target = async {
            match &mut self.target {
                TargetState::Busy(work) => Ok(Some(work.await)),
                TargetState::Ready(Connection::Broker(remote)) => remote.link.read_or_write().await.map(|()| None),
                _ => std::future::pending().await,
            }
        };
        let target = async { (target.await, Self::on_target_lost as fn(&mut Self, Failure)) };
        let queue = self.queue.wait(|queue| &mut queue.link);
        let queue = async { (queue.await, Self::on_queue_lost as fn(&mut Self, Failure)) };
        let (mut lost, mut order) = (None, None);
        let mut or_lost = |result: Result<_, _>, end: fn(&mut Self, Failure)| {
            result.unwrap_or_else(|failure| lost.replace((end, failure)).and(None))
        };
        let done = tokio::select! {
            biased;
            Some(given) = self.runner.commands.recv() => order.replace(given).and(None),
            Some(done) = self.jobs.join_next() => done.ok(),
            result = self.dead_letters.wait(|link| link) => or_lost(result, Self::on_dead_letter_queue_lost),
            (result, end) = first_of(target, queue) => or_lost(result, end),
            () = timer => None,
        };
        self.advance_clock();
        done.into_iter().for_each(|done| self.handle_completion(done));
        lost.into_iter().for_each(|(end, failure)| end(self, failure));
        order.into_iter().for_each(|order| order(&mut self.machine));
    }

    fn on_target_lost(&mut self, failure: Failure) {
        self.target = TargetState::None;
        self.machine.disconnected(failure);
    }

    fn on_queue_lost(&mut self, failure: Failure) {
        self.queue = LocalLink::Closed;
        self.machine.queue_closed(failure.why);
        self.ticked_at = Time(0); // the session may be gone
    }

    fn on_dead_letter_queue_lost(&mut self, failure: Failure) {
        tracing::debug!(bridge = self.runner.bridge.name, why = failure.why, "the dead-letter queue is closed");
        self.dead_letters = LocalLink::Closed;
        self.machine.dead_letters_closed();
    }

    /// Passes received packets to the state machine. Returns whether there were any.
    fn feed_packets(&mut self) -> bool {
        let (now, mut has_news) = (self.now, false);
        if let TargetState::Ready(Connection::Broker(remote)) = &mut self.target {
            let reported = remote.feed_packets(&mut self.machine, now);
            has_news |= reported.map_err(|failure| self.on_target_lost(failure)).unwrap_or(true);
        }
        if let LocalLink::Open(queue) = &mut self.queue {
            let reported = queue.feed_packets(&mut self.machine, now);
            has_news |= reported.map_err(|failure| self.on_queue_lost(failure)).unwrap_or(true);
        }
        if let LocalLink::Open(link) = &mut self.dead_letters {
            let reported = link.process_packets(|packet| {
                if let ServerPacket::Publish(publish) = packet
                    && let Some(id) = publish.packet_id
                {
                    self.machine.dead_letter(id, &local_message_of(&publish, now).0);
                }
                true
            });
            has_news |= reported.map_err(|failure| self.on_dead_letter_queue_lost(failure)).unwrap_or(true);
        }
        has_news
    }

    fn handle_completion(&mut self, done: Completion) {
        let bridge = &self.runner.bridge;
        match done {
            Completion::Connected(mut connection) => {
                let terms = match &mut connection {
                    Connection::Broker(remote) => {
                        self.is_plain = remote.is_plain;
                        remote.publish_state(bridge, b"1");
                        remote.negotiated_capabilities(bridge)
                    }
                    Connection::Sink(_) => perform::sink_capabilities(bridge),
                };
                self.target = TargetState::Ready(connection);
                self.machine.connected(terms);
            }
            Completion::NotConnected(failure, is_answer) => {
                self.target = TargetState::None;
                self.machine.connect_failed(failure, is_answer);
            }
            Completion::Put(sink, answers) => self.finish_batch(sink, answers),
            Completion::Queue(Ok(opened)) => {
                let (queue, notes) = *opened;
                self.machine.queue_opened(queue.negotiated_limits(), notes);
                self.queue = LocalLink::Open(Box::new(queue));
            }
            Completion::Queue(Err(failure)) => self.on_queue_lost(failure),
            Completion::DeadLetters(Ok(link)) => {
                self.dead_letters = LocalLink::Open(link);
                self.machine.dead_letters_opened();
            }
            Completion::DeadLetters(Err(failure)) => self.on_dead_letter_queue_lost(failure),
            Completion::Stored(ids, is_stored) => {
                if !is_stored {
                    self.on_dead_letter_queue_lost(Failure::later("the store has failed")); // the next tick tries again
                }
                ids.into_iter().for_each(|id| self.machine.stored(id, is_stored));
            }
            Completion::ReadAhead(messages, last) => self.machine.read_ahead(messages, last),
            Completion::RemovedAhead => self.machine.removed_ahead(),
            Completion::LookedAhead(found) => self.machine.looked_ahead(found),
            Completion::Republished(id, result) => self.machine.republished(id, result),
            Completion::ReranRule(id, result) => self.machine.finish_retry(id, result),
        }
    }

    fn finish_batch(&mut self, sink: Box<Sink>, answers: Vec<SinkResponse>) {
        let broken = answers.iter().find_map(|answer| answer.result.clone().err()).filter(|_| sink.is_broken());
        self.target = TargetState::Ready(Connection::Sink(sink));
        for SinkResponse { numbers, result } in answers {
            self.machine.answered(&numbers, result);
        }
        if let Some(failure) = broken.filter(|_| self.machine.is_connected()) {
            self.on_target_lost(failure);
        }
    }

    /// Maintains the connections, and counts the queue. Returns whether this node still runs the bridge.
    async fn tick(&mut self) -> bool {
        let (shared, bridge) = (self.runner.shared.clone(), self.runner.bridge.clone());
        let is_asking = matches!(&self.queue, LocalLink::Open(queue) if queue.awaits_suback());
        let Some(counted) = shared.workers.bridge_queue(&bridge.session()).await else { return false };
        if !shared.runs_on_this_node(&bridge).await {
            return false;
        }
        self.advance_clock();
        self.ticked_at = self.now;
        let is_replaying = is_asking || counted.is_replaying || !matches!(self.queue, LocalLink::Open(_));
        self.machine.counted(QueueLength { waiting: counted.waiting, dropped: counted.dropped, is_replaying });
        if let LocalLink::Open(queue) = &mut self.queue {
            queue.link.keep_alive(Instant::now());
            if !is_replaying {
                queue.mark_retained_queued();
            }
        }
        if matches!(&self.queue, LocalLink::Open(queue) if queue.limits != *shared.limits.lock()) {
            self.machine.queue_closed("a reload has changed the limits of this broker".to_owned());
        }
        match &mut self.dead_letters {
            LocalLink::Open(link) => drop(link.keep_alive(Instant::now())),
            LocalLink::Opening(_) => {}
            LocalLink::Closed => {
                let (shared, session) = (Arc::clone(&shared), bridge.session() + DEAD_LETTERS);
                let opening = async move {
                    Completion::DeadLetters(queue::connect(&shared, &session, u16::MAX).await.map(Box::new))
                };
                self.dead_letters = LocalLink::Opening(Box::pin(opening));
            }
        }
        let written = self.progress.0.bytes();
        if std::mem::replace(&mut self.progress.1, written) < written {
            self.machine.progressed();
        }
        let alive = match &mut self.target {
            TargetState::Ready(Connection::Broker(remote)) => remote.keep_alive(bridge.timeout),
            TargetState::Ready(Connection::Sink(sink)) if sink.is_broken() => {
                Err(Failure::later("the server closed the connection"))
            }
            _ => Ok(()),
        };
        alive.unwrap_or_else(|failure| self.on_target_lost(failure));
        true
    }

    /// Sends the last acknowledgements, so that fewer messages are redelivered.
    async fn close(mut self) {
        let mut closing: JoinSet<()> = JoinSet::new();
        if let TargetState::Ready(Connection::Broker(mut remote)) = self.target {
            remote.publish_state(&self.runner.bridge, b"0");
            closing.spawn(brokerd_base::boxed(remote.link.close()));
        }
        for link in [self.queue.take().map(|queue| queue.link), self.dead_letters.take()].into_iter().flatten() {
            closing.spawn(brokerd_base::boxed(link.close()));
        }
        closing.join_all().await;
    }
}

impl<T> LocalLink<T> {
    fn take(&mut self) -> Option<T> {
        if let Self::Open(open) = std::mem::replace(self, Self::Closed) { Some(*open) } else { None }
    }

    async fn wait(&mut self, link: fn(&mut T) -> &mut Link) -> Result<Option<Completion>, Failure> {
        match self {
            Self::Closed => std::future::pending().await,
            Self::Opening(opening) => Ok(Some(opening.await)),
            Self::Open(open) => link(open).read_or_write().await.map(|()| None),
        }
    }
}

/// Prefers neither future, so that a busy one cannot starve the other. Unlike a plain `select!`, it follows the simulator's seed.
async fn first_of<T>(one: impl Future<Output = T>, other: impl Future<Output = T>) -> T {
    if platform::random().is_multiple_of(2) {
        tokio::select! { biased; output = one => output, output = other => output }
    } else {
        tokio::select! { biased; output = other => output, output = one => output }
    }
}
