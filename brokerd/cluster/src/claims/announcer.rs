//! Reports to registrars which sessions this node owns, and which have ended.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_base::registry::{LastWill, Loss, Owned};
use platform::hash::HashMap;
use proto::claims::{Announce, AnnounceDone, Announced, Release, reply, request};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};

use super::engine::Announcement;
use super::rows::SHARDS;
use super::scan::{PAGES_AHEAD, ScanPage, ScanRequest};
use super::wire::{PAGE_ITEMS, id_pages, owned_to_wire};
use super::{Claims, MAX_EVENTS, RETRY_DELAYS};

/// The deadline for one page. A registrar informs the previous owners before it answers.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) enum ClaimEvent {
    Released(Owned),
    /// The wills were sent or deleted.
    Withdrawn(Vec<Owned>),
    WillDelayed(LastWill),
    /// Dropped once all earlier events have been reported once.
    Flush(oneshot::Sender<()>),
}

enum Interrupted {
    /// The view has changed, or this is the first contact with the peer: start again.
    Outdated,
    /// The peer did not answer, or has lost its state: start again after a delay.
    NoResponse,
}

impl Claims {
    /// Starts a task that announces to a peer until the peer has everything for the current view, or is gone.
    pub(super) fn spawn_announcer(self: &Arc<Self>, peer: String, delay: Duration) {
        let claims = Arc::downgrade(self);
        self.runtime.spawn(brokerd_base::boxed(async move {
            sleep(delay).await;
            let mut gap = *RETRY_DELAYS.start();
            while let Some(claims) = claims.upgrade() {
                let Some(next) = claims.engine.lock().next_announcement(&peer) else {
                    return;
                };
                match claims.announce(&peer, &next).await {
                    Ok(()) => claims.engine.lock().mark_announced(&peer, next),
                    Err(Interrupted::Outdated) => {}
                    Err(Interrupted::NoResponse) => {
                        sleep(gap).await;
                        gap = (gap * 2).min(*RETRY_DELAYS.end());
                    }
                }
            }
        }));
    }

    async fn announce(self: &Arc<Self>, peer: &str, what: &Announcement) -> Result<(), Interrupted> {
        // Without workers this node owns nothing yet, and must not report a complete announcement.
        self.owners.get().ok_or(Interrupted::NoResponse)?;
        // An empty page fetches the time since which the peer tracks this node. A view change does not need it, so all
        // announcers then request their pages at the same moment and share one scan.
        if what.base.is_none() {
            self.announce_page(peer, what, Vec::new()).await?;
        }
        let (pages, mut pages_rx) = mpsc::channel(PAGES_AHEAD);
        let order = ScanRequest { peer: peer.to_owned(), view: what.view.clone(), base: what.base.clone(), pages };
        self.scans.send(order).await.map_err(|_| Interrupted::NoResponse)?;
        loop {
            match pages_rx.recv().await.ok_or(Interrupted::Outdated)? {
                ScanPage::Owned(page) => self.announce_page(peer, what, page).await?,
                ScanPage::Wills(page) => self.announce_will_page(peer, what, &page).await?,
                ScanPage::End => break,
            }
        }
        let done = {
            let engine = self.engine.lock();
            let (wanted, instance) = (engine.needs_announcement(peer), engine.instance);
            AnnounceDone { view: what.view.hash, wanted, instance, to: what.peer_since }
        };
        if self.call(peer, request::What::AnnounceDone(done), Instant::now() + TIMEOUT).await.is_none() {
            // The peer may have received this message and dropped rows that are not its own in this view.
            let _ = self.engine.lock().reset_announced(peer);
            return Err(Interrupted::NoResponse);
        }
        Ok(())
    }

    async fn announce_will_page(
        self: &Arc<Self>,
        peer: &str,
        what: &Announcement,
        page: &[LastWill],
    ) -> Result<(), Interrupted> {
        if *self.engine.lock().view() != *what.view {
            return Err(Interrupted::Outdated);
        }
        let until = Instant::now() + TIMEOUT;
        if self.replicate_to(peer, page, until).await { Ok(()) } else { Err(Interrupted::NoResponse) }
    }

    async fn announce_page(&self, peer: &str, what: &Announcement, page: Vec<Owned>) -> Result<(), Interrupted> {
        if *self.engine.lock().view() != *what.view {
            return Err(Interrupted::Outdated);
        }
        let owned = self.engine.lock().encode_owned(page);
        let announce = request::What::Announce(Announce { owned });
        let answer = self.call(peer, announce, Instant::now() + TIMEOUT).await;
        let Some(reply::What::Announced(Announced { stale, since })) = answer else {
            return Err(Interrupted::NoResponse);
        };
        if since != what.peer_since {
            self.engine.lock().set_tracked_by_peer_since(peer, since);
            // Start again at once on first contact. Pause for a peer that keeps changing, to avoid a busy loop.
            return Err(if what.peer_since == 0 { Interrupted::Outdated } else { Interrupted::NoResponse });
        }
        let stale = self.engine.lock().decode_owned(stale);
        for Owned { client_id, epoch, .. } in stale {
            if self.clock.merge(epoch.0).is_ok() {
                self.supersede_local(&client_id, Loss { epoch, ..Loss::default() }).await;
            }
        }
        Ok(())
    }

    /// Completes when all peers have this node's announcement and have reported which sessions it lost. Gives up if a
    /// peer does not answer.
    pub async fn await_announced(&self) {
        let until = Instant::now() + TIMEOUT;
        while !self.engine.lock().is_announced() && Instant::now() < until {
            sleep(*RETRY_DELAYS.start()).await;
        }
    }

    /// Drops rows that belong to other registrars, one shard at a time, once every owner has announced to those
    /// registrars. A busy node delays the sweep, so that one sweep covers several announcements.
    pub(super) fn spawn_sweep(self: &Arc<Self>) {
        if self.is_sweep_due.swap(true, Ordering::Relaxed) {
            return;
        }
        let (claims, strain) = (Arc::downgrade(self), self.peers.strain());
        self.runtime.spawn(brokerd_base::boxed(async move {
            if !strain.is_zero() {
                sleep(strain).await;
            }
            claims.upgrade().inspect(|claims| claims.is_sweep_due.store(false, Ordering::Relaxed));
            for shard in 0..SHARDS {
                let Some(claims) = claims.upgrade() else { return };
                claims.engine.lock().sweep(shard);
                tokio::task::yield_now().await;
            }
            if let Some(claims) = claims.upgrade() {
                claims.sweep_wills().await;
            }
        }));
    }
}

/// Ended sessions that their registrars have not confirmed. Beyond the limit they are dropped, and their rows stay
/// until the id is claimed again.
#[derive(Default)]
struct PendingReleases {
    ended: VecDeque<Owned>,
    /// The earliest time for the next attempt. `None` means at once.
    retry_at: Option<Instant>,
}

impl PendingReleases {
    /// Returns how many sessions did not fit.
    fn push(&mut self, mut owned: Vec<Owned>) -> usize {
        let beyond = (self.ended.len() + owned.len()).saturating_sub(MAX_EVENTS);
        owned.truncate(owned.len() - beyond);
        self.ended.extend(owned);
        self.retry_at = Some(Instant::now() + *RETRY_DELAYS.end());
        beyond
    }

    async fn due(&self) {
        match self.retry_at {
            _ if self.ended.is_empty() => std::future::pending().await,
            Some(again) => sleep_until(again).await,
            None => {}
        }
    }

    fn take_page(&mut self) -> impl Iterator<Item = Owned> {
        self.ended.drain(..self.ended.len().min(PAGE_ITEMS))
    }
}

/// Reports ended sessions to their registrars until those confirm, and changes of wills to their executors. Ends when
/// the `Claims` is dropped.
pub(super) async fn report_events(claims: Weak<Claims>, mut news: mpsc::Receiver<ClaimEvent>) {
    let (mut batch, mut unconfirmed) = (Vec::new(), PendingReleases::default());
    loop {
        tokio::select! {
            biased;
            () = unconfirmed.due() => batch.extend(unconfirmed.take_page().map(ClaimEvent::Released)),
            count = news.recv_many(&mut batch, PAGE_ITEMS) => if count == 0 { return },
        }
        let Some(claims) = claims.upgrade() else { return };
        let view = claims.engine.lock().view();
        let (mut ended, mut withdrawn) =
            (HashMap::<&str, Vec<Owned>>::default(), HashMap::<&str, Vec<Owned>>::default());
        let (mut waiting, mut asked) = (Vec::new(), Vec::new());
        for one in batch.drain(..) {
            match one {
                ClaimEvent::Released(owned) => ended.entry(view.registrar(&owned.client_id)).or_default().push(owned),
                ClaimEvent::Withdrawn(wills) => {
                    for owned in wills {
                        if let Some(executor) = view.will_sender(&claims.node, &owned.client_id) {
                            withdrawn.entry(executor).or_default().push(owned);
                        }
                    }
                }
                ClaimEvent::WillDelayed(will) => waiting.push(will),
                ClaimEvent::Flush(by) => asked.push(by),
            }
        }
        for (registrar, owned) in ended {
            let untold = claims.release_at_registrar(registrar, owned).await;
            if !untold.is_empty() {
                let given_up = unconfirmed.push(untold);
                claims.counters.lock().add(Counter::ClaimsLeft, given_up as u64);
            }
        }
        // Report withdrawn wills first. They remain withdrawn, whatever arrives later.
        for (executor, owned) in withdrawn {
            claims.withdraw_wills_from(executor, owned).await;
        }
        claims.replicate_wills(waiting).await;
    }
}

impl Claims {
    /// Completes when earlier events have been reported to other nodes, or an attempt has failed.
    pub(crate) async fn await_reports(&self) {
        let (asked_tx, asked_rx) = oneshot::channel();
        if self.events.send(ClaimEvent::Flush(asked_tx)).await.is_ok() {
            let _ = asked_rx.await;
        }
    }

    /// Returns the sessions to report again. Either the registrar did not answer, or an announcement is in progress.
    /// The announcement may contain these sessions and arrive after this report.
    async fn release_at_registrar(self: &Arc<Self>, registrar: &str, mut owned: Vec<Owned>) -> Vec<Owned> {
        self.engine.lock().ended.record_local(&owned);
        if registrar == self.node {
            let lost = self.engine.lock().release(registrar, &owned);
            self.notify_all(lost).await;
            return Vec::new();
        }
        let mut told = 0;
        for page in id_pages(&owned) {
            let is_last_word = !self.engine.lock().is_announcing(registrar);
            let release = request::What::Release(Release { owned: owned_to_wire(page.to_vec()) });
            let is_heard = self.call(registrar, release, Instant::now() + self.timeout()).await.is_some();
            if !(is_heard && is_last_word) {
                break; // wait for a silent node once, not once per page
            }
            told += page.len();
        }
        owned.split_off(told)
    }
}
