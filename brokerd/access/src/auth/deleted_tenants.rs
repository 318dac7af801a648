//! When tenants were deleted. What a source has said about a client before that does not admit it to a new tenant of the
//! same name.

use std::collections::BTreeMap;
use std::time::Duration;

use brokerd_base::time::wall;
use parking_lot::RwLock;

use super::Access;
use super::external_auth::ExternalLogin;

/// The time of each tenant's last deletion, since 1970.
#[derive(Default)]
pub(super) struct DeletedTenants(RwLock<BTreeMap<String, Duration>>);

impl DeletedTenants {
    /// A token without `iat` has no known age. Refusing it would lock the new tenant out for good.
    pub(super) fn has_outlived(&self, tenant: &str, token: &ExternalLogin) -> bool {
        let issued = token.issued_at.filter(|micros| *micros > 0).map(Duration::from_micros);
        // An `iat` has whole seconds.
        issued.is_some_and(|issued| self.0.read().get(tenant).is_some_and(|at| issued.as_secs() < at.as_secs()))
    }

    pub(super) fn was_deleted_within(&self, tenant: &str, age: Duration) -> bool {
        self.0.read().get(tenant).is_some_and(|at| wall().saturating_sub(age) <= *at)
    }
}

impl Access {
    /// Takes the time of each tenant's last deletion, since 1970.
    pub fn set_tenant_deletions(&self, times: BTreeMap<String, Duration>) {
        let mut known = self.0.deleted_tenants.0.write();
        if *known != times {
            *known = times;
            // The keys of cached permissions are hashes, which do not show their tenant.
            self.rules().permissions.backends().for_each(|backend| backend.invalidate());
        }
    }
}
