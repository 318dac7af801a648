//! The QoS 2 messages that a client has received, and whose PUBREL has not come yet.
//!
//! In a network partition, a story can leave a client with an open connection on each side. Both sides then use the same
//! packet identifiers for different messages. A real client has only one connection, so these do not hide each other.

#[derive(Debug, Default)]
pub(super) struct UnreleasedPacketIds(Vec<UnreleasedPublish>);

#[derive(Debug)]
struct UnreleasedPublish {
    id: u16,
    payload: String,
    /// `None` once that connection has ended.
    conn: Option<usize>,
}

impl UnreleasedPublish {
    fn applies_to(&self, conn: usize) -> bool {
        self.conn.is_none_or(|own| own == conn)
    }
}

impl UnreleasedPacketIds {
    /// Returns whether the client takes the message for a new one.
    pub(super) fn insert(&mut self, conn: usize, id: u16, payload: &str) -> bool {
        let known = self.0.iter_mut().find(|one| one.id == id && (one.applies_to(conn) || one.payload == payload));
        if let Some(known) = known {
            known.conn = Some(conn);
            return false;
        }
        self.0.push(UnreleasedPublish { id, payload: payload.to_owned(), conn: Some(conn) });
        true
    }

    pub(super) fn release(&mut self, conn: usize, id: u16) {
        let is_own = self.0.iter().any(|one| one.id == id && one.applies_to(conn));
        self.0.retain(|one| one.id != id || is_own && !one.applies_to(conn));
    }

    pub(super) fn close(&mut self, conn: usize) {
        self.0.iter_mut().filter(|one| one.conn == Some(conn)).for_each(|one| one.conn = None);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packet_ids_are_separate_only_on_open_connections() {
        let mut unreleased = UnreleasedPacketIds::default();
        assert!(unreleased.insert(0, 7, "a") && unreleased.insert(1, 7, "b"));
        assert!(!unreleased.insert(1, 7, "c"), "the same connection");
        unreleased.release(1, 7);
        unreleased.close(0);
        assert!(!unreleased.insert(2, 7, "d"), "a resumed session");
        unreleased.release(2, 7);
        assert!(unreleased.insert(2, 7, "d"));
    }
}
