//! The main loop of a worker: read ready sockets, run due timers, send all output, sleep. Only tasks wait for anything
//! else. They run when something has woken them.

use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use mqtt::Time;
use tokio::sync::Notify;
use tokio::task::LocalSet;

use crate::transport::Sockets;
use crate::worker::close::parting::part;
use crate::worker::shard::Shard;
use crate::worker::shard::handle::{Handle, Loan};
use crate::worker::shard::indexing::{AT_ONCE, Late, PIECE};
use crate::worker::shard::mailbox::Mailbox;
use crate::worker::subscribe::review;

pub(crate) fn go(shard: &Handle, mailbox: &Mailbox, sockets: &mut Sockets, life: impl Future<Output = ()>) {
    let tasks = LocalSet::new();
    let mut life = pin!(tasks.run_until(life));
    let waker = Waker::from(mailbox.alarm.clone());
    let mut woken = Context::from_waker(&waker);
    loop {
        if mailbox.alarm.has_rung() && life.as_mut().poll(&mut woken).is_ready() {
            return;
        }
        let rest = round(shard, sockets, &tasks);
        if rest.is_zero() || !mailbox.alarm.may_sleep() {
            sockets.wait(Duration::ZERO);
        } else if shard.look().is_stopping {
            sockets.wait(rest);
        } else {
            shard.lend(&mailbox.lent, || sockets.wait(rest));
        }
    }
}

/// Like [`go`], as a task of a simulated node. `wake` is notified by the alarm and by clients.
pub(crate) async fn go_as_task(
    shard: &Handle,
    mailbox: &Mailbox,
    sockets: &mut Sockets,
    wake: &Notify,
    life: impl Future<Output = ()>,
) {
    let tasks = LocalSet::new();
    let mut life = pin!(tasks.run_until(life));
    let waker = Waker::from(mailbox.alarm.clone());
    loop {
        if mailbox.alarm.has_rung() && life.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
            return;
        }
        let rest = round(shard, sockets, &tasks);
        sockets.wait(Duration::ZERO);
        if rest.is_zero() || sockets.has_events() || !mailbox.alarm.may_sleep() {
            tokio::task::coop::consume_budget().await;
            continue;
        }
        let is_stopping = shard.look().is_stopping;
        let loan = (!is_stopping).then(|| Loan::new(shard, &mailbox.lent));
        let _ = tokio::time::timeout(rest, wake.notified()).await;
        drop(loan);
        sockets.wait(Duration::ZERO);
    }
}

/// Returns how long the worker may sleep.
#[inline]
fn round(shard: &Handle, sockets: &Sockets, tasks: &LocalSet) -> Duration {
    // Handle mail before sockets. If a packet depends on a message from another worker, that message is then
    // already here.
    let rest = shard.borrow_mut().go_round(sockets);
    for mut transport in std::mem::take(&mut shard.look().intake.parted) {
        if transport.unname().is_ok() {
            tasks.spawn_local(part(shard.clone(), transport));
        }
    }
    rest
}

impl Shard {
    /// Runs one round. Returns how long the worker may sleep.
    fn go_round(&mut self, sockets: &Sockets) -> Duration {
        self.close_all_after_pause();
        for (slot, ready) in sockets.ready() {
            self.socket_is_ready(slot, ready);
        }
        self.read_again();
        if self.first_due().is_some_and(|first| first <= self.turn.now) {
            self.run_due();
        }
        if self.wakeup.sweep.0 <= self.turn.now {
            self.sweep();
            review::routine(self);
        }
        self.end_turn();
        if self.has_more() {
            return Duration::ZERO;
        }
        let sweep = self.wakeup.sweep.0;
        self.wakeup.until = self.first_due().map_or(sweep, |first| first.min(sweep));
        if let Some(due) = self.journal.delay.wakeup(self.turn.now, self.shared.settings.write_delay) {
            self.wakeup.until = self.wakeup.until.min(due);
        }
        Duration::from_millis(self.wakeup.until.since(self.turn.now))
    }

    /// Whether the worker must wake up after another thread has worked on its state.
    pub(super) fn is_to_wake(&self) -> bool {
        let is_early = |due: Option<Time>| due.is_some_and(|due| due < self.wakeup.until);
        self.has_more()
            || !self.intake.parted.is_empty()
            || is_early(self.first_due())
            || is_early(self.journal.delay.due())
    }

    fn has_more(&self) -> bool {
        // Any traffic hides a missing request, so only a quiet worker would show it, by never answering.
        debug_assert!(self.turn.steps > 0 || !self.needs_flush(), "output waits, but nobody has asked for a flush");
        self.turn.steps > 0 || self.indexing.is_behind() || !self.intake.again.is_empty()
    }

    /// Sends the output of the turn, then continues postponed index changes.
    pub(crate) fn end_turn(&mut self) {
        self.watch_members();
        if !self.journal.delay.is_empty() {
            self.release_batches();
        }
        if self.turn.steps > 0 || self.indexing.is_behind() {
            self.flush();
            self.index_postponed();
        }
        // Stop the timing of a turn without output. Otherwise it would include the sleep.
        self.turn.watch.forget();
        for answer in self.turn.answers.drain(..) {
            answer();
        }
    }

    /// Makes postponed index changes, a few for each client in turn.
    fn index_postponed(&mut self) {
        let mut left = AT_ONCE;
        while left > 0
            && let Some(late) = self.indexing.waiting.pop_front()
        {
            let most = left.min(PIECE);
            let (session, done) = match late {
                Late::Live(making) => (Some(making.session), self.make_some_live(*making, most)),
                Late::Ending(ending) => (Some(ending.session), self.unsubscribe_some(ending, most)),
                Late::Gone(slot, gone) => (None, self.take_out(slot, gone, most)),
                Late::Deferred(session) => (Some(session), left),
            };
            left -= done;
            if let Some(session) = session.filter(|session| !self.indexing.is_busy_with(*session)) {
                self.read_on(session);
            }
        }
    }
}
