//! Replaces the names in a CONNECT with the common name of the client's certificate. All later steps, such as bans, the
//! login and the choice of the tenant, see only the new names.

use brokerd_config::{CommonNameUse, Listener};
use files::pem::{Facts, subject_field};
use mqtt::ReasonCode;
use mqtt::packet::Connect;

use crate::transport::Transport;
use crate::worker::parts::client_log::refusal::Refusal;

const NO_NAME: &str =
    "its listener needs a certificate with exactly one common name, in UTF-8 and without control characters";

pub(super) struct CommonName {
    usage: CommonNameUse,
    name: String,
}

impl CommonName {
    /// `None` if the listener replaces nothing.
    pub(super) fn read(listener: &Listener, transport: &Transport) -> Result<Option<Self>, Refusal> {
        let usage = listener.common_name();
        if usage == CommonNameUse::default() {
            return Ok(None);
        }
        let name = transport.certificate().and_then(|der| subject_field(Facts::of(&der)?.subject, "CN"));
        // Control characters mark the names of tenants and the broker's own sessions.
        let is_valid =
            |name: &String| (1..=mqtt::topic::MAX_TEXT).contains(&name.len()) && !name.contains(char::is_control);
        let name = name.filter(is_valid);
        let name = name.ok_or_else(|| Refusal { cause: Some(NO_NAME.into()), ..ReasonCode::NotAuthorized.into() })?;
        Ok(Some(Self { usage, name }))
    }

    pub(super) fn apply<'a>(&'a self, connect: &mut Connect<'a>) {
        if self.usage.is_username {
            connect.username = Some(&self.name);
        }
        if self.usage.is_client_id {
            connect.client_id = &self.name;
        }
    }
}
