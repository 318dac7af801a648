//! The state in memory beside the tables: owners, and reference counts of shared messages. Entries with an inline
//! message take no memory here, even in a queue of millions.

use std::collections::VecDeque;
use std::ops::{Bound, ControlFlow};

use mqtt::MessageId;
use platform::hash::HashMap;

use super::engine::{ALL_KEYS, Engine};
use super::keys::{self, GARBAGE, OWNER, Table};
use super::seen_clients::SeenClients;
use crate::error::StoreError;
use crate::format::Reader;
use crate::record::Sid;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Owner {
    pub(super) epoch: u64,
    /// The highest sequence number since the store was opened. A lower one may be a repetition.
    pub(super) last_seq: u64,
    /// Whether the session is known to have no delivery rows. Dropping it then leaves no garbage to collect.
    pub(super) is_unused: bool,
}

/// The progress of counting references after opening. A message with uncounted references is never removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RefScan {
    /// All rows below this one are counted.
    Below([u8; 16]),
    /// All entries are counted. Messages up to this one were checked for references.
    Entries(Option<MessageId>),
    All,
}

#[derive(Debug)]
pub(super) struct MemIndex {
    pub(super) owners: HashMap<Sid, Owner>,
    pub(super) clients: SeenClients,
    pub(super) next_sid: u64,
    /// The number of entries that refer to each message.
    pub(super) references: HashMap<MessageId, u32>,
    /// The number of entries with a reference in each session. Sessions without any need not be read for a removal.
    pub(super) session_refs: HashMap<Sid, u32>,
    pub(super) ref_scan: RefScan,
    /// Sessions with rows to remove.
    pub(super) garbage: VecDeque<Sid>,
    /// The cleanup position in the first `garbage` session. It avoids scanning removed rows repeatedly.
    pub(super) gc_cursor: (Table, [u8; 17]),
    pub(super) session_cursor: Option<Sid>,
    pub(super) entry_cursor: [u8; 16],
}

impl Default for MemIndex {
    fn default() -> Self {
        Self {
            owners: HashMap::default(),
            clients: SeenClients::default(),
            next_sid: 1,
            references: HashMap::default(),
            session_refs: HashMap::default(),
            ref_scan: RefScan::All,
            garbage: VecDeque::new(),
            gc_cursor: (Table::Queue, [0; 17]),
            session_cursor: None,
            entry_cursor: [0; 16],
        }
    }
}

impl MemIndex {
    pub(super) fn load<E: Engine>(engine: &E) -> Result<Self, StoreError> {
        let mut live = Self { ref_scan: RefScan::Below([0; 16]), ..Self::default() };
        let mut has_unreadable_owner = false;
        engine.scan(
            Table::Sessions,
            (Bound::Included(&[GARBAGE]), Bound::Excluded(&[OWNER + 1])),
            &mut |key, value| {
                let sid = keys::parse_tagged_key(key);
                live.next_sid = live.next_sid.max(sid.0 + 1);
                match key.first() {
                    Some(&GARBAGE) => live.garbage.push_back(sid),
                    Some(&OWNER) => {
                        // If the owner is unreadable, any epoch can claim the session.
                        let epoch = Reader::after_version(value).and_then(|mut reader| reader.u64()).unwrap_or(0);
                        live.owners.insert(sid, Owner { epoch, ..Owner::default() });
                        match client_of_owner(value) {
                            Some(client_id) => live.clients.add(client_id),
                            None => has_unreadable_owner = true,
                        }
                    }
                    _ => {}
                }
                ControlFlow::Continue(())
            },
        )?;
        if has_unreadable_owner {
            live.clients = SeenClients::all();
        }
        // A power cut may have undone a claim but left rows. Do not reuse its number for another session.
        for table in [Table::Queue, Table::Flight] {
            let last = engine.last_key(table, ALL_KEYS)?.map_or(0, |key| keys::parse_row(&key).0.0);
            live.next_sid = live.next_sid.max(last.saturating_add(1));
        }
        Ok(live)
    }

    pub(super) fn is_reference_counted(&self, row: &[u8; 16]) -> bool {
        match &self.ref_scan {
            RefScan::Below(cursor) => row < cursor,
            RefScan::Entries(_) | RefScan::All => true,
        }
    }

    pub(super) fn add_reference(&mut self, sid: Sid, id: MessageId) {
        *self.references.entry(id).or_default() += 1;
        *self.session_refs.entry(sid).or_default() += 1;
    }

    /// Removes a reference. Returns whether it was the last one.
    pub(super) fn release(&mut self, sid: Sid, id: MessageId) -> bool {
        if let Some(count) = self.session_refs.get_mut(&sid) {
            *count -= 1;
            if *count == 0 {
                self.session_refs.remove(&sid);
            }
        }
        let Some(count) = self.references.get_mut(&id) else { return false };
        *count -= 1;
        if *count > 0 {
            return false;
        }
        self.references.remove(&id);
        true
    }

    /// Whether the reference counts are complete, so that a message without any is unused.
    pub(super) fn knows_all_references(&self) -> bool {
        !matches!(self.ref_scan, RefScan::Below(_))
    }
}

fn client_of_owner(row: &[u8]) -> Option<&str> {
    let mut reader = Reader::after_version(row).ok()?;
    let (_epoch, _node) = (reader.u64().ok()?, reader.str().ok()?);
    reader.str().ok()
}
