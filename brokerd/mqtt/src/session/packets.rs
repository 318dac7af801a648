//! Applies the client's packets to its session. Never reads from or writes to a socket.

use super::filter_batch::{FilterBatch, MAX_FILTERS_AT_ONCE};
use super::{Closing, Event, Outputs, Session, SessionLimits};
use crate::codec::{self, Recipient, Violation};
use crate::packet::{Ack, AckKind, Disconnect, Packet, Subscription, Unsubscribe};
use crate::{ReasonCode, Time, topic};

impl Session {
    /// Handles a packet from the client.
    pub fn packet(&mut self, packet: Packet<'_>, limits: &SessionLimits, now: Time, out: &mut Outputs) {
        let is_kept = self.is_kept();
        let Some(connection) = self.connection.as_mut() else { return };
        connection.heard_at = now; // any control packet counts [MQTT-3.1.2-22]
        let handled = match packet {
            Packet::Publish(publish) => {
                let allowed = limits.capabilities.check_publish(publish.qos, publish.retain);
                allowed.and_then(|()| self.inbound.publish(&publish, connection, is_kept, now, out))
            }
            Packet::Ack(ack) => {
                let to = connection.recipient();
                self.handle_ack(&ack, to, limits, now, out)
            }
            Packet::Subscribe(subscribe) => {
                let count = subscribe.filters().count();
                check_ack_size(connection.recipient(), count).map(|()| {
                    self.subscriptions.pending_subacks = self.subscriptions.pending_subacks.saturating_add(1);
                    let id = subscribe.subscription_id;
                    // Exclusive filters of one packet must be claimed together.
                    if count > MAX_FILTERS_AT_ONCE && !limits.capabilities.exclusive {
                        let long = FilterBatch::new(subscribe.packet_id, id, subscribe.filters);
                        return out.events.push(Event::SubscribeLong(long));
                    }
                    let is_bridge = connection.is_bridge;
                    let filters = subscribe.filters().map(|one| if is_bridge { with_bridge_options(one) } else { one });
                    let requested = self.subscriptions.request(filters, id.unwrap_or(0), limits);
                    out.events.push(Event::Subscribe(subscribe.packet_id, requested));
                })
            }
            Packet::Unsubscribe(unsubscribe) => {
                let (to, count) = (connection.recipient(), unsubscribe.filters().count());
                check_ack_size(to, count).map(|()| {
                    if count > MAX_FILTERS_AT_ONCE {
                        let long = FilterBatch::new(unsubscribe.packet_id, None, unsubscribe.filters);
                        return out.events.push(Event::UnsubscribeLong(long));
                    }
                    self.unsubscribe(&unsubscribe, to, out);
                })
            }
            Packet::PingReq => {
                codec::pingresp(&mut out.wire);
                Ok(())
            }
            Packet::Disconnect(disconnect) => self.disconnect(&disconnect, out),
            Packet::Connect(_) => Err(Violation::SecondConnect),
            Packet::Auth(auth) => self.handle_auth(&auth, limits, now, out),
        };
        if let Err(violation) = handled {
            out.events.push(Event::Close(Closing::Violation(violation)));
        }
    }

    fn handle_ack(
        &mut self,
        ack: &Ack<'_>,
        to: Recipient,
        limits: &SessionLimits,
        now: Time,
        out: &mut Outputs,
    ) -> Result<(), Violation> {
        let Ack { kind, packet_id: id, reason, .. } = *ack;
        if kind == AckKind::PubRel {
            return self.inbound.release(id, self.outbound.is_stored, to, out);
        }
        self.outbound.handle_ack(kind, id, reason, to, out)?;
        self.pump(limits, now, out);
        Ok(())
    }

    fn unsubscribe(&mut self, unsubscribe: &Unsubscribe<'_>, to: Recipient, out: &mut Outputs) {
        let mut gone = Vec::new();
        let codes: Vec<ReasonCode> =
            unsubscribe.filters().map(|filter| self.subscriptions.unsubscribe_one(filter, &mut gone)).collect();
        codec::unsuback(&mut out.wire, to, unsubscribe.packet_id, &codes);
        out.promises |= self.outbound.is_stored;
        if !gone.is_empty() {
            out.events.push(Event::Unsubscribe(gone));
        }
    }

    fn disconnect(&mut self, disconnect: &Disconnect<'_>, out: &mut Outputs) -> Result<(), Violation> {
        if let Some(expiry) = disconnect.session_expiry {
            if self.expiry == 0 && expiry != 0 {
                return Err(Violation::SessionExpiryRaised); // 5.0 section 3.14.2.2.2
            }
            let most = self.connection.as_ref().map_or(u32::MAX, |connection| connection.max_session_expiry);
            self.expiry = expiry.min(most);
        }
        let keeps_will = disconnect.reason != ReasonCode::Success;
        out.events.push(Event::Close(if keeps_will { Closing::WithWill } else { Closing::Normal }));
        Ok(())
    }
}

/// Gives a 3.x bridge the options that 5.0 has for bridges. Without them, two brokers would send each other the same
/// message forever. A shared subscription must not have No Local [MQTT-3.8.3-4].
pub(super) fn with_bridge_options(mut subscription: Subscription<'_>) -> Subscription<'_> {
    subscription.options.no_local = topic::parse_share_or_queue(subscription.filter).is_none();
    subscription.options.retain_as_published = true;
    subscription
}

/// SUBACK and UNSUBACK are mandatory [MQTT-3.8.4-1, 3.10.4-4], but must not exceed the client's limit [MQTT-3.1.2-24].
/// A request whose response would be too large fails with 0x95, before it has any effect.
const fn check_ack_size(to: Recipient, codes: usize) -> Result<(), Violation> {
    if codec::codes_fit(to, codes) { Ok(()) } else { Err(Violation::AnswerTooLarge) }
}
