//! The contract for all backends, as checks that their tests call. Each check gets an empty store, and panics if it
//! fails. The checks know nothing of the backend except its [`Caps`](crate::Caps).

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::missing_panics_doc)]

mod messages;
mod owners;
pub mod pairs;
mod queues;
pub mod redis;
pub mod replicas;
pub mod sentinel;
pub mod servers;
mod sessions;

use std::future::Future;
use std::num::NonZeroU16;
use std::pin::Pin;
use std::sync::Arc;

use mqtt::{Message, MessageId, PacketId, Qos, Tags, Version};

use crate::backend::{Backend, Claim, Stored, Survives, Waiting};
use crate::op::{Body, Entry, Op, Outcome};
use crate::record::{SessionRecord, Sid};

/// The location of a store under test. A durable store must keep its data when it is reopened.
pub trait Place: Send + Sync {
    /// Opens the store. It is empty at first, and later contains the committed changes.
    fn open(&self) -> Pin<Box<dyn Future<Output = Arc<dyn Backend>> + Send + '_>>;
}

pub type Factory<'a> = &'a dyn Fn() -> Box<dyn Place>;

pub type Check = (&'static str, fn(Box<dyn Place>) -> Pin<Box<dyn Future<Output = ()> + Send>>);

macro_rules! checks {
    ($($module:ident::$name:ident),* $(,)?) => {
        pub const CHECKS: &[Check] = &[$((stringify!($name), |place| Box::pin($module::$name(place)))),*];
    };
}

checks! {
    queues::entries_come_back_in_order_whatever_their_size,
    queues::pages_are_bounded_and_lose_nothing,
    queues::repeated_batch_is_idempotent,
    queues::shared_body_is_freed_with_last_entry,
    queues::shared_body_is_freed_after_a_reopen,
    queues::entries_leave_one_by_one_or_in_a_range,
    queues::changes_of_one_commit_see_each_other,
    queues::ten_thousand_changes_are_one_batch,
    sessions::a_session_comes_back_as_it_was_saved,
    sessions::in_flight_state_is_restored,
    sessions::received_packet_ids_come_back_until_they_are_released,
    sessions::a_dropped_session_leaves_nothing,
    sessions::sessions_are_listed_page_by_page_with_their_queues,
    sessions::a_session_expires_exactly_on_time,
    sessions::expired_sessions_are_listed_and_stay,
    sessions::a_placeholder_outlives_a_clean_start_of_its_client,
    sessions::a_message_expires_but_not_in_flight,
    owners::the_higher_epoch_wins_a_claim,
    owners::the_same_claim_again_is_granted,
    owners::a_stale_owner_changes_nothing,
    owners::only_one_of_many_claims_at_an_epoch_wins,
    owners::batched_claims_get_individual_results,
    owners::many_claims_begin_empty_sessions,
    owners::inserted_sessions_replace_earlier_ones,
    owners::a_clean_start_gets_an_empty_session,
    owners::fence_refuses_the_previous_process,
    owners::stale_claim_of_former_owner_is_refused,
    owners::only_its_owner_changes_a_session,
    owners::refused_entry_cancels_the_receipt,
    owners::unsaved_claim_is_dropped_at_its_epoch,
    messages::the_later_retained_message_wins,
    messages::retained_messages_are_listed_page_by_page,
    messages::wildcard_like_names_are_found,
    messages::delayed_messages_come_back_until_they_are_dropped,
    messages::large_values_come_back_whole,
}

/// Runs all checks in parallel, because they mostly wait for a disk or a server.
pub fn run_side_by_side(make: impl Fn() -> Box<dyn Place> + Sync) {
    std::thread::scope(|scope| {
        let start = |(name, check): &'static Check| {
            let (place, thread) = (make(), std::thread::Builder::new().name((*name).into()));
            let run = move || {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                runtime.block_on(check(place));
            };
            thread.spawn_scoped(scope, run).unwrap()
        };
        let threads: Vec<_> = CHECKS.iter().map(start).collect();
        let ended =
            CHECKS.iter().zip(threads).filter_map(|((name, _), thread)| thread.join().is_err().then_some(*name));
        let failed: Vec<&str> = ended.collect();
        assert!(failed.is_empty(), "not kept: {failed:?}");
    });
}

pub async fn run_all(make: Factory<'_>) {
    for (name, check) in CHECKS {
        println!("{name}");
        check(make()).await;
    }
}

async fn apply(store: &Arc<dyn Backend>, ops: &[Op]) -> Outcome {
    store.apply(&[ops], true).await.unwrap().remove(0)
}

async fn claim(store: &Arc<dyn Backend>, client_id: &str, epoch: u64) -> Sid {
    store.claim(&new_claim(client_id, epoch)).await.unwrap().sid
}

fn new_claim(client_id: &str, epoch: u64) -> Claim {
    Claim { client_id: client_id.into(), epoch, node: "a".into(), is_clean: false, held: None }
}

async fn fetch_all(store: &Arc<dyn Backend>, sid: Sid) -> Vec<Stored> {
    store.fetch(sid, 0, usize::MAX, usize::MAX).await.unwrap()
}

async fn seqs(store: &Arc<dyn Backend>, sid: Sid) -> Vec<u64> {
    fetch_all(store, sid).await.iter().map(|stored| stored.seq).collect()
}

/// Runs all background work.
async fn run_maintenance(store: &Arc<dyn Backend>) {
    while store.maintain().await.unwrap() {}
}

fn message(sequence: u64, payload: &[u8]) -> Arc<Message> {
    let mut message = Message::new("a/b", &[0x01, 0x01], payload);
    message.id = MessageId { origin: 7, worker: 2, sequence };
    message.qos = Qos::ExactlyOnce;
    message.retain = true;
    Arc::new(message)
}

fn entry(body: Body) -> Entry {
    Entry {
        qos: Qos::AtLeastOnce,
        retain: false,
        tags: Tags::from_iter([3, 500_000]),
        shared: None,
        expires_at: None,
        body,
    }
}

fn enqueue_inline(sid: Sid, seq: u64) -> Op {
    Op::Enqueue { sid, epoch: 1, seq, entry: entry(Body::Inline(message(seq, b"inline"))) }
}

fn enqueue_shared(sid: Sid, seq: u64, id: MessageId) -> Op {
    Op::Enqueue { sid, epoch: 1, seq, entry: entry(Body::Shared(id, 40)) }
}

fn packet_id(id: u16) -> PacketId {
    NonZeroU16::new(id).unwrap()
}

fn record(client_id: &str) -> SessionRecord {
    SessionRecord {
        client_id: client_id.into(),
        version: Version::V5,
        expiry: 60,
        detached_at: None,
        principal: Some("someone".into()),
        ip: Some([192, 0, 2, 1].into()),
        subscriptions: Vec::new(),
        will: None,
        next_seq: 1,
        first_serial: 11,
        serials: 2,
        details: crate::SessionDetails::default(),
    }
}

/// Closes and reopens the store. Returns `None` if it does not survive that.
async fn reopen(place: &dyn Place, store: Arc<dyn Backend>) -> Option<Arc<dyn Backend>> {
    let survives = store.caps().survives;
    drop(store);
    if survives == Survives::Nothing { None } else { Some(place.open().await) }
}

/// Reopens the store if it survives that. Otherwise returns it unchanged.
async fn reopen_or_keep(place: &dyn Place, store: Arc<dyn Backend>) -> Arc<dyn Backend> {
    if store.caps().survives == Survives::Nothing {
        return store;
    }
    drop(store);
    place.open().await
}
