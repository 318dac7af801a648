//! Finds peers by DNS: A and AAAA records, or SRV records. Queries the name servers directly, because the system's
//! resolver does not support SRV. Caches nothing and never reads `/etc/hosts`.

use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

use brokerd_base::registry::Boxed;
use brokerd_config::{self as config, DnsRecord};
use simple_dns::TYPE;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::resolv_conf::ResolvConf;
use super::resolver::{Record, resolve};
use super::{DEADLINE, Discovery, Found, MAX_ADDRESSES, with_timeout};

pub(super) const NO_ADDRESSES: &str = "it has no addresses";
/// How long to wait for the second address family after the first has answered. This leaves time to repeat a lost
/// query.
const SECOND_FAMILY_TIMEOUT: Duration = Duration::from_millis(1_500);
const SRV_TARGET_TIMEOUT: Duration = Duration::from_millis(2_500);

pub(super) struct Dns(pub(super) config::Dns);

impl Dns {
    async fn query(&self) -> Result<Vec<SocketAddr>, String> {
        // Read the file each time, because it may have changed.
        let conf = self.0.server.map_or_else(ResolvConf::from_system, ResolvConf::with_server);
        let mut last = Ok(Vec::new());
        for name in conf.candidates(&self.0.name) {
            last = match self.0.record {
                DnsRecord::A => resolve_host(&conf.servers, &name, self.0.port).await,
                DnsRecord::Srv => resolve_srv(&conf.servers, &name).await,
            };
            if last.as_ref().is_ok_and(|found| !found.is_empty()) {
                return last;
            }
        }
        last.and_then(|_| Err(NO_ADDRESSES.to_owned()))
    }
}

/// Some name servers never answer for one address family. The other family must not wait long for it.
async fn resolve_host(servers: &[SocketAddr], name: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
    let (mut a, mut aaaa) = (pin!(resolve(servers, name, TYPE::A)), pin!(resolve(servers, name, TYPE::AAAA)));
    let (first, other) = tokio::select! {
        first = &mut a => (first, aaaa),
        first = &mut aaaa => (first, a),
    };
    let has_any = first.as_ref().is_ok_and(|found| !found.is_empty());
    let second = if has_any {
        timeout(SECOND_FAMILY_TIMEOUT, other).await.unwrap_or_else(|_| Ok(Vec::new()))
    } else {
        other.await
    };
    let found = match (first, second) {
        (Err(one), Err(other)) => return Err(one.min(other)), // always the same message, whichever came first
        (first, second) => first.into_iter().chain(second).flatten(),
    };
    let address = |record| match record {
        Record::Address(ip) => Some(SocketAddr::new(ip, port)),
        Record::Service(..) => None,
    };
    Ok(found.filter_map(address).take(MAX_ADDRESSES).collect())
}

/// Ignores priority and weight, because every node is wanted. Parallel lookups keep one slow target from delaying the
/// others.
async fn resolve_srv(servers: &[SocketAddr], name: &str) -> Result<Vec<SocketAddr>, String> {
    let mut lookups = JoinSet::new();
    for record in resolve(servers, name, TYPE::SRV).await? {
        let Record::Service(target, port) = record else { continue };
        let servers = servers.to_vec();
        lookups.spawn(brokerd_base::boxed(async move {
            let found = with_timeout(SRV_TARGET_TIMEOUT, resolve_host(&servers, &target, port)).await;
            found.map_err(|why| format!("`{target}`: {why}"))
        }));
    }
    let (mut found, mut troubles) = (Vec::new(), Vec::new());
    for one in lookups.join_all().await {
        match one {
            Ok(addresses) => found.extend(addresses),
            Err(why) => troubles.push(why),
        }
    }
    found.truncate(MAX_ADDRESSES);
    match troubles.into_iter().min() {
        Some(why) if found.is_empty() => Err(why),
        _ => Ok(found), // a missing target is normal, for example after a node has stopped
    }
}

impl Discovery for Dns {
    fn name(&self) -> &'static str {
        "dns"
    }

    fn period(&self) -> Duration {
        self.0.period
    }

    fn look(&mut self) -> Boxed<'_, Found> {
        Box::pin(async {
            let looked = with_timeout(DEADLINE, self.query()).await;
            Found::from(looked.map_err(|why| format!("`{}` does not resolve: {why}", self.0.name)))
        })
    }
}
