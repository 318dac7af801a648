//! Revokes logins on all nodes, after a logout or a change of the password or the role, and remembers that across a
//! restart.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::time::wall_millis;
use brokerd_config::Config;
use parking_lot::Mutex;
use proto::admin::LoginsEnded;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::gate::AccessControl;
use super::node::{Node, poll_nodes};

const FILE: &str = "logins.brokerd";
/// How often to look for nodes that have missed a revocation, and for changes to save.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often to repeat revocations, in case the node that made them could not reach all others.
const SYNC_INTERVAL: Duration = Duration::from_secs(60);
/// How long a logout waits for the other nodes, in milliseconds.
const TIMEOUT_MS: u32 = 2000;

/// The content of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct SavedLogins {
    /// When a login, or all logins of a name, were revoked.
    revoked: BTreeMap<String, u64>,
    /// The digests of `http.users_file` by name. They show who was changed while the node was down.
    users: BTreeMap<String, String>,
}

pub(super) struct Revocations {
    /// `None` without a cluster secret, because no token outlives the process then.
    path: Option<PathBuf>,
    /// Held during a write, so that writes stay in order.
    saved: tokio::sync::Mutex<SavedLogins>,
    /// The nodes that answered the last exchange.
    synced: Mutex<HashSet<String>>,
}

impl Revocations {
    /// Applies the saved revocations, and revokes the logins of users who have changed since. Blocks on the disk.
    pub(super) fn restore(config: &Config, gate: &AccessControl) -> Self {
        let path = config.cluster.secret.is_some().then(|| config.node.data_dir.join(FILE));
        let saved = path.as_deref().map(read).unwrap_or_default();
        let (now, users) = (wall_millis(), gate.dashboard_users.digests());
        gate.tokens.merge(&saved.revoked.clone().into_iter().collect(), now);
        for (name, _) in saved.users.iter().filter(|(name, digest)| users.get(*name) != Some(digest)) {
            gate.tokens.revoke(name, now);
        }
        Self { path, saved: saved.into(), synced: Mutex::default() }
    }
}

fn read(path: &Path) -> SavedLogins {
    match std::fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
        Ok(saved) => saved,
        Err(error) => {
            if error.kind() != io::ErrorKind::NotFound {
                let path = path.display();
                tracing::warn!(%error, %path, "cannot read the revoked logins: only other nodes still know them");
            }
            SavedLogins::default()
        }
    }
}

fn write(path: &Path, logins: &SavedLogins) -> io::Result<()> {
    let new = path.with_extension("new.brokerd");
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
    file.write_all(&serde_json::to_vec(logins)?)?;
    file.sync_all()?;
    std::fs::rename(&new, path)
}

/// Revokes these logins, or all logins of these names, on every node.
pub(super) async fn revoke(node: &Node, logins: &[(String, u64)]) {
    logins.iter().for_each(|(login, until)| node.gate.tokens.revoke(login, *until));
    // The revocation is in force even if the disk hangs.
    let _ = tokio::join!(sync(node), tokio::time::timeout(Duration::from_millis(TIMEOUT_MS.into()), save(node)));
}

fn known(node: &Node) -> HashMap<String, u64> {
    node.gate.tokens.merge(&HashMap::new(), wall_millis())
}

async fn save(node: &Node) {
    let Some(path) = node.revocations.path.clone() else { return };
    let mut saved = node.revocations.saved.lock().await;
    let current =
        SavedLogins { revoked: known(node).into_iter().collect(), users: node.gate.dashboard_users.digests() };
    if *saved == current {
        return;
    }
    let logins = current.clone();
    if let Ok(Err(error)) = brokerd_base::blocking(move || write(&path, &logins)).await {
        tracing::error!(%error, file = FILE, "cannot save the revoked logins: check the disk of node.data_dir");
    }
    *saved = current; // also after an error, which would otherwise be logged every second
}

/// Exchanges revocations with the other nodes.
async fn sync(node: &Node) {
    let (said, _) = poll_nodes(node, Question::LoginsEnded(LoginsEnded { until: known(node) }), TIMEOUT_MS).await;
    let mut synced = HashSet::new();
    for (peer, said) in said {
        if let Reply::LoginsEnded(theirs) = said {
            node.gate.tokens.merge(&theirs.until, wall_millis());
            synced.insert(peer);
        }
    }
    *node.revocations.synced.lock() = synced;
}

/// Exchanges revocations with each node that is new or has missed one, and periodically while there are any.
pub(super) async fn run_sync(node: Arc<Node>, stop: CancellationToken) {
    let mut last_sync = Instant::now();
    loop {
        let peers = node.asker.serving_peers();
        let is_missed = peers.iter().any(|peer| !node.revocations.synced.lock().contains(peer));
        if is_missed || last_sync.elapsed() >= SYNC_INTERVAL && !known(&node).is_empty() {
            sync(&node).await;
            last_sync = Instant::now();
        }
        save(&node).await;
        if tokio::time::timeout(POLL_INTERVAL, stop.cancelled()).await.is_ok() {
            return;
        }
    }
}
