//! The management API for other modules of this process. They get the same answers as brokerctl.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use brokerd_access::identities::admins::Login;
use brokerd_base::alarms::Board;
use brokerd_base::audit::Audit;
use brokerd_cluster::Member;
use brokerd_engine::worker::TenantUsage;
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{
    AskPart, AskRequest, Ban, BanOrder, History, HistoryQuestion, NodeAnswer, QueryClientEvents,
    QueryConditionalChange, QuerySparkplug, QuerySparkplugViews, QueryTenantPage, QueryTenants,
};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::answer::ThisNode;
use super::fanout::{Fanout, can_answer};
use super::nodes::Nodes;
use super::role::Role;
use super::{access_differences, bans, client_events, conditional, query, sparkplug_views, tenants};
use crate::history::Histories;

/// Limit for unread pages. Until they are read, no node is asked for more.
const BUFFERED_PAGES: usize = 2;

/// The parts of an `Admin.Ask` reply. The last one is the summary.
pub type Parts = mpsc::Receiver<Result<AskPart, Status>>;

pub type ApplyFn = Box<dyn FnOnce() + Send>;

pub trait Dashboard: Send + Sync {
    /// A link that logs its user in. If an administrator's token has created it, the login ends with that token.
    fn link(&self, creator: Option<&str>) -> Option<String>;
    fn history(&self, question: &HistoryQuestion) -> History;
    /// Reads keys and users again. They take effect when the returned function is called.
    ///
    /// # Errors
    /// If the data is invalid. Nothing has changed then.
    fn reread(&self) -> Result<ApplyFn, String>;
    /// Reads the same files, and applies the valid ones.
    ///
    /// # Errors
    /// If one is invalid.
    fn reload(&self) -> Result<(), String> {
        self.reread().map(|take| take())
    }
    /// Merges another node's times of ended logins, by name. Returns all times known here.
    fn logins_ended(&self, ended: &HashMap<String, u64>) -> HashMap<String, u64>;
}

/// Sends requests to this node and the others. Cheap to clone.
#[derive(Clone)]
pub struct Asker {
    this: Arc<ThisNode>,
    nodes: Option<Arc<dyn Nodes>>,
    control: Handle,
}

impl Asker {
    /// Call this on the node's control runtime.
    #[must_use]
    pub fn new(this: Arc<ThisNode>, nodes: Option<Arc<dyn Nodes>>) -> Self {
        Self { this, nodes, control: Handle::current() }
    }

    /// Connects the dashboard. Later calls have no effect.
    pub fn shows(&self, dashboard: Arc<dyn Dashboard>) {
        let _ = self.this.dashboard.set(dashboard);
    }

    #[must_use]
    pub fn name(&self) -> &str {
        self.this.name()
    }

    /// The owner and the role of a token from `brokerctl admins`.
    #[must_use]
    pub fn role_of(&self, token: &str) -> Option<(String, Role)> {
        let (name, role) = self.this.identities.as_ref()?.role_of(token)?;
        Some((name, Role::parse(&role)?))
    }

    /// The password of an administrator, and the role.
    #[must_use]
    pub fn login(&self, name: &str) -> Option<(Login, Role)> {
        let login = self.this.identities.as_ref()?.login(name)?;
        let role = Role::parse(&login.role)?;
        Some((login, role))
    }

    /// When this name was added. `None` unless it has the role `administrator` now.
    #[must_use]
    pub fn administrator_since(&self, name: &str) -> Option<u64> {
        super::admins::administrator_since(self.this.identities.as_ref()?, name)
    }

    /// Whether people can have logins that are valid on all nodes.
    #[must_use]
    pub fn has_logins(&self) -> bool {
        self.this.identities.is_some()
    }

    #[must_use]
    pub fn audit(&self) -> Option<&Audit> {
        self.this.audit.as_ref()
    }

    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        self.this.members()
    }

    /// The names of the other nodes that can have clients.
    #[must_use]
    pub fn serving_peers(&self) -> Vec<String> {
        self.members().into_iter().filter(|it| !it.is_self && can_answer(it)).map(|it| it.name).collect()
    }

    #[must_use]
    pub fn histories(&self) -> Option<&Arc<Histories>> {
        self.this.histories()
    }

    /// For a caller that has logged in by HTTP.
    #[must_use]
    pub fn config_access(&self, caller: &str) -> super::stored_config::ConfigAccess {
        self.this.config_access(caller, false)
    }

    /// Decoded Sparkplug messages. There are none if the node does not answer.
    pub async fn sparkplug(&self, node: &str, query: QuerySparkplug) -> QuerySparkplugViews {
        sparkplug_views::of_node(&self.this, node, query).await.unwrap_or_default()
    }

    /// What all nodes know of a client id.
    pub async fn client_events(&self, client_id: &str) -> QueryClientEvents {
        client_events::of_cluster(&self.this, client_id).await
    }

    /// Asks one node, without a check of the caller's role.
    ///
    /// # Errors
    /// Why the node has not answered, or has refused.
    pub async fn query(&self, node: &str, question: Question) -> Result<Answer, String> {
        query::ask_member(&self.this, node, question, query::TIMEOUT).await
    }

    /// The ban that an order would replace or lift.
    #[must_use]
    pub fn ban(&self, order: &BanOrder) -> Option<Ban> {
        bans::find(self.this.identities.as_ref()?, order)
    }

    /// Makes a change if its resource still has the given version, even if the caller stops waiting. Returns `None` if
    /// the version is outdated.
    ///
    /// # Errors
    /// If the node that makes such changes does not confirm this one.
    pub async fn change_conditionally(&self, change: QueryConditionalChange) -> Result<Option<NodeAnswer>, String> {
        let this = self.this.clone();
        let task = self.control.spawn(brokerd_base::boxed(async move { conditional::submit(&this, change).await }));
        task.await.map_err(|_| "an internal error ended the request: see the log")?
    }

    /// A page of tenants, with the values of all nodes added up.
    pub async fn tenants(&self, page: &QueryTenantPage) -> QueryTenants {
        tenants::of_cluster(&self.this, page).await
    }

    /// What counts against the limits of tenants on another node.
    ///
    /// # Errors
    /// Why the answer was not complete within `timeout`.
    pub async fn active_tenants_of(&self, node: &str, timeout: Duration) -> Result<Vec<TenantUsage>, String> {
        tenants::active_on_peer(&self.this, node, timeout).await
    }

    /// Finds out for tenants at `max_connections` whether a client replaces a connection on another node. Never returns.
    pub async fn answer_connection_questions(self, workers: brokerd_engine::worker::Workers) {
        loop {
            let questions = workers.take_connection_questions().await;
            tenants::ask_peers(&self.this, &self.serving_peers(), questions).await;
        }
    }

    /// Raises an alarm for each node whose access rules differ from those of this node, until `stop`.
    pub async fn watch_access_rules(self, alarms: Arc<Board>, stop: CancellationToken) {
        stop.run_until_cancelled(access_differences::watch(&self.this, &alarms)).await;
    }

    /// Sends a request and handles it on the caller's runtime. Dropping the reply cancels it.
    ///
    /// # Errors
    /// If the request or its target is invalid.
    pub fn ask(&self, request: AskRequest) -> Result<Parts, Status> {
        self.spawn_request(request, &Handle::current())
    }

    /// Like [`Self::ask`], for changes. Their tasks, such as those of a listener, run on the control runtime and live
    /// as long as the node.
    ///
    /// # Errors
    /// Like [`Self::ask`].
    pub fn order(&self, request: AskRequest) -> Result<Parts, Status> {
        self.spawn_request(request, &self.control)
    }

    fn spawn_request(&self, request: AskRequest, runtime: &Handle) -> Result<Parts, Status> {
        let plan = Fanout::new(self.this.clone(), self.nodes.clone(), request)?;
        let (parts_tx, parts) = mpsc::channel(BUFFERED_PAGES);
        runtime.spawn(brokerd_base::boxed(plan.run(parts_tx)));
        Ok(parts)
    }
}
