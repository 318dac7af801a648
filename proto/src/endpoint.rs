//! The location of a node's management API. brokerd and brokerctl derive the same location without configuration. This
//! module defines the runtime directory, the notation of endpoints, and the token files. It never opens a connection.
#![warn(missing_docs, unreachable_pub, clippy::all)]

use std::fmt;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// The name of the Unix socket in the runtime directory.
pub const SOCKET: &str = "admin.sock";

/// An address of the management API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint {
    /// `unix:PATH`
    Unix(PathBuf),
    /// `HOST:PORT`, only on the loopback interface, because the connection is not encrypted.
    Tcp(SocketAddr),
    /// `tls:HOST:PORT`, on any interface. The certificate must contain the host as name or address.
    Tls(String, u16),
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unix(path) => write!(f, "unix:{}", path.display()),
            Self::Tcp(address) => write!(f, "{address}"),
            Self::Tls(host, port) if host.contains(':') => write!(f, "tls:[{host}]:{port}"),
            Self::Tls(host, port) => write!(f, "tls:{host}:{port}"),
        }
    }
}

/// The error for an invalid endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadEndpoint(String);

impl fmt::Display for BadEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for BadEndpoint {}

impl FromStr for Endpoint {
    type Err = BadEndpoint;

    fn from_str(text: &str) -> Result<Self, BadEndpoint> {
        if let Some(path) = text.strip_prefix("unix:") {
            if path.is_empty() {
                return Err(BadEndpoint("`unix:` lacks its path, as in `unix:/run/brokerd/admin.sock`".into()));
            }
            return Ok(Self::Unix(path.into()));
        }
        if let Some(place) = text.strip_prefix("tls:") {
            let parts = place.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
            return match parts {
                Some((host, port)) if !host.is_empty() => {
                    Ok(Self::Tls(host.trim_start_matches('[').trim_end_matches(']').to_owned(), port))
                }
                _ => Err(BadEndpoint(format!("`{text}` is not `tls:HOST:PORT`"))),
            };
        }
        let address = match text.strip_prefix("localhost:") {
            Some(port) => port.parse().ok().map(|port| SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)),
            None => text.parse().ok(),
        };
        let Some(address) = address else {
            return Err(BadEndpoint(format!("`{text}` is neither `unix:PATH` nor `HOST:PORT` nor `tls:HOST:PORT`")));
        };
        if !address.ip().is_loopback() {
            return Err(BadEndpoint(format!(
                "`{text}` is not a loopback address: `tls:{text}` is how a broker with a certificate in admin.tls is reached"
            )));
        }
        Ok(Self::Tcp(address))
    }
}

/// The directory for the socket and tokens of a broker that this user runs.
pub fn runtime_dir() -> PathBuf {
    runtime_dirs().swap_remove(0)
}

/// The socket of a broker with default settings. Prefers an existing socket of this user, then that of the system
/// service, and otherwise the path for a new broker of this user. Checks several directories, because the shell and the
/// broker may have different environment variables.
pub fn default_socket() -> PathBuf {
    let mut sockets: Vec<PathBuf> = runtime_dirs().into_iter().map(|dir| dir.join(SOCKET)).collect();
    let service = sockets.len() - 1;
    let found = sockets.iter().position(|socket| socket.exists());
    let found = found.or_else(|| is_forbidden(&sockets[service]).then_some(service));
    sockets.swap_remove(found.unwrap_or(0))
}

/// Whether this user may not read the directory of the socket. Connecting then reports that error.
fn is_forbidden(socket: &Path) -> bool {
    fs::symlink_metadata(socket).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
}

fn runtime_dirs() -> Vec<PathBuf> {
    let uid = rustix::process::geteuid().as_raw();
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    runtime_dir_candidates(uid, variable("RUNTIME_DIRECTORY"), variable("XDG_RUNTIME_DIR"), &std::env::temp_dir())
}

/// The first directory is for a broker of this user, the last for the system service. `service` is the variable that
/// systemd sets for `RuntimeDirectory=`, with directories separated by colons.
fn runtime_dir_candidates(uid: u32, service: Option<PathBuf>, xdg: Option<PathBuf>, temp: &Path) -> Vec<PathBuf> {
    let system = PathBuf::from("/run/brokerd");
    if uid == 0 {
        return vec![system];
    }
    let service = service.and_then(|dirs| std::env::split_paths(&dirs).next()).filter(|dir| dir.is_absolute());
    let xdg = xdg.filter(|dir| dir.is_absolute()).map(|dir| dir.join("brokerd"));
    let conventional = PathBuf::from(format!("/run/user/{uid}/brokerd"));
    let conventional = (xdg.is_none() && conventional.exists()).then_some(conventional);
    let fallback = temp.join(format!("brokerd-{uid}"));
    service.into_iter().chain(xdg).chain([fallback]).chain(conventional).chain([system]).collect()
}

/// Creates the runtime directory for this user only, or checks an existing one.
///
/// # Errors
/// The directory cannot be created, or belongs to another user, who could put a socket there.
pub fn make_private_dir(dir: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            Err(path_error(dir, &format!("cannot be made: {error}")))
        }
        _ => check_private_dir(dir),
    }
}

/// Checks that a directory belongs to this user or root, is no symbolic link, and is not writable by others.
///
/// # Errors
/// Names the failed check.
pub fn check_private_dir(dir: &Path) -> io::Result<()> {
    check_directory(dir, |owner| owner == 0)
}

/// Like [`check_private_dir`], for clients that look for the socket of a broker. Another user may own the directory if
/// only root can have created it, as for a service in `/run`. In `/tmp`, any user could run a fake broker.
///
/// # Errors
/// Names the failed check.
pub fn check_brokers_dir(dir: &Path) -> io::Result<()> {
    let is_given = dir.parent().is_some_and(is_root_only);
    check_directory(dir, |owner| owner == 0 || is_given)
}

fn is_root_only(dir: &Path) -> bool {
    fs::symlink_metadata(dir).is_ok_and(|meta| meta.is_dir() && meta.uid() == 0 && meta.mode() & 0o022 == 0)
}

fn check_directory(dir: &Path, is_trusted: impl Fn(u32) -> bool) -> io::Result<()> {
    let meta = fs::symlink_metadata(dir)
        .map_err(|error| io::Error::new(error.kind(), format!("`{}`: {error}", dir.display())))?;
    let uid = rustix::process::geteuid().as_raw();
    if meta.file_type().is_symlink() {
        return Err(path_error(dir, "is a symbolic link"));
    }
    if !meta.is_dir() {
        return Err(path_error(dir, "is not a directory"));
    }
    if meta.uid() != uid && !is_trusted(meta.uid()) {
        return Err(path_error(dir, &format!("belongs to user {}, not to {uid}", meta.uid())));
    }
    if meta.mode() & 0o022 != 0 {
        return Err(path_error(dir, "is writable by other users"));
    }
    Ok(())
}

fn path_error(path: &Path, why: &str) -> io::Error {
    io::Error::other(format!("`{}` {why}", path.display()))
}

/// The path of the token for a TCP endpoint.
pub fn token_file(dir: &Path, port: u16) -> PathBuf {
    dir.join(format!("token-{port}"))
}

/// The token file of this user's broker on `port`. Returns an existing file if there is one, and otherwise the path for
/// a new one.
pub fn default_token_file(port: u16) -> PathBuf {
    let mut files: Vec<PathBuf> = runtime_dirs().iter().map(|dir| token_file(dir, port)).collect();
    let found = files.iter().position(|file| file.exists()).unwrap_or(0);
    files.swap_remove(found)
}

/// Writes a token file that only its owner can read.
///
/// # Errors
/// The file cannot be written.
pub fn write_token(path: &Path, token: &str) -> io::Result<()> {
    // Replace an existing file, because another user may have created it and still have it open.
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(path_error(path, &error.to_string())),
        _ => {}
    }
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .map_err(|error| path_error(path, &error.to_string()))?;
    file.write_all(token.as_bytes())
}

/// Reads a token: one line, at most 4096 bytes.
///
/// # Errors
/// The file cannot be read. The error has the original kind.
pub fn read_token(path: &Path) -> io::Result<String> {
    let explain = |error: io::Error| io::Error::new(error.kind(), format!("`{}`: {error}", path.display()));
    let mut text = String::new();
    fs::File::open(path).map_err(explain)?.take(4096).read_to_string(&mut text).map_err(explain)?;
    Ok(text.trim().to_owned())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_runtime_directory_is_private_or_refused() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("run");
        make_private_dir(&dir).unwrap();
        assert_eq!(fs::metadata(&dir).unwrap().mode() & 0o777, 0o700);
        make_private_dir(&dir).unwrap();
        let link = temp.path().join("link");
        symlink(&dir, &link).unwrap();
        assert!(make_private_dir(&link).unwrap_err().to_string().contains("symbolic link"));
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o720)).unwrap();
        assert!(make_private_dir(&dir).unwrap_err().to_string().contains("writable by other users"));
    }

    #[test]
    fn token_file_is_private_and_round_trips() {
        let temp = tempfile::tempdir().unwrap();
        let file = token_file(temp.path(), 7000);
        let elsewhere = temp.path().join("elsewhere");
        symlink(&elsewhere, &file).unwrap();
        write_token(&file, "secret").unwrap();
        assert!(!elsewhere.exists(), "the token was written through a symbolic link");
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o600);
        assert_eq!(read_token(&file).unwrap(), "secret");
        assert_eq!(read_token(&elsewhere).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn endpoints_round_trip() {
        for text in [
            "unix:/run/brokerd/admin.sock",
            "127.0.0.1:7000",
            "[::1]:7000",
            "tls:b1.example.org:7000",
            "tls:[::1]:7000",
        ] {
            assert_eq!(text.parse::<Endpoint>().map(|endpoint| endpoint.to_string()), Ok(text.to_owned()));
        }
        assert_eq!("localhost:7000".parse(), Ok(Endpoint::Tcp(([127, 0, 0, 1], 7000).into())));
    }

    #[test]
    fn invalid_or_non_loopback_endpoint_is_refused() {
        for text in [
            "unix:",
            "",
            "7000",
            "tls:",
            "tls:host",
            "tls::7000",
            "127.0.0.1",
            "localhost:x",
            "127.0.0.1:70000",
            "0.0.0.0:7000",
            "10.0.0.1:7000",
        ] {
            assert!(text.parse::<Endpoint>().is_err(), "{text} was taken");
        }
    }

    #[test]
    fn user_runtime_directory_precedes_the_service() {
        let dirs = |uid, service: Option<&str>, xdg: Option<&str>| {
            let dirs =
                runtime_dir_candidates(uid, service.map(PathBuf::from), xdg.map(PathBuf::from), Path::new("/tmp"));
            dirs.iter().map(|dir| dir.display().to_string()).collect::<Vec<_>>()
        };
        let (user, own) = (4_000_000, "/tmp/brokerd-4000000");
        assert_eq!(dirs(0, Some("/run/b1"), Some("/x")), ["/run/brokerd"]);
        assert_eq!(dirs(user, None, Some("/x")), ["/x/brokerd", own, "/run/brokerd"]);
        assert_eq!(dirs(user, None, Some("x")), [own, "/run/brokerd"]);
        assert_eq!(dirs(user, Some("/run/b1:/run/b2"), None), ["/run/b1", own, "/run/brokerd"]);
        assert_eq!(dirs(user, Some(""), None), [own, "/run/brokerd"]);
    }

    #[test]
    fn foreign_runtime_directory_is_not_trusted() {
        let temp = tempfile::tempdir().unwrap();
        fs::set_permissions(temp.path(), fs::Permissions::from_mode(0o777)).unwrap();
        assert!(!is_root_only(temp.path()), "a stranger could make a directory there");
        assert!(is_root_only(Path::new("/proc")));
        assert!(!is_root_only(&temp.path().join("missing")));
        let stranger = rustix::process::geteuid().as_raw() + 1;
        let dir = temp.path().join("brokerd-1000");
        fs::create_dir(&dir).unwrap();
        if std::os::unix::fs::chown(&dir, Some(stranger), None).is_ok() {
            let why = check_brokers_dir(&dir).unwrap_err().to_string();
            assert!(why.contains(&format!("belongs to user {stranger}")), "{why}");
            fs::set_permissions(temp.path(), fs::Permissions::from_mode(0o755)).unwrap();
            check_brokers_dir(&dir).unwrap();
            check_private_dir(&dir).unwrap_err();
        } else {
            println!("SKIPPED: only root can give files away");
        }
    }
}
