//! The sessions of a worker, by slot, client id, and number in the store.

use std::sync::Arc;

use brokerd_access::auth::Identity;
use brokerd_base::registry::Epoch;
use mqtt::session::Session;
use platform::hash::HashMap;
use slab::Slab;
use store::Sid;

use crate::worker::sessions::connection::Conn;
use crate::worker::sessions::entry::{Entry, MoveState, NEVER};
use crate::worker::sessions::history::SessionHistory;
use crate::worker::sessions::ids::IdIndex;
use crate::worker::sessions::replays::RetainedReplays;

/// The place of a session in its worker's table. The router has the bare number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Slot(pub(crate) u32);

impl Slot {
    pub(crate) const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// Identifies a session beyond the current step, when another session may have its slot. Within a step, `slot` is
/// enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SessionHandle {
    pub(crate) slot: Slot,
    pub(crate) incarnation: u32,
}

#[derive(Default)]
pub(crate) struct Sessions {
    /// Boxed, so that free slots are small and ended sessions return their memory.
    entries: Slab<Box<Entry>>,
    by_id: IdIndex,
    by_sid: HashMap<Sid, Slot>,
    last_incarnation: u32,
    /// The slots of this broker's bridges, which operators do not see as clients.
    bridges: Vec<Slot>,
}

impl Sessions {
    #[inline]
    pub(crate) fn at(&self, slot: Slot) -> Option<&Entry> {
        self.entries.get(slot.0 as usize).map(|entry| &**entry)
    }

    #[inline]
    pub(crate) fn at_mut(&mut self, slot: Slot) -> Option<&mut Entry> {
        self.entries.get_mut(slot.0 as usize).map(|entry| &mut **entry)
    }

    #[inline]
    pub(crate) fn get(&self, session: SessionHandle) -> Option<&Entry> {
        self.at(session.slot).filter(|entry| entry.incarnation == session.incarnation)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, session: SessionHandle) -> Option<&mut Entry> {
        self.at_mut(session.slot).filter(|entry| entry.incarnation == session.incarnation)
    }

    pub(crate) fn handle(&self, slot: Slot) -> Option<SessionHandle> {
        self.at(slot).map(|entry| entry.handle(slot))
    }

    pub(crate) fn find(&self, client_id: &str) -> Option<Slot> {
        let is_its = |slot: Slot| self.at(slot).is_some_and(|entry| **entry.session.client_id() == *client_id);
        self.by_id.find(client_id, is_its)
    }

    pub(crate) fn find_entry(&self, client_id: &str) -> Option<(Slot, &Entry)> {
        let slot = self.find(client_id)?;
        Some((slot, self.at(slot)?))
    }

    pub(crate) fn find_if(&self, client_id: &str, is_wanted: impl FnOnce(&Entry) -> bool) -> Option<Slot> {
        self.find(client_id).filter(|slot| self.at(*slot).is_some_and(is_wanted))
    }

    pub(crate) fn find_by_sid(&self, sid: Sid) -> Option<Slot> {
        self.by_sid.get(&sid).copied()
    }

    /// Returns an empty id for a free slot.
    pub(crate) fn client_id(&self, slot: Slot) -> Arc<str> {
        self.at(slot).map_or_else(|| Arc::from(""), |entry| entry.session.client_id().clone())
    }

    pub(crate) const fn next_incarnation(&self) -> u32 {
        self.last_incarnation.wrapping_add(1)
    }

    /// Inserts a session. Its client id must be new.
    pub(crate) fn insert(&mut self, session: Session, identity: Identity, history: SessionHistory) -> Slot {
        self.last_incarnation = self.next_incarnation();
        let (client_id, is_bridge) = (session.client_id().clone(), identity.principal.is_bridge());
        let slot = self.entries.insert(Box::new(Entry {
            session,
            raw_sid: 0,
            incarnation: self.last_incarnation,
            conn: None,
            epoch: Epoch::default(),
            will_epoch: Epoch::default(),
            identity,
            replays: RetainedReplays::default(),
            history,
            timer_at: NEVER,
            is_departing: false,
            move_state: MoveState::Settled,
            clean_start: false,
            confirmed_at: 0,
        }));
        let slot = Slot(u32::try_from(slot).unwrap_or(u32::MAX));
        self.by_id.insert(&client_id, slot);
        self.bridges.extend(is_bridge.then_some(slot));
        slot
    }

    pub(crate) fn set_sid(&mut self, slot: Slot, sid: Option<Sid>) {
        let Some(entry) = self.entries.get_mut(slot.0 as usize) else { return };
        if let Some(former) = entry.sid() {
            self.by_sid.remove(&former);
        }
        entry.raw_sid = sid.map_or(0, |sid| sid.0);
        self.by_sid.extend(sid.map(|sid| (sid, slot)));
    }

    pub(crate) fn rename(&mut self, slot: Slot, client_id: Arc<str>) {
        let Some(entry) = self.entries.get_mut(slot.0 as usize) else { return };
        self.by_id.remove(entry.session.client_id(), slot);
        self.by_id.insert(&client_id, slot);
        entry.session.rename(client_id);
    }

    pub(crate) fn remove(&mut self, slot: Slot) {
        self.set_sid(slot, None);
        if let Some(entry) = self.entries.try_remove(slot.0 as usize) {
            self.by_id.remove(entry.session.client_id(), slot);
            if entry.is_bridge() {
                self.bridges.retain(|bridge| *bridge != slot);
            }
        }
    }

    pub(crate) fn bridges(&self) -> impl Iterator<Item = &Entry> {
        self.bridges.iter().filter_map(|slot| self.at(*slot))
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The number of slots, including free ones. All sessions are in slots below it.
    pub(crate) fn slot_count(&self) -> u32 {
        u32::try_from(self.entries.capacity()).unwrap_or(u32::MAX)
    }

    pub(crate) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.by_id.slots()
    }

    /// Visits up to `limit` sessions from a slot on. Returns the slot to continue from, if there are more.
    pub(crate) fn visit_page(&self, place: u32, limit: usize, mut look: impl FnMut(Slot, &Entry)) -> Option<u32> {
        let mut seen = 0;
        for at in place..self.slot_count() {
            if seen == limit.max(1) {
                return Some(at);
            }
            if let Some(entry) = self.at(Slot(at)) {
                look(Slot(at), entry);
                seen += 1;
            }
        }
        None
    }

    pub(crate) fn shrink_to_fit(&mut self) {
        self.entries.shrink_to_fit();
        self.by_id.shrink_to_fit();
    }

    pub(crate) fn by_id(&self, client_id: &str) -> Option<&Entry> {
        self.at(self.find(client_id)?)
    }

    pub(crate) fn by_id_mut(&mut self, client_id: &str) -> Option<&mut Entry> {
        self.at_mut(self.find(client_id)?)
    }

    #[inline]
    pub(crate) fn conn(&self, slot: Slot) -> Option<&Conn> {
        self.at(slot)?.conn.as_ref()
    }

    #[inline]
    pub(crate) fn conn_mut(&mut self, slot: Slot) -> Option<&mut Conn> {
        self.at_mut(slot)?.conn.as_mut()
    }

    pub(crate) fn slots_where(&self, is_wanted: impl Fn(&Entry) -> bool) -> Vec<Slot> {
        let mut slots = Vec::new();
        self.visit_page(0, usize::MAX, |slot, entry| slots.extend(is_wanted(entry).then_some(slot)));
        slots
    }
}
