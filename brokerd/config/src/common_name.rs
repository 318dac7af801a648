//! The keys with which a listener takes the names of a client from its certificate.

use super::Listener;
use super::reader::Reader;

pub(super) const AS_USERNAME: &str = "common_name_as_username";
pub(super) const AS_CLIENT_ID: &str = "common_name_as_client_id";

/// The fields of a CONNECT that the common name of the client's certificate replaces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CommonNameUse {
    pub is_username: bool,
    pub is_client_id: bool,
}

/// `None` if the listener replaces nothing.
pub(super) fn read(r: &mut Reader, section: &str, listener: &Listener) -> Option<CommonNameUse> {
    let tls = listener.tls.as_ref()?;
    let [is_username, is_client_id] = [AS_USERNAME, AS_CLIENT_ID].map(|name| {
        let key = format!("{section}.{name}");
        let is_on = r.boolean(&key, false);
        if is_on && !tls.require_client_certificate {
            let remedy = "set client_ca, and leave require_client_certificate on";
            r.refuse(&key, format!("a client without a certificate could claim any name: {remedy}"));
        }
        is_on
    });
    (is_username || is_client_id).then_some(CommonNameUse { is_username, is_client_id })
}
