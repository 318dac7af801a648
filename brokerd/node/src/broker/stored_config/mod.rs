//! The configuration that the cluster stores: bridges, histories, the limits of tenants and some keys.
//! docs/contributing/decisions/0078-the-cluster-stores-units-of-configuration.md

mod census;
mod change;
mod check;
mod deletion;
mod differences;
mod edits;
mod headers;
mod in_force;
mod leftovers;
pub(super) mod losses;
pub(super) mod markers;
mod peers;
mod sweeps;
mod table;
mod versions;

use std::sync::Arc;

use brokerd_access::identities::Identities;
use brokerd_admin::grpc::{Asker, ConfigControl};
use brokerd_base::alarms::Board;
use brokerd_base::registry::Boxed;
use brokerd_cluster::Cluster;
use brokerd_config::Running;
use brokerd_config::stored::{is_within, shown, split_key};
use brokerd_connectors::Bridges;
use brokerd_engine::worker::Workers;
use prost::Message;
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{QueryUnit, QueryUnitPage, QueryUnitVersion, QueryUnits};
use store::Store;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::change::Outcome;
use self::differences::DigestCache;
pub(super) use self::differences::settings_of;
pub(super) use self::in_force::{Resolution, UnitsInForce};
use self::leftovers::Leftovers;
use self::markers::Markers;
use self::sweeps::Sweeps;
use self::table::TableObserver;
pub(super) use self::table::{open, run_sync};
use self::versions::{Version, Versions};
use super::NodeParts;
use super::reload::Reloader;

/// The last row of a page may exceed this.
const PAGE_BYTES: usize = 256 << 10;
/// Also counts the removed units, which a page may leave out.
const PAGE_UNITS: usize = 2000;

pub(super) struct StoredConfig {
    node: String,
    reloader: Arc<Reloader>,
    workers: Workers,
    bridges: Arc<Bridges>,
    cluster: Option<Cluster>,
    shared_store: Option<Arc<Store>>,
    /// The control runtime. The HTTP API calls from another one.
    runtime: Handle,
    changing: tokio::sync::Mutex<()>,
    has_applied: Notify,
    digest: DigestCache,
    sweeps: Sweeps,
    leftovers: Leftovers,
}

impl StoredConfig {
    pub(super) async fn new(
        base: &NodeParts,
        reloader: Arc<Reloader>,
        bridges: Arc<Bridges>,
        cluster: Option<Cluster>,
        stop: CancellationToken,
    ) -> Arc<Self> {
        base.stored_settings.review_with(Arc::new(TableObserver(Arc::downgrade(&reloader)))).await;
        Arc::new(Self {
            node: base.name.clone(),
            sweeps: Sweeps::new(base, reloader.clone(), bridges.clone(), stop),
            leftovers: Leftovers::new(base, reloader.clone(), cluster.clone()),
            reloader,
            workers: base.workers.clone(),
            bridges,
            cluster,
            shared_store: base.shared_store(),
            runtime: Handle::current(),
            changing: <_>::default(),
            has_applied: Notify::new(),
            digest: DigestCache::default(),
        })
    }

    /// Applies the changes that arrive, until `stop`. Call this when the node has started its bridges and histories.
    pub(super) async fn run(self: Arc<Self>, asker: Asker, alarms: Arc<Board>, stop: CancellationToken) {
        let following = async {
            while stop.run_until_cancelled(self.reloader.stored().wait_for_changes()).await.is_some() {
                Box::pin(self.reloader.apply_stored()).await;
                self.has_applied.notify_one();
            }
        };
        let watching = async {
            tokio::join!(
                self.run_deletions(),
                self.leftovers.run(),
                self.follow_markers(),
                self.watch_differences(&asker, &alarms)
            )
        };
        tokio::join!(following, stop.run_until_cancelled(Box::pin(watching)));
    }

    /// `None` without a shared store, and while it does not answer.
    async fn exchange_markers(&self) -> Option<Markers> {
        let (store, table) = (self.shared_store.as_ref()?, self.reloader.stored().table());
        tokio::time::timeout(markers::POLL_INTERVAL, markers::exchange(store, table)).await.ok()?.ok()
    }

    /// A marker counts only if it is still ahead a moment later, because its row may be on its way.
    async fn follow_markers(&self) {
        let stored = self.reloader.stored();
        while self.shared_store.is_some() {
            let markers = if stored.table().is_empty() { None } else { self.exchange_markers().await };
            tokio::time::sleep(markers::POLL_INTERVAL).await;
            if let Some(mut markers) = markers {
                markers.retain(|unit, id| *id > Versions::read(stored.table(), unit).id());
                stored.set_markers(markers);
            }
        }
    }

    fn list(&self, asked: &QueryUnitPage) -> QueryUnits {
        let stored = self.reloader.stored();
        let is_unit = Versions::read(stored.table(), &asked.section).id() > 0;
        let section = if is_unit { &asked.section } else { split_key(&asked.section).0 };
        let mut page = QueryUnits { destinations: stored.local().destinations(), ..QueryUnits::default() };
        let mut bytes = 0;
        for (number, (unit, row)) in (1..).zip(Versions::scan(stored.table(), section, &asked.after)) {
            if (section.is_empty() || is_within(&unit, section)) && (asked.with_versions || row.value().is_some()) {
                let mut listed = QueryUnit {
                    etag: row.etag(),
                    result: Some(Outcome::of(&unit, stored.skipped(&unit)).on_node(&self.node)),
                    ..QueryUnit::default()
                };
                let versions = row.versions.into_iter().take(if asked.with_versions { usize::MAX } else { 1 });
                listed.versions = versions.map(|version| shown_version(&unit, version)).collect();
                listed.name.clone_from(&unit);
                bytes += listed.encoded_len();
                page.rows.push(listed);
            }
            if bytes >= PAGE_BYTES || number >= PAGE_UNITS {
                page.next = unit;
                break;
            }
        }
        page
    }

    fn stores_secrets(&self) -> bool {
        Versions::scan(self.reloader.stored().table(), "bridges.", "").any(|(unit, row)| {
            row.versions.iter().filter_map(|it| it.value.as_ref()).any(|value| shown(&unit, value) != *value)
        })
    }

    async fn answer(self: Arc<Self>, question: Question, author: String) -> Option<Answer> {
        Some(match question {
            Question::Units(asked) => Answer::Units(self.list(&asked)),
            Question::ConfigChange(change) => Answer::ConfigChange(Box::pin(self.submit(&change, &author)).await),
            Question::BridgeProbe(edit) => Answer::ConfigChange(Box::pin(self.probe(&edit)).await),
            Question::TenantData(tenant) => {
                self.count_tenant(&tenant).await.map_or_else(Answer::Error, Answer::TenantData)
            }
            Question::TenantDeletion(tenant) => Answer::TenantData(self.deletion_progress(&tenant).await),
            Question::ConfigPeer(bytes) => {
                Answer::ConfigPeer(self.answer_peer(serde_json::from_slice(&bytes).ok()?).await)
            }
            _ => return None,
        })
    }
}

fn shown_version(unit: &str, Version { number, id, author, value, .. }: Version) -> QueryUnitVersion {
    QueryUnitVersion {
        number,
        at: id / 1000,
        author,
        value: value.map(|value| shown(unit, &value).to_string()).unwrap_or_default(),
    }
}

impl ConfigControl for StoredConfig {
    fn reply(self: Arc<Self>, question: Question, author: String) -> Boxed<'static, Option<Answer>> {
        let task = self.runtime.clone().spawn(brokerd_base::boxed(self.answer(question, author)));
        let aborted = |_| Some(Answer::Error("an internal error ended the request: see the log".into()));
        Box::pin(async move { task.await.unwrap_or_else(aborted) })
    }

    fn table(&self) -> &Identities {
        self.reloader.stored().table()
    }

    fn running(&self) -> Arc<Running> {
        self.reloader.stored().local()
    }

    fn is_being_deleted(&self, tenant: &str) -> bool {
        self.reloader.stored().is_being_deleted(tenant)
    }

    fn has_secrets(&self) -> bool {
        self.stores_secrets()
    }
}
