//! Rate limits of a client's identity, which apply in addition to those of its listener.

use crate::listener::Pace;
use crate::worker::shard::Shard;

impl Shard {
    /// Applies the current rate limits of the identity to the connection.
    pub(crate) fn set_quota(&mut self, slot: u32) {
        let Some(entry) = self.sessions.at_mut(slot) else { return };
        let session = entry.handle(slot);
        let Some(conn) = &mut entry.conn else { return };
        let pace = Pace::of_client(entry.identity.rates());
        if pace.is_none() && conn.at_once == 0 {
            return;
        }
        conn.at_once = pace.as_ref().map_or(0, |pace| u16::try_from(pace.at_once()).unwrap_or(u16::MAX));
        // Keep the usage so far. Otherwise each change would allow another burst.
        let sent = self.intake.paced.quotas.remove(&session).map(|(_, sent)| sent).unwrap_or_default();
        self.intake.paced.quotas.extend(pace.map(|pace| (session, (pace, sent))));
    }
}
