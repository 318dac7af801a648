//! Exports the jobs that the stored queues may lack, such as those in the outbox or of clean sessions. Each group gets a
//! member whose session has ended. The importing node gives its jobs to the other members.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use mqtt::packet::SubscriptionOptions;
use mqtt::session::Granted;
use mqtt::{Tags, Version};

use super::Contents;
use super::export::{PartRequest, write_header};
use super::frame::{DeliveryStage, Frame};
use crate::error::StoreError;
use crate::front::Store;
use crate::note::{Note, Unsettled};
use crate::op::{Body, Entry};
use crate::record::SessionRecord;

/// The serial of the member's only subscription.
const SERIAL: NonZeroU32 = NonZeroU32::MIN;

/// The rows of the outbox, with all submitted changes.
///
/// # Errors
/// The store failed.
pub async fn outbox_rows(store: &Store) -> Result<Vec<Unsettled>, StoreError> {
    store.flush().await?;
    let row_of = |note| if let Note::Outbox(row) = note { Some(row) } else { None };
    Ok(store.notes().await?.into_iter().filter_map(row_of).collect())
}

/// A whole part with the jobs among these rows. Empty if there are none.
#[must_use]
pub fn export_jobs(wanted: &PartRequest, rows: Vec<Unsettled>) -> Vec<u8> {
    let mut groups: BTreeMap<Box<str>, Vec<Entry>> = BTreeMap::new();
    for row in rows {
        let Unsettled { message, expires_at, group: Some(group), .. } = row else { continue };
        groups.entry(group).or_default().push(Entry {
            qos: message.qos,
            retain: false,
            tags: Tags::default(),
            shared: Some(SERIAL),
            expires_at,
            body: Body::Inline(message),
        });
    }
    let mut out = Vec::new();
    if groups.is_empty() {
        return out;
    }
    write_header(wanted, &mut out);
    let mut contents = Contents::default();
    for (group, jobs) in groups {
        let record = Box::new(ended_member(&group, jobs.len() as u64));
        Frame::Session { epoch: 1, received: Vec::new(), record }.encode(&mut out);
        contents.sessions += 1;
        for (seq, job) in (1..).zip(jobs) {
            Frame::Entry { seq, stage: DeliveryStage::Queued, is_shared: false, entry: Some(job) }.encode(&mut out);
            contents.messages += 1;
        }
    }
    Frame::End(contents).encode(&mut out);
    out
}

fn ended_member(group: &str, jobs: u64) -> SessionRecord {
    let record = SessionRecord {
        client_id: Box::default(),
        version: Version::V5,
        expiry: 0,
        detached_at: None,
        principal: None,
        ip: None,
        subscriptions: Vec::new(),
        will: None,
        next_seq: jobs + 1,
        first_serial: 0,
        serials: 1,
        details: crate::SessionDetails::default(),
    };
    let mut record = record.into_placeholder(0, platform::random());
    let options = SubscriptionOptions { qos: mqtt::Qos::ExactlyOnce, ..SubscriptionOptions::default() };
    record.subscriptions.push(Granted {
        filter: group.into(),
        options,
        id: 0,
        serial: SERIAL.get(),
        is_suspended: false,
    });
    record
}
