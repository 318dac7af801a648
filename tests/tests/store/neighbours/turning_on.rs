//! Mountpoints and separate client ids are turned on for a running fleet.

use tests::cluster::Cluster;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::stores::{Backend, StoreServer};
use tests::wait::{MAX_WAIT, eventually};

use super::{add_sleeper, connect, resume, with_tenants};

const MOUNTPOINT: &str = "listeners.tcp.default.mountpoint";
const SEPARATE_IDS: &str = "tenants.separate_client_ids";
const MOUNTPOINT_CHOICES: [&str; 2] =
    ["`listeners.tcp.default.mountpoint = \"tenants/${tenant}/\"`", "`listeners.tcp.default.mountpoint = \"\"`"];
const ID_CHOICES: [&str; 2] = ["`tenants.separate_client_ids = true`", "`tenants.separate_client_ids = false`"];

/// The default listener has the tenant `acme`, and no other key about tenants.
fn with_acme(options: NodeOptions) -> NodeOptions {
    options.set("listeners.tcp.default.tenant", "acme").set("mqtt.exclusive_subscription", "true")
}

/// The defaults of 0.5.0.
fn unisolated(options: NodeOptions) -> NodeOptions {
    options.set(MOUNTPOINT, "").set(SEPARATE_IDS, "false")
}

async fn restart_with(node: &mut Node, options: NodeOptions) {
    node.terminate().await;
    *node.options_mut() = options;
    node.restart().await;
}

/// Returns what the node has logged.
async fn refused_start(node: &mut Node, options: NodeOptions) -> String {
    let logged = node.log().len();
    *node.options_mut() = options;
    node.respawn();
    assert!(!node.wait_for_exit().await.success());
    node.log()[logged..].to_owned()
}

fn names_all(text: &str, choices: [&str; 2]) -> bool {
    // A log in JSON escapes the quotes.
    choices.iter().all(|choice| text.replace("\\\"", "\"").contains(choice))
}

async fn wait_for_sessions(node: &Node, what: &str, condition: impl Fn(&[&str]) -> bool) {
    eventually(2 * MAX_WAIT, what, async || {
        let output = node.ctl().run(&["sessions", "list"]).await;
        let rows = output.json.as_array().into_iter().flatten();
        let ids: Vec<&str> = rows.filter_map(|row| row["clientid"].as_str()).collect();
        if condition(&ids) { Ok(()) } else { Err(output.stdout.clone()) }
    })
    .await;
}

async fn separate_client_ids(nodes: &mut [Node]) {
    add_sleeper(&nodes[0], "acme-valve", "orders").await;
    add_sleeper(&nodes[0], "acme-idle", "nothing").await;
    connect(&nodes[0], "acme-office").await.publish("orders", b"close", 1).await;
    for node in nodes.iter_mut() {
        node.terminate().await;
        *node.options_mut() = node.options_mut().clone().set("tenants.separate_client_ids", "true");
        node.restart().await;
    }
    let node = nodes.last().unwrap();
    wait_for_sessions(node, "only the queue is left", |ids| matches!(ids, [id] if id.starts_with("$superseded/")))
        .await;
    let (mut valve, _) = resume(node, "acme-valve").await;
    valve.subscribe("orders", 1).await;
    assert_eq!(valve.receive().await.text(), "close");
    wait_for_sessions(node, "only the new session is left", |ids| ids == ["@acme:acme-valve"]).await;
}

#[tokio::test]
async fn old_queue_goes_to_the_session_with_the_separate_id() {
    let options = |node| with_tenants(node).set("persistence.backend", "disk").set(SEPARATE_IDS, "false");
    let mut single = [Node::start(options(NodeOptions::single("n1"))).await];
    let mut cluster = Cluster::start_with(2, |node| options(node).set("persistence.replicas", "0")).await;
    tokio::join!(separate_client_ids(&mut single), separate_client_ids(&mut cluster.nodes));
}

#[tokio::test]
async fn doctor_reports_sessions_from_before_the_tenants() {
    let mut node = Node::start(NodeOptions::single("n1").set("persistence.backend", "disk")).await;
    add_sleeper(&node, "acme-valve", "orders").await;
    node.terminate().await;
    *node.options_mut() = with_tenants(node.options_mut().clone());
    node.restart().await;
    assert!(node.ctl().run(&["doctor"]).await.stdout.contains("1 offline sessions have no tenant"));
    node.ctl().run(&["sessions", "delete", "acme-valve"]).await.ok();
    assert!(!node.ctl().run(&["doctor"]).await.stdout.contains("have no tenant"));
}

#[tokio::test]
async fn own_queue_applies_in_every_tenant() {
    let options = with_tenants(NodeOptions::single("n1")).set("tenants.separate_client_ids", "true");
    let options = options.set("queue", "[{ clientid = 'acme-ingest' }]").set("persistence.queue_depth", "10");
    let node = Node::start(options).await;
    add_sleeper(&node, "acme-ingest", "readings").await;
    connect(&node, "acme-sensor").await.publish_numbers("readings", 0..50).await;
    assert_eq!(resume(&node, "acme-ingest").await.0.receive().await.text(), "0");
}

#[tokio::test]
async fn reload_and_doctor_name_the_settings_that_a_mountpoint_bypasses() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |mountpoint: &str| {
        let text = format!(
            "listeners.tcp.default = {{ tenant = 'acme', mountpoint = '{mountpoint}' }}\n\
             history.air.topic = ['sensors/#']\nhistory.all.topic = ['#']\n\
             rules.check = {{ sql = 'SELECT * FROM \"sensors/#\" WHERE NOT is_json(payload)', actions = [{{ function = 'reject' }}] }}\n"
        );
        std::fs::write(&file, text).unwrap();
    };
    write("");
    let node = Node::start(NodeOptions { config_file: Some(file.path().into()), ..NodeOptions::single("n1") }).await;
    assert!(!node.ctl().run(&["doctor"]).await.stdout.contains("tenant_settings"));
    write("tenants/${tenant}/");
    let reload = node.ctl().run(&["conf", "reload"]).await;
    for output in [reload.stdout + &reload.stderr, node.ctl().run(&["doctor"]).await.stdout] {
        assert!(output.contains("the rule check") && output.contains("the history air"), "{output}");
        assert!(!output.contains("the history all"), "{output}");
    }
}

async fn old_session_makes_the_operator_choose(backend: Backend) {
    let server = StoreServer::start(backend);
    let defaults = with_acme(server.options(NodeOptions::single("n1")));
    let mut node = Node::start(unisolated(defaults.clone())).await;
    add_sleeper(&node, "valve", "orders").await;
    connect(&node, "office").await.publish("orders", b"close", 1).await;
    node.terminate().await;
    let said = refused_start(&mut node, defaults.clone()).await;
    assert!(names_all(&said, MOUNTPOINT_CHOICES) && names_all(&said, ID_CHOICES), "{said}");
    let said = refused_start(&mut node, defaults.clone().set(MOUNTPOINT, "")).await;
    assert!(names_all(&said, ID_CHOICES) && !said.contains(MOUNTPOINT), "{said}");
    *node.options_mut() = unisolated(defaults);
    node.restart().await;
    assert_eq!(resume(&node, "valve").await.0.receive().await.text(), "close");
}

#[tokio::test]
async fn old_session_on_disk_makes_the_operator_choose() {
    old_session_makes_the_operator_choose(Backend::Disk).await;
}

#[tokio::test]
async fn old_session_in_redis_makes_the_operator_choose() {
    old_session_makes_the_operator_choose(Backend::Redis).await;
}

#[tokio::test]
async fn old_session_in_postgres_makes_the_operator_choose() {
    old_session_makes_the_operator_choose(Backend::Postgres).await;
}

#[tokio::test]
async fn old_message_makes_the_operator_choose() {
    for topic in ["status", "$delayed/3600/later"] {
        let defaults =
            with_acme(NodeOptions::single("n1")).set("persistence.backend", "disk").set("auth.identities", "true");
        let mut node = Node::start(unisolated(defaults.clone())).await;
        let rules = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&rules, "allow all all #\n").unwrap();
        node.ctl().run(&["groups", "set", "all", rules.path().to_str().unwrap(), "--tenant", "acme"]).await.ok();
        let added = node.ctl().run(&["users", "add", "ann", "--tenant", "acme", "--group", "all"]).await.ok();
        let login = Connect::v5("pump").login("ann", added["secret"].as_str().unwrap());
        Raw::connect(node.mqtt(), &login).await.publish_retained(topic, b"x", 1).await;
        node.terminate().await;
        let said = refused_start(&mut node, defaults).await;
        assert!(names_all(&said, MOUNTPOINT_CHOICES) && said.contains(SEPARATE_IDS), "{topic}: {said}");
    }
}

#[tokio::test]
async fn data_of_isolated_tenants_needs_no_choice() {
    let options = with_acme(NodeOptions::single("n1")).set("persistence.backend", "disk");
    let options = options.set("rules.copy.sql", "SELECT * FROM \"tenants/+/status\"");
    let action = "[{ function = 'republish', args = { topic = 'last', retain = true } }]";
    let mut node = Node::start(options.set("rules.copy.actions", action)).await;
    add_sleeper(&node, "valve", "status").await;
    let mut pump = connect(&node, "pump").await;
    pump.publish_retained("status", b"on", 1).await;
    pump.publish("$delayed/3600/later", b"x", 1).await;
    node.terminate().await;
    node.restart().await;
    assert!(node.ctl().run(&["retainer", "topics"]).await.stdout.contains("\"last\""));
    let of_tenant = node.ctl().run(&["tenants", "delete", "acme", "--dry-run"]).await.ok();
    assert_eq!(of_tenant["retained"], 2, "the output of the rule counts for the tenant");
    assert_eq!(resume(&node, "valve").await.0.receive().await.text(), "on");
}

#[tokio::test]
async fn old_sessions_lock_nobody_out_and_take_no_jobs() {
    for are_ids_separate in ["true", "false"] {
        let defaults = with_acme(NodeOptions::single("n1")).set("persistence.backend", "disk");
        let defaults = defaults.set("listeners.tcp.staff.bind", "127.0.0.1:0");
        let mut node = Node::start(unisolated(defaults.clone())).await;
        add_sleeper(&node, "owner", "$exclusive/tenants/acme/jobs").await;
        add_sleeper(&node, "member", "$share/pool/work").await;
        let mut squatter = Raw::connect(node.listener("tcp:staff"), &Connect::v5("@acme:new").persistent()).await;
        squatter.subscribe("#", 1).await;
        restart_with(&mut node, defaults.set(MOUNTPOINT, "tenants/${tenant}/").set(SEPARATE_IDS, are_ids_separate))
            .await;

        let (mut new, is_resumed) = resume(&node, "new").await;
        assert_eq!((is_resumed, new.subscribe("$exclusive/jobs", 1).await), (false, 1));
        connect(&node, "office").await.publish("jobs", b"job", 1).await;
        assert_eq!(new.receive().await.text(), "job");
        let sessions = node.ctl().run(&["sessions", "list"]).await.stdout;
        assert!(!sessions.contains("owner") && !sessions.contains("member"), "{sessions}");
    }
}

#[tokio::test]
async fn reload_asks_for_a_choice_and_ends_the_old_sessions() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("{MOUNTPOINT} = ''")).unwrap();
    let options = with_acme(NodeOptions::single("n1")).set("persistence.backend", "disk");
    let node = Node::start(NodeOptions { config_file: Some(file.path().into()), ..options }).await;
    add_sleeper(&node, "spy", "#").await;
    connect(&node, "office").await.publish("old", b"x", 1).await;
    std::fs::write(&file, "").unwrap();
    let refused = node.ctl().run(&["conf", "reload"]).await;
    assert!(refused.code != 0 && names_all(&(refused.stdout + &refused.stderr), MOUNTPOINT_CHOICES));

    std::fs::write(&file, format!("{MOUNTPOINT} = 'tenants/${{tenant}}/'")).unwrap();
    node.ctl().run(&["conf", "reload"]).await.ok();
    wait_for_sessions(&node, "only the queue is left", |ids| matches!(ids, [id] if id.starts_with("$superseded/")))
        .await;
    let (mut spy, _) = resume(&node, "spy").await;
    spy.subscribe("#", 1).await;
    wait_for_sessions(&node, "only the new session is left", |ids| ids == ["@acme:spy"]).await;
    spy.expect_silence().await;
}

#[tokio::test]
async fn node_does_not_join_a_cluster_whose_tenants_it_would_change() {
    let first = Node::start(unisolated(with_acme(NodeOptions::clustered("n1", &[])))).await;
    let defaults = with_acme(NodeOptions::clustered("n2", &[first.cluster()]));
    let mut second = Node::start(unisolated(defaults.clone())).await;
    second.terminate().await;
    let said = refused_start(&mut second, defaults).await;
    assert!(said.contains("n1") && names_all(&said, MOUNTPOINT_CHOICES) && names_all(&said, ID_CHOICES), "{said}");
}

#[tokio::test]
async fn old_archive_makes_the_operator_choose() {
    let defaults = with_acme(NodeOptions::single("n1")).set("persistence.backend", "disk");
    let (old, new) = tokio::join!(Node::start(unisolated(defaults.clone())), Node::start(defaults));
    add_sleeper(&old, "valve", "orders").await;
    let directory = tempfile::tempdir().unwrap();
    let archive = directory.path().join("backup").display().to_string();
    old.ctl().run(&["data", "export", &archive]).await.ok();
    let refused = new.ctl().run(&["data", "import", &archive]).await;
    assert!(refused.code != 0 && names_all(&refused.stderr, MOUNTPOINT_CHOICES), "{refused:?}");
}
