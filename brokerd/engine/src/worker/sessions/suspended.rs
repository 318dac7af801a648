//! Suspended subscriptions in a session's record. They are apart from the others, so that no reader gives them a route.

use mqtt::packet::SubscriptionOptions;
use mqtt::session::{Granted, Session};
use mqtt::{Qos, RetainHandling};
use store::SessionRecord;

use crate::worker::sessions::record_lists::SUSPENDED;

pub(crate) fn add_to(record: &mut SessionRecord, session: &Session) {
    let items: Vec<_> = session.suspended_subscriptions().map(|granted| (granted.serial, encode(granted))).collect();
    SUSPENDED.add_to(record, items.iter().map(|(serial, text)| (*serial, &**text)));
}

pub(crate) fn take_from(record: &mut SessionRecord) -> Vec<Granted> {
    let items = SUSPENDED.read(record);
    SUSPENDED.remove_from(record);
    items.into_iter().filter_map(|(serial, text)| decode(serial, &text?)).collect()
}

fn encode(Granted { filter, options, id, .. }: &Granted) -> String {
    let SubscriptionOptions { qos, no_local, retain_as_published, retain_handling } = *options;
    format!("{} {no_local} {retain_as_published} {} {id} {filter}", qos as u8, retain_handling as u8)
}

fn decode(serial: u32, text: &str) -> Option<Granted> {
    let mut fields = text.splitn(6, ' ');
    let options = SubscriptionOptions {
        qos: Qos::from_bits(fields.next()?.parse().ok()?)?,
        no_local: fields.next()?.parse().ok()?,
        retain_as_published: fields.next()?.parse().ok()?,
        retain_handling: RetainHandling::from_bits(fields.next()?.parse().ok()?)?,
    };
    let id = fields.next()?.parse().ok()?;
    Some(Granted { filter: fields.next()?.into(), options, id, serial, is_suspended: true })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_does_not_change() {
        let options = SubscriptionOptions { qos: Qos::ExactlyOnce, no_local: true, ..SubscriptionOptions::default() };
        let granted = Granted { filter: "a b/#".into(), options, id: 7, serial: 3, is_suspended: true };
        assert_eq!(encode(&granted), "2 true false 0 7 a b/#");
        assert_eq!(decode(3, &encode(&granted)), Some(granted));
    }
}
