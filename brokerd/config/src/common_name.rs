//! The keys with which a listener takes the names of a client from its certificate.

use super::reader::Reader;

const AS_USERNAME: &str = "common_name_as_username";
const AS_CLIENT_ID: &str = "common_name_as_client_id";

/// The fields of a CONNECT that the common name of the client's certificate replaces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommonNameUse {
    pub is_username: bool,
    pub is_client_id: bool,
}

pub(super) fn read(r: &mut Reader, section: &str, requires_certificate: bool) -> CommonNameUse {
    let [is_username, is_client_id] = [AS_USERNAME, AS_CLIENT_ID].map(|name| {
        let key = format!("{section}.{name}");
        let is_on = r.boolean(&key, false);
        if is_on && !requires_certificate {
            let remedy = "set client_ca, and leave require_client_certificate on";
            r.refuse(&key, format!("a client without a certificate could claim any name: {remedy}"));
        }
        is_on
    });
    CommonNameUse { is_username, is_client_id }
}
