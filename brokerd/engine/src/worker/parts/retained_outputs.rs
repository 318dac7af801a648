//! Marks the retained output of a rule for a tenant. It may lie outside the tenant's mountpoint, and a start must not take
//! it for the message of a client without a mountpoint.
//!
//! The mark follows the tenant in the property of the [`mqtt::publisher::Publisher`], where all versions ignore it.

use mqtt::Message;
use mqtt::codec::{Property, properties};
use mqtt::publisher::with_owner;

/// A stored format.
const MARK: &str = ":rule";

pub(crate) fn with_tenant(message: &Message, tenant: &str) -> Message {
    with_owner(message, None, &format!("{tenant}{MARK}"))
}

/// Whether a rule has published this retained message of a tenant.
#[must_use]
pub fn is_rule_output(message: &Message) -> bool {
    let is_marked = |value: &str| value.starts_with('@') && value.ends_with(MARK);
    message.has_publisher()
        && matches!(properties(message.properties()).next(), Some(Property::User(_, value)) if is_marked(value))
}
