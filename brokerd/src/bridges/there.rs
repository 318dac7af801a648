//! The way to the other broker: its address, its certificate, and the password for it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use mqtt::codec::client::ConnectOut;
use mqtt::{ReasonCode, Version};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::lookup_host;
use tokio_rustls::TlsConnector;

use super::link::{Link, NoLink, Stream};
use super::runner::IN_FLIGHT;
use super::sink;
use crate::config::Bridge;
use crate::http_client;

/// How long the kernel repeats what the other side does not confirm, if a firewall has forgotten the connection.
const UNCONFIRMED: Duration = Duration::from_secs(30);

async fn connect_to(bridge: &Bridge) -> Result<Box<dyn Stream>, String> {
    let (host, port) = (&*bridge.host, bridge.port);
    let failed = |error: std::io::Error| format!("cannot connect to {host} port {port}: {error}");
    let addresses = lookup_host((host, port)).await.map_err(failed)?.collect();
    let stream = http_client::connect(addresses).await.map_err(failed)?;
    stream.set_nodelay(true).map_err(failed)?;
    rustix::net::sockopt::set_tcp_user_timeout(&stream, UNCONFIRMED.as_millis() as u32)
        .map_err(|error| failed(error.into()))?;
    let Some(trust) = trust(bridge).await? else { return Ok(Box::new(stream)) };
    let name = ServerName::try_from(host.to_owned()).map_err(|error| error.to_string())?;
    let stream = TlsConnector::from(trust).connect(name, stream).await;
    Ok(Box::new(stream.map_err(|error| format!("TLS with {host} port {port}: {error}"))?))
}

/// The most that the other broker may send. An MQTT 3.1.1 broker knows neither limit.
#[derive(Clone, Copy)]
pub(super) struct Most {
    pub(super) packet_size: u32,
    pub(super) in_flight: u16,
}

/// Sends CONNECT to another MQTT broker, and waits for its answer.
pub(super) async fn log_in(bridge: &Bridge, is_plain: bool, most: Most) -> Result<Link, NoLink> {
    let password = password(bridge).await?;
    let connect = ConnectOut {
        version: if bridge.is_v5 { Version::V5 } else { Version::V311 },
        is_bridge: !is_plain,
        client_id: &bridge.client_id,
        keep_alive: 0,
        username: bridge.username.as_deref(),
        password: password.as_deref().map(str::as_bytes),
        receive_maximum: most.in_flight,
        maximum_packet_size: most.packet_size,
    };
    Link::open("the other broker", connect_to(bridge).await?, &connect).await
}

/// Connects to another MQTT broker and leaves again.
pub(super) async fn test(bridge: &Bridge) -> Result<(), String> {
    let log_in = async |is_plain| log_in(bridge, is_plain, Most { packet_size: u32::MAX, in_flight: IN_FLIGHT }).await;
    let link = match log_in(false).await {
        Err(NoLink { reason: Some(ReasonCode::UnsupportedProtocolVersion), .. }) if !bridge.is_v5 => log_in(true).await,
        done => done,
    };
    link.map_err(|refused| refused.why)?.close().await;
    Ok(())
}

/// Reads the certificates again for each connection. `None` if the address has no TLS.
pub(super) async fn trust(bridge: &Bridge) -> Result<Option<Arc<ClientConfig>>, String> {
    if !bridge.has_tls {
        return Ok(None);
    }
    let (ca, own) = (bridge.tls_ca.clone(), bridge.tls_own.clone());
    let trust = crate::blocking(move || http_client::trust(&ca, own.as_ref()));
    trust.await.map_err(|error| error.to_string()).flatten().map(Some)
}

/// Reads the password again for each connection, because rotation replaces the file.
pub(super) async fn password(bridge: &Bridge) -> Result<Option<String>, String> {
    let Some(path) = bridge.password_file.clone() else { return Ok(None) };
    let reading = crate::blocking(move || read_password(&path));
    reading.await.map_err(|error| error.to_string()).flatten().map(Some)
}

fn read_password(path: &Path) -> Result<String, String> {
    files::read_secret(path, files::Others::Nothing).map_err(|why| format!("{} {why}", path.display()))
}

/// What is wrong with the files of a bridge, and whether this program knows its kind. Blocks on the disk.
pub(super) fn problems(bridge: &Bridge) -> Vec<String> {
    let password = bridge.password_file.as_deref().and_then(|path| read_password(path).err());
    let trust = bridge.has_tls.then(|| http_client::trust(&bridge.tls_ca, bridge.tls_own.as_ref()).err());
    let named = |why| format!("bridges.{}: {why}", bridge.name);
    let kind = sink::missing(&bridge.target).map(str::to_owned);
    password.into_iter().chain(trust.flatten()).chain(kind).map(named).collect()
}

/// A topic that the bridge would publish to and receive again, from a broker that does not know whose message it is.
pub(super) fn returning(bridge: &Bridge) -> Option<&str> {
    let lines = || bridge.topics.iter();
    let of_in = |out: &str| lines().any(|line| line.comes_in && overlap(&line.there.filter, out));
    lines().filter(|line| line.goes_out).map(|line| &*line.there.filter).find(|filter| of_in(filter))
}

/// Whether a topic can match both filters.
fn overlap(one: &str, other: &str) -> bool {
    let (mut one, mut other) = (one.split('/'), other.split('/'));
    loop {
        match (one.next(), other.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(a), Some(b)) if a == b || a == "+" || b == "+" => {}
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_overlap_if_a_topic_matches_both() {
        for (one, other) in [("a/#", "a"), ("a/+/c", "a/b/+"), ("#", "x"), ("a/b", "a/b")] {
            assert!(overlap(one, other) && overlap(other, one), "{one} {other}");
        }
        for (one, other) in [("a/#", "b/#"), ("a/+", "a"), ("a/b", "a/c")] {
            assert!(!overlap(one, other) && !overlap(other, one), "{one} {other}");
        }
    }
}
