//! The QoS 2 identifiers of the client, as the store and backups see them.

use std::num::NonZeroU32;

use super::Session;
use crate::PacketId;

impl Session {
    /// Whether a QoS 2 message is stored with its identifier, but a receiver may still refuse it.
    #[must_use]
    pub fn has_undecided_stored_id(&self) -> bool {
        self.inbound.has_undecided_stored_id()
    }

    /// Declares that these QoS 2 identifiers come from a backup. They end with the client's first new QoS 2 message.
    pub fn mark_archived(&mut self, ids: &[PacketId]) {
        for id in ids {
            self.inbound.mark_archived(*id);
        }
    }

    /// The identifiers of [`Self::mark_archived`] that have not ended.
    pub fn archived_ids(&self) -> impl Iterator<Item = PacketId> {
        self.inbound.archived()
    }

    /// The digests of the client's QoS 2 messages that await their PUBREL. They tell an archived message from a later one.
    pub fn unreleased_digests(&self) -> impl Iterator<Item = (PacketId, NonZeroU32)> {
        self.inbound.digests()
    }

    /// Restores the result of [`Self::unreleased_digests`].
    pub fn restore_digests(&mut self, digests: &[(PacketId, NonZeroU32)]) {
        for (id, digest) in digests {
            self.inbound.restore_digest(*id, *digest);
        }
    }
}
