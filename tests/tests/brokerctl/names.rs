//! A name that does not exist is an error with exit code 4, and a change says what it has changed.

use tests::cluster::Cluster;
use tests::ctl::CtlOutput;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

async fn run_as_table(node: &Node, line: &str) -> CtlOutput {
    node.ctl().table(&line.split(' ').collect::<Vec<_>>()).await
}

fn with_users(options: NodeOptions) -> NodeOptions {
    options
        .set("auth.identities", "true")
        .set("listeners.tcp.default.allow_anonymous", "true")
        .set("authz.no_match", "allow")
}

/// `nosuch` is the unknown name. `DIR` contains the files `names`, `users.csv`, `root.csv` and `rules`.
const COMMANDS: &str = "\
admins delete nosuch
admins passwd nosuch a-long-password
authz cache-clean node nosuch
authz rules client nosuch /dev/null
authz rules list --tenant nosuch
authz rules user nosuch /dev/null
banned add user ann --tenant nosuch
banned delete client nosuch
bridges rejected nosuch
bridges rejected nosuch retry --all
bridges skip nosuch
bridges test nosuch
clients disconnect nosuch
clients kick nosuch
clients list --node nosuch
clients show nosuch
cluster force-leave nosuch
conf get nosuch
conf show nosuch
data export DIR/archive --node nosuch
doctor --node nosuch
exclusive delete nosuch
groups delete nosuch
groups list --tenant nosuch
groups show nosuch
listeners stop tcp:nosuch
log set-level info --node nosuch
node drain --node nosuch
node drain --to nosuch
node log-level debug --module nosuch
node log-level off --client nosuch
node status --node nosuch
rebalance plan --nodes n1,nosuch
retainer clean nosuch
routes show nosuch
sessions delete nosuch
sessions show nosuch
status --node nosuch
subscriptions add nosuch t
subscriptions del nosuch t
subscriptions del pump nosuch
subscriptions show nosuch
tls reload --node nosuch
top --node nosuch
trace delete nosuch
trace show nosuch
trace stop nosuch
users add --names DIR/names --group nosuch
users add bob --group nosuch
users delete nosuch
users disable nosuch
users edit ann --group nosuch
users edit nosuch --no-group
users enable nosuch
users import DIR/users.csv --group nosuch
users import DIR/root.csv --superusers nosuch
users limit nosuch
users list --group nosuch
users list --tenant nosuch
users revoke ann nosuch
users revoke ann --tokens-before now --tenant nosuch
users revoke nosuch --all
users revoke nosuch --tokens-before now
users rollback nosuch
users rotate --group nosuch --secrets DIR/secrets
users rotate --group sensors --tenant nosuch --secrets DIR/secrets
users rotate nosuch
users rules nosuch DIR/rules
users show nosuch";

#[tokio::test]
async fn unknown_names_give_exit_code_4() {
    let cluster = Cluster::start_with(2, with_users).await;
    let (node, directory) = (&cluster.nodes[0], tempfile::tempdir().unwrap());
    let path = directory.path().display().to_string();
    std::fs::write(format!("{path}/names"), "bob\ncid\n").unwrap();
    std::fs::write(format!("{path}/users.csv"), "user_id,password\nbob,a-long-password\n").unwrap();
    std::fs::write(format!("{path}/root.csv"), "user_id,password,is_superuser\nroot,a-long-password,true\n").unwrap();
    std::fs::write(format!("{path}/rules"), "allow all all #\n").unwrap();
    let known =
        ["users revoke ann --tokens-before now", "node log-level debug --client c", "node log-level off --client c"];
    for line in ["groups set sensors", "users add ann"].into_iter().chain(known) {
        let done = run_as_table(node, line).await;
        assert_eq!(done.code, 0, "{done:?}");
    }
    let _pump = Raw::connect(node.mqtt(), &Connect::v5("pump")).await;
    let mut wrong = Vec::new();
    for line in COMMANDS.lines() {
        let CtlOutput { code, stdout, stderr, .. } = run_as_table(node, &line.replace("DIR", &path)).await;
        if code != 4 || !stderr.contains("nosuch") || stderr.contains("did you mean") {
            wrong.push(format!("{line}: {code}: {stdout}{stderr}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(!directory.path().join("secrets").exists(), "the file would block the corrected command");
}

#[tokio::test]
async fn mistyped_group_gets_a_suggestion() {
    let node = Node::start(with_users(NodeOptions::single("n1")).set("listeners.tcp.default.tenant", "acme")).await;
    assert_eq!(run_as_table(&node, "groups set sensors").await.stdout, "n1: group sensors has no rules now\n");
    let typo = run_as_table(&node, "users add ann --group sensros").await.stderr;
    assert_eq!(typo, "brokerctl: there is no group `sensros`: did you mean `sensors`?\n");
    for line in ["users list --group sensors", "users list --tenant acme", "users add ann"] {
        assert_eq!(run_as_table(&node, line).await.code, 0, "{line}");
    }
    assert_eq!(
        run_as_table(&node, "users edit ann --group sensors").await.stdout,
        "n1: user ann: groups are now sensors\n"
    );
    assert_eq!(run_as_table(&node, "groups delete sensors").await.code, 0);
    assert!(
        run_as_table(&node, "users list --group sensors").await.stdout.contains("ann"),
        "members outlive their group"
    );
    let all = node.ctl().table(&["users", "rotate", "--group", "", "--secrets", "/nonexistent/s"]).await;
    assert_eq!(all.code, 2, "an empty name must not select everybody: {all:?}");
}

#[tokio::test]
async fn replicated_data_is_listed_once() {
    let cluster = Cluster::start_with(2, with_users).await;
    let node = &cluster.nodes[0];
    Raw::connect(node.mqtt(), &Connect::v5("device")).await.publish_retained("status/1", b"on", 1).await;
    for line in ["users add ann", "groups set g", "banned add client c", "admins add ci --role viewer"] {
        assert_eq!(run_as_table(node, line).await.code, 0, "{line}");
    }
    let lists =
        ["retainer topics", "retainer topics status/+", "retainer topics --node n2", "retainer topics --sort topic"];
    for list in lists.into_iter().chain(["users list", "groups list", "banned list", "admins list"]) {
        let rows = run_as_table(node, &format!("{list} --no-headers")).await.stdout;
        assert_eq!(rows.lines().count(), 1, "{list}: {rows}");
    }
}
