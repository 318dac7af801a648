//! Creates many sessions with one ingestion.
//! docs/contributing/decisions/0061-a-failover-handles-sessions-in-bulk.md

use super::apply::drop_session;
use super::engine::Engine;
use super::index::{MemIndex, Owner};
use super::keys::{self, OWNER, SESSION, Table};
use super::replica::rows::{self, SortedRows};
use super::{Embedded, read};
use crate::error::StoreError;
use crate::new_sessions::NewSessions;
use crate::record::Sid;

impl<E: Engine> Embedded<E> {
    pub(super) fn insert_new(&self, sessions: &NewSessions) -> Result<Vec<Sid>, StoreError> {
        let mut live = self.index.lock();
        let sids: Vec<Sid> = (live.next_sid..).take(sessions.iter().len()).map(Sid).collect();
        let rows = SortedRows::new(encode_rows(sessions, &sids).into())
            .ok_or_else(|| StoreError::Refused("new sessions must be for different clients".into()))?;
        self.drop_replaced(sessions, &mut live)?;
        live.next_sid += sids.len() as u64;
        self.engine.ingest(&rows)?;
        let owners = sessions.iter().map(|one| Owner { epoch: one.epoch, last_seq: 0, is_unused: true });
        live.owners.extend(sids.iter().copied().zip(owners));
        sessions.iter().for_each(|one| live.clients.add(one.client_id));
        Ok(sids)
    }

    /// Drops the earlier sessions of these clients. Changes nothing unless all claims are granted.
    fn drop_replaced(&self, sessions: &NewSessions, live: &mut MemIndex) -> Result<(), StoreError> {
        let mut replaced = Vec::new();
        for session in sessions.iter().filter(|one| live.clients.may_contain(one.client_id)) {
            replaced.extend(self.validate_claim(&session.claim(), live)?);
        }
        let mut batch = self.engine.batch();
        replaced.into_iter().try_for_each(|sid| drop_session(&self.engine, &mut batch, live, sid))?;
        self.engine.commit(batch, false)
    }
}

/// The rows of clients, owners and records, in the order of their keys.
fn encode_rows(sessions: &NewSessions, sids: &[Sid]) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(sessions.bytes());
    let mut put = |key: &[u8], value: &[u8]| rows::write(&mut encoded, Table::Sessions, key, Some(value));
    let mut clients: Vec<_> = sessions.iter().map(|one| keys::client_key(one.client_id)).zip(sids).collect();
    clients.sort();
    clients.into_iter().for_each(|(key, sid)| put(&key, &sid.0.to_be_bytes()));
    let mut owner = Vec::new();
    for (session, sid) in sessions.iter().zip(sids) {
        owner.clear();
        read::encode_owner(session.epoch, session.node, session.client_id, &mut owner);
        put(&keys::tagged_key(OWNER, *sid), &owner);
    }
    for (record, sid) in sessions.iter().zip(sids).filter_map(|(session, sid)| Some((session.record?, sid))) {
        put(&keys::tagged_key(SESSION, *sid), record);
    }
    encoded
}
