//! Reads the jobs of an ended session from the store, so that the other members of their groups get them.

use std::time::Duration;

use brokerd_base::metrics::Counter;
use mqtt::message::SharedMessage;
use mqtt::session::PAGE_BYTES;
use store::{Store, StoreError};
use tokio::time::sleep;

use crate::worker::handle::ShardHandle;
use crate::worker::journal::records;
use crate::worker::parts::groups::handovers::UnreadJobs;
use crate::worker::settings::PAGE_SIZE;
use crate::worker::shard::ended_members;
use crate::worker::transfer::resume::await_submitted;
use store::Membership;

const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) async fn hand_over(shard: ShardHandle, unread: UnreadJobs) {
    let Some(store) = shard.borrow().shared().store.clone() else { return };
    let mut has_failed = false;
    loop {
        let jobs = read(&shard, &store, &unread).await;
        if !ended_members::is_responsible(&shard.borrow(), unread.id) {
            return;
        }
        match jobs {
            Ok(jobs) => {
                let lost = if unread.is_superseded { (unread.seqs.len() - jobs.len()) as u64 } else { 0 };
                shard.borrow().counters().add(Counter::DeliveryDropped, lost);
                shard.borrow().counters().add(Counter::DroppedSuperseded, lost);
                return ended_members::hand_over_stored(&mut shard.borrow_mut(), unread.id, jobs);
            }
            Err(error) if !has_failed => {
                tracing::warn!(%error, "cannot read the messages of an ended member of a group yet");
            }
            Err(_) => {}
        }
        has_failed = true;
        sleep(RETRY_DELAY).await;
    }
}

async fn read<'a>(
    shard: &ShardHandle,
    store: &Store,
    unread: &'a UnreadJobs,
) -> Result<Vec<(&'a Membership, SharedMessage)>, StoreError> {
    shard.borrow_mut().submit();
    await_submitted(shard).await;
    store.flush().await?;
    let mut jobs = Vec::new();
    let mut after = 0;
    loop {
        let page = store.fetch(unread.id.sid, after, PAGE_SIZE, PAGE_BYTES).await?;
        let Some(last) = page.last() else { return Ok(jobs) };
        after = last.seq;
        let clock = shard.borrow().shared().clock();
        for stored in page.into_iter().filter(|stored| unread.seqs.binary_search(&stored.seq).is_ok()) {
            let serial = stored.entry.shared.map(|serial| serial.get());
            if let Some(membership) = unread.groups.iter().find(|it| Some(it.serial) == serial) {
                jobs.push((membership, records::to_delivery(stored, clock).message));
            }
        }
    }
}
