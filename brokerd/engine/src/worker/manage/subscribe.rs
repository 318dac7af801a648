//! Subscriptions that operators make for a client. They are authorized, counted and stored like the client's own, and
//! its UNSUBSCRIBE ends them.

use brokerd_access::auth::{Action, Check, Known, Recheck};
use mqtt::packet::{Subscription, SubscriptionOptions};
use mqtt::{Qos, topic};

use crate::worker::shard::Shard;
use crate::worker::workers::Workers;

impl Workers {
    /// Returns the reason if the subscription was refused, or `None` if the client has no session here.
    pub async fn subscribe(&self, client_id: &str, filter: String, qos: u8) -> Option<Result<(), &'static str>> {
        self.add_subscription(client_id, filter, qos, false).await
    }

    /// A subscription that `is_restored` was allowed before, so an outage only puts its session on hold.
    pub(crate) async fn add_subscription(
        &self,
        client_id: &str,
        filter: String,
        qos: u8,
        is_restored: bool,
    ) -> Option<Result<(), &'static str>> {
        let describe = |shard: &mut Shard, slot: u32| {
            let entry = shard.sessions.at(slot)?;
            Some((
                shard.rules.clone(),
                entry.identity.clone(),
                entry.credentials(&shard.rules),
                shard.limits.capabilities.max_qos,
            ))
        };
        let (rules, identity, client, max_qos) = self.on_session(client_id, describe).await??;
        let Some(qos) = Qos::from_bits(qos) else { return Some(Err("the QoS must be 0, 1 or 2")) };
        if !topic::valid_filter(&filter) {
            return Some(Err("not a valid topic filter"));
        }
        let action = Action::Subscribe(topic::parse_exclusive(&filter).unwrap_or(&filter));
        let check = Check { qos: qos.min(max_qos) as u8, ..Check::new(client_id, &identity, action) };
        let decisions = rules.ask_about(&check, client).await;
        let is_undecided =
            matches!(rules.recheck(&check, Known::any(&decisions)), Recheck::Unavailable | Recheck::Suspended);
        if is_undecided && !is_restored {
            return Some(Err("a source of permissions is empty or has not answered: see `brokerctl alarms list`"));
        }
        let subscribe = move |shard: &mut Shard, slot: u32| {
            shard.begin_turn();
            let shared = shard.shared.clone();
            let Some(entry) = shard.sessions.at_mut(slot) else { return Err("the session has ended") };
            let asked = Subscription {
                filter: &filter,
                options: SubscriptionOptions { qos, ..SubscriptionOptions::default() },
            };
            let requested = entry.session.request(std::iter::once(asked), &shared.settings.session);
            if is_undecided {
                entry.session.set_on_hold(true);
                let (epoch, serials) =
                    (entry.epoch, requested.iter().flat_map(|it| &it.outcome).map(|it| it.serial).collect());
                shard.make_live(slot, epoch, None, requested, serials);
                shard.claim_exclusives(slot);
                shard.begin_review(slot);
                return Ok(());
            }
            shard.permissions.for_operator = Some(decisions);
            shard.subscribe(slot, None, requested);
            shard.permissions.for_operator = None;
            let is_there = shard.subscribed(slot, &filter).is_some();
            if is_there {
                Ok(())
            } else {
                Err("the client may not subscribe to this filter, or has too many subscriptions")
            }
        };
        self.on_session(client_id, subscribe).await
    }

    /// Returns whether there was such a subscription, or `None` if the client has no session here.
    pub async fn unsubscribe(&self, client_id: &str, filter: String) -> Option<bool> {
        let unsubscribe = move |shard: &mut Shard, slot: u32| {
            let Some(granted) = shard.subscribed(slot, &filter) else { return false };
            shard.begin_turn();
            if let Some(entry) = shard.sessions.at_mut(slot) {
                entry.session.forget_subscription(&granted.filter);
            }
            shard.unsubscribe(slot, &[granted]);
            true
        };
        self.on_session(client_id, unsubscribe).await
    }
}
