//! The I/O towards the other side of a bridge: a byte stream to another broker, or a [`Sink`] that takes batches.
//! Nothing here has a deadline. The caller sets one, and drops the future when it has passed.

mod credentials;
mod head;
mod http;
mod http_connection;
#[cfg(feature = "kafka")]
mod kafka;
mod message;
#[cfg(feature = "postgres")]
mod postgres;
mod progress;
mod sink;
mod stream;
#[cfg(test)]
mod tests;
mod tls;
mod webhook;
mod websocket;

use brokerd_config::Bridge;
pub(super) use credentials::password;
pub(super) use message::Record;
pub(super) use progress::Progress;
pub(super) use sink::{Sink, SinkResponse};
pub(super) use stream::{Stream, open_stream};

/// Problems with the files of a bridge, or with a kind that this build lacks. Blocks on the disk.
pub(super) fn problems(bridge: &Bridge) -> Vec<String> {
    let password = bridge.password_file.as_deref().and_then(|path| credentials::read_password(path).err());
    let headers = bridge.headers_file.as_deref().and_then(|path| credentials::read_headers(path).err());
    let trust = bridge.addresses.iter().find_map(|address| tls::Settings::for_address(bridge, address)?.load().err());
    let kind = sink::missing_feature(&bridge.target).map(str::to_owned);
    let named = |why| format!("bridges.{}: {why}", bridge.name);
    [password, headers, trust, kind].into_iter().flatten().map(named).collect()
}
