//! Reads the sessions and wills of this node for announcements. A change of the view concerns every peer, so one pass
//! serves all peers that wait. Holds a few pages for each of them.

use std::sync::{Arc, Weak};

use brokerd_base::registry::{Boxed, LastWill, LocalSessions, Owned};
use brokerd_base::router::PeerSet;
use platform::hash::HashMap;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::Claims;
use super::send_wills::is_small_enough;
use super::view::View;
use super::wire::{PAGE_BYTES, PAGE_ITEMS};

/// The pages that are read at a time, and that wait for one peer. With one, the workers and the peers would take turns.
pub(super) const PAGES_AHEAD: usize = 8;
/// How many sessions are searched for wills at a time, and the bytes of a page of wills. Wills may be large.
const WILLS_BATCH: usize = 256;
pub(super) const WILL_PAGE_BYTES: usize = 512 << 10;

/// Requests everything that belongs to `peer` in `view`, but not in `base`. Each peer has at most one request.
pub(super) struct ScanRequest {
    pub(super) peer: String,
    pub(super) view: Arc<View>,
    pub(super) base: Option<Arc<View>>,
    /// Closes before [`ScanPage::End`] if the view changes.
    pub(super) pages: mpsc::Sender<ScanPage>,
}

pub(super) enum ScanPage {
    Owned(Vec<Owned>),
    Wills(Vec<LastWill>),
    End,
}

trait ScanItem: Sized {
    const PAGE_BYTES: usize;
    fn read(owners: &dyn LocalSessions, cursor: u64) -> Boxed<'_, (Vec<Self>, Option<u64>)>;
    /// The node that must know this item of `owner`.
    fn receiver<'v>(&self, view: &'v View, owner: &str) -> Option<&'v str>;
    fn bytes(&self) -> usize;
    fn page(items: Vec<Self>) -> ScanPage;
}

impl ScanItem for Owned {
    const PAGE_BYTES: usize = PAGE_BYTES;
    fn read(owners: &dyn LocalSessions, cursor: u64) -> Boxed<'_, (Vec<Self>, Option<u64>)> {
        owners.owned(cursor, PAGES_AHEAD * PAGE_ITEMS)
    }
    fn receiver<'v>(&self, view: &'v View, _: &str) -> Option<&'v str> {
        Some(view.registrar(&self.client_id))
    }
    fn bytes(&self) -> usize {
        self.client_id.len()
    }
    fn page(items: Vec<Self>) -> ScanPage {
        ScanPage::Owned(items)
    }
}

impl ScanItem for LastWill {
    const PAGE_BYTES: usize = WILL_PAGE_BYTES;
    fn read(owners: &dyn LocalSessions, cursor: u64) -> Boxed<'_, (Vec<Self>, Option<u64>)> {
        owners.wills(cursor, WILLS_BATCH)
    }
    fn receiver<'v>(&self, view: &'v View, owner: &str) -> Option<&'v str> {
        view.will_sender(owner, &self.client_id).filter(|_| is_small_enough(self))
    }
    fn bytes(&self) -> usize {
        self.size()
    }
    fn page(items: Vec<Self>) -> ScanPage {
        ScanPage::Wills(items)
    }
}

/// Serves requests until the `Claims` is dropped. Requests that arrive during a pass share the next one.
///
/// Each timeout makes a node repeat an announcement. If each repetition took a long pass of its own, a busy node would
/// cause ever more timeouts. A busy node therefore batches repetitions. A view change does not wait.
pub(super) async fn run(claims: Weak<Claims>, mut orders_rx: mpsc::Receiver<ScanRequest>) {
    let (mut waiting, mut rested) = (Vec::new(), Instant::now());
    while orders_rx.recv_many(&mut waiting, PeerSet::CAPACITY).await > 0 {
        while Instant::now() < rested && waiting.iter().all(|order| order.base.is_none()) {
            if timeout_at(rested, orders_rx.recv_many(&mut waiting, PeerSet::CAPACITY)).await == Ok(0) {
                return;
            }
        }
        let Some(claims) = claims.upgrade() else { return };
        let view = claims.engine.lock().view();
        let orders = waiting.drain(..).filter(|order| order.view == view);
        let requests = orders.map(|order| (order.peer.clone(), order)).collect();
        let mut pass = SessionScan { claims: &claims, view, requests, scanned: 0 };
        if pass.distribute::<Owned>().await.is_some() && pass.distribute::<LastWill>().await.is_some() {
            for order in pass.requests.values() {
                order.pages.send(ScanPage::End).await.ok();
            }
        }
        if pass.scanned > PAGE_ITEMS {
            rested = Instant::now() + claims.peers.strain();
        }
    }
}

struct SessionScan<'c> {
    claims: &'c Claims,
    view: Arc<View>,
    requests: HashMap<String, ScanRequest>,
    /// The number of sessions and wills so far.
    scanned: usize,
}

impl SessionScan<'_> {
    /// `None` if the pass is useless, because the view has changed or no peer waits any more.
    async fn distribute<T: ScanItem>(&mut self) -> Option<()> {
        let (owners, node) = (self.claims.local_sessions()?, &self.claims.node);
        let (mut pages, mut cursor) = (HashMap::<&str, (Vec<T>, usize)>::default(), Some(0));
        while let Some(at) = cursor {
            self.requests.retain(|_, order| !order.pages.is_closed());
            if self.requests.is_empty() || self.claims.engine.lock().view() != self.view {
                return None;
            }
            let (items, next) = T::read(&*owners, at).await;
            cursor = next;
            self.scanned += items.len();
            for item in items {
                let Some(peer) = item.receiver(&self.view, node) else { continue };
                let Some(order) = self.requests.get(peer) else { continue };
                if order.base.as_ref().is_some_and(|base| item.receiver(base, node) == Some(peer)) {
                    continue;
                }
                let (page, bytes) = pages.entry(peer).or_default();
                *bytes += item.bytes();
                page.push(item);
                if page.len() == PAGE_ITEMS || *bytes >= T::PAGE_BYTES {
                    *bytes = 0;
                    order.pages.send(T::page(std::mem::take(page))).await.ok();
                }
            }
        }
        for (peer, (page, _)) in pages {
            if let Some(order) = self.requests.get(peer).filter(|_| !page.is_empty()) {
                order.pages.send(T::page(page)).await.ok();
            }
        }
        Some(())
    }
}
