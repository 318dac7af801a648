//! A worker divides its time between its mailbox, its sockets and its tasks.

use std::sync::Weak;

use super::*;
use crate::worker::mailbox::Mail;

/// Keeps mail in the worker's mailbox for as long as `flood` exists.
fn flood_mailbox(shard: &Shard, flood: Weak<()>) {
    if flood.strong_count() > 0 {
        shard.shared.mailboxes.get(shard.worker).post(Mail::Call(Box::new(|shard| flood_mailbox(shard, flood))));
    }
}

#[test]
fn endless_mail_does_not_starve_clients() {
    let node = Node::new(&[]);
    let mut client = node.connect_as("device");
    let flood = Arc::new(());
    let weak = Arc::downgrade(&flood);
    node.call(node.worker_of("device"), |shard| flood_mailbox(shard, weak));
    client.send(packets::pingreq());
    assert_eq!(client.line(), "PINGRESP");
    // A CONNECT also needs a task of the worker.
    node.connect_as("device").until_pong();
}
