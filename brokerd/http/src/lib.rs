//! The part of EMQX 5's REST API that scripts use, and the dashboard, for the whole cluster. Runs on its own thread.
//! The control runtime must serve links, which fail after 2 s, and a list of 10,000 clients takes a while. Requests go
//! to `admin`, and answers have EMQX's format.

mod answer;
mod api;
mod audit;
mod call;
mod dashboard_users;
mod files;
mod gate;
mod grant;
mod history;
mod keys;
mod links;
mod list;
mod listings;
mod live;
mod logins;
mod node;
mod routes;
mod serve;
mod sparkplug_views;
mod test_client;
mod token;
mod traces;

use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};

use brokerd_admin::grpc::{ApplyFn, Asker, Dashboard, LINK_USER};
use brokerd_admin::health::Subject;
use brokerd_base::datadir::Entry;
use brokerd_base::sockets::{self, Sockets};
use brokerd_base::time::wall_millis;
use brokerd_config::{self as config, Listen};
use brokerd_engine::listener::Service;
use brokerd_engine::worker::Workers;
use dashboard_users::DashboardUsers;
use gate::AccessControl;
use history::History;
use keys::Keys;
use links::LoginLinks;
use listings::Listings;
use live::LiveFeed;
use logins::Revocations;
use node::Node;
use parking_lot::Mutex;
use proto::admin::HistoryQuestion;
use token::SEPARATOR;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// The served node. Until it is set, the answer is `the node is starting`.
type NodeCell = OnceLock<Arc<Node>>;

/// The API and the dashboard. Dropping it closes them.
pub struct Http {
    bound: Listen,
    cell: Arc<NodeCell>,
    gate: Mutex<Option<(AccessControl, Revocations)>>,
    has_identities: bool,
    tryout: test_client::TestListener,
    directory: PathBuf,
    runtime: Handle,
    tls: Option<Arc<Service>>,
    stop: CancellationToken,
}

/// The sockets and files of an API that does not answer yet.
pub struct BoundApi {
    gate: AccessControl,
    revocations: Revocations,
    tls: Option<Arc<Service>>,
    listeners: Vec<TcpListener>,
    bound: Listen,
}

fn unavailable(listen: Listen, error: &io::Error) -> String {
    format!("cannot bind `http.listen` = `{listen}`: {}", config::unavailable("http.listen", listen.address(), error))
}

impl Http {
    /// Loads keys and users, binds `http.listen`, and reports that the node is starting. `None` if the key is not set.
    ///
    /// # Errors
    /// If a resource is unavailable. The message names its key.
    pub fn start(all: &config::Config) -> Result<Option<Self>, String> {
        Self::bind(all)?.map(|bound| Self::open(bound, all)).transpose()
    }

    /// The part of a start that a dry run can try.
    pub fn bind(all: &config::Config) -> Result<Option<BoundApi>, String> {
        let (config, secret) = (&all.http, all.cluster.secret.as_ref());
        let Some(listen) = config.listen else { return Ok(None) };
        let gate = AccessControl::new(config, secret.map(config::Secret::expose))?;
        let tls = certificate(config)?;
        let (listeners, bound) =
            sockets::std_listeners("http.listen", listen).map_err(|it| unavailable(listen, &it))?;
        let revocations = Revocations::restore(all, &gate);
        Ok(Some(BoundApi { gate, revocations, tls, listeners, bound }))
    }

    pub fn open(api: BoundApi, all: &config::Config) -> Result<Self, String> {
        let BoundApi { gate, revocations, tls, listeners, bound } = api;
        let unavailable = |error| unavailable(bound, &error);
        let (cell, stop) = (Arc::new(NodeCell::new()), CancellationToken::new());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(unavailable)?;
        let (handle, directory) = (runtime.handle().clone(), Entry::History.path(&all.node.data_dir));
        let serving = run(runtime, listeners, tls.clone(), cell.clone(), stop.clone());
        std::thread::Builder::new().name("http".into()).spawn(serving).map_err(unavailable)?;
        Ok(Self {
            bound,
            cell,
            gate: Mutex::new(Some((gate, revocations))),
            has_identities: all.auth.identities,
            tryout: test_client::TestListener::new(all),
            directory,
            runtime: handle,
            tls,
            stop,
        })
    }

    #[must_use]
    pub fn problems(config: &config::Http) -> Vec<String> {
        let (keys, dashboard_users) = (Keys::load(config.api_key_file.as_deref()), DashboardUsers::load(config));
        keys.err().into_iter().chain(dashboard_users.err()).chain(certificate(config).err()).collect()
    }

    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.bound.address()
    }

    #[must_use]
    pub const fn bound(&self) -> Listen {
        self.bound
    }

    /// The certificate, if there is one, for monitoring and reloads.
    #[must_use]
    pub const fn certificate(&self) -> Option<&Arc<Service>> {
        self.tls.as_ref()
    }

    /// Reads keys and users again. They take effect when the returned function is called.
    ///
    /// # Errors
    /// If they are invalid. Nothing has changed then.
    pub fn reread(&self) -> Result<ApplyFn, String> {
        read_logins(self.cell.get().cloned())
    }

    pub fn reload(&self) -> Result<(), String> {
        reload(self.cell.get().cloned())
    }

    pub fn reload_keys(&self) -> Result<(), String> {
        self.cell.get().map_or(Ok(()), |node| read_keys(node, login_config(node)).map(|take| take()))
    }

    #[must_use]
    pub fn reloadable(&self) -> Reloadable {
        Reloadable { cell: self.cell.clone(), tryout: self.tryout.clone() }
    }

    /// Starts to serve the node.
    pub fn serves(&self, asker: Asker, subject: Arc<dyn Subject>, workers: Workers) {
        if let Some((gate, revocations)) = self.gate.lock().take() {
            let _ = gate.asker.set(asker.clone());
            let (links, history, live) = (LoginLinks::default(), History::default(), LiveFeed::default());
            let has_identities = self.has_identities;
            let node = Arc::new(Node {
                runtime: self.runtime.clone(),
                asker,
                has_identities,
                subject,
                gate,
                revocations,
                links,
                workers,
                live,
                history,
                listings: Listings::default(),
                trace_permits: Arc::new(Semaphore::new(traces::MAX_TRACES)),
                tryout: self.tryout.clone(),
            });
            let address = browser_address(self.address());
            node.asker.shows(Arc::new(DashboardHandle { address, node: Arc::downgrade(&node) }));
            self.runtime.spawn(brokerd_base::boxed(logins::run_sync(node.clone(), self.stop.clone())));
            let directory = self.directory.clone();
            self.runtime.spawn(brokerd_base::boxed(history::run_recorder(node.clone(), directory, self.stop.clone())));
            let _ = self.cell.set(node);
        }
    }
}

/// The parts of the API that follow a reload of the configuration.
pub struct Reloadable {
    cell: Arc<NodeCell>,
    tryout: test_client::TestListener,
}

impl Reloadable {
    /// Like [`Http::reread`]. The returned function applies the files, the roles and the login sources of `config`.
    ///
    /// # Errors
    /// If keys or users are invalid. Nothing has changed then.
    pub fn prepare(&self, config: &config::Config) -> Result<ApplyFn, String> {
        let (node, tryout, config) = (self.cell.get().cloned(), self.tryout.clone(), config.clone());
        let take = node.as_ref().map(|node| read_both(node, &config.http)).transpose()?;
        Ok(Box::new(move || {
            if let Some((node, take)) = node.zip(take) {
                node.gate.reloaded.lock().clone_from(&config.http);
                take();
            }
            tryout.reconfigure(&config);
        }))
    }
}

impl Drop for Http {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// The dashboard's answers to requests from nodes. Weak, because the node holds this object indirectly.
struct DashboardHandle {
    address: SocketAddr,
    node: Weak<Node>,
}

impl Dashboard for DashboardHandle {
    fn link(&self, creator: Option<&str>) -> Option<String> {
        let node = self.node.upgrade()?;
        let scheme = if node.gate.config.tls.is_some() { "https" } else { "http" };
        let who = match creator {
            Some(name) => format!("{LINK_USER}{SEPARATOR}{name}{SEPARATOR}{}", node.asker.administrator_since(name)?),
            None => LINK_USER.to_owned(),
        };
        Some(format!("{scheme}://{}/#/link/{}", self.address, node.links.create(who, wall_millis())?))
    }
    fn history(&self, question: &HistoryQuestion) -> proto::admin::History {
        self.node.upgrade().map(|node| node.history.query(question)).unwrap_or_default()
    }
    fn reread(&self) -> Result<ApplyFn, String> {
        read_logins(self.node.upgrade())
    }
    fn reload(&self) -> Result<(), String> {
        reload(self.node.upgrade())
    }
    fn logins_ended(&self, ended: &HashMap<String, u64>) -> HashMap<String, u64> {
        self.node.upgrade().map(|node| node.gate.tokens.merge(ended, wall_millis())).unwrap_or_default()
    }
}

fn login_config(node: &Node) -> config::Http {
    node.gate.reloaded.lock().clone()
}

fn read_logins(node: Option<Arc<Node>>) -> Result<ApplyFn, String> {
    let Some(node) = node else { return Ok(Box::new(|| {})) };
    read_both(&node, &login_config(&node))
}

fn read_both(node: &Arc<Node>, config: &config::Http) -> Result<ApplyFn, String> {
    let takes = [read_keys(node, config.clone())?, read_users(node, config.clone())?];
    Ok(Box::new(move || takes.into_iter().for_each(|take| take())))
}

/// One invalid file does not block the other.
fn reload(node: Option<Arc<Node>>) -> Result<(), String> {
    let Some(node) = node else { return Ok(()) };
    let [keys, users] = [read_keys, read_users].map(|read| read(&node, login_config(&node)).map(|take| take()));
    keys.and(users)
}

/// Skips `apply` if a reload has replaced `config` since its files were read.
fn unless_outdated(node: &Arc<Node>, config: config::Http, apply: impl FnOnce(&Arc<Node>) + Send + 'static) -> ApplyFn {
    let node = node.clone();
    Box::new(move || {
        let current = node.gate.reloaded.lock();
        if *current == config {
            apply(&node);
        }
    })
}

fn read_keys(node: &Arc<Node>, config: config::Http) -> Result<ApplyFn, String> {
    let keys = Keys::load(config.api_key_file.as_deref())?;
    Ok(unless_outdated(node, config, |node| *node.gate.keys.write() = keys))
}

fn read_users(node: &Arc<Node>, config: config::Http) -> Result<ApplyFn, String> {
    let dashboard_users = DashboardUsers::read(&config)?;
    Ok(unless_outdated(node, config, |node| {
        let changed = node.gate.dashboard_users.replace(dashboard_users);
        let now = wall_millis();
        let others: Vec<_> = changed.into_iter().map(|name| (name, now)).collect();
        if !others.is_empty() {
            // Revoke the logins here at once, and on other nodes in the background.
            others.iter().for_each(|(name, until)| node.gate.tokens.revoke(name, *until));
            let (runtime, node) = (node.runtime.clone(), node.clone());
            runtime.spawn(brokerd_base::boxed(async move { logins::revoke(&node, &others).await }));
        }
    }))
}

fn browser_address(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(std::net::Ipv4Addr::LOCALHOST.into());
    }
    address
}

fn certificate(config: &config::Http) -> Result<Option<Arc<Service>>, String> {
    config.tls.as_ref().map(Service::of_http).transpose()
}

fn run(
    runtime: Runtime,
    listeners: Vec<TcpListener>,
    tls: Option<Arc<Service>>,
    stage: Arc<NodeCell>,
    stop: CancellationToken,
) -> impl FnOnce() {
    move || {
        let served = runtime.block_on(async {
            serve::run(Sockets::from_std(listeners)?, tls, stage, stop).await;
            io::Result::Ok(())
        });
        if let Err(error) = served {
            tracing::error!(%error, "the HTTP API ended");
        }
        runtime.shutdown_background(); // do not wait for a disk that hangs
    }
}
