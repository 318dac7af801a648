//! Many sessions that a store creates at once.

use std::ops::Range;

use crate::backend::Claim;
use crate::format;
use crate::record::SessionRecord;

/// The keys, lengths and numbers in the three rows of a session.
const ROW_OVERHEAD: usize = 72;

/// New sessions of one node, for [`crate::Store::insert_sessions`]. Their records are encoded already, so they are never cloned.
#[derive(Debug)]
pub struct NewSessions {
    node: Box<str>,
    client_ids: String,
    records: Vec<u8>,
    sessions: Vec<Offsets>,
}

#[derive(Debug)]
struct Offsets {
    client_id: Range<usize>,
    record: Range<usize>,
    epoch: u64,
}

pub(crate) struct NewSession<'a> {
    pub(crate) client_id: &'a str,
    pub(crate) epoch: u64,
    pub(crate) node: &'a str,
    pub(crate) record: Option<&'a [u8]>,
}

impl NewSession<'_> {
    pub(crate) fn claim(&self) -> Claim {
        let Self { client_id, epoch, node, .. } = *self;
        Claim { client_id: client_id.into(), epoch, node: node.into(), is_clean: true, held: None }
    }
}

impl NewSessions {
    /// `node` becomes the owner of all sessions.
    #[must_use]
    pub fn new(node: &str) -> Self {
        Self { node: node.into(), client_ids: String::new(), records: Vec::new(), sessions: Vec::new() }
    }

    /// A session without a record is only claimed.
    pub fn push(&mut self, client_id: &str, epoch: u64, record: Option<&SessionRecord>) {
        let starts = (self.client_ids.len(), self.records.len());
        self.client_ids.push_str(client_id);
        if let Some(record) = record {
            format::encode_session(record, &mut self.records);
        }
        let (client_id, record) = (starts.0..self.client_ids.len(), starts.1..self.records.len());
        self.sessions.push(Offsets { client_id, record, epoch });
    }

    /// About as many bytes as the store writes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        2 * self.client_ids.len() + self.records.len() + self.sessions.len() * (ROW_OVERHEAD + self.node.len())
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = NewSession<'_>> {
        self.sessions.iter().map(|Offsets { client_id, record, epoch }| NewSession {
            client_id: &self.client_ids[client_id.clone()],
            epoch: *epoch,
            node: &self.node,
            record: Some(&self.records[record.clone()]).filter(|record| !record.is_empty()),
        })
    }
}
