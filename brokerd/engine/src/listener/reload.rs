//! Adds, changes and removes listeners at a reload, in three steps: [`Listeners::prepare`] changes nothing,
//! [`NewListeners::rebind`] undoes itself if it fails, and [`Rebound::commit`] cannot fail.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use brokerd_config::{self as config, Bind};
use tokio::sync::OwnedMutexGuard;

use super::bind::{BindError, ListeningSockets, bind};
use super::certificate::LoadedTls;
use super::control::{ManagedListener, SocketState, bind_error, bind_key, close_socket, load_tls, tls_error};
use super::{Listener, Listeners, Service, State};

/// Checked listeners with their certificates and sockets. Other commands for listeners wait until this is dropped.
pub struct NewListeners {
    listeners: Arc<Listeners>,
    old: OwnedMutexGuard<Vec<ManagedListener>>,
    new: Vec<PlannedListener>,
    services: Vec<(Arc<Service>, LoadedTls)>,
}

/// A reload after the new addresses are bound and the removed ones are closed.
pub struct Rebound {
    plan: NewListeners,
    /// The ids of the listeners whose sockets were listening before they were closed.
    closed: Vec<String>,
}

struct PlannedListener {
    config: config::Listener,
    tls: Option<LoadedTls>,
    address: Address,
}

enum Address {
    /// The listener keeps its socket.
    Same,
    /// A new socket, and its address with the real port.
    Bound(ListeningSockets, Bind),
    /// A socket that this reload closes still has the port, as in a change from 127.0.0.1:1883 to 0.0.0.0:1883.
    Occupied,
}

impl Listeners {
    /// Reads all certificates and binds the new addresses.
    ///
    /// # Errors
    /// The first unavailable address or unusable file, with its key.
    pub async fn prepare(self: &Arc<Self>, config: &config::Listeners) -> Result<NewListeners, String> {
        let old = self.managed.clone().lock_owned().await;
        let plan = |listener: &config::Listener| {
            let address = plan_address(listener, &old, config).map_err(|error| bind_error(listener, &error))?;
            Ok(PlannedListener { config: listener.clone(), tls: self.reread(listener)?, address })
        };
        let new = config.0.values().map(plan).collect::<Result<_, BindError>>().map_err(|error| error.to_string())?;
        let reread = |service: Arc<Service>| service.reread().map(|loaded| (service, loaded));
        let services = self.services().into_iter().map(reread).collect::<Result<_, _>>()?;
        Ok(NewListeners { listeners: self.clone(), old, new, services })
    }

    /// An unusable file is an error, because the node would not start with it.
    fn reread(&self, new: &config::Listener) -> Result<Option<LoadedTls>, BindError> {
        // A renamed or added listener continues the revocation lists of one with the same file.
        let crl = new.tls.as_ref().and_then(|tls| tls.crl.as_deref());
        let with_lists = || self.iter().filter(|old| old.crl().is_some());
        let former = with_lists().find(|old| is_same_listener(&old.config, new));
        let former = former.or_else(|| with_lists().find(|old| old.crl() == crl)).and_then(|old| old.tls_files());
        let tls = load_tls(new, &self.tickets, former.as_ref())?;
        let unusable = tls.as_ref().and_then(|tls| tls.contents.unusable.first().cloned());
        unusable.map_or(Ok(tls), |problem| Err(tls_error(new, problem)))
    }
}

fn plan_address(new: &config::Listener, old: &[ManagedListener], all: &config::Listeners) -> io::Result<Address> {
    if old.iter().any(|old| keeps_socket(&old.configured, new)) {
        return Ok(Address::Same);
    }
    let frees_it = |old: &ManagedListener| {
        matches!(old.socket, SocketState::Listening { .. })
            && may_collide(&old.listener.config.bind, &new.bind)
            && !all.0.values().any(|any| keeps_socket(&old.configured, any))
    };
    match listen(new) {
        Err(error) if error.kind() == ErrorKind::AddrInUse && old.iter().any(frees_it) => Ok(Address::Occupied),
        // `localhost` would be bound without its second address, if the old socket has that one.
        Ok(Address::Bound(_, bound)) if bound != new.bind && old.iter().any(frees_it) => Ok(Address::Occupied),
        other => other,
    }
}

/// Listens at once, because the kernel reports some conflicts only then. Early clients wait in the backlog.
fn listen(config: &config::Listener) -> io::Result<Address> {
    let (bound, address) = bind(&bind_key(config), &config.bind)?;
    Ok(Address::Bound(bound.listen(config.backlog)?, address))
}

fn is_same_listener(a: &config::Listener, b: &config::Listener) -> bool {
    a.kind == b.kind && a.name == b.name
}

fn keeps_socket(old: &config::Listener, new: &config::Listener) -> bool {
    is_same_listener(old, new)
        && match (&old.bind, &new.bind) {
            (Bind::Path { path: old, .. }, Bind::Path { path: new, .. }) => old == new,
            (old, new) => old == new,
        }
}

fn may_collide(a: &Bind, b: &Bind) -> bool {
    match (a, b) {
        (Bind::Address(a), Bind::Address(b)) => a.address().port() == b.address().port(),
        (Bind::Path { path: a, .. }, Bind::Path { path: b, .. }) => a == b,
        _ => false,
    }
}

impl NewListeners {
    /// Names the CRL files that are older than the active CRLs.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let warning =
            |it: &PlannedListener| Some(tls_error(&it.config, it.tls.as_ref()?.contents.outdated.clone()?).to_string());
        self.new.iter().filter_map(warning)
    }

    /// Closes the sockets that are no longer configured, and binds the addresses that they have occupied. Clients stay
    /// connected.
    ///
    /// # Errors
    /// An address is still unavailable. The old sockets then listen again.
    pub async fn rebind(self) -> Result<Rebound, BindError> {
        let mut rebound = Rebound { plan: self, closed: Vec::new() };
        match rebound.replace_sockets().await {
            Ok(()) => Ok(rebound),
            Err(error) => {
                rebound.undo();
                Err(error)
            }
        }
    }
}

impl Rebound {
    async fn replace_sockets(&mut self) -> Result<(), BindError> {
        let NewListeners { old, new, .. } = &mut self.plan;
        for old in old.iter_mut() {
            match new.iter().find(|new| keeps_socket(&old.configured, &new.config)) {
                Some(new) if new.config != old.configured => {
                    reconfigure(old, &new.config).map_err(|error| bind_error(&new.config, &error))?;
                }
                Some(_) => {}
                None => self.closed.extend(close_socket(&mut old.socket).await.then(|| old.listener.id())),
            }
        }
        for new in new.iter_mut().filter(|new| matches!(new.address, Address::Occupied)) {
            new.address = listen(&new.config).map_err(|error| bind_error(&new.config, &error))?;
        }
        Ok(())
    }

    fn undo(self) {
        let NewListeners { listeners, mut old, new, .. } = self.plan;
        drop(new); // frees the addresses
        for old in old.iter_mut() {
            let was_closed = self.closed.contains(&old.listener.id());
            let restored = if was_closed { listeners.listen(old) } else { reconfigure(old, &old.configured) };
            if let Err(error) = restored {
                tracing::error!(listener = old.listener.id(), %error, "cannot restore a listener after a failed reload");
                if was_closed {
                    old.listener.set_state(State::Drained);
                }
            }
        }
    }

    /// Activates the new listeners and certificates, and disconnects the clients of removed listeners and those with
    /// revoked certificates. The caller must then update the other clients with `Workers::follow_listeners`. Returns
    /// whether a listener was added.
    pub async fn commit(self) -> bool {
        let NewListeners { listeners, old: mut all, new, services } = self.plan;
        services.into_iter().for_each(|(service, loaded)| service.activate(loaded));
        let (mut former, mut has_added) = (std::mem::take(&mut *all), false);
        for planned in new {
            let at = former.iter().position(|old| is_same_listener(&old.configured, &planned.config));
            has_added |= at.is_none();
            let old = at.map(|at| former.remove(at));
            all.push(listeners.install(planned, old));
        }
        {
            let mut shown = listeners.all.write(); // held meanwhile, so that no reader counts a listener twice
            *shown = all.iter().map(|managed| managed.listener.clone()).collect();
            for ManagedListener { listener, .. } in &former {
                listeners.removed_opened.fetch_add(listener.opened(), Ordering::Relaxed);
                listeners.removed_fd_refusals.fetch_add(listener.undescribed(), Ordering::Relaxed);
            }
        }
        for ManagedListener { listener, .. } in &former {
            tracing::info!(listener = listener.id(), clients = listener.connections(), "removed a listener");
            listener.set_state(State::Stopped);
            listener.disconnect_all();
        }
        if !former.is_empty() {
            listeners.clients.send_cut_off_away().await;
        }
        listeners.failures.lock().clear();
        listeners.apply_revocations().await;
        listeners.log_warnings();
        has_added
    }
}

fn reconfigure(managed: &ManagedListener, config: &config::Listener) -> io::Result<()> {
    let SocketState::Listening { socket, .. } = &managed.socket else { return Ok(()) };
    socket.upgrade().map_or(Ok(()), |socket| socket.reconfigure(config))
}

impl Listeners {
    fn install(
        &self,
        PlannedListener { config: configured, tls, address }: PlannedListener,
        old: Option<ManagedListener>,
    ) -> ManagedListener {
        let (listening, bind) = match (address, &old) {
            (Address::Bound(listening, bind), _) => (Some(listening), bind),
            // The port that the kernel has chosen stays.
            (_, Some(old)) if matches!(configured.bind, Bind::Address(_)) => (None, old.listener.config.bind.clone()),
            _ => (None, configured.bind.clone()),
        };
        let config = config::Listener { bind, ..configured.clone() };
        // A listener that an operator has stopped or drained keeps that state.
        let listening = listening.filter(|_| old.as_ref().is_none_or(|old| old.listener.state() == State::Running));
        let (listener, socket) = match old {
            Some(old) if old.configured == configured => {
                old.listener.replace_tls(tls);
                return old;
            }
            Some(old) => (old.listener.create_successor(config, tls), old.socket),
            None => (Arc::new(Listener::new(config, tls)), SocketState::Closed),
        };
        let Some(listening) = listening else { return ManagedListener { listener, configured, socket } };
        tracing::info!(listener = listener.id(), address = listener.config.bind.in_full(), "opened a listener");
        ManagedListener { socket: self.accept(listener.clone(), listening), listener, configured }
    }
}
