//! The target worker's side of a batch move. Each session passes the states of a single move with replicas
//! (`replicated`). A session whose client connects meanwhile leaves the batch, and that CONNECT fetches it.

use std::sync::Arc;

use brokerd_base::registry::batch::{Moved, Peers};
use brokerd_base::registry::{ClusterRegistry, Deletion, Fetch, Fetched, MovingPage, Owned};
use store::{Coming, Op, Sid};
use tokio::time::{Instant, sleep};

use crate::worker::handle::ShardHandle;
use crate::worker::parts::takeover::claims::ClaimKind;
use crate::worker::parts::takeover::connect_queue::Lane;
use crate::worker::sessions::entry::MoveState;
use crate::worker::sessions::table::SessionHandle;
use crate::worker::shard::Shard;
use crate::worker::transfer::assemble::SessionBuilder;
use crate::worker::transfer::claiming::ActiveClaim;
use crate::worker::transfer::fetch::{PAGE_TIMEOUT, SessionFetcher};
use crate::worker::transfer::replicated::RETRY_DELAY;
use crate::worker::transfer::shared_store::await_routes;
use crate::worker::transfer::{assemble, queue, serve};

/// A session that receives messages on both nodes.
struct ArrivedSession {
    owned: Owned,
    session: SessionHandle,
    /// The last message that has come from the former node.
    last_seq: u64,
    incoming: Option<Coming>,
}

struct BatchMove {
    shard: ShardHandle,
    cluster: Arc<dyn ClusterRegistry>,
    from: String,
    is_replicated: bool,
    arrived: Vec<ArrivedSession>,
}

pub(crate) async fn take_batch(shard: ShardHandle, from: String, offered: Vec<Owned>) -> Vec<Moved> {
    let (mut results, cluster) = (vec![Moved::No; offered.len()], shard.borrow().shared().cluster.clone());
    let can_take = shard.borrow().shared().forward.service().is_serving() && shard.borrow().reaches_all_peers();
    let Some(peers) = cluster.batches().filter(|_| can_take && shard.borrow_mut().store_refusal().is_none()) else {
        return results;
    };
    let Ok(in_progress) = queue::admit(&shard, Lane::Other, Instant::now() + PAGE_TIMEOUT).await else {
        return results;
    };
    let mut claims = Vec::new();
    for (place, one) in offered.iter().enumerate().filter(|(_, one)| is_unknown_client(&shard.borrow(), &one.client_id))
    {
        claims.push((place, ActiveClaim::begin(&shard, one.client_id.clone(), ClaimKind::Client)));
    }
    let grants = peers.claim(claims.iter().map(|(place, _)| offered[*place].clone()).collect()).await;
    let mut granted = Vec::new();
    for ((place, claiming), grant) in claims.iter_mut().zip(&grants) {
        claiming.record_answer(grant.ok(), offered[*place].holder);
        if let Ok(epoch) = *grant {
            claiming.register_transfer(epoch);
            granted.push(Owned { epoch, ..offered[*place].clone() });
        }
    }
    if !granted.is_empty() {
        let (shard, elsewhere, is_replicated) = (shard.clone(), cluster.clone(), in_progress.is_replicated);
        BatchMove { shard, cluster: elsewhere, from, is_replicated, arrived: Vec::new() }.run(peers, granted).await;
    }
    for ((place, claiming), grant) in claims.into_iter().zip(grants) {
        let (client_id, ended) = (&offered[place].client_id, claiming.end(grant.ok()));
        let mut shard = shard.borrow_mut();
        let entry = shard.sessions().by_id(client_id);
        let is_here = entry.is_some_and(|entry| entry.move_state == MoveState::Settled && Ok(entry.epoch) == grant);
        results[place] = if is_here { Moved::Yes } else { grant.err().unwrap_or(Moved::Unknown) };
        if let Err(loss) = ended {
            shard.handle_superseded(client_id, loss, tokio::sync::oneshot::channel().0);
        }
    }
    results
}

fn is_unknown_client(shard: &Shard, client_id: &str) -> bool {
    shard.sessions().find(client_id).is_none()
        && !shard.takeovers().pending_claims().has(client_id)
        && !shard.takeovers().adoption_claims().has(client_id)
}

fn new_fetch(Owned { client_id, epoch, .. }: &Owned, after: u64, is_head: bool) -> Fetch {
    Fetch {
        client_id: client_id.clone(),
        epoch: *epoch,
        after,
        is_head,
        is_drained: false,
        offset: 0,
        form: <_>::default(),
    }
}

impl BatchMove {
    async fn run(mut self, peers: &dyn Peers, granted: Vec<Owned>) {
        let is_complete = self.receive(peers, granted).await.is_some();
        for one in std::mem::take(&mut self.arrived) {
            let is_complete = is_complete && self.is_latest(&one.owned);
            if self.has_move_state(&one, MoveState::Incomplete)
                && self.shard.borrow_mut().end_fetch(one.session, is_complete)
            {
                self.arrived.push(one);
            }
        }
        if self.finish().await.is_none() {
            // A change of the view must not wait for this. Its comparison of the stores decides instead.
            drop(tokio::task::spawn_local(async move {
                while self.finish().await.is_none() {
                    sleep(RETRY_DELAY).await;
                }
            }));
        }
    }

    fn has_move_state(&self, one: &ArrivedSession, stay: MoveState) -> bool {
        self.shard.borrow().sessions().get(one.session).is_some_and(|entry| entry.move_state == stay)
    }

    fn is_latest(&self, Owned { client_id, epoch, .. }: &Owned) -> bool {
        let shard = self.shard.borrow();
        let pending = shard.takeovers().pending_claims();
        !pending.is_superseded(client_id, *epoch) && !pending.has_ended(client_id, *epoch)
    }

    /// `None` if a change of the view waits for this batch.
    fn check_serving(&self) -> Option<()> {
        self.shard.borrow().shared().forward.service().is_serving().then_some(())
    }

    async fn barrier(&self, node: &str) -> Option<()> {
        self.check_serving()?;
        self.cluster.barrier(node.to_owned()).await.then(|| self.check_serving())?
    }

    async fn receive(&mut self, peers: &dyn Peers, granted: Vec<Owned>) -> Option<()> {
        self.check_serving()?;
        let fetched =
            peers.fetch(self.from.clone(), granted.iter().map(|one| new_fetch(one, 0, true)).collect()).await?;
        // The barrier replaces the watermarks. After it, no duplicate of a fetched message is in transit.
        let here = self.shard.borrow().shared().node.clone();
        self.barrier(&here).await?;
        let is_free =
            |one: &Owned| self.is_latest(one) && self.shard.borrow().sessions().find(&one.client_id).is_none();
        let whole = |(one, fetched)| match fetched {
            Fetched::Page(page) if page.is_last && page.unfetched.is_none() && is_free(&one) => Some((one, *page)),
            _ => None,
        };
        let pages = granted.into_iter().zip(fetched).filter_map(whole).collect();
        let version = self.build_sessions(pages).await?;
        await_routes(&self.shard, version).await.then_some(())?;
        self.barrier(&self.from).await?;
        if self.fetch_new_messages(peers).await? {
            // The watermarks of this node do not cover these messages, so no outbox may route them again.
            self.barrier(&self.from).await?;
        }
        self.check_serving().filter(|()| Shard::reaches_all_peers(&self.shard.borrow()))
    }

    /// Stores the sessions without their records, and subscribes them. Returns the version of their routes.
    async fn build_sessions(&mut self, pages: Vec<(Owned, MovingPage)>) -> Option<u64> {
        let (shard, shared) = (self.shard.clone(), self.shard.borrow().shared().clone());
        let claim = |(one, _): &(Owned, MovingPage)| shared.store_claim(&one.client_id, one.epoch, true);
        let sids: Vec<Sid> = match &shared.store {
            Some(store) => store.claim_many(pages.iter().map(claim).collect()).await.ok()?,
            None => Vec::new(),
        };
        let (mut ops, mut built, mut version) = (Vec::new(), Vec::new(), 0);
        for (place, (owned, page)) in pages.into_iter().enumerate() {
            let (sid, mut building) = (
                sids.get(place).copied(),
                SessionBuilder::new(&shard, shared.store.clone(), owned.client_id.clone(), owned.epoch),
            );
            let is_read = self.is_latest(&owned) && building.add_only_page(page, sid, &mut ops).await.is_ok();
            built.push((owned, sid, is_read.then_some(building)));
        }
        let is_stored = assemble::commit(&shard, shared.store.as_deref(), ops).await.is_ok();
        for (owned, sid, building) in built {
            let building = building.filter(|_| is_stored && self.is_latest(&owned));
            if let Some((last_seq, Some((session, routes, incoming)))) =
                building.map(|it| (it.last_seq(), it.activate()))
            {
                version = version.max(routes);
                self.arrived.push(ArrivedSession { owned, session, last_seq, incoming });
            } else if let Some(sid) = sid {
                shard.borrow_mut().push_op(Op::DropSession { sid, epoch: owned.epoch.0 });
            }
        }
        self.check_serving().filter(|()| is_stored).map(|()| version)
    }

    /// Fetches what the former node has received since the first page. Returns whether there was anything.
    async fn fetch_new_messages(&mut self, peers: &dyn Peers) -> Option<bool> {
        let fetches = self.arrived.iter().map(|one| new_fetch(&one.owned, one.last_seq, false)).collect();
        let (pages, until, mut has_any) =
            (peers.fetch(self.from.clone(), fetches).await?, Instant::now() + PAGE_TIMEOUT, false);
        for (one, fetched) in self.arrived.iter().zip(pages) {
            let mut last = one.last_seq;
            match fetched {
                Fetched::Page(page) if page.is_last && page.messages.is_empty() => {}
                Fetched::Page(page) if page.is_last => {
                    last = self.shard.borrow_mut().deliver_late_messages(one.session, *page, &mut Vec::new(), last).0
                }
                _ => {
                    let taking = SessionFetcher::new(&self.shard, &one.owned.client_id, one.owned.epoch);
                    if !self.is_latest(&one.owned)
                        || taking
                            .deliver_remaining_messages(&self.from, one.session, &mut last, false, until)
                            .await
                            .is_err()
                    {
                        self.shard.borrow_mut().end_fetch(one.session, false);
                    }
                }
            }
            has_any |= last > one.last_seq;
        }
        Some(has_any)
    }

    /// Commits the records, and has the former node delete its copies. `None` if that has to be repeated.
    async fn finish(&mut self) -> Option<()> {
        self.arrived = std::mem::take(&mut self.arrived)
            .into_iter()
            .filter(|one| self.has_move_state(one, MoveState::Complete))
            .collect();
        if self.arrived.is_empty() {
            return Some(());
        }
        self.check_serving()?;
        let deletions = match serve::await_commit(&self.shard).await {
            true => self.request_deletion().await?,
            false if self.is_replicated => return None,
            false => vec![Deletion::Refused; self.arrived.len()],
        };
        for (one, deletion) in
            self.arrived.iter().zip(deletions).filter(|(one, _)| self.has_move_state(one, MoveState::Complete))
        {
            self.shard.borrow_mut().end_batch_move(one.session, deletion);
        }
        Some(())
    }

    async fn request_deletion(&mut self) -> Option<Vec<Deletion>> {
        self.arrived.iter_mut().for_each(|one| one.incoming = None); // an export finds each session on one of the nodes
        let sessions = self.arrived.iter().map(|one| one.owned.clone()).collect();
        let deletions = self.cluster.batches()?.delete(self.from.clone(), sessions).await;
        // Without replicas, the higher epoch wins as soon as the nodes meet again.
        deletions.or_else(|| (!self.is_replicated).then(|| vec![Deletion::Deleted; self.arrived.len()]))
    }
}
