//! The main loop of a worker: read ready sockets, run due timers, send all output, sleep. Only tasks wait for anything
//! else. They run when something has woken them.

use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::LocalSet;

use crate::transport::Sockets;
use crate::worker::connect::linger::lingering_close;
use crate::worker::handle::{ShardHandle, ShardLoan};
use crate::worker::mailbox::Mailbox;

pub(crate) fn run(shard: &ShardHandle, mailbox: &Mailbox, sockets: &mut Sockets, life: impl Future<Output = ()>) {
    let tasks = LocalSet::new();
    let mut life = pin!(tasks.run_until(life));
    let waker = Waker::from(mailbox.unparker.clone());
    let mut woken = Context::from_waker(&waker);
    loop {
        if mailbox.unparker.take_notified() && life.as_mut().poll(&mut woken).is_ready() {
            return;
        }
        let rest = run_once(shard, sockets, &tasks);
        if rest.is_zero() || !mailbox.unparker.try_park() {
            sockets.wait(Duration::ZERO);
        } else if shard.borrow_no_clock().is_stopping() {
            sockets.wait(rest);
        } else {
            shard.lend(&mailbox.lent_shard, || sockets.wait(rest));
        }
    }
}

/// Like [`run`], as a task of a simulated node. `wake` is notified by the unparker and by clients.
pub(crate) async fn run_as_task(
    shard: &ShardHandle,
    mailbox: &Mailbox,
    sockets: &mut Sockets,
    wake: &Notify,
    life: impl Future<Output = ()>,
) {
    let tasks = LocalSet::new();
    let mut life = pin!(tasks.run_until(life));
    let waker = Waker::from(mailbox.unparker.clone());
    loop {
        if mailbox.unparker.take_notified() && life.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
            return;
        }
        let rest = run_once(shard, sockets, &tasks);
        sockets.wait(Duration::ZERO);
        if rest.is_zero() || sockets.has_events() || !mailbox.unparker.try_park() {
            tokio::task::coop::consume_budget().await;
            continue;
        }
        let is_stopping = shard.borrow_no_clock().is_stopping();
        let loan = (!is_stopping).then(|| ShardLoan::new(shard, &mailbox.lent_shard));
        let _ = tokio::time::timeout(rest, wake.notified()).await;
        drop(loan);
        sockets.wait(Duration::ZERO);
    }
}

/// Returns how long the worker may sleep.
#[inline]
fn run_once(shard: &ShardHandle, sockets: &Sockets, tasks: &LocalSet) -> Duration {
    // Handle mail before sockets. If a packet depends on a message from another worker, that message is then
    // already here.
    let rest = shard.borrow_mut().run_once(sockets);
    for mut transport in std::mem::take(&mut shard.borrow_no_clock().intake_mut().closed) {
        if transport.unname().is_ok() {
            tasks.spawn_local(lingering_close(shard.clone(), transport));
        }
    }
    rest
}
