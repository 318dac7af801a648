//! The subscriptions of a client. The index, not this module, matches topics.

use std::borrow::Cow;
use std::sync::Arc;

use super::SessionLimits;
use super::subscription_table::{SubscriptionTable, memory_cost};
use crate::ReasonCode;
use crate::packet::{Subscription, SubscriptionOptions};
use crate::{text, topic};

/// A subscription of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Granted {
    /// The filter as the client wrote it, but with `$queue/` expanded: see [`topic::expand_queue`].
    pub filter: Arc<str>,
    /// The granted options.
    pub options: SubscriptionOptions,
    /// Subscription Identifier; 0 means none.
    pub id: u32,
    /// Identifies the subscription from SUBSCRIBE to UNSUBSCRIBE. A replacement keeps the serial, so that messages that
    /// were already matched are still delivered [MQTT-3.8.4-3].
    ///
    /// The session never reuses a serial. The next session in the same slot does so with a chance of one in millions.
    pub serial: u32,
    /// Whether the client has lost its permission. The subscription then counts only for the session's limits, and only
    /// [`super::Session::suspended_subscriptions`] shows it.
    pub is_suspended: bool,
}

impl Granted {
    /// Whether the client subscribed as a member of a shared group.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        topic::is_shared(&self.filter)
    }

    /// Whether the subscription is shared or exclusive, and so affects other clients.
    #[must_use]
    pub fn concerns_others(&self) -> bool {
        self.is_shared() || self.exclusive().is_some()
    }

    /// The filter for matching topics, if the subscription is exclusive.
    #[must_use]
    pub fn exclusive(&self) -> Option<&str> {
        topic::parse_exclusive(&self.filter)
    }

    /// The filter without `$exclusive/`, for authorisation, matching and retained messages.
    #[must_use]
    pub fn plain(&self) -> &str {
        self.exclusive().unwrap_or(&self.filter)
    }
}

/// The result for one filter of a SUBSCRIBE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requested {
    /// The subscription, or the code of the refusal.
    pub outcome: Result<Granted, ReasonCode>,
    /// Whether the subscription is new, which matters for Retain Handling 1.
    pub is_new: bool,
}

/// Ended subscriptions.
pub type Ended = std::iter::Flatten<std::vec::IntoIter<Vec<Granted>>>;

#[derive(Debug)]
pub(super) struct Subscriptions {
    table: SubscriptionTable,
    pub(super) first_serial: u32,
    pub(super) serials: u32,
    /// How many subscriptions affect other clients.
    shared_or_exclusive: u32,
    /// SUBSCRIBE packets of this connection without a SUBACK.
    pub(super) pending_subacks: u16,
    /// Whether a filter has had a control character. The client's library then accepts them.
    pub(super) has_control_character: bool,
    /// False if no subscription is suspended.
    may_have_suspended: bool,
}

impl super::Session {
    /// Creates subscriptions that the server makes for the client. The caller activates them, and sends no SUBACK.
    pub fn request<'a>(
        &mut self,
        asked: impl Iterator<Item = Subscription<'a>>,
        limits: &SessionLimits,
    ) -> Vec<Requested> {
        let requested = self.subscriptions.request(asked, 0, limits);
        self.allow_control_characters(false);
        requested
    }

    /// The subscription with this filter.
    #[must_use]
    pub fn subscription_to(&self, filter: &str) -> Option<&Granted> {
        self.subscription(self.subscriptions.table.find(&topic::expand_queue(filter))?)
    }

    /// Makes a subscription inactive, until [`Self::resume_subscriptions`] or until the client ends or repeats it. The caller
    /// removes it from the index.
    pub fn suspend_subscription(&mut self, serial: u32) {
        let subscriptions = &mut self.subscriptions;
        if let Some(granted) = subscriptions.table.get_mut(serial).filter(|granted| !granted.is_suspended) {
            granted.is_suspended = true;
            subscriptions.shared_or_exclusive -= u32::from(granted.concerns_others());
            subscriptions.may_have_suspended = true;
        }
    }

    /// The subscriptions that wait for their permission. Returns at once if there never were any.
    pub fn suspended_subscriptions(&self) -> impl Iterator<Item = &Granted> {
        self.subscriptions.suspended()
    }

    /// Makes suspended subscriptions anew, as [`Self::request`] does.
    pub fn resume_subscriptions(&mut self, suspended: &[Granted], limits: &SessionLimits) -> Vec<Requested> {
        let resume = |granted: &Granted| {
            let asked = Subscription { filter: &granted.filter, options: granted.options };
            self.subscriptions.subscribe_one(&asked, granted.id, limits)
        };
        suspended.iter().map(resume).collect()
    }

    /// Gives a subscription its former options back, because the caller has refused the new ones.
    pub fn restore_options(&mut self, former: &Granted) {
        if let Some(granted) = self.subscriptions.table.get_mut(former.serial) {
            (granted.options, granted.id) = (former.options, former.id);
        }
    }

    /// Lets the connection receive control characters if the server forwards them, or the client has used one itself.
    pub(super) fn allow_control_characters(&mut self, is_forwarded: bool) {
        if let Some(connection) = &mut self.connection {
            connection.accepts_control_characters |= is_forwarded || self.subscriptions.has_control_character;
        }
    }

    /// Ends all subscriptions of a finished session. The caller removes them from the index.
    pub fn end_subscriptions(&mut self) -> Ended {
        self.subscriptions.take_all()
    }
}

impl Subscriptions {
    pub(super) const fn new(incarnation: u32) -> Self {
        // The golden ratio spreads the first serials of consecutive sessions evenly.
        let first_serial = incarnation.wrapping_mul(0x9E37_79B1);
        let table = SubscriptionTable::Linear(Vec::new());
        Self {
            table,
            first_serial,
            serials: 0,
            shared_or_exclusive: 0,
            pending_subacks: 0,
            has_control_character: false,
            may_have_suspended: false,
        }
    }

    /// Restores subscriptions. New serials follow the old ones, so that each remains unique.
    pub(super) fn restore(mut granted: Vec<Granted>, first_serial: u32, serials: u32) -> Self {
        granted.sort_unstable_by_key(|one| one.serial.wrapping_sub(first_serial));
        let mut restored = Self { first_serial, serials, ..Self::new(0) };
        for mut one in granted {
            // A record may have `$queue/filter` as a plain filter, perhaps beside its long form.
            if let Cow::Owned(expanded) = topic::expand_queue(&one.filter) {
                (one.filter, one.options.no_local) = (expanded.into(), false);
            }
            // A record may have a suspended subscription beside the one that has replaced it.
            if restored.may_have_suspended {
                restored.remove(&one.filter);
            }
            if !one.is_shared() || restored.table.find(&one.filter).is_none() {
                restored.insert(one);
            }
        }
        restored
    }

    /// Handles every filter of a SUBSCRIBE. A refused filter does not affect the others.
    pub(super) fn request<'a>(
        &mut self,
        filters: impl Iterator<Item = Subscription<'a>>,
        id: u32,
        limits: &SessionLimits,
    ) -> Vec<Requested> {
        let settle = |Subscription { filter, mut options }| {
            let filter = &*topic::expand_queue(filter);
            if let Err(reason) = limits.capabilities.check_filter(filter, id) {
                return Requested { outcome: Err(reason), is_new: false };
            }
            options.qos = options.qos.min(limits.capabilities.max_qos); // [MQTT-3.2.2-10]
            self.subscribe_one(&Subscription { filter, options }, id, limits)
        };
        filters.map(settle).collect()
    }

    fn subscribe_one(&mut self, asked: &Subscription<'_>, id: u32, limits: &SessionLimits) -> Requested {
        let refused = |reason| Requested { outcome: Err(reason), is_new: false };
        if let Some(known) = self.table.find(asked.filter).and_then(|serial| self.table.get_mut(serial)) {
            if !known.is_suspended {
                (known.options, known.id) = (asked.options, id);
                return Requested { outcome: Ok(known.clone()), is_new: false };
            }
            self.remove(asked.filter);
        }
        if limits.capabilities.exclusive && self.has_exclusive_conflict(asked.filter) {
            return refused(ReasonCode::TopicFilterInvalid); // the index allows one subscription per session and filter
        }
        let most = limits.max_subscriptions;
        let is_full = most != 0 && self.table.len() >= most
            || self.table.cost() + memory_cost(asked.filter) > limits.max_subscription_bytes;
        let Some(serials) = self.serials.checked_add(1).filter(|_| !is_full) else {
            return refused(ReasonCode::QuotaExceeded);
        };
        self.serials = serials;
        let serial = self.first_serial.wrapping_add(serials);
        let granted = Granted { filter: asked.filter.into(), options: asked.options, id, serial, is_suspended: false };
        self.insert(granted.clone());
        Requested { outcome: Ok(granted), is_new: true }
    }

    /// Whether the session has the plain form of an exclusive filter, or the reverse.
    fn has_exclusive_conflict(&self, filter: &str) -> bool {
        let other = match topic::parse_exclusive(filter) {
            Some(plain) => self.table.find(plain),
            None => self.table.find(&topic::exclusive(filter)),
        };
        other.is_some()
    }

    fn insert(&mut self, granted: Granted) {
        self.shared_or_exclusive += u32::from(granted.concerns_others() && !granted.is_suspended);
        self.may_have_suspended |= granted.is_suspended;
        self.has_control_character |= text::has_control_character(&granted.filter);
        self.table.push(granted);
    }

    pub(super) fn unsubscribe_one(&mut self, filter: &str, gone: &mut Vec<Granted>) -> ReasonCode {
        let ended = self.remove(filter);
        let code = if ended.is_some() { ReasonCode::Success } else { ReasonCode::NoSubscriptionExisted };
        gone.extend(ended);
        code
    }

    pub(super) fn remove(&mut self, filter: &str) -> Option<Granted> {
        let gone = self.table.remove(self.table.find(&topic::expand_queue(filter))?)?;
        self.shared_or_exclusive -= u32::from(gone.concerns_others() && !gone.is_suspended);
        Some(gone)
    }

    pub(super) fn get(&self, serial: u32) -> Option<&Granted> {
        self.table.get(serial).filter(|granted| !granted.is_suspended)
    }

    pub(super) fn len(&self) -> usize {
        self.table.len() - self.suspended().count()
    }

    /// The subscriptions that affect other clients. Returns at once if there are none.
    pub(super) fn shared_or_exclusive(&self) -> impl Iterator<Item = &Granted> {
        let has_any = self.shared_or_exclusive > 0;
        self.iter().take_while(move |_| has_any).filter(|granted| granted.concerns_others())
    }

    /// Ends all subscriptions in constant time.
    pub(super) fn take_all(&mut self) -> Ended {
        self.shared_or_exclusive = 0;
        std::mem::replace(&mut self.table, SubscriptionTable::Linear(Vec::new())).into_chunks().into_iter().flatten()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Granted> {
        self.table.iter().filter(|granted| !granted.is_suspended)
    }

    fn suspended(&self) -> impl Iterator<Item = &Granted> {
        self.table.iter().take_while(|_| self.may_have_suspended).filter(|granted| granted.is_suspended)
    }
}

#[test]
fn legacy_queue_filters_are_restored_as_shared() {
    let options = SubscriptionOptions { no_local: true, ..SubscriptionOptions::default() };
    let stored = ["$queue/a", "$share/$queue/a", "$queue/b/#", "$queue/"].into_iter().zip(1..);
    let stored =
        stored.map(|(filter, serial)| Granted { filter: filter.into(), options, id: 0, serial, is_suspended: false });
    let mut restored = Subscriptions::restore(stored.collect(), 0, 4);
    let shared: Vec<_> =
        restored.shared_or_exclusive().map(|one| (&*one.filter, one.serial, one.options.no_local)).collect();
    assert_eq!(shared, [("$share/$queue/a", 1, false), ("$share/$queue/b/#", 3, false)]);
    assert!(["$queue/a", "$queue/b/#", "$queue/"].iter().all(|filter| restored.remove(filter).is_some()));
    assert_eq!(restored.len(), 0);
}
