//! Starts, stops, drains and restarts listeners at run time, and reloads their certificates. Owns their sockets. A
//! restart of the node resets all changes.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use brokerd_base::tickets::Tickets;
use brokerd_config as config;
use parking_lot::{Mutex as Lock, RwLock};
use tokio::sync::{Mutex, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::bind::{BindError, BoundSockets, ListeningSockets, bind};
use super::certificate::{self, Certificate, LoadedTls};
use super::saved_crls::SavedCrls;
use super::tls_files::{FileError, TlsFiles};
use super::{Clients, Listener, Service, State, accept};

/// Interval between checks of certificate files and ticket keys.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    #[error("not_found")]
    NotFound,
    #[error("already_started")]
    AlreadyStarted,
    /// The listener is already stopped, or it cannot drain because it accepts no connections.
    #[error("not_started")]
    NotStarted,
    #[error("{0}")]
    Bind(io::Error),
}

pub struct Listeners {
    /// Locked for a whole command or reload, so that these run one after the other.
    pub(super) managed: Arc<Mutex<Vec<ManagedListener>>>,
    /// The same listeners, for readers that must not wait for a command.
    pub(super) all: RwLock<Vec<Arc<Listener>>>,
    /// The counts of removed listeners, so that the totals never fall.
    pub(super) removed_opened: AtomicU64,
    pub(super) removed_fd_refusals: AtomicU64,
    services: Lock<Vec<Arc<Service>>>,
    pub(super) clients: Arc<dyn Clients>,
    pub(super) tickets: Tickets,
    tasks: TaskTracker,
    shutdown: CancellationToken,
    /// The errors of the last reload, besides those in the [`TlsFiles`] of listeners.
    pub(super) failures: Lock<Vec<String>>,
    saved_crls: Option<Arc<Lock<SavedCrls>>>,
}

pub(super) struct ManagedListener {
    pub(super) listener: Arc<Listener>,
    /// As in the configuration, where the port may be 0.
    pub(super) configured: config::Listener,
    pub(super) socket: SocketState,
}

pub(super) enum SocketState {
    Bound(BoundSockets),
    Listening {
        /// Weak, because the accepting task must close the socket on its own thread.
        socket: Weak<ListeningSockets>,
        stop: CancellationToken,
        /// Reports the end of the task, when the address is free again.
        task_done: oneshot::Receiver<()>,
    },
    Closed,
}

impl Listeners {
    /// Problems with the configured certificate files. Binds no address.
    #[must_use]
    pub fn problems(config: &config::Listeners) -> Vec<BindError> {
        let tickets = Tickets::default();
        config.0.values().filter_map(|listener| load_tls(listener, &tickets, None).err()).collect()
    }

    /// Binds all addresses and reads all certificates. Nothing listens before [`Self::open`].
    ///
    /// # Errors
    /// Returns the first unavailable address or unusable file, with its key.
    pub fn bind(config: &config::Listeners, clients: Arc<dyn Clients>, tickets: Tickets) -> Result<Self, BindError> {
        let all = config.0.values().map(|listener| bind_listener(listener, &tickets)).collect::<Result<Vec<_>, _>>()?;
        Ok(Self {
            all: RwLock::new(all.iter().map(|managed| managed.listener.clone()).collect()),
            managed: Arc::new(Mutex::new(all)),
            removed_opened: AtomicU64::new(0),
            removed_fd_refusals: AtomicU64::new(0),
            services: Lock::default(),
            clients,
            tickets,
            tasks: TaskTracker::new(),
            shutdown: CancellationToken::new(),
            failures: Lock::default(),
            saved_crls: None,
        })
    }

    pub fn look_after(&self, services: impl IntoIterator<Item = Arc<Service>>) {
        self.services.lock().extend(services);
    }

    pub(super) fn services(&self) -> Vec<Arc<Service>> {
        self.services.lock().clone()
    }

    pub fn iter(&self) -> impl Iterator<Item = Arc<Listener>> + use<> {
        self.all.read().clone().into_iter()
    }

    /// All connections since the start, including refused ones.
    pub fn opened(&self) -> u64 {
        let all = self.all.read();
        all.iter().map(|listener| listener.opened()).sum::<u64>() + self.removed_opened.load(Ordering::Relaxed)
    }

    /// Connections closed since the start for lack of file descriptors.
    pub fn undescribed(&self) -> u64 {
        let all = self.all.read();
        let of_removed = self.removed_fd_refusals.load(Ordering::Relaxed);
        all.iter().map(|listener| listener.undescribed()).sum::<u64>() + of_removed
    }

    /// Starts all listeners, and the periodic checks of certificate files and ticket keys.
    ///
    /// # Errors
    /// A socket cannot listen, because another process has started listening on its address.
    pub async fn open(self: &Arc<Self>) -> Result<(), BindError> {
        for managed in self.managed.lock().await.iter_mut() {
            self.listen(managed).map_err(|error| bind_error(&managed.listener.config, &error))?;
        }
        let (this, ending) = (self.clone(), self.shutdown.clone());
        self.tasks.spawn(brokerd_base::boxed(async move {
            while tokio::time::timeout(POLL_INTERVAL, ending.cancelled()).await.is_err() {
                this.reload_changed().await;
                this.tickets.turn(Instant::now());
            }
        }));
        Ok(())
    }

    pub async fn close(&self) {
        self.shutdown.cancel();
        for managed in self.managed.lock().await.iter_mut() {
            close_socket(&mut managed.socket).await;
            managed.listener.set_state(State::Drained);
        }
        self.tasks.close();
        self.tasks.wait().await;
    }

    pub(super) fn listen(&self, managed: &mut ManagedListener) -> io::Result<()> {
        let config = &managed.listener.config;
        let bound = match std::mem::replace(&mut managed.socket, SocketState::Closed) {
            SocketState::Bound(bound) => bound,
            _ => bind(&bind_key(config), &config.bind)?.0,
        };
        managed.socket = self.accept(managed.listener.clone(), bound.listen(config.backlog)?);
        Ok(())
    }

    /// Starts the task that accepts the connections of a socket.
    pub(super) fn accept(&self, listener: Arc<Listener>, listening: ListeningSockets) -> SocketState {
        let (stop, clients, listening) = (self.shutdown.child_token(), self.clients.clone(), Arc::new(listening));
        listener.set_state(State::Running);
        let (stopped, (over, task_done), socket) = (stop.clone(), oneshot::channel(), Arc::downgrade(&listening));
        self.clients.run(brokerd_base::boxed(async move {
            tokio::select! {
                biased;
                () = stopped.cancelled() => {}
                () = accept::accept(&listening, &listener, &*clients) => {}
            }
            drop(listening);
            let _ = over.send(()); // unblocks `close_socket`
        }));
        SocketState::Listening { socket, stop, task_done }
    }

    pub async fn start(&self, id: &str) -> Result<(), ControlError> {
        let mut all = self.managed.lock().await;
        let managed = find(&mut all, id)?;
        if matches!(managed.socket, SocketState::Listening { .. }) {
            return Err(ControlError::AlreadyStarted);
        }
        self.listen(managed).map_err(ControlError::Bind)
    }

    /// Closes one listener and keeps its clients connected.
    ///
    /// # Errors
    /// The listener is not running.
    pub async fn drain(&self, id: &str) -> Result<(), ControlError> {
        let mut all = self.managed.lock().await;
        let managed = find(&mut all, id)?;
        if !close_socket(&mut managed.socket).await {
            return Err(ControlError::NotStarted);
        }
        managed.listener.set_state(State::Drained);
        Ok(())
    }

    /// Closes one listener and disconnects its clients. MQTT 5 clients get DISCONNECT 0x8B, so that they try another
    /// server.
    ///
    /// # Errors
    /// The listener is already stopped.
    pub async fn stop(&self, id: &str) -> Result<(), ControlError> {
        let mut all = self.managed.lock().await;
        let managed = find(&mut all, id)?;
        if !close_socket(&mut managed.socket).await && managed.listener.state() == State::Stopped {
            return Err(ControlError::NotStarted);
        }
        managed.listener.set_state(State::Stopped);
        managed.listener.disconnect_all();
        self.clients.send_cut_off_away().await;
        Ok(())
    }

    pub async fn restart(&self, id: &str) -> Result<(), ControlError> {
        match self.stop(id).await {
            Ok(()) | Err(ControlError::NotStarted) => self.start(id).await,
            Err(error) => Err(error),
        }
    }

    /// Keeps the revocation lists of the last run active unless the files replace them, and saves later lists in this
    /// directory. Blocks on the disk.
    #[must_use]
    pub fn with_data_dir(self, data_dir: &Path) -> Self {
        let saved = SavedCrls::new(data_dir);
        for listener in self.iter() {
            let Some(former) = saved.read(&listener) else { continue };
            listener.replace_tls(load_tls(&listener.config, &self.tickets, Some(&former)).ok().flatten());
        }
        saved.write(self.iter());
        Self { saved_crls: Some(Arc::new(Lock::new(saved))), ..self }
    }

    /// Reloads all certificates and revocation lists. Existing connections stay, unless they are revoked or have lost
    /// their CA. An unusable or outdated file keeps its former content, and all others are applied.
    ///
    /// # Errors
    /// Names the listener, the key and the problem of each such file.
    pub async fn reload_certificates(&self) -> Result<Vec<Certificate>, String> {
        let _one_at_a_time = self.managed.lock().await;
        let mut failures = Vec::new();
        // This may block the thread for a disk access, which is rare and short.
        for listener in self.iter() {
            let new = load_tls(&listener.config, &self.tickets, listener.tls_files().as_ref());
            failures.extend(new.map(|new| listener.replace_tls(new)).err().map(|error| error.to_string()));
        }
        for service in self.services() {
            failures.extend(service.reread().map(|new| service.activate(new)).err());
        }
        *self.failures.lock() = failures;
        self.apply_revocations().await;
        if let Some(why) = self.reload_error() {
            return Err(format!("{why} (all other files were reloaded)"));
        }
        self.log_warnings();
        Ok(self.certificates())
    }

    /// Explains why changed files were not applied.
    fn reload_error(&self) -> Option<String> {
        let mut all = self.failures.lock().clone();
        for listener in self.iter() {
            let Some(loaded) = &listener.tls else { continue };
            all.extend(loaded.read().contents.problems().map(|it| tls_error(&listener.config, it.clone()).to_string()));
        }
        (!all.is_empty()).then(|| all.join("; "))
    }

    /// Applies the current CAs and revocation lists to open connections, and saves the lists.
    pub(super) async fn apply_revocations(&self) {
        let (saved, listeners) = (self.saved_crls.clone(), self.iter());
        let saving = saved.map(|saved| brokerd_base::blocking(move || saved.lock().write(listeners)));
        self.close_revoked().await;
        if let Some(saving) = saving {
            let _ = saving.await; // fails only if the node is stopping
        }
    }

    async fn close_revoked(&self) {
        if !self.iter().any(|listener| listener.crl().is_some() || listener.has_removed_cas()) {
            return;
        }
        let clients = self.clients.clone();
        // A task finishes the work even if the operator's command is cancelled.
        let closing = self.tasks.spawn(brokerd_base::boxed(async move {
            let closed = clients.close_revoked().await;
            tracing::info!(closed, "applied the revocation lists to open connections");
        }));
        let _ = closing.await; // fails only if the node is stopping
    }

    /// Certificates that clients refuse, now or soon, and expired revocation lists. Each has a subject and a remedy.
    #[must_use]
    pub fn troubles(&self) -> Vec<(String, String)> {
        let trouble = |listener: Arc<Listener>| {
            let loaded = listener.tls.as_ref()?.read();
            let of_certificate = cert_warning(&listener.config, &loaded).map(|why| (listener.id(), why));
            let of_crl = crl_warning(&listener.config, &loaded).map(|why| (format!("{}:crl", listener.id()), why));
            Some(of_certificate.into_iter().chain(of_crl))
        };
        let of_services = self.services().into_iter().filter_map(|service| service.trouble());
        let unusable =
            self.reload_error().map(|why| ("files".to_owned(), format!("a changed file is not in force: {why}")));
        self.iter().filter_map(trouble).flatten().chain(of_services).chain(unusable).collect()
    }

    /// Warnings about the configured files. [`Self::problems`] reports unusable files. Binds no address.
    #[must_use]
    pub fn doubts(config: &config::Listeners) -> Vec<String> {
        let tickets = Tickets::default();
        let doubts = |listener| {
            let loaded = load_tls(listener, &tickets, None).ok()??;
            Some(cert_warning(listener, &loaded).into_iter().chain(crl_warning(listener, &loaded)))
        };
        config.0.values().filter_map(doubts).flatten().collect()
    }

    pub(super) fn log_warnings(&self) {
        for (_, trouble) in self.troubles() {
            tracing::warn!("{trouble}");
        }
    }

    pub fn certificates(&self) -> Vec<Certificate> {
        let certificate = |listener: Arc<Listener>| {
            let (file, loaded) = (listener.config.tls.as_ref()?.certificate.clone(), listener.tls.as_ref()?.read());
            Some(Certificate { listener: listener.id(), file, expires: loaded.expires, trouble: loaded.cert_warning() })
        };
        let of_services = self.services().into_iter().map(|service| service.certificate());
        self.iter().filter_map(certificate).chain(of_services).collect()
    }

    async fn reload_changed(&self) {
        let of_services = self.services().iter().any(|service| service.is_stale());
        if !of_services && !self.iter().any(|listener| listener.tls.as_ref().is_some_and(|tls| tls.read().is_stale())) {
            self.failures.lock().clear(); // the previous file was restored
            return;
        }
        let known = self.reload_error();
        match self.reload_certificates().await {
            Ok(_) => tracing::info!("certificates have changed: using the new ones for new connections"),
            Err(_) if known == self.reload_error() => {}
            Err(why) => tracing::error!(%why, "a changed TLS file cannot be used: keeping its former content"),
        }
    }
}

fn find<'a>(all: &'a mut [ManagedListener], id: &str) -> Result<&'a mut ManagedListener, ControlError> {
    all.iter_mut().find(|managed| managed.listener.id() == id).ok_or(ControlError::NotFound)
}

pub(super) fn load_tls(
    config: &config::Listener,
    tickets: &Tickets,
    former: Option<&TlsFiles>,
) -> Result<Option<LoadedTls>, BindError> {
    let load = |tls| certificate::load(config.kind, tls, tickets, former).map_err(|error| tls_error(config, error));
    config.tls.as_ref().map(load).transpose()
}

fn bind_listener(config: &config::Listener, tickets: &Tickets) -> Result<ManagedListener, BindError> {
    let tls = load_tls(config, tickets, None)?;
    let (bound, bind) = bind(&bind_key(config), &config.bind).map_err(|error| bind_error(config, &error))?;
    let listener = Arc::new(Listener::new(config::Listener { bind, ..config.clone() }, tls));
    Ok(ManagedListener { listener, configured: config.clone(), socket: SocketState::Bound(bound) })
}

pub(super) fn bind_key(config: &config::Listener) -> String {
    format!("listeners.{}.{}.bind", config.kind.name(), config.name)
}

pub(super) fn bind_error(config: &config::Listener, error: &io::Error) -> BindError {
    let (kind, name) = (config.kind, config.name.clone());
    let (key, why) = match config.bind {
        config::Bind::Address(listen) => {
            ("bind", config::unavailable(&bind_key(config), listen.address(), error).to_string())
        }
        config::Bind::Path { .. } => ("socket", error.to_string()),
    };
    BindError { kind, name, key, value: config.bind.to_string(), why }
}

pub(super) fn tls_error(config: &config::Listener, (key, path, why): FileError) -> BindError {
    BindError { kind: config.kind, name: config.name.clone(), key, value: path.display().to_string(), why }
}

fn cert_warning(config: &config::Listener, loaded: &LoadedTls) -> Option<String> {
    let path = config.tls.as_ref()?.certificate.clone();
    loaded.cert_warning().map(|why| tls_error(config, ("certificate", path, why)).to_string())
}

fn crl_warning(config: &config::Listener, loaded: &LoadedTls) -> Option<String> {
    let path = config.tls.as_ref()?.crl.clone()?;
    loaded.crl_warning().map(|why| tls_error(config, ("crl", path, why)).to_string())
}

/// Closes a socket. Returns whether it was listening.
pub(super) async fn close_socket(socket: &mut SocketState) -> bool {
    match std::mem::replace(socket, SocketState::Closed) {
        SocketState::Listening { stop, task_done, .. } => {
            stop.cancel();
            let _ = task_done.await; // returns at once, even if the worker has ended
            true
        }
        SocketState::Bound(_) | SocketState::Closed => false,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use brokerd_config::{Machine, Sources};

    use super::*;

    fn write_certificate(directory: &Path) {
        let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        std::fs::write(directory.join("c.pem"), made.cert.pem()).unwrap();
        std::fs::write(directory.join("k.pem"), made.signing_key.serialize_pem()).unwrap();
    }

    fn tls_config(directory: &Path) -> config::Config {
        let at = directory.display();
        let set = vec![
            "listeners.tls.a.bind=127.0.0.1:0".into(),
            format!("listeners.tls.a.certificate={at}/c.pem"),
            format!("listeners.tls.a.key={at}/k.pem"),
            format!("node.data_dir={at}/data"),
        ];
        let machine = Machine { host_name: "n1".into(), root: false };
        config::load(&Sources { set, machine, ..Sources::default() }).unwrap()
    }

    struct NoClients;

    impl Clients for NoClients {
        fn run(&self, _: std::pin::Pin<Box<dyn Future<Output = ()> + Send>>) {}
        fn accept(
            &self,
            _: crate::transport::StdSocket,
            _: super::super::Connected,
            _: Option<super::super::HandshakePermit>,
        ) {
        }
        fn send_cut_off_away(&self) -> std::pin::Pin<Box<dyn Future<Output = ()> + Send + '_>> {
            Box::pin(std::future::ready(()))
        }
        fn close_revoked(&self) -> std::pin::Pin<Box<dyn Future<Output = u64> + Send + '_>> {
            Box::pin(std::future::ready(0))
        }
    }

    #[tokio::test]
    async fn expired_certificate_is_reported_until_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let (mut params, key) = (rcgen::CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
        params.not_after = rcgen::date_time_ymd(2001, 1, 1);
        std::fs::write(directory.path().join("c.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
        std::fs::write(directory.path().join("k.pem"), key.serialize_pem()).unwrap();
        let config = tls_config(directory.path());
        let wanted = format!("`listeners.tls.a.certificate` = `{}/c.pem`: ", directory.path().display());
        let is_told = |what: &str| what.starts_with(&wanted) && what.contains("days ago, and clients refuse it");
        let doubts = Listeners::doubts(&config.listeners);
        assert!(matches!(&doubts[..], [one] if is_told(one)), "{doubts:?}");
        let listeners = Listeners::bind(&config.listeners, Arc::new(NoClients), Tickets::default()).unwrap();
        let troubles = listeners.troubles();
        assert!(matches!(&troubles[..], [(id, what)] if id == "tls:a" && is_told(what)), "{troubles:?}");
        write_certificate(directory.path());
        listeners.reload_certificates().await.unwrap();
        assert_eq!(listeners.troubles(), []);
    }

    #[tokio::test]
    async fn changed_certificates_are_reloaded() {
        let directory = tempfile::tempdir().unwrap();
        write_certificate(directory.path());
        let config = tls_config(directory.path());
        let listeners = Listeners::bind(&config.listeners, Arc::new(NoClients), Tickets::default()).unwrap();
        let served = || listeners.iter().find_map(|listener| listener.tls()).unwrap();
        let first = served();
        listeners.reload_changed().await;
        assert!(Arc::ptr_eq(&first, &served()), "nothing changed");
        write_certificate(directory.path());
        listeners.reload_changed().await;
        let second = served();
        assert!(!Arc::ptr_eq(&first, &second), "the new certificate is not served");
        let ticket = first.ticketer.encrypt(b"session").unwrap();
        assert!(second.ticketer.decrypt(&ticket).is_some(), "clients cannot go on with their tickets");
        let certified = || listeners.iter().find_map(|listener| listener.tls_files()).unwrap().certified;
        let good = certified();
        std::fs::write(directory.path().join("c.pem"), "nothing").unwrap();
        listeners.reload_changed().await;
        assert!(Arc::ptr_eq(&good, &certified()), "a broken file took the certificate away");
        assert!(matches!(&listeners.troubles()[..], [(_, what)] if what.contains("c.pem")), "it needs an alarm");
        assert!(listeners.reload_error().is_some_and(|why| why.contains("listeners.tls.a.certificate")));
    }
}
