//! Reads the stores that a node has set aside, as `brokerctl stores export` would.

use std::path::Path;

use mqtt::Message;
use store::internal::{SetAsideStore, successor_id};

const ALL: usize = 100_000;

/// The number of each message, with the client id of its session. A delayed message has none.
pub(crate) type SavedMessages = Vec<(Option<String>, usize)>;

pub(crate) fn read(data_dir: &Path) -> Vec<SavedMessages> {
    SetAsideStore::list(&data_dir.join("replicas")).iter().map(messages).collect()
}

fn messages(store: &SetAsideStore) -> SavedMessages {
    let replica = store.open().expect("a readable store");
    let mut saved = SavedMessages::new();
    for head in replica.sessions(None, ALL).expect("sessions").items {
        let client_id = successor_id(&head.client_id).unwrap_or(&head.client_id);
        let queue = replica.fetch(head.sid, 0, ALL, usize::MAX).expect("a queue");
        saved.extend(queue.iter().filter_map(|stored| Some((Some(client_id.to_owned()), number(&stored.message)?))));
    }
    let delayed = replica.delayed(None, ALL).expect("delayed messages").items;
    saved.extend(delayed.iter().filter_map(|one| Some((None, number(&one.message)?))));
    saved
}

fn number(message: &Message) -> Option<usize> {
    str::from_utf8(message.payload()).ok()?.parse().ok()
}
