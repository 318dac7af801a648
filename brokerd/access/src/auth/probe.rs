//! Queries each external source about a dummy client. Any valid reply passes, including a refusal.

use std::net::Ipv4Addr;
use std::pin::Pin;
use std::time::Duration;

use brokerd_config::{Keys, printable};
use tokio::task::JoinSet;

use super::backend::Backend;
use super::{Access, Connection, Credentials, FailingSource, login, permissions};

/// The user name, password, client id and topic.
const PROBE_NAME: &str = "brokerd-doctor";

type Probe = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;

fn dummy_client() -> Credentials {
    let connection = Connection { listener: "tcp:default".into(), port: 0, certificate: None, is_mqtt_31: false };
    Credentials {
        username: Some(PROBE_NAME.into()),
        password: Some(PROBE_NAME.as_bytes().into()),
        client_id: PROBE_NAME.into(),
        ip: Some(Ipv4Addr::LOCALHOST.into()),
        connection: Some(Box::new(connection)),
        ..Credentials::default()
    }
}

impl Access {
    /// Tries all backends and the key service of tokens at the same time. Returns one result for each.
    pub async fn probe(&self, timeout: Duration) -> Vec<Result<(), FailingSource>> {
        let (rules, mut probes) = (self.rules(), JoinSet::new());
        let mut start = |(key, place): (&'static str, String), probe: Probe| {
            probes.spawn(async move {
                let result = tokio::time::timeout(timeout, probe).await;
                let result = result.unwrap_or_else(|_| Err(format!("no answer within {timeout:?}")));
                result.map_err(|why| FailingSource { key, place, why: printable(&why) })
            });
        };
        let is_strict = rules.auth().strict;
        let strictness = login::Strictness::of(&rules);
        let named = |backend: &Backend| (backend.section(), backend.settings.place());
        for it in &rules.logins.backends {
            start(named(&it.backend), Box::pin(login::probe::run(it.clone(), dummy_client(), strictness)));
        }
        for it in rules.permissions.backends() {
            start(named(it), Box::pin(permissions::probe::run(it.clone(), dummy_client(), is_strict)));
        }
        if let Some(jwt) = &rules.logins.jwt
            && let Some(Keys::Url(url)) = &jwt.settings.keys
        {
            start(("auth.jwt.keys", printable(&url.base)), Box::pin(jwt.clone().probe(url.clone())));
        }
        probes.join_all().await
    }
}
