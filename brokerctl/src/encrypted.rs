//! TLS connections to brokers on other machines. Checks the certificate before it sends a token.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use files::pem;
use files::tls::{self, Keys};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

const SYSTEM_CA_FILES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

pub(crate) async fn connect(host: &str, port: u16, ca: Option<&Path>) -> io::Result<TlsStream<TcpStream>> {
    let config = config(ca).map_err(io::Error::other)?;
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let stream = TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true)?;
    let said = |error: io::Error| io::Error::other(Keys::new("--ca-file").describe(&error));
    TlsConnector::from(Arc::new(config)).connect(name, stream).await.map_err(said)
}

fn config(ca: Option<&Path>) -> Result<ClientConfig, String> {
    let known = || SYSTEM_CA_FILES.iter().map(PathBuf::from).find(|path| path.exists());
    let file = ca.map(Path::to_owned).or_else(known);
    let file = file.ok_or("this machine has no trusted CA certificates: give that of the broker with --ca-file")?;
    let config = pem::certificates(&file).and_then(tls::client_trusting);
    let mut config = config.map_err(|why| format!("`{}`: {why}", file.display()))?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}
