//! Details of the client's QoS 2 identifiers that await their PUBREL. After a restore, the client may use such an identifier
//! for a later message, which must not count as a duplicate.

use std::num::NonZeroU32;

use mqtt::PacketId;
use mqtt::session::Session;
use store::SessionRecord;

use crate::worker::sessions::record_lists::{ARCHIVED_IDS, DIGESTS};

#[derive(Default)]
pub(crate) struct UnreleasedIds {
    archived: Vec<PacketId>,
    digests: Vec<(PacketId, NonZeroU32)>,
}

impl UnreleasedIds {
    pub(crate) fn take_from(record: &mut SessionRecord) -> Self {
        let parse =
            |(id, text): (u32, Option<String>)| Some((PacketId::new(id.try_into().ok()?)?, text?.parse().ok()?));
        let digests = DIGESTS.read(record).into_iter().filter_map(parse).collect();
        DIGESTS.remove_from(record);
        Self { archived: ARCHIVED_IDS.take_ids_from(record), digests }
    }

    pub(crate) fn restore(&self, session: &mut Session) {
        session.mark_archived(&self.archived);
        session.restore_digests(&self.digests);
    }
}

pub(crate) fn add_to(record: &mut SessionRecord, session: &Session) {
    ARCHIVED_IDS.add_ids_to(record, session.archived_ids());
    // The digests of a connected client would be outdated at once.
    if record.detached_at.is_some() {
        let texts: Vec<_> = session.unreleased_digests().map(|(id, digest)| (id.get(), digest.to_string())).collect();
        DIGESTS.add_to(record, texts.iter().map(|(id, text)| (u32::from(*id), text.as_str())));
    }
}
