//! Opens sockets and TLS sessions for the database drivers, whose built-in transports cannot use our verifier or
//! limits.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use files::tls::Keys;
use platform::tcp::WatchedStream;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, ToSocketAddrs};
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Stream for S {}

/// Connects to the first address of a name that answers.
pub(crate) async fn tcp(address: impl ToSocketAddrs) -> io::Result<WatchedStream> {
    /// The delay between attempts (RFC 8305, 5).
    const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
    let mut addresses = tokio::net::lookup_host(address).await?.collect::<Vec<_>>().into_iter();
    let (mut attempts, mut last) = (JoinSet::new(), io::Error::other("the name has no address"));
    loop {
        if let Some(address) = addresses.next() {
            attempts.spawn(TcpStream::connect(address));
        }
        let Ok(ended) = tokio::time::timeout(ATTEMPT_DELAY, attempts.join_next()).await else { continue };
        match ended.ok_or(last)?? {
            Ok(stream) => return stream.set_nodelay(true).and_then(|()| WatchedStream::new(stream)),
            Err(error) => last = error,
        }
    }
}

/// Reads the file of `tls_ca`.
#[cfg(any(feature = "mysql", feature = "postgres"))]
pub(crate) fn client_config(trust: &files::tls::Trust) -> Result<Arc<ClientConfig>, String> {
    let Some(path) = trust.file() else { return files::tls::unverified_client(None).map(Arc::new) };
    let config = files::pem::certificates(path).and_then(files::tls::client_trusting);
    config.map(Arc::new).map_err(|why| format!("tls_ca = `{}`: {why}", path.display()))
}

pub(crate) async fn encrypt<S: Stream>(stream: S, trust: Arc<ClientConfig>, host: &str) -> io::Result<TlsStream<S>> {
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let encrypted = Box::pin(TlsConnector::from(trust).connect(name, stream)).await;
    encrypted.map_err(|error| io::Error::new(error.kind(), Keys::TLS_CA.describe(&error)))
}

#[cfg(all(test, feature = "postgres"))]
#[test]
fn empty_path_does_not_turn_the_verification_off() {
    assert!(client_config(&"".into()).is_err());
    assert!(client_config(&files::tls::Trust::AnyCertificate).is_ok());
}
