//! Reads from the store which tenants have the messages in the queue of a bridge. The bridge itself reads them only when it
//! reaches its target, and the queue may be full long before that.

use std::time::Duration;

use mqtt::session::PAGE_BYTES;
use store::{Store, StoreError};

use crate::worker::handle::ShardHandle;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::settings::PAGE_SIZE;
use crate::worker::shard::queue_shares::stored_account;
use crate::worker::transfer::resume::await_submitted;

const RETRY_DELAY: Duration = Duration::from_secs(1);

pub(crate) async fn read(shard: ShardHandle, session: SessionHandle) {
    let Some(store) = shard.borrow().shared().store.clone() else { return };
    while read_all(&shard, &store, session).await.is_err() {
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn read_all(shard: &ShardHandle, store: &Store, session: SessionHandle) -> Result<(), StoreError> {
    let unread = || {
        let mut shard = shard.borrow_mut();
        let (sid, account) = stored_account(&mut shard, session)?;
        Some((sid, account.unread()?.into_inner()))
    };
    // The flush covers only the messages up to `last`. A later account has its own task.
    let Some((sid, (_, last))) = unread() else { return Ok(()) };
    await_submitted(shard).await;
    store.flush().await?;
    while let Some((_, (first, _))) = unread().filter(|(now, (first, _))| *now == sid && *first <= last) {
        let page = store.fetch(sid, first.saturating_sub(1), PAGE_SIZE, PAGE_BYTES).await?;
        let up_to = page.last().map_or(last, |stored| stored.seq.clamp(first, last));
        if let Some((_, account)) = stored_account(&mut shard.borrow_mut(), session).filter(|(now, _)| *now == sid) {
            account.add_page(first..=up_to, &page);
        }
    }
    Ok(())
}
