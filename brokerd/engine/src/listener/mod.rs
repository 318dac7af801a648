//! Binds addresses, accepts and counts connections, and hands their sockets to the workers. Knows the protocol and the
//! trusted sources of each listener. Never reads from a connection.

mod accept;
mod bind;
mod certificate;
mod client_cas;
mod control;
mod expiry;
mod in_process;
mod rate;
mod refusal_log;
mod reload;
mod resumption;
mod saved_crls;
mod service;
mod tls_files;
mod verifier;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicU8, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use brokerd_config::{self as config, Bind};
use parking_lot::{Mutex, RwLock};
use rustls::ServerConfig;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, TryAcquireError};
use tokio_util::sync::CancellationToken;

pub use self::bind::BindError;
pub use self::certificate::Certificate;
pub use self::control::{ControlError, Listeners};
pub(crate) use self::rate::SharedBucket;
pub use self::rate::{ClientBuckets, Pause, RateLimiter};
pub use self::reload::{NewListeners, Rebound};
pub use self::service::Service;
use crate::transport::{Origins, StdSocket, Transport};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum State {
    /// Closed, without clients.
    Stopped = 0,
    Running = 1,
    /// Closed, but its clients stay connected.
    Drained = 2,
}

impl State {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Stopped => "stopped",
            Self::Running => "running",
            Self::Drained => "drained",
        }
    }
}

/// A listener with one configuration. A reload that changes the listener creates a successor.
#[derive(Debug)]
pub struct Listener {
    /// As configured, but with the real port instead of port 0.
    pub config: config::Listener,
    tls: Option<RwLock<certificate::LoadedTls>>,
    /// Limits how many steps of TLS handshakes are computed at once.
    handshakes: Option<Arc<Semaphore>>,
    rate_limit: Option<RateLimiter>,
    is_for_bridges: bool,
    shared: Arc<SharedState>,
}

/// What a listener shares with its successors.
#[derive(Debug, Default)]
struct SharedState {
    /// The latest successor, if there is one.
    latest: Mutex<Weak<Listener>>,
    state: AtomicU8,
    /// How often the listener's clients were disconnected. A connection with an older value must close.
    stop_count: AtomicU32,
    /// Cancelled when the current clients must disconnect.
    stop_token: Mutex<CancellationToken>,
    connections: AtomicUsize,
    accepted: AtomicU64,
    delayed: AtomicU64,
    refused: AtomicU64,
    fd_refusals: AtomicU64,
}

impl Listener {
    fn is_chain_revoked(&self, chain: &[impl AsRef<[u8]>]) -> bool {
        let revocations = self.tls.as_ref().map(|loaded| loaded.read().contents.revocations.clone());
        revocations.is_some_and(|it| it.revokes(chain.iter().map(AsRef::as_ref)))
    }

    /// Whether a chain that this listener has accepted is revoked now, or has lost its CA.
    fn distrusts(&self, chain: &[impl AsRef<[u8]>]) -> bool {
        self.is_chain_revoked(chain) || self.client_cas().is_some_and(|cas| cas.distrusts(chain))
    }

    /// `None` without TLS.
    fn client_cas(&self) -> Option<Arc<client_cas::ClientCas>> {
        Some(self.tls.as_ref()?.read().client_cas.clone())
    }

    fn has_removed_cas(&self) -> bool {
        self.client_cas().is_some_and(|cas| cas.has_removed())
    }

    /// The public keys of the CAs whose clients it accepts now.
    #[must_use]
    pub fn client_ca_keys(&self) -> BTreeSet<Vec<u8>> {
        let authorities = self.tls_files().map(|files| files.authorities).unwrap_or_default();
        authorities.iter().filter_map(|ca| Some(files::pem::Facts::of(ca)?.public_key.to_vec())).collect()
    }

    fn new(config: config::Listener, tls: Option<certificate::LoadedTls>) -> Self {
        let handshakes = config.tls.as_ref().map(|tls| Arc::new(Semaphore::new(tls.max_handshakes)));
        Self {
            rate_limit: RateLimiter::new(&config),
            config,
            tls: tls.map(RwLock::new),
            handshakes,
            is_for_bridges: false,
            shared: Arc::default(),
        }
    }

    /// Creates a listener that takes over the state, the counters and the clients of this one.
    fn create_successor(&self, config: config::Listener, mut tls: Option<certificate::LoadedTls>) -> Arc<Self> {
        if let Some((new, former)) = tls.as_mut().zip(self.tls.as_ref()) {
            new.follow(&former.read());
        }
        let successor = Arc::new(Self { shared: self.shared.clone(), ..Self::new(config, tls) });
        *self.shared.latest.lock() = Arc::downgrade(&successor);
        successor
    }

    /// This listener with its current configuration.
    fn latest(self: &Arc<Self>) -> Arc<Self> {
        self.shared.latest.lock().upgrade().unwrap_or_else(|| self.clone())
    }

    /// For example `tcp:default`.
    #[must_use]
    pub fn id(&self) -> String {
        format!("{}:{}", self.config.kind.name(), self.config.name)
    }
    #[must_use]
    pub const fn address(&self) -> Option<SocketAddr> {
        match &self.config.bind {
            Bind::Address(listen) => Some(listen.address()),
            Bind::Path { .. } => None,
        }
    }
    pub fn state(&self) -> State {
        match self.shared.state.load(Ordering::Relaxed) {
            0 => State::Stopped,
            1 => State::Running,
            _ => State::Drained,
        }
    }
    fn set_state(&self, state: State) {
        self.shared.state.store(state as u8, Ordering::Relaxed);
    }
    /// Current connections, including those before CONNECT.
    pub fn connections(&self) -> usize {
        self.shared.connections.load(Ordering::Relaxed)
    }
    pub fn accepted(&self) -> u64 {
        self.shared.accepted.load(Ordering::Relaxed)
    }
    /// Accepted connections that first waited in the backlog, due to `max_connect_rate` or busy TLS handshakes.
    pub fn delayed(&self) -> u64 {
        self.shared.delayed.load(Ordering::Relaxed)
    }
    /// Connections closed since the start due to `max_connections`.
    pub fn refused(&self) -> u64 {
        self.shared.refused.load(Ordering::Relaxed)
    }
    /// Connections closed since the start for lack of file descriptors.
    pub fn undescribed(&self) -> u64 {
        self.shared.fd_refusals.load(Ordering::Relaxed)
    }
    fn opened(&self) -> u64 {
        self.accepted() + self.refused() + self.undescribed()
    }
    fn tls_files(&self) -> Option<tls_files::TlsFiles> {
        self.tls.as_ref().map(|loaded| loaded.read().contents.clone())
    }
    fn crl(&self) -> Option<&std::path::Path> {
        self.config.tls.as_ref()?.crl.as_deref()
    }
    fn replace_tls(&self, new: Option<certificate::LoadedTls>) {
        if let Some((tls, mut new)) = self.tls.as_ref().zip(new) {
            new.follow(&tls.read());
            *tls.write() = new;
        }
    }
    #[must_use]
    pub fn tls(&self) -> Option<Arc<ServerConfig>> {
        self.tls.as_ref().map(|loaded| loaded.read().config.clone())
    }
    #[must_use]
    pub fn path(&self) -> Option<&str> {
        self.config.path.as_deref()
    }
    /// The allowed origins. A loopback listener that admits anonymous clients is protected only by its address. Any web
    /// page in a local browser could bypass that, so remote origins are refused.
    #[must_use]
    pub fn pages(&self, has_users: bool) -> Origins<'_> {
        let config = &self.config;
        match &config.origins[..] {
            [] if config.is_open() || has_users && !config.allow_anonymous => Origins::All,
            [] => Origins::Near,
            origins => Origins::Of(origins),
        }
    }
    /// Whether its clients are the bridges of this broker. They need no login.
    #[must_use]
    pub(crate) const fn is_of_bridges(&self) -> bool {
        self.is_for_bridges
    }
    #[must_use]
    pub const fn max_packet_size(&self) -> Option<u32> {
        self.config.max_packet_size
    }
    #[must_use]
    pub const fn pace(&self) -> Option<&RateLimiter> {
        self.rate_limit.as_ref()
    }
    /// The client's address for logs: `IP:port`, or `unix` for a local client without an address.
    pub(crate) fn peername(&self, peer: SocketAddr) -> String {
        match &self.config.bind {
            Bind::Path { .. } if peer.port() == 0 => "unix".into(),
            _ => peer.to_string(),
        }
    }
    #[must_use]
    pub const fn has_proxy_protocol(&self) -> bool {
        self.config.proxy_protocol
    }
    #[must_use]
    pub fn trusts(&self, source: IpAddr) -> bool {
        match (&self.config.bind, &self.config.proxy_protocol_from[..]) {
            (Bind::Path { .. }, _) => true,
            (_, []) => source.to_canonical().is_loopback(),
            (_, networks) => networks.iter().any(|network| network.contains(source)),
        }
    }
    /// Waits for a permit to compute one step of a TLS handshake, if there is TLS. Also returns whether it had to wait.
    pub async fn place(&self) -> (Option<HandshakePermit>, bool) {
        let Some(places) = &self.handshakes else { return (None, false) };
        match places.clone().try_acquire_owned() {
            Ok(place) => (Some(place), false),
            Err(TryAcquireError::NoPermits) => (places.clone().acquire_owned().await.ok(), true),
            Err(TryAcquireError::Closed) => (None, false),
        }
    }
    /// Marks all current clients for disconnection: [`Connected::is_cut_off`] becomes true for them.
    fn disconnect_all(&self) {
        self.shared.stop_count.fetch_add(1, Ordering::AcqRel);
        std::mem::take(&mut *self.shared.stop_token.lock()).cancel();
    }
}

pub type HandshakePermit = OwnedSemaphorePermit;

/// Takes accepted connections. The workers implement this trait.
pub trait Clients: Send + Sync {
    /// Runs an accepting task on a worker. The worker can then read the first bytes of a new connection without waking
    /// another thread.
    fn run(&self, accepting: Pin<Box<dyn Future<Output = ()> + Send>>);
    /// Takes a new non-blocking socket, which belongs to no runtime. Releases `place` after the first read from the
    /// socket. Must not block.
    fn accept(&self, socket: StdSocket, connected: Connected, place: Option<HandshakePermit>);
    /// Disconnects the clients of stopped listeners (MQTT 5: 0x8B) and publishes their wills.
    fn send_cut_off_away(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>>;
    /// Disconnects the clients for which [`Connected::is_revoked`] is true (MQTT 5: 0x87). Returns their number.
    fn close_revoked(&self) -> Pin<Box<dyn Future<Output = u64> + Send + '_>>;
}

/// A connection, counted by its listener until dropped.
#[derive(Debug)]
pub struct Connected {
    ip: IpAddr,
    port: u16,
    listener: Arc<Listener>,
    stop_count: u32,
    /// Whether CONNACK must state the client id, because the CONNECT had none [MQTT-3.2.2-16]. Unlike an id that the
    /// broker makes up, one from a certificate may have a session.
    pub(crate) has_sent_no_id: bool,
}

impl Connected {
    fn new(peer: SocketAddr, listener: Arc<Listener>) -> Self {
        listener.shared.connections.fetch_add(1, Ordering::Relaxed);
        let stop_count = listener.shared.stop_count.load(Ordering::Acquire);
        Self { ip: peer.ip(), port: peer.port(), listener, stop_count, has_sent_no_id: false }
    }
    /// Adopts the current configuration of the listener, after a reload.
    pub(crate) fn follow_reload(&mut self) {
        self.listener = self.listener.latest();
    }
    /// The client's address. Behind a load balancer, this is the address from the PROXY protocol. Clients of a Unix
    /// socket have the loopback address with port 0.
    #[must_use]
    pub const fn peer(&self) -> SocketAddr {
        SocketAddr::new(self.ip, self.port)
    }
    /// Replaces the address with that from the header of a trusted proxy.
    pub(crate) const fn set_peer(&mut self, peer: SocketAddr) {
        (self.ip, self.port) = (peer.ip(), peer.port());
    }
    #[must_use]
    pub fn allows_anonymous(&self) -> bool {
        self.listener.config.allow_anonymous
    }
    #[must_use]
    pub fn listener(&self) -> String {
        self.listener.id()
    }
    #[must_use]
    pub const fn through(&self) -> &Arc<Listener> {
        &self.listener
    }
    #[must_use]
    pub fn peername(&self) -> String {
        self.listener.peername(self.peer())
    }
    /// Whether the client's certificate is revoked, or its CA was removed. The listener's files may be newer than the
    /// handshake.
    #[must_use]
    pub fn is_revoked(&self, transport: &Transport) -> bool {
        transport.has_chain(|chain| self.listener.latest().distrusts(chain))
    }

    /// The client's certificates, for use after the connection ends. `None` without any.
    pub(crate) fn certificates(&self, transport: &Transport) -> Option<Vec<Vec<u8>>> {
        let chain = std::cell::OnceCell::<Vec<Vec<u8>>>::new();
        transport.has_chain(|all| chain.set(all.iter().map(|it| it.to_vec()).collect()).is_ok());
        chain.into_inner().filter(|chain| !chain.is_empty())
    }

    /// The digests of the listener's CAs that a chain names, for [`Listeners::has_removed_ca`].
    pub(crate) fn trusted_cas(&self, chain: &[Vec<u8>]) -> Vec<Vec<u8>> {
        self.listener.latest().client_cas().map(|cas| cas.named_by(chain)).unwrap_or_default()
    }

    /// Whether the listener was stopped after the client had connected.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.listener.shared.stop_count.load(Ordering::Acquire) != self.stop_count
    }
    #[must_use]
    pub(crate) fn cutting(&self) -> CancellationToken {
        let cutting = self.listener.shared.stop_token.lock().clone();
        if !self.is_cut_off() {
            return cutting;
        }
        let cut_off = CancellationToken::new(); // the listener's token is for later clients
        cut_off.cancel();
        cut_off
    }
}

impl Listeners {
    /// Whether a listener has revoked a client's certificates, or removed their CA. If this node has no such listener, all
    /// CRLs apply.
    #[must_use]
    pub fn revoke(&self, id: &str, chain: &[Vec<u8>]) -> bool {
        match self.iter().find(|listener| listener.id() == id) {
            Some(listener) => listener.distrusts(chain),
            None => self.iter().any(|listener| listener.is_chain_revoked(chain)),
        }
    }

    /// Whether a listener has lost one of the CAs that it had for a chain, and the chain leads to no remaining one. Unlike
    /// [`Self::revoke`], this also finds CAs that were removed before the node started.
    #[must_use]
    pub fn has_removed_ca(&self, id: &str, chain: &[Vec<u8>], trusted_cas: &[Vec<u8>]) -> bool {
        let lacks_ca = |listener: &Arc<Listener>| {
            listener.client_cas().is_some_and(|cas| !cas.has_all(trusted_cas) && !cas.verifies(chain))
        };
        if let Some(listener) = self.iter().find(|listener| listener.id() == id) {
            return lacks_ca(&listener);
        }
        // The listener may have been renamed. A node that checks no certificates cannot tell.
        let has_cas =
            |listener: &Arc<Listener>| listener.config.tls.as_ref().is_some_and(|tls| tls.client_ca.is_some());
        let others: Vec<_> = self.iter().filter(has_cas).collect();
        !others.is_empty() && others.iter().all(lacks_ca)
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        self.listener.shared.connections.fetch_sub(1, Ordering::Relaxed);
    }
}
