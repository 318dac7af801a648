//! Subscriptions that operators make for a client. They are authorized, counted and stored like the client's own, and
//! its UNSUBSCRIBE ends them.

use std::sync::Arc;
use std::time::Duration;

use brokerd_access::auth::{Action, CacheView, Check, RecheckVerdict};
use brokerd_base::registry::exclusive_key;
use mqtt::{Qos, topic};
use tokio::time::{Instant, sleep};

use crate::worker::sessions::table::Slot;
use crate::worker::shard::Shard;
use crate::worker::workers::{POLL_INTERVAL, Workers};

const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(2);
const EXCLUSIVE_REFUSAL: &str = "another client may have this filter: see `brokerctl exclusive list`. Otherwise the \
                                 client may not subscribe to it, or has too many subscriptions";
/// A forbidden subscription would get messages until its client returns, and they could displace permitted ones.
const UNKNOWN_LOGIN_REFUSAL: &str = "the permissions of the client's login are not known, because its session has moved \
                                     or its node has restarted: try again after the client has connected";

impl Workers {
    /// The filter gets the client's mountpoint. Returns the reason if the subscription was refused, or `None` if the client has no session here.
    pub async fn subscribe(&self, client_id: &str, filter: String, qos: u8) -> Option<Result<(), &'static str>> {
        if self.is_history(client_id).await {
            return Some(Err("this is the session of a history: change `topic` in its section instead"));
        }
        let filter = match topic::valid_filter(&filter) {
            true => self.with_entry(client_id, move |entry, _| entry.mounted(&filter)).await?,
            false => filter,
        };
        self.add_subscription(client_id, filter, qos, false).await
    }

    /// With `is_restored`, the subscription was allowed before. An outage then only puts the session on hold.
    pub(crate) async fn add_subscription(
        &self,
        client_id: &str,
        filter: String,
        qos: u8,
        is_restored: bool,
    ) -> Option<Result<(), &'static str>> {
        let describe = |shard: &mut Shard, slot: Slot| {
            let entry = shard.sessions().at(slot)?;
            Some((
                shard.policy().clone(),
                entry.identity.clone(),
                entry.credentials(shard.policy()),
                shard.shared().settings.session.capabilities.max_qos,
            ))
        };
        let (rules, identity, client, max_qos) = self.with_session(client_id, describe).await??;
        let Some(qos) = Qos::from_bits(qos) else { return Some(Err("the QoS must be 0, 1 or 2")) };
        if !topic::valid_filter(&filter) {
            return Some(Err("not a valid topic filter"));
        }
        let action = Action::Subscribe(topic::parse_exclusive(&filter).unwrap_or(&filter));
        let check = Check { qos: qos.min(max_qos) as u8, ..Check::new(client_id, &identity, action) };
        if !is_restored && rules.unknown_login_may_deny(&check) {
            return Some(Err(UNKNOWN_LOGIN_REFUSAL));
        }
        let decisions = rules.ask_about(&check, client).await;
        let is_undecided = matches!(
            rules.recheck(&check, CacheView::any(&decisions)),
            RecheckVerdict::Unavailable | RecheckVerdict::Suspended
        );
        if is_undecided && !is_restored {
            return Some(Err("a source of permissions is empty or has not answered: see `brokerctl alarms list`"));
        }
        let decisions = (!is_undecided).then_some(decisions);
        let key = topic::parse_exclusive(&filter).map(exclusive_key);
        let subscribe = move |shard: &mut Shard, slot| shard.subscribe_for_operator(slot, &filter, qos, decisions);
        if is_restored {
            return self.with_session(client_id, subscribe).await;
        }
        let result = self.change_session(client_id, subscribe).await?;
        let Some(key) = key else { return Some(result) };
        while self.exclusives.is_requested(&key, client_id) {
            sleep(POLL_INTERVAL).await; // the claim has a deadline
        }
        let is_granted = result.is_ok() && self.exclusives.is_subscribed(&key, client_id);
        Some(if is_granted { Ok(()) } else { Err(EXCLUSIVE_REFUSAL) })
    }

    /// Like [`Self::with_session`], but waits for a session that is arriving. A departing one counts as gone, because
    /// its new node would lack the change.
    async fn change_session<T: Send + 'static>(
        &self,
        client_id: &str,
        change: impl FnOnce(&mut Shard, Slot) -> T + Send + 'static,
    ) -> Option<T> {
        let (worker, id) = (self.worker_of(client_id), Arc::<str>::from(client_id));
        let is_arriving = move |shard: &mut Shard| {
            let is_incomplete = shard.sessions().by_id(&id).is_some_and(|it| it.is_moving() && !it.is_departing);
            is_incomplete || shard.takeovers().pending_claims().has(&id)
        };
        let until = Instant::now() + ARRIVAL_TIMEOUT;
        while self.call(worker, is_arriving.clone()).await? && Instant::now() < until {
            sleep(POLL_INTERVAL).await;
        }
        let change_if_settled = move |shard: &mut Shard, slot| {
            let is_settled = shard.sessions().at(slot).is_some_and(|entry| !entry.is_moving());
            is_settled.then(|| change(shard, slot))
        };
        self.with_session(client_id, change_if_settled).await?
    }

    /// Returns whether there was such a subscription, or `None` if the client has no session here.
    pub async fn unsubscribe(&self, client_id: &str, filter: String) -> Option<bool> {
        if self.is_history(client_id).await {
            return None;
        }
        let unsubscribe = move |shard: &mut Shard, slot| shard.unsubscribe_for_operator(slot, &filter);
        self.change_session(client_id, unsubscribe).await
    }
}
