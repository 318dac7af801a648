//! An operator has files in `node.data_dir` with names that a later release began to use. The node works beside them.

use std::fs;
use std::path::{Path, PathBuf};

use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

use super::lost_node::{FAILOVER_TIMEOUT, assert_queued, offline_session, publish, wait_for_replicas};

const FIRST_RELEASE_NAMES: [&str; 7] = ["generation", "hlc", "lock", "peers", "retained", "seeds", "store"];
/// Never add a name here: the names of new entries end with `.brokerd`.
const LATER_NAMES: &str = "alarms alarms.new audit calendar calendar.new copies history identities members members.new \
                     passwords replicas rules view view.damaged view.spare";
const CONTENT: &str = "the operator's notes\n";

/// `n1` has files, and `n2` has directories with a file.
fn operators_files(root: &Path) -> impl Iterator<Item = PathBuf> {
    LATER_NAMES
        .split(' ')
        .flat_map(move |name| [root.join("n1").join(name), root.join("n2").join(name).join("2026-01/notes")])
}

fn create_files() -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    for file in operators_files(root.path()) {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, CONTENT).unwrap();
    }
    root
}

fn assert_unharmed(root: &Path) {
    for file in operators_files(root) {
        assert_eq!(fs::read_to_string(&file).ok().as_deref(), Some(CONTENT), "{}", file.display());
    }
    for name in LATER_NAMES.split(' ') {
        assert_eq!(fs::read_dir(root.join("n2").join(name)).unwrap().count(), 1, "the node has written into `{name}`");
    }
    for entry in fs::read_dir(root.join("n1")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let is_released =
            LATER_NAMES.split(' ').chain(FIRST_RELEASE_NAMES).any(|known| known == name.trim_end_matches(".new"));
        assert!(is_released || name.contains(".brokerd"), "an operator may have a file named `{name}`");
    }
}

fn options(options: NodeOptions, root: &Path) -> NodeOptions {
    let data = root.join(&options.name).display().to_string();
    let options = options.set("node.data_dir", &data).set("http.listen", "127.0.0.1:0");
    options
        .set("auth.identities", "true")
        .set("listeners.tcp.default.allow_anonymous", "true")
        .set("authz.no_match", "allow")
}

#[tokio::test]
async fn users_and_rules_survive_beside_operators_files() {
    let (root, mut nodes) = (create_files(), vec![]);
    for name in ["n1", "n2"] {
        let mut node = Node::start(options(NodeOptions::single(name), root.path())).await;
        node.ctl()
            .run(&["rules", "add", "copy", "--sql", "SELECT * FROM \"in\"", "--action", "republish:out"])
            .await
            .ok();
        node.ctl().run(&["users", "add", "pump"]).await.ok();
        node.terminate().await;
        nodes.push(node);
    }
    assert_unharmed(root.path());
    // The first node must also find its data when the usual names are free again.
    LATER_NAMES.split(' ').for_each(|name| fs::remove_file(root.path().join("n1").join(name)).unwrap());
    for mut node in nodes {
        node.restart().await;
        node.ctl().run(&["rules", "show", "copy"]).await.ok();
        node.ctl().run(&["users", "show", "pump"]).await.ok();
    }
}

#[tokio::test]
async fn sessions_fail_over_beside_operators_files() {
    let root = create_files();
    let mut cluster =
        Cluster::start_with(2, |node| options(node, root.path()).set("persistence.backend", "disk")).await;
    wait_for_replicas(&cluster, "1").await;
    offline_session(&cluster, "offline").await;
    publish(&mut Raw::connect(cluster.nodes[0].mqtt(), &Connect::v5("pump")).await.timeout(FAILOVER_TIMEOUT), 0..10)
        .await;
    cluster.nodes[1].kill9();
    assert_queued(&cluster, 0, "offline", 10).await;
    assert_unharmed(root.path());
}
