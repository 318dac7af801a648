//! The tenant of an anonymous session without a mountpoint or a separate id. Other sessions have it in their principal.

use brokerd_access::auth::Identity;
use store::SessionRecord;

use crate::worker::sessions::record_lists::TENANT;

pub(crate) fn add_to(record: &mut SessionRecord, identity: &Identity) {
    if identity.has_unstored_tenant() {
        TENANT.add_to(record, std::iter::once((0, identity.tenant())));
    }
}

pub(crate) fn take_from(record: &mut SessionRecord) -> Option<String> {
    let (_, tenant) = TENANT.read(record).pop()?;
    TENANT.remove_from(record);
    tenant
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::sessions::record_lists::tests::record;

    #[test]
    fn the_format_does_not_change() {
        let mut record = record();
        let identity = Identity::of_stored_owner(None, [127, 0, 0, 1].into());
        add_to(&mut record, &identity);
        assert_eq!(take_from(&mut record), None);
        add_to(&mut record, &identity.with_stored_tenant(Some("ab")));
        assert_eq!(&*record.subscriptions[0].filter, "$full-queue/tenant/0/0:6162,");
        assert_eq!(take_from(&mut record).as_deref(), Some("ab"));
        assert_eq!(record.subscriptions, []);
    }
}
