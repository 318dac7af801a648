//! Other threads work for sleeping workers.

use std::sync::mpsc::{Receiver, sync_channel};
use std::thread::{ThreadId, current};

use super::*;
use crate::worker::mailbox::Mail;

/// Mail that reports which thread handles it.
fn probe_mail() -> (Mail, Receiver<ThreadId>) {
    let (tell, told) = sync_channel(1);
    (Mail::Call(Box::new(move |_| tell.send(current().id()).unwrap())), told)
}

#[test]
fn sender_handles_small_mail_for_sleeping_worker() {
    let node = Node::new(&[]);
    let mailbox = node.workers.mailboxes.get(1);
    let (mut mail, done_by) = probe_mail();
    node.wait_until("asleep", || {
        let (another, _) = probe_mail();
        match mailbox.try_handle_inline(std::mem::replace(&mut mail, another)) {
            None => true,
            Some(back) => {
                mail = back;
                false
            }
        }
    });
    assert_eq!(done_by.recv(), Ok(current().id()));
    assert_ne!(node.call(1, |_| current().id()), current().id(), "it wakes, and has its shard again");
}

#[test]
fn awake_worker_handles_its_own_mail() {
    let node = Node::new(&[]);
    let mailbox = node.workers.mailboxes.get(1);
    let ((go_on, wait), (busy, is_busy)) = (sync_channel::<()>(1), sync_channel(1));
    mailbox.post(Mail::Call(Box::new(move |_| {
        busy.send(()).unwrap();
        wait.recv().unwrap();
    })));
    is_busy.recv().unwrap();
    let (mail, done_by) = probe_mail();
    let back = mailbox.try_handle_inline(mail).expect("it is awake");
    mailbox.post(back);
    go_on.send(()).unwrap();
    assert_ne!(done_by.recv(), Ok(current().id()));
}

#[test]
fn sleeping_workers_keep_message_order() {
    let node = Node::new(&[]);
    let (mut reader, mut publisher) = (
        node.connect_as(node.client_id_on_worker(1, "reader")),
        node.connect_as(node.client_id_on_worker(0, "publisher")),
    );
    reader.subscribe("t", 1);
    // A single message, a few, and more than another thread handles for a sleeping worker.
    for (round, count) in [1, 1, 3, 20, 1, 4, 5, 1].into_iter().cycle().take(200).enumerate() {
        let payload = |number| format!("{round}-{number}");
        let sent = (0..count).flat_map(|number| packets::publish(V5, Q0, 0, &payload(number)));
        publisher.send(sent.collect::<Vec<u8>>());
        for number in 0..count {
            assert_eq!(reader.line(), format!("PUBLISH t={} q0", payload(number)));
        }
    }
}
