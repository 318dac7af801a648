//! Finds peers by `cluster.seeds` and by seeds added with `brokerctl cluster join`. The system resolves each
//! `HOST:PORT`. Keeps seeds that do not resolve.

use std::net::SocketAddr;
use std::time::Duration;

use brokerd_base::registry::Boxed;
use platform::watch;
use tokio::task::JoinSet;

use super::{DEADLINE, Discovery, Found, MAX_ADDRESSES, with_timeout};

pub(super) const NAME: &str = "seeds";
/// Regular polls reunite the parts of a cluster that have forgotten each other.
const PERIOD: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct Seeds(watch::Receiver<Vec<String>>);

impl Seeds {
    /// A change of the list triggers a poll.
    #[must_use]
    pub const fn new(seeds: watch::Receiver<Vec<String>>) -> Self {
        Self(seeds)
    }

    async fn resolve_all(&mut self) -> Found {
        let seeds = self.0.borrow_and_update().clone();
        let mut lookups = JoinSet::new();
        for (at, seed) in seeds.into_iter().enumerate() {
            lookups.spawn(brokerd_base::boxed(async move { (at, resolve(&seed).await) }));
        }
        let mut resolved = lookups.join_all().await;
        // Keep the order of the list, so that a lasting error has a constant text.
        resolved.sort_by_key(|(at, _)| *at);
        let (mut addresses, mut troubles) = (Vec::new(), Vec::new());
        for (_, one) in resolved {
            match one {
                Ok(found) => addresses.extend(found),
                Err(why) => troubles.push(why),
            }
        }
        addresses.truncate(MAX_ADDRESSES);
        Found { addresses, trouble: (!troubles.is_empty()).then(|| troubles.join("; ")) }
    }
}

async fn resolve(seed: &str) -> Result<Vec<SocketAddr>, String> {
    let lookup = async { tokio::net::lookup_host(seed).await.map_err(|error| error.to_string()) };
    match with_timeout(DEADLINE, lookup).await {
        Ok(addresses) => Ok(addresses.collect()),
        Err(why) => Err(format!("`{seed}` does not resolve: {why}")),
    }
}

impl Discovery for Seeds {
    fn name(&self) -> &'static str {
        NAME
    }

    fn period(&self) -> Duration {
        PERIOD
    }

    fn look(&mut self) -> Boxed<'_, Found> {
        Box::pin(self.resolve_all())
    }

    fn prompted(&mut self) -> Boxed<'_, ()> {
        Box::pin(async {
            if self.0.changed().await.is_err() {
                std::future::pending().await
            }
        })
    }
}
