//! Stores the key of `hash_clientid` in a member's copy of a job, so that the job follows the hash if it has to move.
//!
//! The key ends the property of the [`Publisher`], which no client gets. Readers of that property ignore the key, also in
//! earlier versions.

use std::sync::Arc;

use brokerd_base::router::publisher_key;
use mqtt::Message;
use mqtt::codec::{Property, properties, put_user_property};
use mqtt::message::SharedMessage;
use mqtt::publisher::Publisher;

const PROPERTY_NAME: &str = "\u{1}by";
const KEY_DIGITS: usize = 16;

/// Returns 0 if the job has no key.
pub(crate) fn read(job: &Message) -> u64 {
    if !job.has_publisher() {
        return 0;
    }
    let of_publisher = || Some(publisher_key(Publisher::split(job.properties()).0?.client_id));
    attached_key(job).or_else(of_publisher).unwrap_or(0)
}

fn attached_key(job: &Message) -> Option<u64> {
    let Property::User(PROPERTY_NAME, value) = properties(job.properties()).next()? else { return None };
    let (_, digits) = value.rsplit_once('#').filter(|(_, digits)| digits.len() == KEY_DIGITS)?;
    u64::from_str_radix(digits, 16).ok()
}

/// Returns a job for which [`read`] gives this key.
pub(crate) fn attach(job: &SharedMessage, key: u64) -> SharedMessage {
    if read(job) == key {
        return job.clone();
    }
    let (publisher, others) = Publisher::split(job.properties());
    // This mark keeps the output of an event rule from causing another event.
    let value = match publisher.filter(|publisher| publisher.client_id == rules::TOPIC_PREFIX) {
        Some(Publisher { client_id, .. }) => format!("{}:{client_id}#{key:0KEY_DIGITS$x}", client_id.len()),
        None => format!("#{key:0KEY_DIGITS$x}"),
    };
    let mut properties = Vec::with_capacity(others.len() + 64);
    put_user_property(&mut properties, PROPERTY_NAME, &value);
    properties.extend_from_slice(others);
    Arc::new(job.with_properties(&properties))
}

/// Undoes [`attach`], because older nodes count the key towards `mqtt.max_packet_size`.
pub(crate) fn detach(job: SharedMessage) -> SharedMessage {
    if job.has_publisher() && attached_key(&job).is_some() {
        return Arc::new(job.with_publisher(Publisher::split(job.properties()).0));
    }
    job
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::parts::message_events::RULE_PUBLISHER;

    #[test]
    fn key_changes_neither_publisher_nor_properties() {
        for publisher in [None, Some(RULE_PUBLISHER)] {
            let job = Arc::new(Message::new("t", &[1, 1], b"x").with_publisher(publisher));
            let keyed = attach(&attach(&job, u64::MAX), 7);
            assert_eq!(read(&keyed), 7);
            assert_eq!(Publisher::split(keyed.properties()), (publisher, &[1, 1][..]));
            assert_eq!(detach(keyed), job);
        }
    }

    #[test]
    fn job_of_an_earlier_version_has_the_key_of_its_publisher_or_none() {
        let job = Message::new("t", &[], b"x");
        assert_eq!(read(&job), 0);
        let named = Arc::new(job.with_publisher(Some(Publisher { client_id: "pump", username: Some("a#1") })));
        assert!(Arc::ptr_eq(&attach(&named, publisher_key("pump")), &named));
    }
}
