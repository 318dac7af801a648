//! The details of a session: items that each begin with a tag, and a final 0.

use std::num::NonZeroU32;

use mqtt::PacketId;
use mqtt::session::{EndCause, Granted, Segment};

use super::session::{put_subscription, read_subscription};
use super::{DecodeError, Reader, decode_id, encode_id, put_bytes, put_varint};
use crate::{Drops, FullQueueTimes, Membership, RetainedCursor, SessionDetails, SessionTimes};

const END: u8 = 0;
const RETAINED_CURSOR: u8 = 1;
const FORMER_GROUP: u8 = 2;
const SUSPENDED: u8 = 3;
const UNSENT_JOB: u8 = 4;
const ARCHIVED_ID: u8 = 5;
const DIGEST: u8 = 6;
const GAP_MARK: u8 = 7;
const USER_STAMP: u8 = 8;
const TENANT: u8 = 9;
const TIMES: u8 = 10;
const DROPS: u8 = 11;
const FULL_QUEUE: u8 = 12;
const SEGMENT: u8 = 13;

fn put(out: &mut Vec<u8>, tag: u8, numbers: &[u64]) {
    out.push(tag);
    numbers.iter().for_each(|number| put_varint(out, *number));
}

pub(super) fn write(details: &SessionDetails, out: &mut Vec<u8>) {
    for RetainedCursor { serial, after } in &details.retained_cursors {
        put(out, RETAINED_CURSOR, &[(*serial).into()]);
        put_bytes(out, after.as_deref().unwrap_or_default().as_bytes());
    }
    for Membership { group, serial } in &details.former_groups {
        put(out, FORMER_GROUP, &[(*serial).into()]);
        put_bytes(out, group.as_bytes());
    }
    for granted in &details.suspended {
        out.push(SUSPENDED);
        put_subscription(granted, out);
    }
    details.unsent_jobs.iter().for_each(|id| put(out, UNSENT_JOB, &[id.get().into()]));
    details.archived_ids.iter().for_each(|id| put(out, ARCHIVED_ID, &[id.get().into()]));
    details.digests.iter().for_each(|(id, digest)| put(out, DIGEST, &[id.get().into(), digest.get().into()]));
    for mark in &details.gap_marks {
        out.push(GAP_MARK);
        out.extend_from_slice(&encode_id(*mark));
    }
    if let Some(stamp) = details.user_stamp {
        put(out, USER_STAMP, &[stamp]);
    }
    if let Some(tenant) = &details.tenant {
        out.push(TENANT);
        put_bytes(out, tenant.as_bytes());
    }
    if let Some(SessionTimes { created_at, connected_at, disconnected_at, end_cause }) = details.times {
        put(out, TIMES, &[created_at, connected_at, disconnected_at, end_cause.map_or(0, |cause| cause as u64)]);
    }
    if let Some(drops) = &details.drops {
        put(out, DROPS, &[drops.last_at, drops.is_topic_of_newer.into(), drops.counts.len() as u64]);
        drops.counts.iter().for_each(|count| put_varint(out, *count));
        put_bytes(out, drops.last_topic.as_bytes());
    }
    if let Some(FullQueueTimes { full_since, waiting_since }) = details.full_queue {
        put(out, FULL_QUEUE, &[full_since, waiting_since]);
    }
    for &Segment { id, replica_sid, first, last, average_size } in &details.segments {
        put(out, SEGMENT, &[id, replica_sid.unwrap_or(0), first, last, average_size.into()]);
    }
    out.push(END);
}

pub(super) fn read(reader: &mut Reader<'_>) -> Result<SessionDetails, DecodeError> {
    let mut details = SessionDetails::default();
    loop {
        match reader.u8()? {
            END => return Ok(details),
            RETAINED_CURSOR => {
                let (serial, after) = (reader.varint_u32()?, reader.str()?);
                details
                    .retained_cursors
                    .push(RetainedCursor { serial, after: (!after.is_empty()).then(|| after.into()) });
            }
            FORMER_GROUP => {
                details.former_groups.push(Membership { serial: reader.varint_u32()?, group: reader.str()?.into() })
            }
            SUSPENDED => details.suspended.push(Granted { is_suspended: true, ..read_subscription(reader)? }),
            UNSENT_JOB => details.unsent_jobs.push(read_packet_id(reader)?),
            ARCHIVED_ID => details.archived_ids.push(read_packet_id(reader)?),
            DIGEST => {
                let (id, digest) = (read_packet_id(reader)?, NonZeroU32::new(reader.varint_u32()?));
                details.digests.push((id, digest.ok_or(DecodeError::Malformed)?));
            }
            GAP_MARK => details.gap_marks.push(decode_id(reader)?),
            USER_STAMP => details.user_stamp = Some(reader.varint()?),
            TENANT => details.tenant = Some(reader.str()?.into()),
            TIMES => {
                let (created_at, connected_at, disconnected_at) =
                    (reader.varint()?, reader.varint()?, reader.varint()?);
                let end_cause = EndCause::from_number(reader.varint_u32()?);
                details.times = Some(SessionTimes { created_at, connected_at, disconnected_at, end_cause });
            }
            DROPS => details.drops = Some(Box::new(read_drops(reader)?)),
            FULL_QUEUE => {
                details.full_queue =
                    Some(FullQueueTimes { full_since: reader.varint()?, waiting_since: reader.varint()? })
            }
            SEGMENT => {
                let (id, replica_sid) = (reader.varint()?, Some(reader.varint()?).filter(|sid| *sid != 0));
                let (first, last, average_size) = (reader.varint()?, reader.varint()?, reader.varint_u32()?);
                if first == 0 || first > last {
                    return Err(DecodeError::Malformed);
                }
                details.segments.push(Segment { id, replica_sid, first, last, average_size });
            }
            _ => return Err(DecodeError::Malformed),
        }
    }
}

fn read_packet_id(reader: &mut Reader<'_>) -> Result<PacketId, DecodeError> {
    u16::try_from(reader.varint()?).ok().and_then(PacketId::new).ok_or(DecodeError::Malformed)
}

/// The number of causes is stored, so that another can be added.
fn read_drops(reader: &mut Reader<'_>) -> Result<Drops, DecodeError> {
    let mut drops = Drops { last_at: reader.varint()?, is_topic_of_newer: reader.varint()? != 0, ..Drops::default() };
    for cause in 0..reader.varint_u32()? {
        let count = reader.varint()?;
        drops.counts.get_mut(cause as usize).into_iter().for_each(|known| *known = count);
    }
    drops.last_topic = reader.str()?.into();
    Ok(drops)
}
