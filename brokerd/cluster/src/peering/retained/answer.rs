//! Answers for peers that compare retained messages. Each answer is limited in bytes and in work. Messages too large
//! for a control link take the messages link. Changes nothing.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::legacy;
use brokerd_base::legacy::Form;
use brokerd_base::metrics::Counter;
use brokerd_base::retain::{Buckets, List};
use brokerd_base::router::{Forward, Outbound, Share};
use bytes::Bytes;
use prost::Message as _;
use proto::peer::{
    RetainedAnswer, RetainedAsk, RetainedFetch, RetainedHead, RetainedList, RetainedMessages, RetainedPage,
    RetainedState, retained_answer, retained_ask,
};

use crate::members::core::Core;
use crate::members::peer::Peer;
use crate::messages::inbound;

/// An answer ends after this many bytes.
pub(super) const MAX_ANSWER_BYTES: usize = 256 << 10;
pub(super) const MAX_TOPICS: usize = 512;
const MAX_LISTED_TOPICS: usize = 2048;
/// How often one answer may lock the store. The task yields in between.
const MAX_SCANS: usize = 32;
const LIST_ENTRY_BYTES: usize = 32;
/// Larger messages do not use the control link, whose frames are limited.
const MAX_INLINE_BYTES: usize = 1 << 20;
/// How long to wait for space in the peer's queue. The peer waits longer for the answer.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Answers a request. `None` if it is invalid.
pub(crate) async fn answer(core: &Core, peer: &Peer, ask: RetainedAsk, form: Form) -> Option<Bytes> {
    let what = match ask.what? {
        retained_ask::What::Compare(theirs) => retained_answer::What::State(state(core, theirs.total)),
        retained_ask::What::List(list) => retained_answer::What::Page(page(core, list).await?),
        retained_ask::What::Fetch(fetch) => {
            let mut found = messages(core, peer, fetch).await?;
            legacy::downgrade_messages(&mut found.messages, form);
            retained_answer::What::Messages(found)
        }
    };
    Some(RetainedAnswer { what: Some(what) }.encode_to_vec().into())
}

fn state(core: &Core, theirs: u64) -> RetainedState {
    let replica = &core.replica;
    // Read the clock first, so that later deletions are not covered by this time.
    let now = core.parts.clock.now();
    let (digests, _) = replica.store.digests();
    let is_same = digests.total == theirs;
    RetainedState {
        total: digests.total,
        buckets: if is_same { Vec::new() } else { digests.buckets },
        now,
        since: replica.since(),
        horizon: replica.store.horizon(),
        full: replica.store.is_full(),
    }
}

async fn page(core: &Core, ask: RetainedList) -> Option<RetainedPage> {
    let buckets = Buckets::from_bytes(&ask.buckets)?;
    let (store, mut after) = (&core.replica.store, ask.after);
    let (mut heads, mut bytes) = (Vec::new(), 0);
    for _ in 0..MAX_SCANS {
        let List { heads: found, next } = if ask.deletions {
            store.deletions(&buckets, after.as_deref(), MAX_LISTED_TOPICS)
        } else {
            store.list(&buckets, after.as_deref(), MAX_LISTED_TOPICS, core.time())
        };
        after = next;
        for head in found {
            if bytes >= MAX_ANSWER_BYTES || heads.len() >= MAX_LISTED_TOPICS {
                let next = heads.last().map(|last: &RetainedHead| last.topic.clone());
                return Some(RetainedPage { heads, next });
            }
            bytes += head.topic.len() + LIST_ENTRY_BYTES;
            heads.push(RetainedHead { topic: head.topic.to_string(), stamp: head.stamp.hlc, origin: head.stamp.node });
        }
        if after.is_none() {
            break;
        }
        tokio::task::yield_now().await;
    }
    Some(RetainedPage { heads, next: after })
}

async fn messages(core: &Core, peer: &Peer, ask: RetainedFetch) -> Option<RetainedMessages> {
    let (mut found, mut bytes, mut count, mut answered) = (Vec::new(), 0, 0, 0);
    for topic in ask.topics.iter().take(MAX_TOPICS) {
        if bytes >= MAX_ANSWER_BYTES {
            break;
        }
        if let Some((message, stamp)) = core.replica.store.message(topic, core.time()) {
            let size = message.heap_size();
            let mut outbound = Outbound { message, ticket: None, share: None, retained_at: stamp.hlc };
            if size <= MAX_INLINE_BYTES {
                found.push(outbound);
            } else if await_space(core, peer).await {
                // Only retain the message there. Its subscribers already have it, or were never meant to get it.
                outbound.share = Some(Arc::new(Share { only_groups: true, ..Share::default() }));
                core.forward(peer.slot, &mut vec![outbound]);
            } else {
                break; // the peer asks for it again
            }
            bytes += size;
            count += 1;
        }
        answered += 1;
    }
    core.replica.counters.add(Counter::RetainedSent, count);
    let messages = inbound::encode(&found, core.time());
    (answered > 0).then_some(RetainedMessages { messages, answered })
}

/// Waits for space in a peer's queue for a large message. While the queue is congested, workers do not read publishers,
/// and publishers have priority over repairs.
async fn await_space(core: &Core, peer: &Peer) -> bool {
    let is_free = async {
        while !core.hot.with_queue(peer.slot, |queue| queue.is_below_half()).0 {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(QUEUE_TIMEOUT, is_free).await.is_ok()
}
