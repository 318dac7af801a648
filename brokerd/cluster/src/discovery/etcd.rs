//! Finds peers by etcd. Each node stores its address under a key with a lease, and reads the keys of the others. Uses
//! the JSON gateway of the version 3 API, which every etcd since 3.4 has. Never touches keys outside its prefix.
//!
//! etcd's documentation (etcd.io/docs/v3.4) describes the behaviour that this module relies on:
//! - `dev-guide/api_grpc_gateway`: paths, and numbers as text
//! - `learning/api`: the life of leases
//! - `op-guide/authentication`: tokens expire after five minutes, and the gateway hides client identities

use std::net::SocketAddr;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use brokerd_base::registry::Boxed;
use brokerd_config as config;
use hyper::StatusCode;
use serde_json::{Value, json};

use super::api::{Api, ApiError};
use super::{Discovery, Found, LocalNode, MAX_ADDRESSES, api, escape_for_log, with_timeout};

/// The deadline for one endpoint. The next one is tried after it.
const ENDPOINT_TIMEOUT: Duration = Duration::from_secs(2);
/// The deadline for reading from an endpoint that did not accept this node's key.
const FALLBACK_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Consistency {
    /// Data that a majority of the members has agreed on.
    Linearizable,
    /// Data of the requested member, which may be outdated.
    Serializable,
}

pub(super) struct Etcd {
    settings: config::Etcd,
    /// `prefix/cluster/`
    key_prefix: String,
    node: String,
    address: SocketAddr,
    /// The id of the lease of this node's key. Every poll renews it.
    lease: Option<String>,
}

impl Etcd {
    pub(super) fn new(settings: config::Etcd, own: &LocalNode) -> Self {
        let key_prefix = format!("{}/{}/", settings.prefix, own.cluster);
        Self { settings, key_prefix, node: own.node.clone(), address: own.address, lease: None }
    }

    /// Uses the first endpoint that handles all requests. An etcd that is full or has lost its quorum accepts no
    /// writes, but still lists the existing keys. The result then has both addresses and an error.
    async fn query(&mut self) -> Found {
        let (mut addresses, mut troubles) = (Vec::new(), Vec::new());
        for at in 0..self.settings.endpoints.len() {
            match with_timeout(ENDPOINT_TIMEOUT, self.query_endpoint(at)).await {
                Ok(found) => return Found::from(Ok(found)),
                Err(why) => troubles.push(format!("{}: {why}", self.settings.endpoints[at])),
            }
            if addresses.is_empty() {
                addresses = with_timeout(FALLBACK_TIMEOUT, self.read_stale(at)).await.unwrap_or_default();
            }
        }
        Found { addresses, trouble: Some(troubles.join("; ")) }
    }

    async fn read_stale(&self, at: usize) -> Result<Vec<SocketAddr>, String> {
        let token = self.token(at).await?;
        let rows = self.read_nodes(at, &token, Consistency::Serializable).await?;
        Ok(rows.into_iter().map(|(_, address)| address).collect())
    }

    async fn query_endpoint(&mut self, at: usize) -> Result<Vec<SocketAddr>, String> {
        let token = self.token(at).await?;
        if !self.renew_lease(at, &token).await? {
            // Register before reading. Of two nodes that start at the same time, at least one then sees the other.
            self.register(at, &token).await?;
        }
        let mut rows = self.read_nodes(at, &token, Consistency::Linearizable).await?;
        let is_listed = rows.iter().any(|(node, address)| *node == self.node && *address == self.address);
        if !is_listed {
            self.register(at, &token).await?; // somebody removed the key or changed the address
            rows.push((self.node.clone(), self.address));
        }
        Ok(rows.into_iter().map(|(_, address)| address).collect())
    }

    async fn call(&self, at: usize, token: &Option<String>, path: &str, body: Value) -> Result<Value, String> {
        let api = Api {
            base: &self.settings.endpoints[at],
            ca_file: self.settings.ca_file.as_deref(),
            own: self.settings.own.as_ref(),
            authorization: token.as_deref(),
        };
        api.call(path, Some(body)).await.map_err(|ApiError { status, why }| {
            let wants_certificate = || status.is_none() && why.contains("client certificate");
            if status == Some(StatusCode::NOT_FOUND) {
                // The endpoint has no gateway. etcd 3.4 disables it if a configuration file does not enable it.
                let cure = "set `enable-grpc-gateway: true` in etcd's configuration; etcd before 3.4 is not supported";
                format!("{why}: {cure}")
            } else if why.contains("database space exceeded") {
                format!("{why}: etcd is full: compact and defragment it, then run `etcdctl alarm disarm`")
            } else if self.settings.own.is_none() && wants_certificate() {
                "etcd requires a client certificate: set cluster.etcd.certificate_file".to_owned()
            } else {
                why
            }
        })
    }

    /// Requests a new token for each poll. Tokens expire, and a restart of etcd invalidates them.
    async fn token(&self, at: usize) -> Result<Option<String>, String> {
        let Some((user, password_file)) = &self.settings.login else { return Ok(None) };
        let body = json!({ "name": user, "password": api::read(password_file).await? });
        let answer = self.call(at, &None, "/v3/auth/authenticate", body).await?;
        let token = answer["token"].as_str().ok_or("its answer contains no token")?;
        Ok(Some(token.to_owned()))
    }

    async fn renew_lease(&mut self, at: usize, token: &Option<String>) -> Result<bool, String> {
        let Some(lease) = &self.lease else { return Ok(false) };
        let answer = self.call(at, token, "/v3/lease/keepalive", json!({ "ID": lease })).await?;
        // The field is 0 or missing for an expired lease.
        let is_alive = answer["result"]["TTL"].as_str().is_some_and(|left| left != "0");
        if !is_alive {
            self.lease = None;
        }
        Ok(is_alive)
    }

    async fn register(&mut self, at: usize, token: &Option<String>) -> Result<(), String> {
        let lease = match &self.lease {
            Some(lease) => lease.clone(),
            None => {
                let seconds = self.settings.ttl.as_secs().to_string();
                let answer = self.call(at, token, "/v3/lease/grant", json!({ "TTL": seconds })).await?;
                let lease = answer["ID"].as_str().ok_or("its answer contains no lease")?;
                self.lease.insert(lease.to_owned()).clone()
            }
        };
        let (key, value) =
            (BASE64.encode(self.key_prefix.clone() + &self.node), BASE64.encode(self.address.to_string()));
        self.call(at, token, "/v3/kv/put", json!({ "key": key, "value": value, "lease": lease })).await?;
        Ok(())
    }

    /// Reads the nodes and their addresses. Ignores other values.
    async fn read_nodes(
        &self,
        at: usize,
        token: &Option<String>,
        read: Consistency,
    ) -> Result<Vec<(String, SocketAddr)>, String> {
        let mut end = self.key_prefix.clone().into_bytes();
        if let Some(last) = end.last_mut() {
            *last += 1; // `/`: gives the first key after the folder
        }
        let (key, end) = (BASE64.encode(&self.key_prefix), BASE64.encode(&end));
        let is_of_one = read == Consistency::Serializable;
        let body =
            json!({ "key": key, "range_end": end, "limit": MAX_ADDRESSES.to_string(), "serializable": is_of_one });
        let answer = self.call(at, token, "/v3/kv/range", body).await?;
        let rows = answer["kvs"].as_array().into_iter().flatten();
        Ok(rows.filter_map(|row| self.parse_row(row)).collect())
    }

    fn parse_row(&self, row: &Value) -> Option<(String, SocketAddr)> {
        let text = |field: &Value| String::from_utf8(BASE64.decode(field.as_str()?).ok()?).ok();
        let (key, value) = (text(&row["key"])?, text(&row["value"])?);
        let Ok(address) = value.parse() else {
            tracing::debug!(key = escape_for_log(&key), "a key in etcd does not contain an address");
            return None;
        };
        Some((key.strip_prefix(&self.key_prefix)?.to_owned(), address))
    }

    async fn revoke(&mut self) -> Result<(), String> {
        let Some(lease) = self.lease.take() else { return Ok(()) };
        let mut last = Ok(());
        for at in 0..self.settings.endpoints.len() {
            let revoking = async {
                let token = self.token(at).await?;
                self.call(at, &token, "/v3/lease/revoke", json!({ "ID": lease })).await
            };
            last = with_timeout(ENDPOINT_TIMEOUT, revoking).await.map(drop);
            if last.is_ok() {
                break;
            }
        }
        last
    }
}

impl Discovery for Etcd {
    fn name(&self) -> &'static str {
        "etcd"
    }

    /// Allows one failed poll before the lease expires.
    fn period(&self) -> Duration {
        self.settings.ttl / 3
    }

    fn look(&mut self) -> Boxed<'_, Found> {
        Box::pin(self.query())
    }

    fn withdraw(&mut self) -> Boxed<'_, ()> {
        Box::pin(async {
            if let Err(why) = self.revoke().await {
                tracing::warn!(why, "cannot delete this node's key from etcd: it stays until its lease expires");
            }
        })
    }
}
