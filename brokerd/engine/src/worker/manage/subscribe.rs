//! Subscriptions that operators make for a client. They are authorized, counted and stored like the client's own, and
//! its UNSUBSCRIBE ends them.

use brokerd_access::auth::{Action, CacheView, Check, RecheckVerdict};
use mqtt::{Qos, topic};

use crate::worker::sessions::table::Slot;
use crate::worker::shard::Shard;
use crate::worker::workers::Workers;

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
        let decisions = rules.ask_about(&check, client).await;
        let is_undecided = matches!(
            rules.recheck(&check, CacheView::any(&decisions)),
            RecheckVerdict::Unavailable | RecheckVerdict::Suspended
        );
        if is_undecided && !is_restored {
            return Some(Err("a source of permissions is empty or has not answered: see `brokerctl alarms list`"));
        }
        let decisions = (!is_undecided).then_some(decisions);
        let subscribe = move |shard: &mut Shard, slot| shard.subscribe_for_operator(slot, &filter, qos, decisions);
        self.with_session(client_id, subscribe).await
    }

    /// Returns whether there was such a subscription, or `None` if the client has no session here.
    pub async fn unsubscribe(&self, client_id: &str, filter: String) -> Option<bool> {
        if self.is_history(client_id).await {
            return None;
        }
        let unsubscribe = move |shard: &mut Shard, slot| shard.unsubscribe_for_operator(slot, &filter);
        self.with_session(client_id, unsubscribe).await
    }
}
