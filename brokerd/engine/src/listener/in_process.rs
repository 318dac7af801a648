//! A listener without an address, for clients that connect from within this process, such as the dashboard's pages.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use brokerd_config::{self as config, Authenticator, Bind, Kind, Rates};

use super::{Connected, Listener};

impl Listener {
    /// Creates a listener for WebSocket clients at `path`. It refuses clients above `most`.
    #[must_use]
    pub fn inside(
        name: &str,
        path: &str,
        most: usize,
        allow_anonymous: bool,
        sources: Arc<[Authenticator]>,
    ) -> Arc<Self> {
        let config = config(name, most);
        let config = config::Listener {
            kind: Kind::Ws,
            allow_anonymous,
            sources,
            path: Some(path.to_owned()),
            origins: vec!["*".to_owned()], // the caller has already checked the origin
            ..config
        };
        Arc::new(Self::new(config, None))
    }

    /// Creates the listener for the bridges of this broker.
    #[must_use]
    pub fn of_bridges() -> Arc<Self> {
        Arc::new(Self { is_for_bridges: true, ..Self::new(config("bridges", usize::MAX), None) })
    }

    /// Creates the successor of a listener from [`Self::inside`], after a reload.
    #[must_use]
    pub fn with_logins(&self, allow_anonymous: bool, sources: Arc<[Authenticator]>) -> Arc<Self> {
        self.create_successor(config::Listener { allow_anonymous, sources, ..self.config.clone() }, None)
    }

    /// Counts a new client. Returns `None` if the listener is full.
    #[must_use]
    pub fn let_in(self: &Arc<Self>, peer: SocketAddr) -> Option<Connected> {
        let connected = Connected::new(peer, self.clone());
        (self.connections() <= self.config.max_connections).then_some(connected)
    }
}

fn config(name: &str, most: usize) -> config::Listener {
    config::Listener {
        kind: Kind::Tcp,
        name: name.to_owned(),
        bind: Bind::Path { path: PathBuf::new(), mode: 0 },
        max_connections: most,
        max_connect_rate: 0,
        each: Rates::default(),
        total: Rates::default(),
        backlog: 0,
        max_packet_size: None,
        allow_anonymous: true,
        sources: Arc::default(),
        scope: config::ListenerScope::default(),
        proxy_protocol: false,
        proxy_protocol_from: Vec::new(),
        tls: None,
        path: None,
        origins: Vec::new(),
        http_proxies: None,
    }
}
