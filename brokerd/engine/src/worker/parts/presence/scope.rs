//! Carries a client's tenant, mountpoint and attributes from its event to the rules, which may run on another node. The
//! payload of an event is public, so they are in its metadata.

use brokerd_access::auth::Identity;
use serde_json::{Map, Value};

/// The fields for rules as JSON. `None` if the client has none.
pub(super) fn to_json(identity: &Identity) -> Option<String> {
    let attributes = identity.attributes().next().map(|_| identity.attributes().collect::<Value>());
    let tenant = Some(identity.tenant()).filter(|tenant| !tenant.is_empty()).map(Value::from);
    let mountpoint = identity.mountpoint().map(|it| Value::from(&**it));
    let all = [("client_attrs", attributes), ("tenant", tenant), ("mountpoint", mountpoint)];
    let fields: Map<_, _> = all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
    (!fields.is_empty()).then(|| Value::Object(fields).to_string())
}
