use super::apply::discard_session;
use super::engine::Engine;
use super::index::{MemIndex, Owner};
use super::keys::{self, OWNER, SESSION, Table};
use super::unfinished::{Listing, UnfinishedDeliveries};
use super::{Embedded, admission, read};
use crate::backend::{Claim, Claimed};
use crate::error::StoreError;
use crate::format;
use crate::record::{SessionRecord, Sid};

impl<E: Engine> Embedded<E> {
    pub(super) fn claim_session(&self, claim: &Claim) -> Result<Claimed, StoreError> {
        let mut live = self.index.lock();
        let mut batch = self.engine.batch();
        let known = self.validate_claim(claim, &live)?;
        if known.is_none() && !admission::admits_session(&self.engine, claim) {
            return Err(StoreError::Full);
        }
        let sid = self.assign(claim, known, &mut batch, &mut live);
        // This need not be durable. A claim matters only with later changes, and these follow in the same journal.
        self.engine.commit(batch, false)?;
        drop(live);
        if known != Some(sid) {
            return Ok(Claimed { sid, record: None, queue: Vec::new(), received: Vec::new() }); // a new session has no rows
        }
        self.load_claimed(sid)
    }

    /// Makes Clean Start claims for different clients. A new session has no rows, so none are read.
    pub(super) fn claim_new(&self, claims: &[Claim]) -> Result<Vec<Sid>, StoreError> {
        let mut live = self.index.lock();
        let known = claims.iter().map(|claim| self.validate_claim(claim, &live)).collect::<Result<Vec<_>, _>>()?;
        let mut batch = self.engine.batch();
        let sids =
            claims.iter().zip(known).map(|(claim, known)| self.assign(claim, known, &mut batch, &mut live)).collect();
        self.engine.commit(batch, false)?;
        Ok(sids)
    }

    /// Validates a claim. Returns the client's existing session, if any.
    pub(super) fn validate_claim(&self, claim: &Claim, live: &MemIndex) -> Result<Option<Sid>, StoreError> {
        let known = self.engine.get(Table::Sessions, &keys::client_key(&claim.client_id))?;
        let known = known.and_then(|value| value.try_into().ok()).map(|value| Sid(u64::from_be_bytes(value)));
        // A session without an owner is being removed.
        let Some((sid, owner)) = known.and_then(|sid| Some((sid, live.owners.get(&sid)?))) else { return Ok(None) };
        let row = self.engine.get(Table::Sessions, &keys::tagged_key(OWNER, sid))?;
        let node = row.and_then(|row| read::decode_owner(&row).ok()).map(|(_, node, _)| node).unwrap_or_default();
        if claim.is_granted(owner.epoch, &node) {
            Ok(Some(sid))
        } else {
            Err(StoreError::Fenced { stored: owner.epoch })
        }
    }

    fn assign(&self, claim: &Claim, known: Option<Sid>, batch: &mut E::Batch, live: &mut MemIndex) -> Sid {
        let sid = match known.filter(|_| !claim.is_clean) {
            Some(sid) => sid,
            None => {
                if let Some(old) = known {
                    discard_session(&self.engine, batch, live, old);
                }
                let sid = Sid(live.next_sid);
                live.next_sid += 1;
                live.clients.add(&claim.client_id);
                self.engine.put(batch, Table::Sessions, &keys::client_key(&claim.client_id), &sid.0.to_be_bytes());
                sid
            }
        };
        let mut owner = Vec::with_capacity(32 + claim.node.len() + claim.client_id.len());
        read::encode_owner(claim.epoch, &claim.node, &claim.client_id, &mut owner);
        self.engine.put(batch, Table::Sessions, &keys::tagged_key(OWNER, sid), &owner);
        live.owners.entry(sid).or_insert(Owner { is_unused: true, ..Owner::default() }).epoch = claim.epoch;
        sid
    }

    fn load_claimed(&self, sid: Sid) -> Result<Claimed, StoreError> {
        let UnfinishedDeliveries { queue, received, .. } =
            self.unfinished_deliveries(sid, sid, Listing::WHOLE)?.remove(&sid).unwrap_or_default();
        Ok(Claimed { sid, record: self.read_record(sid)?, queue, received })
    }

    fn read_record(&self, sid: Sid) -> Result<Option<SessionRecord>, StoreError> {
        let key = keys::tagged_key(SESSION, sid);
        let Some(value) = self.engine.get(Table::Sessions, &key)? else { return Ok(None) };
        let record = format::decode_session(&value).ok();
        if record.is_none() {
            self.report_corrupt(Table::Sessions, &key);
        }
        Ok(record)
    }
}
