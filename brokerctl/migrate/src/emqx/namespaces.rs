//! The users of EMQX's namespaces. They are not migrated, but they keep the global users out of their namespace
//! (`lookup_user_with_fallback` in `emqx_authn_mnesia`).

use super::super::report::Remark;
use super::authentication::Authentication;
use super::authorization::RuleFiles;
use super::scopes::Scopes;

const SEE: &str = "See \"Namespaces\" in docs/reference/emqx.md";

/// Returns the reason to close all listeners.
pub(super) fn check_users(logins: &Authentication<'_>, files: RuleFiles<'_>, scopes: &Scopes<'_>) -> Option<Remark> {
    let place = logins.database.as_ref().filter(|_| scopes.sets_namespace())?.place;
    let why = match files.archive {
        Some(archive) if archive.has_namespace_users => {
            "namespaces have their own users, which are not migrated. EMQX keeps the global users out of these \
             namespaces, and brokerd would let them in"
        }
        // With tenants, brokerd looks for a user only in the client's tenant.
        None if files.may_lack_namespaces && !scopes.has_namespaces_as_tenants() => {
            "clients can have a namespace (the attribute `tns`). If it has its own users, EMQX keeps the global users \
             out, and brokerd would let them in. Name the archive too, or pass --no-namespace-rules if no namespace has \
             users or rules"
        }
        _ => return None,
    };
    Some(Remark::at(place, format!("{why}. {SEE}")))
}
