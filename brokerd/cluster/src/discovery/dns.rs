//! Finds peers by DNS: A and AAAA records, or SRV records. Queries the name servers directly, because the system's
//! resolver does not support SRV. Caches nothing and never reads `/etc/hosts`.

use std::net::SocketAddr;
use std::time::Duration;

use brokerd_base::escape_for_log;
use brokerd_base::registry::Boxed;
use brokerd_config::{self as config, DnsRecord};
use hickory_resolver::TokioResolver;
use hickory_resolver::config::{LookupIpStrategy, NameServerConfig, ResolveHosts, ResolverConfig};
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::{IntoName, RData};
use tokio::task::JoinSet;

use super::{DEADLINE, Discovery, Found, MAX_ADDRESSES, with_timeout};

pub(super) const NO_SUCH_NAME: &str = "the name does not exist";
pub(super) const NO_ADDRESSES: &str = "it has no addresses";
/// A query is tried twice. So an SRV record and its targets fit into [`DEADLINE`], even if a server never answers for one
/// address family.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// `/etc/resolv.conf` names up to three. Asking all at once keeps dead ones from using up the time.
const PARALLEL_SERVERS: usize = 3;

pub(super) struct Dns(pub(super) config::Dns);

impl Dns {
    async fn query(&self) -> Result<Vec<SocketAddr>, String> {
        let resolver = self.resolver().map_err(|error| format!("/etc/resolv.conf is unusable: {error}"))?;
        match self.0.record {
            DnsRecord::A => resolve_host(&resolver, &self.0.name, self.0.port).await,
            DnsRecord::Srv => resolve_srv(&resolver, &self.0.name).await,
        }
    }

    /// A new one for each poll, because `/etc/resolv.conf` may have changed.
    fn resolver(&self) -> Result<TokioResolver, NetError> {
        let mut builder = match self.0.server {
            None => TokioResolver::builder_tokio()?,
            Some(address) => {
                let mut server = NameServerConfig::udp_and_tcp(address.ip());
                server.connections.iter_mut().for_each(|connection| connection.port = address.port());
                let config = ResolverConfig::from_name_servers(vec![server]);
                TokioResolver::builder_with_config(config, TokioRuntimeProvider::default())
            }
        };
        let options = builder.options_mut();
        (options.timeout, options.attempts, options.num_concurrent_reqs) = (QUERY_TIMEOUT, 1, PARALLEL_SERVERS);
        (options.cache_size, options.use_hosts_file) = (0, ResolveHosts::Never);
        options.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
        // A random port of the resolver's choice could be one that a listener is about to bind.
        options.os_port_selection = true;
        builder.build()
    }
}

fn describe(error: NetError) -> String {
    match error {
        _ if error.is_nx_domain() => NO_SUCH_NAME.to_owned(),
        _ if error.is_no_records_found() => NO_ADDRESSES.to_owned(),
        NetError::Timeout => "DNS does not answer".to_owned(),
        _ => escape_for_log(&error.to_string()),
    }
}

async fn resolve_host(resolver: &TokioResolver, name: impl IntoName, port: u16) -> Result<Vec<SocketAddr>, String> {
    let found = resolver.lookup_ip(name).await.map_err(describe)?;
    Ok(found.iter().map(|ip| SocketAddr::new(ip, port)).collect())
}

/// Ignores priority and weight, because every node is wanted. Parallel lookups keep one slow target from delaying the
/// others.
async fn resolve_srv(resolver: &TokioResolver, name: &str) -> Result<Vec<SocketAddr>, String> {
    let (records, mut lookups) = (resolver.srv_lookup(name).await.map_err(describe)?, JoinSet::new());
    for record in records.answers().iter().take(MAX_ADDRESSES) {
        // RFC 2782: the target `.` means that there is no such service.
        if let RData::SRV(service) = &record.data
            && !service.target.is_root()
        {
            let (resolver, target, port) = (resolver.clone(), service.target.clone(), service.port);
            lookups.spawn(brokerd_base::boxed(async move {
                resolve_host(&resolver, target.clone(), port).await.map_err(|why| format!("`{target}`: {why}"))
            }));
        }
    }
    let results = lookups.join_all().await;
    let found: Vec<_> = results.iter().flatten().flatten().copied().collect();
    if found.is_empty() {
        // Always the same message, whichever came first.
        return Err(results.into_iter().filter_map(Result::err).min().unwrap_or_else(|| NO_ADDRESSES.to_owned()));
    }
    Ok(found) // a missing target is normal, for example after a node has stopped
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
            let looked = with_timeout(DEADLINE, Box::pin(self.query())).await;
            Found::from(looked.map_err(|why| format!("`{}` does not resolve: {why}", self.0.name)))
        })
    }
}
