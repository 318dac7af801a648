//! Finds the address of a WebSocket client behind HTTP proxies. Performs no I/O.

use std::net::{IpAddr, SocketAddr};

use brokerd_config::{HttpProxies, printable};
use tungstenite::http::{HeaderMap, StatusCode};

use crate::transport::Refusal;

/// The bytes of an invalid entry that the log shows.
const MAX_SHOWN: usize = 64;

/// Each proxy appends the address that has connected to it. The client can write all earlier entries, so the search
/// begins at the end, and stops at the first address that is not a trusted proxy.
pub(super) fn client_address(proxies: &HttpProxies, peer: IpAddr, headers: &HeaderMap) -> Result<IpAddr, Refusal> {
    let lines = headers.get_all("X-Forwarded-For").iter().rev();
    let mut address = peer;
    for entry in lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')) {
        let named = parse_entry(String::from_utf8_lossy(entry).trim());
        // After a PROXY protocol header, the last entry is the address that is already known.
        if proxies.trusts(address) || named == Ok(address.to_canonical()) {
            address = named?;
        } else if proxies.refuses_others {
            let why = format!("{address} sends X-Forwarded-For: if it is your proxy, add it to `forwarded_for_from`");
            return Err((StatusCode::FORBIDDEN, why));
        } else {
            break;
        }
    }
    Ok(address)
}

/// Some proxies add the client's port.
fn parse_entry(text: &str) -> Result<IpAddr, Refusal> {
    let address = text.parse().or_else(|_| text.parse::<SocketAddr>().map(|it| it.ip()));
    address.map(|it| it.to_canonical()).map_err(|_| {
        let text = printable(&text[..text.floor_char_boundary(MAX_SHOWN)]);
        (StatusCode::BAD_REQUEST, format!("X-Forwarded-For has `{text}`: the proxy must append an IP address"))
    })
}
