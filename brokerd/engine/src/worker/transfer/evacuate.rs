//! Transfers offline sessions from a draining node to other nodes. The drain decides where they go.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use brokerd_base::registry::{Claim, Holder, Owned};
use tokio::sync::oneshot;

use crate::worker::handle::ShardHandle;
use crate::worker::journal::records;
use crate::worker::mailbox::command::Task;
use crate::worker::parts::takeover::claims::{ClaimKind, default_claim, holder_of, ownership_of};
use crate::worker::parts::takeover::connect_queue::Lane;
use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::message_history::SESSION_PREFIX;
use crate::worker::shard::Shard;
use crate::worker::shared::Shared;
use crate::worker::transfer::claiming::ActiveClaim;
use crate::worker::transfer::fetch::SessionFetcher;
use crate::worker::transfer::{queue, shared_store};
use crate::worker::workers::{Cursor, Page, Workers};

pub(crate) async fn accept_offer(shard: ShardHandle, owned: Owned, session_expiry: u32, from: String) -> bool {
    let client_id = owned.client_id.clone();
    if !shard.borrow().lacks_session(&client_id) || shard.borrow().takeovers().adoption_claims().has(&client_id) {
        return false; // or an earlier request is still trying
    }
    let until = tokio::time::Instant::now() + shard.borrow().shared().settings.connect_timeout;
    let Ok(in_progress) = queue::admit(&shard, Lane::Other, until).await else { return false };
    let before = owned.epoch;
    let claim = Claim { needs_registrar: true, ..default_claim(owned, session_expiry) };
    let (mut claiming, granted) = ActiveClaim::request(&shard, claim, ClaimKind::Client).await;
    let shared_store = shard.borrow().shared().store.clone().filter(|store| store.caps().is_shared);
    if let (Ok(grant), Some(store)) = (&granted, &shared_store) {
        if claiming.begin_transfer(grant.epoch).await.is_ok()
            && let Err(error) = shared_store::take_offered(&shard, store, &client_id, grant, before).await
        {
            tracing::debug!(%error, client = &*client_id, "cannot take an offered session");
        }
    } else if let Ok(grant) = &granted {
        // Without the session, this node answers that it has not taken it.
        let (taking, previous) =
            (SessionFetcher::new(&shard, &client_id, grant.epoch), grant.previous.as_deref().unwrap_or(&from));
        let _ = if in_progress.is_replicated {
            taking.run_replicated(Some(previous)).await
        } else {
            taking.run_unreplicated(Some(previous)).await
        };
    }
    let ended = claiming.end(granted.as_ref().ok().map(|grant| grant.epoch));
    if granted.is_err() {
        return false;
    }
    let mut shard = shard.borrow_mut();
    if let Err(loss) = ended {
        shard.handle_superseded(&client_id, loss, oneshot::channel().0);
        return false;
    }
    let slot = shard.sessions().find_if(&client_id, |entry| !entry.is_moving()); // otherwise the source takes it back
    if let Some(slot) = slot.filter(|_| shared_store.is_none()) {
        shard.unload_bodies(slot);
        shard.replicate_will(slot);
    }
    slot.is_some()
}

impl Workers {
    /// Gives an offline session to another node, because this one leaves. The other node takes over everything:
    /// subscriptions, queue, messages in flight, QoS 2 packet ids, will and expiry. Returns whether that succeeded;
    /// otherwise the session stays. Takes about 10 s at most, and may run for many sessions in parallel. Connected
    /// clients are skipped, because their sessions follow them. A bridge follows its session instead.
    pub async fn give(&self, client_id: &Arc<str>, to: &str) -> bool {
        let worker = self.mailboxes.worker_of(client_id);
        let id = client_id.clone();
        let offline = move |shard: &mut Shard| {
            let entry = shard.sessions().by_id(&id)?;
            let is_free = (entry.conn.is_none() || entry.is_bridge())
                && (!entry.is_moving() || shard.is_claimed_but_not_fetched(entry))
                && !shard.takeovers().pending_claims().has(&id);
            is_free.then(|| (ownership_of(entry), entry.session.expiry(), shard.shared().cluster.clone()))
        };
        match self.call(worker, offline).await.flatten() {
            Some((owned, session_expiry, elsewhere)) => elsewhere.give(owned, session_expiry, to.to_owned()).await,
            None => false,
        }
    }

    /// Whether a session is about to begin or arrive on this node.
    pub async fn has_arriving(&self) -> bool {
        self.any_worker(|shard| {
            !shard.takeovers().pending_claims().is_empty() || !shard.takeovers().adoption_claims().is_empty()
        })
        .await
    }

    /// Whether this node still stores a session that another node has claimed.
    pub async fn has_departing(&self) -> bool {
        self.any_worker(|shard| shard.takeovers().has_departures()).await
    }

    /// Like [`Self::has_departing`], if this node may have the only copy of that session's messages.
    pub async fn has_unreplicated_departures(&self) -> bool {
        self.any_worker(|shard| shard.takeovers().has_only_copies()).await
    }

    /// A number that grows while a long queue, such as a history, is on its way to another node.
    pub async fn pages_sent(&self) -> u64 {
        self.call_each(|shard| shard.takeovers().pages_sent()).await.into_iter().sum()
    }

    pub(crate) async fn any_worker(&self, question: fn(&mut Shard) -> bool) -> bool {
        for worker in self.worker_ids() {
            if self.call(worker, question).await == Some(true) {
                return true;
            }
        }
        false
    }

    /// A page of client ids without a connection, for [`Self::give`].
    pub async fn offline(&self, from: Option<Cursor>, limit: usize) -> Page<Arc<str>> {
        let row = |entry: &Entry, _: &Shared, rows: &mut Vec<_>| {
            if entry.conn.is_none() && !entry.is_departing {
                rows.push(entry.session.client_id().clone());
            }
        };
        self.session_page(from, limit, row).await
    }

    /// See [`brokerd_base::registry::Owners::taken`].
    pub(crate) async fn take_offered(&self, owned: Owned, session_expiry: u32, from: String) -> bool {
        if let Some(name) = owned.client_id.strip_prefix(SESSION_PREFIX)
            && self.is_store_shared.load(Ordering::Relaxed)
        {
            return self.history(name).open(false).await.is_ok();
        }
        let worker = self.mailboxes.worker_of(&owned.client_id);
        let (done, is_done) = oneshot::channel();
        self.mailboxes.get(worker).spawn(Task::Take(Box::new(owned), session_expiry, from, done));
        is_done.await.unwrap_or(false) // a worker that has ended takes nothing
    }

    /// The owner of a stored session, as other nodes identify it.
    #[must_use]
    pub fn holder(record: &store::SessionRecord) -> Holder {
        holder_of(&records::identity(record.principal.clone(), record.ip).principal)
    }
}
