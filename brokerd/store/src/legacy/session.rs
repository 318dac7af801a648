//! The details of a session as subscriptions. Each list is a text of items `NUMBER:HEX,` in the filters
//! `$full-queue/LIST/CHUNK/TEXT`, which got no route.

use std::fmt::Write;

use mqtt::packet::SubscriptionOptions;
use mqtt::session::{EndCause, Granted};
use mqtt::{MessageId, PacketId, Qos, RetainHandling};

use crate::{Drops, Membership, RetainedCursor, SessionDetails, SessionRecord, SessionTimes, UnixMillis};

const PREFIX: &str = "$full-queue/";
/// Above the range of Subscription Identifiers, so no client could make such a subscription.
const LIST_ID: u32 = u32::MAX;
/// Archives accept only valid filters, which have at most 65,535 bytes.
const CHUNK_LEN: usize = 60_000;
/// Releases before 0.5.0 kept the list of times while the client connected again. The record's own time of the disconnect
/// then differs by more than the clocks of two nodes.
const MAX_SKEW_SECS: u32 = 60;

/// A number, and a text that may be empty.
type Item = (u32, String);

pub(super) fn downgrade(mut record: SessionRecord) -> SessionRecord {
    let details = std::mem::take(&mut record.details);
    let times = details.times.map(|times| from_times(times, record.detached_at));
    let mut add = |name: &str, items: &mut dyn Iterator<Item = Item>| add_list(&mut record, name, items);
    let number = |number: u32| (number, String::new());
    let id = |id: &PacketId| number(id.get().into());
    add("retained", &mut details.retained_cursors.into_iter().map(|it| (it.serial, it.after.unwrap_or_default())));
    add("groups", &mut details.former_groups.iter().map(|it| (it.serial, it.group.to_string())));
    add("suspended", &mut details.suspended.iter().map(from_suspended));
    add("unsent", &mut details.unsent_jobs.iter().map(id));
    add("archived", &mut details.archived_ids.iter().map(id));
    add("digests", &mut details.digests.iter().map(|(id, digest)| (id.get().into(), digest.to_string())));
    add("tenant", &mut details.tenant.into_iter().map(|tenant| (0, tenant.into())));
    add("times", &mut times.into_iter().flatten().map(number));
    add("drops", &mut details.drops.into_iter().flat_map(|drops| from_drops(*drops)));
    add("user", &mut details.user_stamp.into_iter().flat_map(|stamp| [(stamp >> 32) as u32, stamp as u32]).map(number));
    add("gaps", &mut details.gap_marks.iter().map(|it| (it.worker.into(), format!("{}/{}", it.origin, it.sequence))));
    record
}

fn add_list(record: &mut SessionRecord, name: &str, items: &mut dyn Iterator<Item = Item>) {
    let mut text = String::new();
    for (number, item) in items {
        // Writing to a string cannot fail.
        let _ = write!(text, "{number}:");
        item.bytes().for_each(|byte| _ = write!(text, "{byte:02x}"));
        text.push(',');
    }
    for (number, chunk) in text.as_bytes().chunks(CHUNK_LEN).enumerate() {
        let Some(serials) = record.serials.checked_add(1) else { return };
        record.serials = serials;
        record.subscriptions.push(Granted {
            filter: format!("{PREFIX}{name}/{number}/{}", String::from_utf8_lossy(chunk)).into(),
            options: SubscriptionOptions::default(),
            id: LIST_ID,
            serial: record.first_serial.wrapping_add(serials),
            is_suspended: false,
        });
    }
}

pub(super) fn upgrade(mut record: SessionRecord) -> SessionRecord {
    let is_chunk = |granted: &mut Granted| granted.id == LIST_ID && granted.filter.starts_with(PREFIX);
    let chunks: Vec<Granted> = record.subscriptions.extract_if(.., is_chunk).collect();
    if chunks.is_empty() {
        return record;
    }
    for chunk in chunks.iter().rev() {
        if chunk.serial == record.first_serial.wrapping_add(record.serials) {
            record.serials = record.serials.saturating_sub(1);
        }
    }
    let list = |name: &str| read_list(&chunks, name).into_iter();
    let numbers = |name: &str| list(name).map(|(number, _)| number).collect::<Vec<_>>();
    let id = |number: u32| PacketId::new(number.try_into().ok()?);
    let filled = |text: String| Some(text).filter(|text| !text.is_empty());
    record.details = SessionDetails {
        retained_cursors: list("retained")
            .map(|(serial, after)| RetainedCursor { serial, after: filled(after) })
            .collect(),
        former_groups: list("groups")
            .filter_map(|(serial, group)| Some(Membership { group: filled(group)?.into(), serial }))
            .collect(),
        suspended: list("suspended").filter_map(to_suspended).collect(),
        unsent_jobs: numbers("unsent").into_iter().filter_map(id).collect(),
        archived_ids: numbers("archived").into_iter().filter_map(id).collect(),
        digests: list("digests").filter_map(|(number, digest)| Some((id(number)?, digest.parse().ok()?))).collect(),
        gap_marks: list("gaps").filter_map(to_gap_mark).collect(),
        user_stamp: numbers("user").as_array().map(|[upper, lower]| u64::from(*upper) << 32 | u64::from(*lower)),
        tenant: list("tenant").next_back().and_then(|(_, tenant)| filled(tenant)).map(Into::into),
        times: numbers("times").first_chunk().map(|numbers| to_times(*numbers, record.detached_at)),
        drops: to_drops(list("drops")).map(Box::new),
        full_queue: None,
        segments: Vec::new(),
    };
    record
}

/// An unreadable text is empty.
fn read_list(chunks: &[Granted], name: &str) -> Vec<Item> {
    let texts = chunks.iter().filter_map(|chunk| chunk.filter[PREFIX.len()..].strip_prefix(name)?.strip_prefix('/'));
    let text: String = texts.filter_map(|text| text.rsplit('/').next()).collect();
    let decode = |hex: &str| {
        let byte_at = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
        String::from_utf8((0..hex.len()).step_by(2).map(byte_at).collect::<Option<_>>()?).ok()
    };
    let items = text.split(',').filter_map(|item| item.split_once(':'));
    items.filter_map(|(number, hex)| Some((number.parse().ok()?, decode(hex).unwrap_or_default()))).collect()
}

fn from_suspended(Granted { filter, options, id, serial, .. }: &Granted) -> Item {
    let SubscriptionOptions { qos, no_local, retain_as_published, retain_handling } = *options;
    (*serial, format!("{} {no_local} {retain_as_published} {} {id} {filter}", qos as u8, retain_handling as u8))
}

fn to_suspended((serial, text): Item) -> Option<Granted> {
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

fn to_gap_mark((worker, text): Item) -> Option<MessageId> {
    let (origin, sequence) = text.split_once('/')?;
    Some(MessageId { origin: origin.parse().ok()?, worker: worker.try_into().ok()?, sequence: sequence.parse().ok()? })
}

const fn seconds(millis: UnixMillis) -> u32 {
    (millis / 1000) as u32
}

/// The creation, the seconds until the connection, the milliseconds of all three times, the cause, and the duration.
fn from_times(times: SessionTimes, detached_at: Option<UnixMillis>) -> [u32; 5] {
    let SessionTimes { created_at, connected_at, disconnected_at, end_cause } = times;
    let disconnected_at = detached_at.map(|at| if disconnected_at > 0 { disconnected_at } else { at });
    [
        seconds(created_at),
        seconds(connected_at).wrapping_sub(seconds(created_at)),
        (disconnected_at.unwrap_or(0) % 1000 * 1_000_000 + created_at % 1000 * 1000 + connected_at % 1000) as u32,
        end_cause.map_or(0, |cause| cause as u32),
        disconnected_at.map_or(0, |at| seconds(at).wrapping_sub(seconds(connected_at))),
    ]
}

fn to_times([created, later, millis, cause, lasted]: [u32; 5], detached_at: Option<UnixMillis>) -> SessionTimes {
    let time = |seconds: u32, millis: u32| u64::from(seconds) * 1000 + u64::from(millis % 1000);
    let connected = created.wrapping_add(later);
    let disconnected = connected.wrapping_add(lasted);
    let created_at = time(created, millis / 1000);
    if !detached_at.map_or(cause == 0, |at| seconds(at).abs_diff(disconnected) <= MAX_SKEW_SECS) {
        return SessionTimes { created_at, ..SessionTimes::default() };
    }
    let disconnected_at = detached_at.map_or(0, |_| time(disconnected, millis / 1_000_000));
    SessionTimes {
        created_at,
        connected_at: time(connected, millis),
        disconnected_at,
        end_cause: EndCause::from_number(cause),
    }
}

fn from_drops(drops: Drops) -> impl Iterator<Item = Item> {
    let counts = drops.counts.map(|count| (u32::try_from(count).unwrap_or(u32::MAX), String::new()));
    [(seconds(drops.last_at), drops.last_topic), (drops.is_topic_of_newer.into(), String::new())]
        .into_iter()
        .chain(counts)
}

fn to_drops(mut items: impl Iterator<Item = Item>) -> Option<Drops> {
    let (at, last_topic) = items.next()?;
    let is_topic_of_newer = items.next()?.0 == 1;
    let mut drops = Drops { last_at: u64::from(at) * 1000, last_topic, is_topic_of_newer, ..Drops::default() };
    drops.counts.iter_mut().zip(items).for_each(|(count, (stored, _))| *count = stored.into());
    Some(drops)
}
