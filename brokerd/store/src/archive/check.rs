//! Checks a whole archive before any of it is applied. Never changes anything.

use std::hash::Hash;
use std::path::Path;

use foldhash::fast::RandomState;
use hashbrown::{HashMap, HashSet};
use mqtt::MessageId;

use super::frame::{DeliveryStage, Frame};
use super::read::Records;
use super::{ArchiveError, Contents};
use crate::record::Stamp;

#[derive(Clone, Debug, Default)]
pub struct Checked {
    /// The contents, without the duplicates that are left out.
    pub contents: Contents,
    /// The indexes of sessions and retained messages that a newer record of the same name supersedes.
    pub(super) stale_sessions: HashSet<u64, RandomState>,
    pub(super) stale_retained: HashSet<u64, RandomState>,
    /// The indexes of duplicate delayed messages. Nodes with a shared store export the same messages.
    pub(super) stale_delayed: HashSet<u64, RandomState>,
    latest_stamp: u64,
}

impl Checked {
    /// The highest stamp of a session, retained or delayed message. The export was later than that.
    #[must_use]
    pub const fn latest_stamp(&self) -> u64 {
        self.latest_stamp
    }
}

struct NewestByName<K, R>(HashMap<K, (R, u64), RandomState>);

impl<K: Hash + Eq, R: Ord> NewestByName<K, R> {
    /// If the name was seen before, returns the index of the superseded record. On a tie, the later record wins.
    fn add(&mut self, name: K, rank: R, number: u64) -> Option<u64> {
        match self.0.get_mut(&name) {
            Some(best) if best.0 > rank => Some(number),
            Some(best) => Some(std::mem::replace(best, (rank, number)).1),
            None => {
                self.0.insert(name, (rank, number));
                None
            }
        }
    }
}

/// Reads a whole archive file. Blocks.
///
/// # Errors
/// Names the fault and its position.
pub fn check(path: &Path) -> Result<Checked, ArchiveError> {
    let mut records = Records::open(path)?;
    let mut checked = Checked::default();
    let mut clients: NewestByName<Box<str>, u64> = NewestByName(HashMap::default());
    let mut topics: NewestByName<Box<str>, Stamp> = NewestByName(HashMap::default());
    let mut delayed: NewestByName<MessageId, ()> = NewestByName(HashMap::default());
    let mut found = Contents::default();
    let mut taken: HashSet<u16, RandomState> = HashSet::default();
    while let Some(frame) = records.next()? {
        checked.latest_stamp = checked.latest_stamp.max(match &frame {
            Frame::Session { epoch, .. } => *epoch,
            Frame::Retained(retained) => retained.stamp.hlc,
            Frame::Delayed(delayed) => delayed.id.sequence,
            _ => 0,
        });
        match frame {
            Frame::Session { epoch, record, .. } => {
                checked.stale_sessions.extend(clients.add(record.client_id, epoch, found.sessions));
                taken.clear();
                found.sessions += 1;
            }
            Frame::Entry { stage, .. } => {
                if let DeliveryStage::Sent(id) | DeliveryStage::Released(id) = stage
                    && !taken.insert(id.get())
                {
                    return Err(records.damaged("two deliveries of a session have the same packet id"));
                }
                found.messages += 1;
            }
            Frame::Retained(retained) => {
                checked.stale_retained.extend(topics.add(retained.topic, retained.stamp, found.retained));
                found.retained += 1;
            }
            Frame::Delayed(one) => {
                checked.stale_delayed.extend(delayed.add(one.id, (), found.delayed));
                found.delayed += 1;
            }
            Frame::Identity { .. } => found.identities += 1,
            Frame::Head(_) | Frame::End(_) => {}
        }
    }
    checked.contents = Contents {
        sessions: found.sessions - checked.stale_sessions.len() as u64,
        retained: found.retained - checked.stale_retained.len() as u64,
        delayed: found.delayed - checked.stale_delayed.len() as u64,
        ..found
    };
    Ok(checked)
}
