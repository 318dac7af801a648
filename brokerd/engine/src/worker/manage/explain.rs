//! Explains to operators how a worker would authorize a request, and lists recent refusals.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use brokerd_access::auth::{Action, AuthzExplanation, Check, Identity, Verdict};

use mqtt::mountpoint::{mount_filter, mount_topic};

use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::history::RefusedRequest;
use crate::worker::settings::rewrite::ClientNames;
use crate::worker::shard::Shard;
use crate::worker::workers::Workers;

/// A PUBLISH or SUBSCRIBE that an operator describes. A session that fits the description supplies its login.
#[derive(Clone, Debug, Default)]
pub struct AccessRequest {
    pub client_id: String,
    /// Empty for an anonymous client.
    pub user: String,
    pub tenant: Option<String>,
    pub ip: Option<IpAddr>,
    pub is_publish: bool,
    pub topic: String,
    pub qos: u8,
    pub retain: bool,
}

#[derive(Debug)]
pub struct Explanation {
    pub verdict: Verdict,
    pub explained: AuthzExplanation,
    /// The topic that was checked, if `[[rewrite]]` has changed it.
    pub rewritten: Option<String>,
}

impl AccessRequest {
    fn matches(&self, entry: &Entry) -> bool {
        entry.username().unwrap_or_default() == self.user
            && self.tenant.as_ref().is_none_or(|tenant| tenant == entry.identity.tenant())
            && self.ip.is_none_or(|ip| ip.to_canonical() == entry.identity.ip())
    }

    fn identity(&self, shard: &Shard) -> Identity {
        let entry = shard.sessions().by_id(&self.client_id);
        if let Some(entry) = entry.filter(|entry| self.matches(entry)) {
            return entry.identity.clone();
        }
        let (tenant, ip) = (self.tenant.as_deref().unwrap_or_default(), self.ip.unwrap_or(Ipv4Addr::LOCALHOST.into()));
        shard.policy().simulated_identity(&self.client_id, tenant, &self.user, ip)
    }
}

impl Workers {
    /// `authz.superusers`
    pub async fn superusers(&self) -> BTreeSet<String> {
        let read = |shard: &mut Shard| shard.policy().auth().authz.superusers.clone();
        self.call(self.worker_of(""), read).await.unwrap_or_default()
    }

    /// `None` if the node is stopping.
    pub async fn explain(&self, request: AccessRequest) -> Option<Explanation> {
        let asked = request.clone();
        let prepare = move |shard: &mut Shard| {
            let identity = asked.identity(shard);
            let who = ClientNames {
                client_id: identity.own_client_id(&asked.client_id),
                username: Some(&*asked.user).filter(|user| !user.is_empty()),
            };
            let rewritten = match asked.is_publish {
                true => shard.shared().rewrite.topic(&asked.topic, who),
                false => shard.shared().rewrite.filter(&asked.topic, who),
            };
            (shard.policy().clone(), identity, rewritten, shard.shared().settings.session.capabilities)
        };
        let (rules, identity, rewritten, capabilities) =
            self.call(self.mailboxes.worker_of(&request.client_id), prepare).await?;
        let topic = rewritten.as_deref().unwrap_or(&request.topic);
        if !request.is_publish && capabilities.check_filter(&mqtt::topic::expand_queue(topic), 0).is_err() {
            let explained = AuthzExplanation {
                why: "the keys of [mqtt] do not allow such a filter",
                ..AuthzExplanation::default()
            };
            return Some(Explanation { verdict: Verdict::Deny, explained, rewritten });
        }
        let mut buffer = String::new();
        let topic = match identity.mountpoint() {
            Some(mountpoint) if request.is_publish => mount_topic(mountpoint, topic, &mut buffer),
            Some(mountpoint) => &mount_filter(mountpoint, topic),
            None => topic,
        };
        let action = match request.is_publish {
            true => Action::Publish(topic),
            false => Action::Subscribe(mqtt::topic::parse_exclusive(topic).unwrap_or(topic)),
        };
        let (qos, retain) = (request.qos.min(capabilities.max_qos as u8), request.retain && request.is_publish);
        let check = Check { qos, retain, ..Check::new(&request.client_id, &identity, action) };
        let (verdict, explained) = rules.explain_request(&check).await;
        Some(Explanation { verdict, explained, rewritten })
    }

    /// The recent refusals of a client, the oldest first.
    pub async fn refusals(&self, client_id: &str) -> Vec<RefusedRequest> {
        self.with_entry(client_id, |entry, _| entry.history.refusals().to_vec()).await.unwrap_or_default()
    }
}
