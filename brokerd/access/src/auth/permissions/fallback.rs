//! The last replies for all clients of a node, for `authz.on_down = "cached"`. They outlive connections, and are used
//! only after a request has failed.

use std::net::IpAddr;
use std::time::Duration;

use brokerd_config::{AuthBody, AuthTarget};
use tokio::time::Instant;

use super::{AuthzQuery, AuthzReply};
use crate::auth::Credentials;
use crate::auth::login_cache::{CacheTag, LoginCache};

/// The number of replies or database rows for each login that `auth.cache_size` allows.
const ENTRIES_PER_LOGIN: usize = 16;

pub(super) struct FallbackCache(LoginCache<CachedReply>);

#[derive(Clone)]
struct CachedReply {
    answer: AuthzReply,
    at: Instant,
    generation: u64,
    /// The client's address, if the reply is valid only for that address.
    address: Option<IpAddr>,
}

impl FallbackCache {
    pub(super) fn new(logins: usize) -> Option<Self> {
        let weight = |it: &CachedReply| if let AuthzReply::Rules(rules) = &it.answer { rules.len().max(1) } else { 1 };
        LoginCache::new(logins.saturating_mul(ENTRIES_PER_LOGIN)).map(|recent| Self(recent.with_weigher(weight)))
    }

    fn tag(&self, question: &AuthzQuery, client: &Credentials) -> CacheTag {
        let connection = client.connection.as_deref();
        let listener = connection.filter(|_| question.source.backend.settings.uses("listener")).map(|it| &it.listener);
        let who = format!(
            "{:?}",
            (&client.tenant, &client.username, &client.client_id, listener, &question.scope, question.key())
        );
        self.0.tag(&who, connection.and_then(|it| it.certificate.as_deref()).unwrap_or_default(), "")
    }

    pub(super) fn insert(&self, question: &AuthzQuery, client: &Credentials, answer: &AuthzReply) {
        let settings = &question.source.backend.settings;
        // Devices change their address, and the default request has it whether the service needs it or not. But anybody can
        // claim the client id of an anonymous client.
        let is_default = matches!(&settings.target, AuthTarget::Http(it) if matches!(it.body, AuthBody::Fields(_)));
        let is_sent = settings.uses("peerhost") || settings.uses("peername");
        let needs_address = is_sent && (!is_default || client.username.is_none())
            || matches!(answer, AuthzReply::Rules(rules) if rules.uses_address);
        let (answer, address) = (answer.clone(), client.ip.filter(|_| needs_address));
        let remembered = CachedReply { answer, at: Instant::now(), generation: question.generation, address };
        self.0.put(self.tag(question, client), remembered);
    }

    /// The last reply, with its age.
    pub(super) fn get(&self, question: &AuthzQuery, client: &Credentials) -> Option<(AuthzReply, Duration)> {
        let last = self.0.get(&self.tag(question, client))?;
        let is_current = last.generation == question.source.backend.generation();
        (is_current && (last.address.is_none() || last.address == client.ip)).then(|| (last.answer, last.at.elapsed()))
    }
}
