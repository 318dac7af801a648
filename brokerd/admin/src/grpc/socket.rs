//! Binds the endpoint of the management API, and removes its files.

use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use brokerd_base::sockets::Sockets;
use brokerd_config as config;
use proto::endpoint::{self, Endpoint};
use tokio::net::{UnixListener, UnixStream};

use super::incoming::Listener;

/// The deadline for the probe of an existing socket. A live broker accepts at once, and a suspended one still has a
/// backlog.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

const OTHER_SOCKET_HINT: &str = "choose another one, as in --set admin.listen=unix:PATH";

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("`admin.listen = \"unix:{0}\"`: another process is listening there: {OTHER_SOCKET_HINT}")]
    Live(PathBuf),
    /// The path is in use by a file that is not a socket.
    #[error("`admin.listen = \"unix:{0}\"`: this is a file, not a socket: {OTHER_SOCKET_HINT}")]
    NotASocket(PathBuf),
    /// Other machines could connect, without encryption.
    #[error("`admin.listen = \"{0}\"` is not a loopback address, and needs a certificate")]
    NotLoopback(SocketAddr),
    #[error("`admin.listen = \"{endpoint}\"`: {error}")]
    Io {
        /// As in the configuration.
        endpoint: String,
        error: io::Error,
    },
}

#[derive(Debug)]
pub(super) struct BoundSocket {
    pub(super) listener: Listener,
    pub(super) endpoint: Endpoint,
    /// The token that callers must present. `None` on a Unix socket.
    pub(super) token: Option<String>,
    pub(super) files: FileGuard,
}

/// Removes a file on drop, unless another one has replaced it.
#[derive(Debug)]
pub(super) struct FileGuard {
    path: PathBuf,
    inode: Option<(u64, u64)>,
}

impl FileGuard {
    fn new(path: PathBuf) -> Self {
        let inode = inode_of(&path);
        Self { path, inode }
    }
}

impl Drop for FileGuard {
    fn drop(&mut self) {
        if self.inode.is_some() && inode_of(&self.path) == self.inode {
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn inode_of(path: &Path) -> Option<(u64, u64)> {
    let meta = fs::symlink_metadata(path).ok()?;
    Some((meta.dev(), meta.ino()))
}

pub(super) async fn bind(
    listen: &config::Endpoint,
    runtime_dir: &Path,
    is_encrypted: bool,
) -> Result<BoundSocket, StartError> {
    match listen {
        config::Endpoint::Auto => {
            let path = runtime_dir.join(endpoint::SOCKET);
            endpoint::make_private_dir(runtime_dir).map_err(|error| unix_error(&path, error))?;
            unix(&path).await
        }
        config::Endpoint::Unix(path) => {
            make_parent(path).map_err(|error| unix_error(path, error))?;
            unix(path).await
        }
        config::Endpoint::Tcp(listen) => tcp(*listen, runtime_dir, is_encrypted),
    }
}

fn make_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(parent)
        }
        _ => Ok(()),
    }
}

async fn unix(path: &Path) -> Result<BoundSocket, StartError> {
    remove_stale(path).await?;
    let listener = UnixListener::bind(path).map_err(|error| unix_error(path, error))?;
    let files = FileGuard::new(path.to_owned());
    // Even earlier connections are checked by their user id.
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).map_err(|error| unix_error(path, error))?;
    let endpoint = Endpoint::Unix(path.to_owned());
    Ok(BoundSocket { listener: Listener::Unix(listener), endpoint, token: None, files })
}

/// Removes the socket of a process that no longer runs.
async fn remove_stale(path: &Path) -> Result<(), StartError> {
    let meta = match fs::symlink_metadata(path) {
        Ok(meta) => meta,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(unix_error(path, error)),
    };
    if !meta.file_type().is_socket() {
        return Err(StartError::NotASocket(path.to_owned()));
    }
    match tokio::time::timeout(PROBE_TIMEOUT, UnixStream::connect(path)).await {
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
            fs::remove_file(path).map_err(|error| unix_error(path, error))
        }
        // A full backlog (EAGAIN) also means that the process is alive.
        Ok(Err(error)) if error.kind() != io::ErrorKind::WouldBlock => Err(unix_error(path, error)),
        _ => Err(StartError::Live(path.to_owned())),
    }
}

fn tcp(listen: config::Listen, runtime_dir: &Path, is_encrypted: bool) -> Result<BoundSocket, StartError> {
    let address = listen.address();
    if !address.ip().is_loopback() && !is_encrypted {
        return Err(StartError::NotLoopback(address));
    }
    let failed = |error| StartError::Io { endpoint: listen.to_string(), error };
    let bound = Sockets::listen("admin.listen", listen);
    let (sockets, bound) = bound.map_err(|error| failed(config::unavailable("admin.listen", address, &error)))?;
    let address = bound.address();
    endpoint::make_private_dir(runtime_dir).map_err(failed)?;
    let token = random_hex().map_err(failed)?;
    let path = endpoint::token_file(runtime_dir, address.port());
    endpoint::write_token(&path, &token).map_err(failed)?;
    let files = FileGuard::new(path);
    let endpoint =
        if is_encrypted { Endpoint::Tls(address.ip().to_string(), address.port()) } else { Endpoint::Tcp(address) };
    Ok(BoundSocket { listener: Listener::Tcp(sockets), endpoint, token: Some(token), files })
}

fn random_hex() -> io::Result<String> {
    let mut bytes = [0; 32];
    SystemRandom::new().fill(&mut bytes).map_err(|_| io::Error::other("the system provides no random bytes"))?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

fn unix_error(path: &Path, error: io::Error) -> StartError {
    let error = io::Error::new(error.kind(), format!("{error}: {OTHER_SOCKET_HINT}"));
    StartError::Io { endpoint: format!("unix:{}", path.display()), error }
}
