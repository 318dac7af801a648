//! This node's answers about itself, the same for brokerctl and for other nodes. Never asks other nodes.

use std::sync::{Arc, OnceLock, Weak};

use brokerd_access::identities::Identities;
use brokerd_base::audit::Audit;
use brokerd_base::metrics::Histogram;
use brokerd_base::registry::Boxed;
use brokerd_base::telemetry;
use brokerd_base::time::wall_millis;
use brokerd_cluster::{Member, MemberState};
use brokerd_config::Setting;
use brokerd_engine::listener::{Certificate, ControlError};
use bytes::Bytes;
use prost::Message;
use proto::admin as wire;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{ListQuestion, NodeAnswer, NodeQuestion};
use proto::peer::Call;

use super::asker::Dashboard;
use super::bridges::{self, BridgeControl};
use super::cluster_ops::Outside;
use super::export::ExportTables;
use super::feature_counters::{FeatureCounters, all_counters};
use super::import::Import;
use super::local::Local;
use super::nodes::Nodes;
use super::page::{INVALID_CURSOR, PageRequest, cursor_after};
use super::reload::{self, ReloadMode, Reloading};
use super::rule_api::RuleControl;
use super::stored_config::{ConfigAccess, ConfigControl};
use super::stored_data::StoredData;
use super::topics::NameCache;
use super::{admins, authz, bans, convert, fanout, identities, top, traces, user_import, user_list};
use crate::doctor;
use crate::history::Histories;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeInfo {
    pub name: String,
    pub version: String,
    pub generation: u64,
    /// Milliseconds since 1970, by the wall clock at that time.
    pub started_at: u64,
}

pub(super) const UNSUPPORTED: &str = "unsupported request of another version";
pub(super) const NO_DASHBOARD: &str = "this node has no dashboard: set http.listen = \"127.0.0.1:18083\" in its configuration, and run `brokerctl conf reload`";

pub struct ThisNode {
    info: NodeInfo,
    pub(super) local: Arc<dyn Local>,
    /// Weak, because the cluster holds this node as its [`brokerd_cluster::RequestHandler`].
    nodes: OnceLock<Weak<dyn Nodes>>,
    topics: NameCache,
    /// Sorted client ids, while a listing runs.
    pub(super) sessions: NameCache,
    reloading: OnceLock<Weak<dyn Reloading>>,
    pub(super) stored_data: Option<StoredData>,
    pub(super) outside: Option<Outside>,
    pub(super) identities: Option<Identities>,
    pub(super) audit: Option<Audit>,
    histories: Option<Arc<Histories>>,
    bridges: Option<Arc<dyn BridgeControl>>,
    rules: Option<Arc<dyn RuleControl>>,
    /// Weak, like `reloading`.
    stored_config: OnceLock<Weak<dyn ConfigControl>>,
    pub(super) dashboard: OnceLock<Arc<dyn Dashboard>>,
    pub(super) feature_counters: OnceLock<Weak<dyn FeatureCounters>>,
    pub(super) set_aside: OnceLock<Arc<super::set_aside::SetAsideStores>>,
    /// Held from the check of a version until the change is made.
    pub(super) conditional_changes: tokio::sync::Mutex<()>,
}

impl ThisNode {
    /// Creates a node that does not know the others yet.
    #[must_use]
    pub fn new(info: NodeInfo, local: Arc<dyn Local>) -> Self {
        Self {
            info,
            local,
            nodes: OnceLock::new(),
            topics: NameCache::default(),
            sessions: NameCache::default(),
            reloading: OnceLock::new(),
            stored_data: None,
            outside: None,
            identities: None,
            audit: None,
            histories: None,
            bridges: None,
            rules: None,
            stored_config: OnceLock::new(),
            dashboard: OnceLock::new(),
            feature_counters: OnceLock::new(),
            set_aside: OnceLock::new(),
            conditional_changes: tokio::sync::Mutex::default(),
        }
    }

    /// Sets the reload handler. The reference is weak, because the handler reaches parts that hold this node.
    pub fn reloads_with(&self, reloading: Weak<dyn Reloading>) {
        let _ = self.reloading.set(reloading);
    }

    pub fn stores_config_with(&self, control: Weak<dyn ConfigControl>) {
        let _ = self.stored_config.set(control);
    }

    pub(super) fn stored_config(&self) -> Option<Arc<dyn ConfigControl>> {
        self.stored_config.get()?.upgrade()
    }

    pub(super) fn config_access(&self, caller: &str, is_local: bool) -> ConfigAccess {
        ConfigAccess { control: self.stored_config(), caller: caller.to_owned(), is_local }
    }

    pub(super) fn rule_table(&self) -> Option<&Identities> {
        self.rules.as_ref().map(|rules| rules.table())
    }

    fn config_reloader(&self) -> Option<Arc<dyn Reloading>> {
        self.reloading.get()?.upgrade()
    }

    pub(super) fn settings(&self) -> Vec<Setting> {
        self.config_reloader().map(|reloading| reloading.settings()).unwrap_or_default()
    }

    #[must_use]
    pub fn keeping(self, stored_data: StoredData) -> Self {
        Self { stored_data: Some(stored_data), ..self }
    }

    #[must_use]
    pub fn identifying(self, identities: Option<Identities>) -> Self {
        Self { identities, ..self }
    }

    #[must_use]
    pub fn bridging(self, bridges: Option<Arc<dyn BridgeControl>>) -> Self {
        Self { bridges, ..self }
    }

    #[must_use]
    pub fn ruling(self, rules: Arc<dyn RuleControl>) -> Self {
        Self { rules: Some(rules), ..self }
    }

    #[must_use]
    pub fn with_histories(self, histories: Arc<Histories>) -> Self {
        Self { histories: Some(histories), ..self }
    }

    #[must_use]
    pub const fn histories(&self) -> Option<&Arc<Histories>> {
        self.histories.as_ref()
    }

    #[must_use]
    pub fn auditing(self, audit: Audit) -> Self {
        Self { audit: Some(audit), ..self }
    }

    #[must_use]
    pub fn outside(self, outside: Outside) -> Self {
        Self { outside: Some(outside), ..self }
    }

    /// Follows the present wall clock, so that the difference is the uptime.
    fn started_at(&self) -> u64 {
        self.stored_data.as_ref().map_or(self.info.started_at, |stored_data| stored_data.time.started_at())
    }

    pub(super) fn import(&self) -> Option<&Arc<dyn Import>> {
        self.stored_data.as_ref().map(|stored_data| &stored_data.import)
    }

    /// Connects the other nodes. Later calls have no effect.
    pub(super) fn set_nodes(&self, nodes: &Arc<dyn Nodes>) {
        let _ = self.nodes.set(Arc::downgrade(nodes));
    }

    pub(super) fn nodes(&self) -> Option<Arc<dyn Nodes>> {
        self.nodes.get()?.upgrade()
    }

    pub(super) fn name(&self) -> &str {
        &self.info.name
    }

    /// The known members, by name. Without a cluster, this is only the node itself.
    pub(super) fn members(&self) -> Vec<Member> {
        let mut members = self.nodes().map_or_else(|| vec![self.standalone_member()], |nodes| nodes.members());
        members.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        members
    }

    fn standalone_member(&self) -> Member {
        Member {
            name: self.info.name.clone(),
            generation: self.info.generation,
            state: MemberState::Up,
            address: String::new(),
            version: self.info.version.clone(),
            secrets: String::new(),
            is_self: true,
            routes: 0,
            route_version: (0, 0),
            reason: String::new(),
            since: self.started_at(),
            is_empty: false,
            link: None,
        }
    }

    /// Answers a request. Failures are answers too.
    pub(super) async fn reply(&self, question: NodeQuestion) -> NodeAnswer {
        let Some(mut question) = question.question else {
            return refusal(&format!("brokerd {} does not support this request", self.info.version));
        };
        if let Some(select) = fanout::list_params(&mut question).and_then(|list| list.select.take())
            && let Some(answer) = self.select_rows(&question, &select).await
        {
            return answer;
        }
        match question {
            Question::Node(_) => single_page(Answer::Node(self.info())),
            Question::Stats(_) => single_page(Answer::Numbers(convert::named_numbers(self.stats().await))),
            Question::Metrics(_) => single_page(Answer::Numbers(all_counters(self).await)),
            Question::Count(_) => single_page(Answer::Count(self.count_sessions().await)),
            Question::Members(_) => single_page(Answer::Members(self.member_rows())),
            Question::Listeners(_) => {
                let rows = self.local.listeners().into_iter().map(convert::listener).collect();
                single_page(Answer::Listeners(wire::Listeners { rows }))
            }
            about_bridges @ (Question::Bridges(_)
            | Question::BridgeSkip(_)
            | Question::BridgeTest(_)
            | Question::BridgeRejected(_)) => bridges::reply(self.bridges.as_deref(), about_bridges).await,
            about_rules @ (Question::Rules(_)
            | Question::Rule(_)
            | Question::RuleReset(_)
            | Question::RuleTrial(_)
            | Question::RulesDigest(_)) => match &self.rules {
                Some(rules) => rules.clone().reply(about_rules).await,
                None => refusal("this node has no rules"),
            },
            Question::Clients(list) => self.clients(&list, None).await,
            Question::TopClients(count) => {
                let clients = top::clients(&*self.local, count as usize).await;
                single_page(Answer::Clients(wire::Clients { rows: clients.into_iter().map(convert::client).collect() }))
            }
            Question::Subscriptions(list) => self.subscriptions(&list, None).await,
            Question::Topics(list) => self.topics(&list).await,
            Question::Listener(order) => {
                let Some(what) = convert::listener_command(&order) else { return refusal(UNSUPPORTED) };
                let done = self.local.control(&order.id, what).await;
                command_result(!matches!(done, Err(ControlError::NotFound)), done.err())
            }
            Question::Certificates(_) => single_page(self.certificates(Ok(self.local.certificates()))),
            Question::ReloadTls(_) => single_page(self.certificates(self.local.reload_certificates().await)),
            Question::AuthReload(_) => single_page(Answer::AuthReloaded(self.reload_access().await)),
            Question::Sight(_) => single_page(Answer::Sight(self.node_summary().await)),
            about_the_cluster @ (Question::Drain(_)
            | Question::Forget(_)
            | Question::Alarms(_)
            | Question::PastAlarms(_)
            | Question::Doctor(_)
            | Question::RouteSums(_)
            | Question::RoutesOf(_)
            | Question::RoutesFix(_)
            | Question::ReloadSecrets(_)) => match &self.outside {
                Some(outside) => outside.reply(self, about_the_cluster).await,
                None => refusal("this node is not in a cluster"),
            },
            Question::LogBy(filter) => match telemetry::set_filter(&filter) {
                Ok(filter) => single_page(Answer::LogsBy(filter)),
                Err(why) => refusal(&why),
            },
            Question::Settings(_) => {
                let rows = self.settings().iter().map(convert::setting).collect();
                single_page(Answer::Settings(wire::Settings { rows }))
            }
            Question::ConfCheck(_) => reload::reply(self.config_reloader(), ReloadMode::DryRun).await,
            Question::ConfReload(_) => reload::reply(self.config_reloader(), ReloadMode::Apply).await,
            Question::Trace(order) => match self.local.traces() {
                Some(traces) => traces::answer(traces, &self.info.name, &order),
                None => refusal("this node has no traces"),
            },
            Question::LogMore(order) => match self.local.traces() {
                Some(traces) => traces::handle_log_level(traces, &order),
                None => refusal("this node has no traces"),
            },
            Question::Identity(wire::IdentityOrder { tenant, .. })
            | Question::IdentityImport(wire::IdentityImport { tenant, .. })
                if self.stored_config().is_some_and(|config| config.is_being_deleted(&tenant)) =>
            {
                refusal(&format!("the tenant {tenant} is being deleted, with its users: wait until that has ended"))
            }
            Question::Identity(order) => {
                self.spawn_change(|table, may_be_free| identities::handle_command(table, order, may_be_free)).await
            }
            Question::Authz(ask) => authz::explain(&*self.local, &self.settings(), ask).await,
            Question::Scram(ask) => identities::scram_parameters(self.identities.as_ref(), &ask).await,
            Question::Ban(order) | Question::BanOfTenant(order) => {
                bans::handle_command(self.identities.as_ref(), order).await
            }
            Question::Bans(list) => bans::list(self.identities.as_ref(), &list),
            Question::Identities(ask) => user_list::list(self.identities.as_ref(), &ask, self.allows_unrestricted()),
            Question::IdentityImport(rows) => {
                self.spawn_change(|table, may_be_free| user_import::import(table, rows, may_be_free)).await
            }
            Question::Admins(order) => admins::handle_command(self.identities.as_ref(), order).await,
            Question::Login(order) => admins::handle_login(self.identities.as_ref(), order).await,
            Question::Audit(list) => self.audit_page(&list, None).await,
            Question::Dashboard(_) => match self.dashboard.get().and_then(|dashboard| dashboard.link(None)) {
                Some(link) => single_page(Answer::Dashboard(link)),
                None => refusal(NO_DASHBOARD),
            },
            Question::LoginsEnded(ended) => {
                let dashboard = self.dashboard.get(); // without a dashboard there are no logins here
                let until = dashboard.map(|dashboard| dashboard.logins_ended(&ended.until)).unwrap_or_default();
                single_page(Answer::LoginsEnded(wire::LoginsEnded { until }))
            }
            Question::History(of) => match self.dashboard.get() {
                Some(dashboard) => single_page(Answer::History(dashboard.history(&of))),
                None => refusal(NO_DASHBOARD),
            },
            Question::Kick(client_id) => single_page(Answer::Kicked(self.local.kick(&client_id).await)),
            Question::UserBacklog(user) => self.user_backlog(&user).await,
            about_what_is_kept => match &self.stored_data {
                Some(stored_data) => stored_data.reply(about_what_is_kept, self.tables_to_export()).await,
                None => refusal("this node has no store"),
            },
        }
    }

    fn tables_to_export(&self) -> ExportTables {
        let is_used = |table: &Identities| !table.is_empty() || !table.is_whole();
        let rules = self.rules.as_ref().map(|rules| rules.table().clone()).filter(is_used);
        let settings = self.stored_config().map(|config| config.table().clone()).filter(is_used);
        ExportTables { users: self.identities.clone(), rules, settings }
    }

    fn member_rows(&self) -> wire::Members {
        let mut members = self.members();
        if let [alone] = members.as_mut_slice()
            && alone.is_self
        {
            alone.routes = self.local.filter_counts().0;
        }
        let view = self.nodes().and_then(|nodes| nodes.view());
        for member in members.iter_mut().filter(|member| member.state == MemberState::Down) {
            member.is_empty |= view.as_ref().is_some_and(|view| view.has_failed_over(&member.name));
        }
        wire::Members {
            members: members.into_iter().map(convert::member).collect(),
            roles: view.iter().flat_map(convert::roles).collect(),
        }
    }

    async fn reload_access(&self) -> wire::Reloaded {
        let of_dashboard = self.dashboard.get().map_or(Ok(()), |dashboard| dashboard.reload());
        let (numbers, error) = split_error(of_dashboard.and(self.local.reload_access().await));
        wire::Reloaded { error, numbers: Some(convert::named_numbers(numbers)) }
    }

    #[must_use]
    pub fn own_state(&self) -> MemberState {
        let mine = self.members().into_iter().find(|member| member.is_self);
        mine.map_or(MemberState::Up, |member| member.state)
    }

    async fn count_sessions(&self) -> wire::Count {
        let count = self.local.count().await;
        wire::Count { total: count.total, connected: count.connected }
    }

    async fn node_summary(&self) -> wire::Sight {
        let count = self.count_sessions().await;
        let (drain, server_reference) = match &self.outside {
            Some(outside) => (Some(outside.drain_state(String::new()).await), outside.server_reference.clone()),
            None => (None, String::new()),
        };
        wire::Sight {
            node: Some(self.info()),
            count: Some(count),
            drain,
            server_reference,
            members: self.members().into_iter().map(convert::member).collect(),
            alarms: self.outside.as_ref().map(Outside::active_alarms),
        }
    }

    fn info(&self) -> wire::NodeInfo {
        let state = match self.own_state() {
            MemberState::Joining => "starting",
            MemberState::Leaving => "stopping",
            MemberState::Up | MemberState::Down => "started",
        };
        wire::NodeInfo {
            name: self.info.name.clone(),
            version: self.info.version.clone(),
            generation: self.info.generation,
            state: state.into(),
            started_at: self.started_at(),
            now: wall_millis(),
            store: self.stored_data.as_ref().map(StoredData::state),
            load: doctor::load_averages(),
            max_files: doctor::max_files(),
        }
    }

    #[must_use]
    pub fn metrics(&self) -> Vec<(&'static str, u64)> {
        let of_store = self.stored_data.iter().flat_map(StoredData::counters);
        self.local.metrics().into_iter().chain(of_store).collect()
    }

    #[must_use]
    pub fn histograms(&self) -> Vec<Histogram> {
        let of_store = self.stored_data.iter().filter_map(StoredData::commit_histogram);
        self.local.histograms().into_iter().chain(of_store).collect()
    }

    /// The names of the nodes that are up, including this one.
    #[must_use]
    pub fn running(&self) -> Vec<String> {
        let is_up = |member: &Member| member.is_self || member.state == MemberState::Up;
        self.members().into_iter().filter(is_up).map(|member| member.name).collect()
    }

    /// The metrics for `broker stats`. Names are those of `emqx_ctl` where the meaning is the same.
    pub async fn stats(&self) -> Vec<(&'static str, u64)> {
        let count = self.local.count().await;
        let (routes, subscriptions) = self.local.filter_counts();
        let mut stats = vec![
            ("connections.count", count.total),
            ("live_connections.count", count.connected),
            ("sessions.count", count.total),
            ("subscriptions.count", subscriptions),
            ("topics.count", routes),
            ("routes.count", routes),
        ];
        stats.extend(self.local.gauges());
        stats.extend(self.stored_data.iter().flat_map(StoredData::gauges));
        stats.extend(self.outside.iter().flat_map(Outside::gauges));
        stats
    }

    async fn topics(&self, list: &ListQuestion) -> NodeAnswer {
        if let Some(filter) = &list.only {
            let (local, filter) = (self.local.clone(), filter.clone());
            let has = move || (local.subscribers(&filter) > 0).then_some(filter);
            let rows = brokerd_base::blocking(has).await.unwrap_or_default().into_iter().collect();
            return single_page(Answer::Topics(wire::Topics { rows }));
        }
        let Some(wanted) = PageRequest::parse(list) else { return refusal(INVALID_CURSOR) };
        let page = self.topics.page(&self.local, wanted.cursor.after.as_deref(), wanted.rows).await;
        let total = if list.total { page.total as u64 } else { 0 };
        let topics = Answer::Topics(wire::Topics { rows: page.rows });
        NodeAnswer { next: cursor_after(page.next), total, ..single_page(topics) }
    }

    fn certificates(&self, result: Result<Vec<Certificate>, String>) -> Answer {
        let (certificates, why) = split_error(result);
        let rows = certificates.into_iter().map(convert::certificate).collect();
        let keys = self.local.ticket_keys().into_iter();
        let ticket_keys = keys.map(|key| convert::ticket_key(key, &self.info.name)).collect();
        Answer::Certificates(wire::Certificates { rows, why, ticket_keys })
    }

    pub(super) fn allows_unrestricted(&self) -> bool {
        self.settings().iter().any(|setting| setting.key == "auth.unrestricted_users" && setting.value == "true")
    }

    /// Changes many rows of the user database, even if the caller disconnects. Stopping midway would leave half of the
    /// change in this node's memory only. `work` also gets the value of `auth.unrestricted_users`.
    async fn spawn_change<Work>(&self, work: impl FnOnce(Identities, bool) -> Work) -> NodeAnswer
    where
        Work: Future<Output = NodeAnswer> + Send + 'static,
    {
        let may_be_free = self.allows_unrestricted();
        let Some(table) = &self.identities else { return refusal(identities::NO_USER_DB) };
        let done = table.spawn(work(table.clone(), may_be_free)).await;
        done.unwrap_or_else(|_| refusal("an internal error ended the request: see the log"))
    }
}

impl brokerd_cluster::RequestHandler for ThisNode {
    fn answer(&self, call: Call) -> Boxed<'_, Option<Bytes>> {
        Box::pin(async move {
            let answer = match call {
                Call::Admin(question) => self.reply(*question).await.encode_to_vec(),
                Call::Query(query) => super::query::reply(self, &query.question?).await.encode_to_vec(),
                _ => return None,
            };
            Some(answer.into())
        })
    }
}

pub(super) fn single_page(answer: Answer) -> NodeAnswer {
    NodeAnswer { answer: Some(answer), ..NodeAnswer::default() }
}

pub(super) fn refusal(why: &str) -> NodeAnswer {
    single_page(Answer::Error(why.into()))
}

/// The answer to a command: whether its object exists, and why it failed.
pub(super) fn command_result(is_found: bool, error: Option<impl ToString>) -> NodeAnswer {
    let why = error.map(|error| error.to_string()).unwrap_or_default();
    single_page(Answer::Ordered(wire::Ordered { is_found, why }))
}

/// The value and the error as protobuf messages have them: one of the two is empty.
pub(super) fn split_error<T: Default>(result: Result<T, String>) -> (T, String) {
    match result {
        Ok(value) => (value, String::new()),
        Err(why) => (T::default(), why),
    }
}
