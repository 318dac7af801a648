//! Shows accepted messages to watches of topics and to [`Births`], and publishes the certificates of Sparkplug.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use brokerd_base::trace::SparkplugSample;
use mqtt::message::SharedMessage;
use mqtt::topic::MAX_TEXT;
use mqtt::{Message, Qos};
use sparkplug::{Birth, Kind, Topic};

use crate::worker::parts::births::{Births, Certificates, Readers, publisher_at};
use crate::worker::parts::rule_runner::Sender;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::Shard;
use crate::worker::shard::pipeline::{self, Origin};
use crate::worker::turn::ConfirmWaiter;

/// Call this when the rules, the policy or the watches have changed.
pub(super) fn configure(Shard { births, rule_runner, tracer, authorizer, shared, .. }: &mut Shard) {
    let readers = Readers { rules: rule_runner.needs_births(), watches: tracer.topic_sampler().is_on() };
    let certificates =
        || Certificates { retained: shared.retained.clone(), since: shared.certificates_since.load(Relaxed) };
    let is_aware = authorizer.policy().is_sparkplug_aware();
    births.configure(readers, is_aware.then(certificates));
}

pub(crate) const fn births(shard: &Shard) -> &Births {
    &shard.births
}

#[inline]
pub(super) fn birth_for_rules(shard: &mut Shard, topic: &str, sender: Sender<'_>) -> Option<Arc<Birth>> {
    let publisher = match sender {
        _ if !shard.births.readers().rules => return None,
        Sender::Connected(slot) => publisher_at(&shard.sessions, slot),
        Sender::Offline(..) => return None, // a delayed message may be older than the birth
        Sender::Operator => None,
    };
    shard.births.find(&Topic::parse(topic)?, publisher, shard.turn.now)
}

/// Call this if [`Births::is_on`]. The message must be routed first, because its certificate gets a later id.
#[inline(never)]
pub(super) fn accepted(shard: &mut Shard, message: &SharedMessage, name: &str, from: Option<Slot>) {
    let (now, Shard { births, tracer, sessions, .. }) = (shard.turn.now, &mut *shard);
    let publisher = || publisher_at(sessions, from?);
    let dropped = tracer.topic_sampler().note_with(name, message, now, || {
        Topic::parse(name).map(|topic| SparkplugSample::new(message.clone(), births.find(&topic, publisher(), now)))
    });
    births.count_overflows(dropped);
    let Some(topic) = Topic::parse(name).filter(|topic| topic.kind == Kind::Birth) else { return };
    // An empty message is no birth, and would delete the certificate.
    if message.payload().is_empty() || sparkplug::is_below_certificates(topic.prefix) {
        return;
    }
    births.record(name, message.payload(), publisher());
    if shard.authorizer.policy().has_certificate(&topic) {
        replace_certificate(shard, &topic.certificate(), message, from);
    }
}

/// If the new certificate does not fit, the old one is deleted, because it would give aliases wrong names.
fn replace_certificate(shard: &mut Shard, topic: &str, birth: &Message, from: Option<Slot>) {
    let former = shard.shared.retained.get(topic, shard.turn.now);
    let size = |message: &Message| message.properties().len() + message.payload().len();
    let tenant = from.and_then(|slot| shard.intake.rate_limits.tenant(shard.sessions.handle(slot)?));
    let exceeds_quota =
        tenant.is_some_and(|it| it.is_storage_full()) && size(birth) > former.as_deref().map_or(0, size);
    let mut certificate = Message::from_parts(topic, birth.metadata(), birth.properties(), birth.payload());
    (certificate.qos, certificate.expires_at) = (birth.qos.min(Qos::AtLeastOnce), birth.expires_at);
    if exceeds_quota || topic.len() > MAX_TEXT || !publish_certificate(shard, certificate, from) {
        shard.births.count_overflows(1);
        if former.is_some() {
            publish_certificate(shard, Message::from_parts(topic, birth.metadata(), birth.properties(), &[]), from);
        }
    }
}

/// Returns whether the retained messages had capacity for it.
fn publish_certificate(shard: &mut Shard, mut message: Message, from: Option<Slot>) -> bool {
    message.retain = true;
    shard.assign_id(&mut message);
    let message = Arc::new(message);
    // Peers must confirm it at QoS 1, so that it survives a broken link.
    let ticket = |shard: &mut Shard, count| Some(shard.turn.add_waiter(ConfirmWaiter::Redispatched(None), count));
    pipeline::publish(shard, Origin::SparkplugCertificate { from }, &message, message.topic(), ticket).is_ok()
}
