//! Reports to registrars which sessions this node owns, and which have ended.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use brokerd_base::metrics::Metric;
use brokerd_base::registry::{LastWill, Loss, Owned};
use platform::hash::HashMap;
use proto::claims::{Announce, AnnounceDone, Announced, Release, reply, request};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};

use super::engine::Announcement;
use super::rows::SHARDS;
use super::scan::{Order, Page};
use super::wire::{PAGE, id_pages, to_wire};
use super::{Claims, MAX_NEWS};

/// The deadline for one page. A registrar informs the previous owners before it answers.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The backoff after an unanswered page. It starts short, because the link to a new peer opens quickly and this node is
/// not ready until then.
const RETRY_GAPS: std::ops::RangeInclusive<Duration> = Duration::from_millis(50)..=Duration::from_secs(1);

pub(super) enum ClaimEvent {
    Released(Owned),
    /// The will was sent or deleted.
    Withdrawn(Owned),
    Waits(LastWill),
    /// Dropped once all earlier events have been reported once.
    Asked(oneshot::Sender<()>),
}

enum Stopped {
    /// The view has changed, or this is the first contact with the peer: start again.
    Overtaken,
    /// The peer did not answer, or has lost its state: start again after a delay.
    Silent,
}

impl Claims {
    /// Starts a task that announces to a peer until the peer has everything for the current view, or is gone.
    pub(super) fn spawn_announcer(self: &Arc<Self>, peer: String, delay: Duration) {
        let claims = Arc::downgrade(self);
        self.runtime.spawn(brokerd_base::boxed(async move {
            sleep(delay).await;
            let mut gap = *RETRY_GAPS.start();
            while let Some(claims) = claims.upgrade() {
                let Some(next) = claims.engine.lock().next_announcement(&peer) else {
                    return;
                };
                match claims.announce(&peer, &next).await {
                    Ok(()) => claims.engine.lock().announced_to(&peer, next),
                    Err(Stopped::Overtaken) => {}
                    Err(Stopped::Silent) => {
                        sleep(gap).await;
                        gap = (gap * 2).min(*RETRY_GAPS.end());
                    }
                }
            }
        }));
    }

    async fn announce(self: &Arc<Self>, peer: &str, what: &Announcement) -> Result<(), Stopped> {
        // Without workers this node owns nothing yet, and must not report a complete announcement.
        self.owners.get().ok_or(Stopped::Silent)?;
        // An empty page fetches the time since which the peer tracks this node. A view change does not need it, so all
        // announcers then request their pages at the same moment and share one scan.
        if what.base.is_none() {
            self.announce_page(peer, what, Vec::new()).await?;
        }
        let (pages, mut pages_rx) = mpsc::channel(1);
        let order = Order { peer: peer.to_owned(), view: what.view.clone(), base: what.base.clone(), pages };
        self.scans.send(order).await.map_err(|_| Stopped::Silent)?;
        loop {
            match pages_rx.recv().await.ok_or(Stopped::Overtaken)? {
                Page::Owned(page) => self.announce_page(peer, what, page).await?,
                Page::Wills(page) => self.announce_will_page(peer, what, &page).await?,
                Page::End => break,
            }
        }
        let done = {
            let engine = self.engine.lock();
            let (wanted, instance) = (engine.wants(peer), engine.instance);
            AnnounceDone { view: what.view.hash, wanted, instance, to: what.to }
        };
        if self.ask(peer, request::What::AnnounceDone(done), Instant::now() + TIMEOUT).await.is_none() {
            // The peer may have received this message and dropped rows that are not its own in this view.
            let _ = self.engine.lock().distrust(peer);
            return Err(Stopped::Silent);
        }
        Ok(())
    }

    async fn announce_will_page(
        self: &Arc<Self>,
        peer: &str,
        what: &Announcement,
        page: &[LastWill],
    ) -> Result<(), Stopped> {
        if *self.engine.lock().view() != *what.view {
            return Err(Stopped::Overtaken);
        }
        let until = Instant::now() + TIMEOUT;
        if self.entrust_to(peer, page, until).await { Ok(()) } else { Err(Stopped::Silent) }
    }

    async fn announce_page(&self, peer: &str, what: &Announcement, page: Vec<Owned>) -> Result<(), Stopped> {
        if *self.engine.lock().view() != *what.view {
            return Err(Stopped::Overtaken);
        }
        let owned = self.engine.lock().to_wire(page);
        let announce = request::What::Announce(Announce { owned });
        let answer = self.ask(peer, announce, Instant::now() + TIMEOUT).await;
        let Some(reply::What::Announced(Announced { stale, since })) = answer else {
            return Err(Stopped::Silent);
        };
        if since != what.to {
            self.engine.lock().meet(peer, since);
            // Start again at once on first contact. Pause for a peer that keeps changing, to avoid a busy loop.
            return Err(if what.to == 0 { Stopped::Overtaken } else { Stopped::Silent });
        }
        let stale = self.engine.lock().take_from_wire(stale);
        for Owned { client_id, epoch, .. } in stale {
            if self.clock.merge(epoch.0).is_ok() {
                self.supersede_here(&client_id, Loss { epoch, ..Loss::default() }).await;
            }
        }
        Ok(())
    }

    /// Completes when all peers have this node's announcement and have reported which sessions it lost. Gives up if a
    /// peer does not answer.
    pub async fn await_announced(&self) {
        let until = Instant::now() + TIMEOUT;
        while !self.engine.lock().is_known() && Instant::now() < until {
            sleep(*RETRY_GAPS.start()).await;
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
                claims.engine.lock().sweep_wills();
            }
        }));
    }
}

/// Ended sessions that their registrars have not confirmed. Beyond the limit they are dropped, and their rows stay
/// until the id is claimed again.
#[derive(Default)]
struct UnconfirmedEnds {
    ended: VecDeque<Owned>,
    /// The earliest time for the next attempt. `None` means at once.
    again: Option<Instant>,
}

impl UnconfirmedEnds {
    /// Returns how many sessions did not fit.
    fn keep(&mut self, mut owned: Vec<Owned>) -> usize {
        let beyond = (self.ended.len() + owned.len()).saturating_sub(MAX_NEWS);
        owned.truncate(owned.len() - beyond);
        self.ended.extend(owned);
        self.again = Some(Instant::now() + *RETRY_GAPS.end());
        beyond
    }

    async fn due(&self) {
        match self.again {
            _ if self.ended.is_empty() => std::future::pending().await,
            Some(again) => sleep_until(again).await,
            None => {}
        }
    }

    fn page(&mut self) -> impl Iterator<Item = Owned> {
        self.ended.drain(..self.ended.len().min(PAGE))
    }
}

/// Reports ended sessions to their registrars until those confirm, and changes of wills to their executors. Ends when
/// the `Claims` is dropped.
pub(super) async fn report_events(claims: Weak<Claims>, mut news: mpsc::Receiver<ClaimEvent>) {
    let (mut batch, mut unconfirmed) = (Vec::new(), UnconfirmedEnds::default());
    loop {
        tokio::select! {
            biased;
            () = unconfirmed.due() => batch.extend(unconfirmed.page().map(ClaimEvent::Released)),
            count = news.recv_many(&mut batch, PAGE) => if count == 0 { return },
        }
        let Some(claims) = claims.upgrade() else { return };
        let view = claims.engine.lock().view();
        let (mut ended, mut withdrawn) =
            (HashMap::<&str, Vec<Owned>>::default(), HashMap::<&str, Vec<Owned>>::default());
        let (mut waiting, mut asked) = (Vec::new(), Vec::new());
        for one in batch.drain(..) {
            match one {
                ClaimEvent::Released(owned) => ended.entry(view.registrar(&owned.client_id)).or_default().push(owned),
                ClaimEvent::Withdrawn(owned) => {
                    if let Some(executor) = view.executor(&claims.node, &owned.client_id) {
                        withdrawn.entry(executor).or_default().push(owned);
                    }
                }
                ClaimEvent::Waits(will) => waiting.push(will),
                ClaimEvent::Asked(by) => asked.push(by),
            }
        }
        for (registrar, owned) in ended {
            let untold = claims.release_at(registrar, owned).await;
            if !untold.is_empty() {
                let given_up = unconfirmed.keep(untold);
                claims.counters.lock().add(Metric::ClaimsLeft, given_up as u64);
            }
        }
        // Report withdrawn wills first. They remain withdrawn, whatever arrives later.
        for (executor, owned) in withdrawn {
            claims.withdraw_from(executor, owned).await;
        }
        claims.entrust_now(waiting).await;
    }
}

impl Claims {
    /// Completes when earlier events have been reported to other nodes, or an attempt has failed.
    pub(crate) async fn await_reports(&self) {
        let (asked_tx, asked_rx) = oneshot::channel();
        if self.news.send(ClaimEvent::Asked(asked_tx)).await.is_ok() {
            let _ = asked_rx.await;
        }
    }

    /// Returns the sessions to report again. Either the registrar did not answer, or an announcement is in progress.
    /// The announcement may contain these sessions and arrive after this report.
    async fn release_at(self: &Arc<Self>, registrar: &str, mut owned: Vec<Owned>) -> Vec<Owned> {
        self.engine.lock().ends.note_own(&owned);
        if registrar == self.node {
            let lost = self.engine.lock().release(registrar, &owned);
            self.tell_all(lost).await;
            return Vec::new();
        }
        let mut told = 0;
        for page in id_pages(&owned) {
            let is_last_word = !self.engine.lock().is_announcing(registrar);
            let release = request::What::Release(Release { owned: to_wire(page.to_vec()) });
            let is_heard = self.ask(registrar, release, Instant::now() + self.timeout()).await.is_some();
            if !(is_heard && is_last_word) {
                break; // wait for a silent node once, not once per page
            }
            told += page.len();
        }
        owned.split_off(told)
    }
}
