//! Lists, exports and deletes the stores that this node has set aside, and raises their alarm.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::alarms::{AlarmCause, Board, Description};
use brokerd_base::blocking_future;
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{QueryStore, QueryStoreChunk, QueryStoreExport, QueryStores};
use store::archive::{ArchiveError, ExportChunk, export_replica};
use store::{ReplicaStore, SetAsideStore};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::answer::ThisNode;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The store of an abandoned export is closed after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_ANSWER_BYTES: usize = 512 << 10;
/// A file of the operator can make a node change from the first directory to the second.
const DIRECTORIES: [&str; 2] = ["replicas", "replicas.brokerd"];

/// All methods may block.
pub(super) struct SetAsideStores {
    node: String,
    data_dir: PathBuf,
    alarms: Arc<Board>,
    /// Also held during a deletion, and while the alarm is updated.
    exported: Mutex<Option<OpenStore>>,
}

struct OpenStore {
    id: String,
    data: Box<dyn ReplicaStore>,
    /// The last chunk, with its cursor. A large message makes it longer than an answer.
    chunk: Option<(Vec<u8>, ExportChunk)>,
    used_at: Instant,
}

impl ThisNode {
    /// Lets a node answer `brokerctl stores`. The future keeps the alarm current until it is dropped.
    pub fn watch_set_aside(&self, data_dir: &Path, alarms: Arc<Board>) -> impl Future<Output = ()> + use<> {
        let stores =
            SetAsideStores { node: self.name().into(), data_dir: data_dir.into(), alarms, exported: Mutex::default() };
        let stores = self.set_aside.get_or_init(|| Arc::new(stores)).clone();
        async move {
            loop {
                let stores = stores.clone();
                // A panic was reported where it happened.
                let _ = blocking_future(Box::pin(async move { stores.check().await })).await;
                sleep(CHECK_INTERVAL).await;
            }
        }
    }
}

pub(super) async fn answer(this: &ThisNode, question: Question) -> Result<Answer, String> {
    let stores = this.set_aside.get().ok_or("the node is still starting")?.clone();
    let answer = async move {
        match question {
            Question::StoreExport(asked) => return stores.export(&asked).await.map(Answer::StoreExport),
            Question::StoreDelete(id) => stores.delete(&id).await?,
            _ => {}
        }
        Ok(Answer::Stores(stores.check().await))
    };
    blocking_future(Box::pin(answer)).await.map_err(|error| error.to_string())?
}

pub async fn count_set_aside(data_dir: PathBuf) -> usize {
    brokerd_base::blocking(move || list(&data_dir).count()).await.unwrap_or(0)
}

fn list(data_dir: &Path) -> impl Iterator<Item = SetAsideStore> {
    DIRECTORIES.iter().flat_map(|name| SetAsideStore::list(&data_dir.join(name)))
}

impl SetAsideStores {
    fn find(&self, id: &str) -> Result<SetAsideStore, String> {
        list(&self.data_dir)
            .find(|store| store.id == id)
            .ok_or_else(|| format!("no store {id:?} is set aside on this node"))
    }

    /// Lists the stores, and updates the alarm.
    async fn check(&self) -> QueryStores {
        let mut exported = self.exported.lock().await;
        exported.take_if(|open| open.used_at.elapsed() >= IDLE_TIMEOUT);
        let mut stores = QueryStores { rows: list(&self.data_dir).map(to_row).collect() };
        stores.rows.sort_by_key(|row| row.since);
        self.alarms.report("set_aside", alarm(&self.node, &stores.rows).into_iter().collect(), Instant::now());
        stores
    }

    async fn export(&self, asked: &QueryStoreExport) -> Result<QueryStoreChunk, String> {
        let mut exported = self.exported.lock().await;
        let mut open = match exported.take().filter(|open| open.id == asked.id) {
            Some(open) => open,
            None => {
                let data = self.find(&asked.id)?.open().map_err(|error| error.to_string())?;
                OpenStore { id: asked.id.clone(), data, chunk: None, used_at: Instant::now() }
            }
        };
        let answer = open.read(&self.node, asked).await.map_err(|error| error.to_string())?;
        *exported = answer.next.is_some().then_some(open);
        Ok(answer)
    }

    async fn delete(&self, id: &str) -> Result<(), String> {
        let mut exported = self.exported.lock().await;
        exported.take_if(|open| open.id == id);
        self.find(id)?.delete().map_err(|error| error.to_string())?;
        tracing::info!(id, "deleted a store that was set aside");
        Ok(())
    }
}

impl OpenStore {
    async fn read(&mut self, node: &str, asked: &QueryStoreExport) -> Result<QueryStoreChunk, ArchiveError> {
        self.used_at = Instant::now();
        let chunk = match self.chunk.take() {
            Some((cursor, chunk)) if cursor == asked.cursor => chunk,
            _ => export_replica(&*self.data, node, &asked.cursor).await?,
        };
        let rest =
            usize::try_from(asked.offset).ok().and_then(|at| chunk.bytes.get(at..)).ok_or(ArchiveError::Cursor)?;
        let mut answer = QueryStoreChunk {
            archive: rest[..rest.len().min(MAX_ANSWER_BYTES)].to_vec(),
            ..QueryStoreChunk::default()
        };
        let mut next = asked.clone();
        if rest.len() > MAX_ANSWER_BYTES {
            next.offset += MAX_ANSWER_BYTES as u64;
            answer.next = Some(next);
            self.chunk = Some((asked.cursor.clone(), chunk));
        } else if let Some(cursor) = chunk.next {
            next.cursor = cursor;
            next.offset = 0;
            answer.next = Some(next);
        }
        Ok(answer)
    }
}

fn to_row(store: SetAsideStore) -> QueryStore {
    QueryStore { bytes: store.bytes(), since: store.since, reason: store.reason, id: store.id }
}

fn alarm(node: &str, stores: &[QueryStore]) -> Option<AlarmCause> {
    if stores.is_empty() {
        return None;
    }
    let bytes: u64 = stores.iter().map(|store| store.bytes).sum();
    let what = Description::new(
        format!(
            "this node has set {} MiB aside, which may have the last copy of some messages",
            bytes.div_ceil(1 << 20)
        ),
        "Save each store with `brokerctl stores export ID FILE`, and restore it as the help of that command says. \
         Then free its space with `brokerctl stores delete ID --yes`.",
    );
    let what = what.field("stores", stores.len()).field("bytes", bytes);
    Some(AlarmCause::warning("store_set_aside", node, what, "brokerctl stores list"))
}
