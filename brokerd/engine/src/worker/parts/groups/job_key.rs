//! Stores the key of `hash_clientid` in a member's copy of a job, so that the job follows the hash if it has to move.

use std::sync::Arc;

use brokerd_base::router::publisher_key;
use mqtt::message::SharedMessage;
use mqtt::{Message, Metadata};

/// Returns 0 if the job has no key.
pub(crate) fn read(job: &Message) -> u64 {
    let Metadata { job_key, publisher, .. } = job.metadata();
    job_key.or_else(|| Some(publisher_key(publisher?.client_id))).unwrap_or(0)
}

/// Returns a job for which [`read`] gives this key.
pub(crate) fn attach(job: &SharedMessage, key: u64) -> SharedMessage {
    if read(job) == key {
        return job.clone();
    }
    Arc::new(job.with_metadata(Metadata { job_key: Some(key), ..job.metadata() }))
}

#[cfg(test)]
mod tests {
    use mqtt::Publisher;

    use super::*;

    #[test]
    fn job_without_a_key_has_that_of_its_publisher() {
        let job = Message::new("t", &[], b"x");
        assert_eq!(read(&job), 0);
        let named =
            Arc::new(job.with_metadata(Metadata::of(Some(Publisher { client_id: "pump", username: None }), "")));
        assert!(Arc::ptr_eq(&attach(&named, publisher_key("pump")), &named));
        let keyed = attach(&named, 7);
        assert_eq!((read(&keyed), keyed.publisher()), (7, named.publisher()));
    }
}
