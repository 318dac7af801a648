//! Polls the discovery sources and has gossip contact the addresses found. Owns the backoff, the counters and the log
//! lines. A failed source is always tried again.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::{Counter, Counters, Metrics};
use platform::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{Discovery, Found, dns, seeds};

/// The maximum time between two polls while this node is alone.
const POLL_INTERVAL_WHILE_ALONE: Duration = Duration::from_secs(1);
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct SearchOptions {
    pub(crate) sources: Vec<Box<dyn Discovery>>,
    /// This node's own address, which is not contacted.
    pub(crate) own: SocketAddr,
    pub(crate) contact: Arc<dyn Fn(SocketAddr) + Send + Sync>,
    /// Whether this node knows another live one.
    pub(crate) is_joined: watch::Receiver<bool>,
    pub(crate) interval: Duration,
    pub(crate) metrics: Metrics,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PollResult {
    Pending,
    Empty,
    OnlySelf,
    Peers(Vec<SocketAddr>),
    Failed(String),
}

type PollResults = Vec<(&'static str, PollResult)>;

/// Explains to operators why a node is alone.
#[derive(Clone, Debug)]
pub(crate) struct SearchStatus(watch::Receiver<PollResults>);

/// One task for each source. The tasks end when this is dropped.
pub(crate) struct DiscoveryTasks {
    status: SearchStatus,
    leaving: CancellationToken,
    _tasks: JoinSet<()>,
}

impl DiscoveryTasks {
    pub(crate) fn start(plan: SearchOptions) -> Self {
        let names = plan.sources.iter().map(|way| (way.name(), PollResult::Pending)).collect();
        let (sights, outlook) = watch::channel(names);
        let (sights, leaving, mut tasks) = (Arc::new(sights), CancellationToken::new(), JoinSet::new());
        for (at, source) in plan.sources.into_iter().enumerate() {
            let one = Poller {
                alone_interval: POLL_INTERVAL_WHILE_ALONE.min(plan.interval * 4).min(source.period()),
                source,
                own: plan.own,
                contact: plan.contact.clone(),
                is_joined: plan.is_joined.clone(),
                counters: plan.metrics.block(), // one each, because a block has one writer
                results: (at, sights.clone()),
                leaving: leaving.clone(),
                failures: 0,
                last_error: None,
            };
            tasks.spawn(brokerd_base::boxed(one.run()));
        }
        Self { status: SearchStatus(outlook), leaving, _tasks: tasks }
    }

    pub(crate) fn status(&self) -> SearchStatus {
        self.status.clone()
    }

    pub(crate) async fn withdraw(&self) {
        self.leaving.cancel();
        let mut sights = self.status.0.clone();
        // The channel closes when the last task has ended.
        let _ = timeout(WITHDRAW_TIMEOUT, sights.wait_for(|_| false)).await;
    }
}

impl SearchStatus {
    /// For a node that cannot search.
    #[cfg(test)]
    pub(crate) fn unknown() -> Self {
        Self(watch::channel(vec![("seeds", PollResult::Pending)]).1)
    }

    pub(crate) fn peer_addresses(&self) -> Vec<SocketAddr> {
        let sights = self.0.borrow();
        let others =
            sights.iter().filter_map(|(_, sight)| if let PollResult::Peers(them) = sight { Some(them) } else { None });
        others.flatten().copied().collect()
    }

    /// Why nobody knows whether a cluster exists. Seeds and a DNS name may be missing at a first start, so they do not count.
    pub(crate) fn failure(&self) -> Option<String> {
        let results = self.0.borrow();
        results.iter().filter(|(source, _)| *source != seeds::NAME).find_map(|(source, result)| match result {
            PollResult::Pending => Some(format!("{source}: no answer yet")),
            PollResult::Failed(why) if !why.ends_with(dns::NO_SUCH_NAME) && !why.ends_with(dns::NO_ADDRESSES) => {
                Some(format!("{source}: {why}"))
            }
            _ => None,
        })
    }

    /// Why this node is alone. `None` if the polls succeeded and found no other node.
    pub(crate) fn alarm(&self) -> Option<String> {
        let sights = self.0.borrow();
        let failure = |(way, sight): &(&str, PollResult)| match sight {
            PollResult::Failed(why) => Some(format!("{way}: {why}")),
            _ => None,
        };
        let troubles: Vec<String> = sights.iter().filter_map(failure).collect();
        let is_expected = sights.iter().all(|(_, sight)| matches!(sight, PollResult::OnlySelf | PollResult::Empty));
        if is_expected {
            return None;
        }
        let why = if troubles.is_empty() { String::new() } else { format!(" ({})", troubles.join("; ")) };
        Some(format!("no seed answers{why}: this node is alone and keeps trying to join"))
    }
}

struct Poller {
    source: Box<dyn Discovery>,
    own: SocketAddr,
    contact: Arc<dyn Fn(SocketAddr) + Send + Sync>,
    is_joined: watch::Receiver<bool>,
    alone_interval: Duration,
    counters: Arc<Counters>,
    results: (usize, Arc<watch::Sender<PollResults>>),
    leaving: CancellationToken,
    /// Consecutive polls that failed and found nothing.
    failures: u32,
    last_error: Option<String>,
}

impl Poller {
    async fn run(mut self) {
        let leaving = self.leaving.clone();
        tokio::select! {
            biased;
            () = self.search() => {}
            () = leaving.cancelled() => {}
        }
        if leaving.is_cancelled() {
            self.source.withdraw().await;
        }
    }

    async fn search(&mut self) {
        loop {
            let found = self.source.look().await;
            self.record(&found);
            for address in found.addresses.into_iter().filter(|address| *address != self.own) {
                (self.contact)(address);
            }
            let is_joined = *self.is_joined.borrow_and_update();
            let pause = self.next_delay(is_joined);
            let has_lost_all = async {
                if !is_joined {
                    return std::future::pending().await;
                }
                self.is_joined.wait_for(|is_joined| !is_joined).await.is_ok()
            };
            let goes_on = tokio::select! {
                biased;
                () = sleep(pause) => true,
                () = self.source.prompted() => true,
                goes_on = has_lost_all => goes_on,
            };
            if !goes_on {
                return;
            }
        }
    }

    /// The pause is short while the node is alone, and one period once there are others. After failures it doubles, up
    /// to the period.
    fn next_delay(&self, is_joined: bool) -> Duration {
        match self.failures {
            0 if is_joined => self.source.period(),
            0 => self.alone_interval,
            failures => self.alone_interval.saturating_mul(1 << (failures - 1).min(16)).min(self.source.period()),
        }
    }

    fn record(&mut self, found: &Found) {
        let (way, has_found) = (self.source.name(), !found.addresses.is_empty());
        self.counters.add(Counter::DiscoveryLooks, 1);
        if found.trouble.is_some() {
            self.counters.add(Counter::DiscoveryFailures, 1);
        }
        self.failures = if found.trouble.is_some() && !has_found { self.failures.saturating_add(1) } else { 0 };
        if found.trouble != self.last_error {
            match &found.trouble {
                Some(why) if has_found => tracing::warn!(way, why, "some lookups of peers failed"),
                Some(why) => tracing::warn!(way, why, "cannot look up peers: retrying"),
                None => tracing::info!(way, "looking up peers works again"),
            }
            self.last_error.clone_from(&found.trouble);
        }
        let others: Vec<SocketAddr> = found.addresses.iter().copied().filter(|address| *address != self.own).collect();
        let sight = match &found.trouble {
            _ if !others.is_empty() => PollResult::Peers(others),
            Some(why) => PollResult::Failed(why.clone()),
            None if has_found => PollResult::OnlySelf,
            None => PollResult::Empty,
        };
        let (at, sights) = &self.results;
        sights.send_if_modified(|sights| {
            sights.get_mut(*at).is_some_and(|(_, known)| std::mem::replace(known, sight) != *known)
        });
    }
}
