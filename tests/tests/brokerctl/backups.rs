//! `brokerctl data export` while sessions move between nodes, and the users in an archive.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::{Value, json};
use tests::binaries;
use tests::cluster::{Cluster, wait_for_states};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};
use tokio::process::Command;

const WITH_USERS: [(&str, &str); 2] = [("auth.identities", "true"), ("listeners.tcp.default.allow_anonymous", "false")];

fn options(name: &str, settings: &[(&str, &str)]) -> NodeOptions {
    let options = NodeOptions::single(name).set("persistence.backend", "disk");
    settings.iter().fold(options, |options, (key, value)| options.set(key, value))
}

async fn export(node: &Node, directory: &Path, name: &str) -> PathBuf {
    let path = directory.join(name);
    node.ctl().run(&["data", "export", path.to_str().unwrap()]).await.ok();
    path
}

async fn run(node: &Node, words: &[&str]) -> Value {
    node.ctl().run(words).await.ok()
}

async fn login(node: &Node, id: &str, secret: &str) -> u8 {
    let connect = Connect::v5(id).persistent().login(id, secret);
    Raw::try_connect(node.mqtt(), &connect).await.1.code
}

#[tokio::test]
async fn import_restores_users_permissions_and_bans() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let (acl, all) = (file("acl", "allow all all t/#\n"), file("all", "deny all all secret/#\n"));
    let old = Node::start(options("old", &WITH_USERS)).await;
    run(&old, &["groups", "set", "sensors", &acl]).await;
    let mut secrets = Vec::new();
    for name in ["pump", "thief", "gone"] {
        let added = old.ctl().table(&["users", "add", name, "--group", "sensors"]).await;
        secrets.push(added.stdout.split_whitespace().next().unwrap().to_owned());
    }
    let [pump, thief, gone] = &secrets[..] else { panic!("three secrets") };
    run(&old, &["users", "delete", "gone"]).await;
    run(&old, &["banned", "add", "user", "thief"]).await;
    run(&old, &["authz", "rules", "all", &all]).await;
    run(&old, &["authz", "rules", "client", "pump", &acl]).await;
    old.ctl().table(&["admins", "add", "night", "--role", "operator"]).await;
    assert_eq!(login(&old, "pump", pump).await, 0);
    // The CONNACK does not wait until the first use of a secret is written.
    eventually(MAX_WAIT, "the first use of the secret", async || {
        let users = run(&old, &["users", "list"]).await;
        if users[0]["credentials"][0]["first_used"].is_u64() { Ok(()) } else { Err(users.to_string()) }
    })
    .await;
    let lists: [&[&str]; 5] = [
        &["users", "list"],
        &["groups", "list"],
        &["banned", "list"],
        &["admins", "list"],
        &["authz", "rules", "list"],
    ];
    let mut before = Vec::new();
    for list in lists {
        before.push(run(&old, list).await);
    }
    let archive = export(&old, directory.path(), "archive").await;
    assert_eq!(std::fs::metadata(&archive).unwrap().permissions().mode() & 0o777, 0o600);

    let import = ["data", "import", archive.to_str().unwrap()];
    let without = Node::start(options("without", &[])).await;
    let answer = without.ctl().run(&import).await;
    assert!(answer.code == 1 && answer.stderr.contains("auth.identities = true"), "{answer:?}");
    assert_eq!(run(&without, &["sessions", "list"]).await, json!([]));

    let mut new = Node::start(options("new", &WITH_USERS)).await;
    assert_eq!(run(&new, &import).await["sessions"], 1);
    for is_restarted in [false, true] {
        for (list, before) in lists.iter().zip(&before) {
            assert_eq!(run(&new, list).await, *before, "{list:?}, restarted: {is_restarted}");
        }
        assert_eq!(login(&new, "pump", pump).await, 0);
        assert_ne!(login(&new, "thief", thief).await, 0);
        assert_ne!(login(&new, "gone", gone).await, 0);
        new.restart().await;
    }
    let answer = new.ctl().run(&import).await;
    assert!(answer.code == 1 && answer.stderr.contains("is not empty"), "{answer:?}");
}

/// `tests/released/8586279/archive` has version 1. Two messages wait for `away`, and one message is retained.
#[tokio::test]
async fn archives_of_earlier_releases_open() {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("released/8586279/archive");
    let node = Node::start(options("new", &[])).await;
    let imported = run(&node, &["data", "import", archive.to_str().unwrap()]).await;
    let expected = json!({"sessions": 1, "messages": 2, "retained": 1, "delayed": 0, "identities": 0, "skipped": 0});
    assert_eq!(imported, expected);
    let (mut client, connack) = Raw::connect_with_ack(node.mqtt(), &Connect::v5("away").persistent()).await;
    assert!(connack.session_present);
    assert_eq!(client.receive().await.text(), "one");
    assert_eq!(client.receive().await.text(), "two");
}

#[tokio::test]
async fn memory_backend_exports_users() {
    let directory = tempfile::tempdir().unwrap();
    let in_memory = |name| options(name, &WITH_USERS).set("persistence.backend", "memory");
    let old = Node::start(in_memory("old")).await;
    run(&old, &["users", "add", "pump"]).await;
    let archive = export(&old, directory.path(), "archive").await;
    let new = Node::start(in_memory("new")).await;
    assert_eq!(run(&new, &["data", "import", archive.to_str().unwrap()]).await["sessions"], 0);
    assert_eq!(run(&new, &["users", "list"]).await, run(&old, &["users", "list"]).await);
}

#[tokio::test]
async fn each_export_during_a_drain_has_all_sessions() {
    const SESSIONS: usize = 100;
    let cluster = Cluster::start_with(3, |options| {
        options.set("persistence.backend", "disk").set("node.drain_wait", "0s").set("node.drain_rate", "10")
    })
    .await;
    let [first, _, drained] = &cluster.nodes[..] else { panic!("three nodes") };
    for number in 0..SESSIONS {
        let client = Raw::connect(drained.mqtt(), &Connect::v5(&format!("c{number}")).persistent()).await;
        client.disconnect().await;
    }
    run(first, &["node", "drain", "--node", drained.name(), "--no-wait"]).await;
    let directory = tempfile::tempdir().unwrap();
    let mut archives = Vec::new();
    let handed_over = async || run(first, &["node", "status", "--node", drained.name()]).await;
    while archives.len() < 5 && handed_over().await["state"] != "drained" {
        archives.push(export(first, directory.path(), &archives.len().to_string()).await);
    }
    assert!(archives.len() > 1, "the drain was over at once");
    for archive in archives {
        let new = Node::start(options("new", &[])).await;
        let imported = run(&new, &["data", "import", archive.to_str().unwrap()]).await;
        assert_eq!(imported["sessions"], SESSIONS, "{}", archive.display());
    }
}

/// With replicas, the data of a lost node would fail over.
async fn without_replicas(nodes: usize) -> Cluster {
    Cluster::start_with(nodes, |it| it.set("persistence.backend", "disk").set("persistence.replicas", "0")).await
}

#[tokio::test]
async fn export_works_after_force_leave() {
    let mut cluster = without_replicas(2).await;
    cluster.nodes[1].kill9();
    let first = &cluster.nodes[0];
    wait_for_states(first, &[("n2", "down")]).await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("archive").display().to_string();
    let refused = first.ctl().run(&["data", "export", &path]).await;
    assert!(refused.code == 3 && refused.stderr.contains("force-leave n2"), "{refused:?}");
    run(first, &["cluster", "force-leave", "n2"]).await;
    wait_for_states(first, &[("n2", "gone")]).await;
    run(first, &["data", "export", &path]).await;
}

#[tokio::test]
async fn stopped_node_with_data_blocks_export() {
    let mut cluster = without_replicas(3).await;
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    Raw::connect(cluster.nodes[2].mqtt(), &Connect::v5("pump").persistent()).await.disconnect().await;
    run(&cluster.nodes[2], &["node", "drain"]).await;
    cluster.nodes[2].terminate().await;
    wait_for_states(&cluster.nodes[0], &[("n3", "down")]).await;
    let made = cluster.nodes[0].ctl().run(&["data", "export", &path("first")]).await;
    assert!(made.code == 0 && made.stderr.contains("left out n3, which was stopped without"), "{made:?}");
    assert!(std::fs::read(path("first")).unwrap().windows(4).any(|bytes| bytes == b"pump"));

    Raw::connect(cluster.nodes[1].mqtt(), &Connect::v5("timer")).await.publish("$delayed/3600/t", b"x", 1).await;
    run(&cluster.nodes[0], &["node", "drain"]).await; // no node takes the data of n2
    cluster.nodes[1].terminate().await;
    wait_for_states(&cluster.nodes[0], &[("n2", "down")]).await;
    let refused = cluster.nodes[0].ctl().run(&["data", "export", &path("second")]).await;
    assert!(refused.code == 3 && refused.stderr.contains("force-leave n2"), "{refused:?}");
}

fn export_command(node: &Node, to: &str, output: Stdio) -> Command {
    let mut command = Command::new(binaries::brokerctl());
    command.args(["--endpoint", &format!("unix:{}", node.admin_socket().display()), "data", "export", to]);
    command.stdin(Stdio::null()).stdout(output).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

#[tokio::test]
async fn archive_goes_through_pipes() {
    let old = Node::start(options("old", &[])).await;
    Raw::connect(old.mqtt(), &Connect::v5("pump").persistent()).await.disconnect().await;
    let written = export_command(&old, "-", Stdio::piped()).output().await.unwrap();
    assert!(written.status.success(), "{written:?}");
    let new = Node::start(options("new", &[])).await;
    let mut import = Command::new(binaries::brokerctl());
    import.args(["--endpoint", &format!("unix:{}", new.admin_socket().display()), "data", "import", "-"]);
    let mut import = import.stdin(Stdio::piped()).spawn().unwrap();
    tokio::io::AsyncWriteExt::write_all(&mut import.stdin.take().unwrap(), &written.stdout).await.unwrap();
    assert!(import.wait().await.unwrap().success());
    assert_eq!(run(&new, &["sessions", "list"]).await.as_array().unwrap().len(), 1);

    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    for output in [Stdio::from(writer), Stdio::from(full)] {
        let failed = export_command(&old, "-", output).spawn().unwrap().wait_with_output().await.unwrap();
        assert_eq!(failed.status.code(), Some(1), "{failed:?}");
        assert!(String::from_utf8_lossy(&failed.stderr).contains("cannot write"), "{failed:?}");
    }
}

#[tokio::test]
async fn only_one_parallel_export_to_a_file_succeeds() {
    let node = Node::start(options("n1", &[])).await;
    let mut client = Raw::connect(node.mqtt(), &Connect::v5("pump").persistent()).await;
    client.subscribe("t", 1).await;
    client.disconnect().await;
    let mut publisher = Raw::connect(node.mqtt(), &Connect::v5("publisher")).await;
    for _ in 0..30 {
        publisher.publish("t", &vec![b'x'; 200_000], 1).await;
    }
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("archive").display().to_string();
    let both =
        [export_command(&node, &path, Stdio::null()).output(), export_command(&node, &path, Stdio::null()).output()];
    let [one, two] = both;
    let (one, two) = tokio::join!(one, two);
    let mut codes = [one.unwrap().status.code(), two.unwrap().status.code()];
    codes.sort_unstable();
    assert_eq!(codes, [Some(0), Some(1)]);
    let files = || std::fs::read_dir(directory.path()).unwrap().count();
    assert_eq!(files(), 1);

    node.pause(); // the node stops answering, so the export waits
    let waiting =
        export_command(&node, &directory.path().join("other").display().to_string(), Stdio::null()).spawn().unwrap();
    let pid = rustix::process::Pid::from_raw(waiting.id().unwrap().cast_signed()).unwrap();
    eventually(
        MAX_WAIT,
        "the export has begun",
        async || if files() == 2 { Ok(()) } else { Err("no file".to_owned()) },
    )
    .await;
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    let ended = waiting.wait_with_output().await.unwrap();
    node.resume();
    assert_eq!((ended.status.code(), files()), (Some(1), 1));
}
