use std::path::PathBuf;
use std::time::Duration;

/// The encryption of connections, and the CAs for the server's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tls {
    Off,
    On(files::tls::Trust),
}

/// The address of a server, and the login. The password is never printed.
#[derive(Clone)]
pub struct ServerSettings {
    /// `host:port`, or the path of a Unix socket. For PostgreSQL, the path is the directory of the socket.
    pub address: String,
    pub database: String,
    pub user: String,
    pub password: String,
    /// If set, each new connection reads its password from this file.
    pub password_file: Option<PathBuf>,
    pub tls: Tls,
    /// The number of connections for reads. There is one more for changes.
    pub readers: usize,
    pub timeout: Duration,
    /// The minimum age of unused shared messages before their removal. It must exceed the duration of any transaction.
    pub age: Duration,
}

impl ServerSettings {
    /// The defaults of the configuration, with this address.
    #[must_use]
    pub fn new(address: String) -> Self {
        Self {
            address,
            database: "brokerd".into(),
            user: "brokerd".into(),
            password: String::new(),
            password_file: None,
            tls: Tls::Off,
            readers: 3,
            timeout: Duration::from_secs(5),
            age: Duration::from_mins(1),
        }
    }

    /// The host and port, or the path of a Unix socket.
    pub(crate) fn target(&self, port: u16) -> (&str, u16) {
        if self.address.starts_with('/') {
            return (&self.address, port);
        }
        let is_bare_v6 = self.address.matches(':').count() > 1 && !self.address.starts_with('[');
        let split = self.address.rsplit_once(':').filter(|_| !is_bare_v6);
        let (host, port) = match split.and_then(|(host, text)| Some((host, text.parse().ok()?))) {
            Some((host, port)) => (host, port),
            None => (&*self.address, port),
        };
        (host.trim_start_matches('[').trim_end_matches(']'), port)
    }
}

impl std::fmt::Debug for ServerSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ServerSettings")
            .field("address", &self.address)
            .field("database", &self.database)
            .field("user", &self.user)
            .field("tls", &self.tls)
            .finish_non_exhaustive()
    }
}
