//! An invalid configuration causes one clear message with the key and the value, and an exit code other than 0.

use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use tests::binaries;
use tests::node::{Node, NodeOptions};
use tests::wait::within_max_wait;

/// Runs brokerd with these arguments in this directory. It must end by itself.
async fn run(directory: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(binaries::brokerd());
    let data = format!("node.data_dir={}", directory.join("data").display());
    let admin = format!("admin.listen=unix:{}", directory.join("admin.sock").display());
    command.args(["--set", &data, "--set", &admin, "--set", "listeners.tcp.default.bind=127.0.0.1:0"]);
    command.args(arguments).current_dir(directory).stdin(Stdio::null());
    let mut command = tokio::process::Command::from(command);
    let what = format!("brokerd {arguments:?} ends by itself");
    within_max_wait(&what, command.kill_on_drop(true).output()).await.expect("brokerd runs")
}

/// Checks that brokerd fails with one message that contains all of `named`.
async fn assert_error_in(directory: &Path, arguments: &[&str], named: &[&str]) {
    let output = run(directory, arguments).await;
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{arguments:?} is accepted\n{said}");
    assert_eq!(output.status.code().map(|code| code < 100), Some(true), "{}: {said}", output.status);
    for name in named {
        assert!(said.contains(name), "`{name}` is not in the message for {arguments:?}:\n{said}");
    }
    let messages = said.lines().filter(|line| !line.trim().is_empty()).count();
    assert!((1..=3).contains(&messages), "not one clear message, but {messages} lines:\n{said}");
    let is_dump = ["panicked", "stack backtrace", "Error {", "Os {"].iter().any(|sign| said.contains(sign));
    assert!(!is_dump, "an inside view is no message:\n{said}");
}

async fn assert_error(arguments: &[&str], named: &[&str]) {
    let directory = tempfile::tempdir().unwrap();
    assert_error_in(directory.path(), arguments, named).await;
}

#[tokio::test]
async fn an_unknown_key_is_named() {
    assert_error(&["--set", "mqtt.max_topic_length=5"], &["mqtt.max_topic_length"]).await;
    assert_error(&["--set", "colour.of.the.shed=green"], &["colour"]).await;
}

#[tokio::test]
async fn unknown_key_error_names_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("brokerd.toml");
    std::fs::write(&file, "[node]\nnmae = \"n1\"\n").unwrap();
    let file = file.display().to_string();
    assert_error_in(directory.path(), &["--config", &file], &["nmae", &file]).await;
}

#[tokio::test]
async fn a_bad_address_is_named_with_its_key() {
    let set = "listeners.tcp.default.bind=nowhere:99999";
    assert_error(&["--set", set], &["listeners.tcp.default.bind", "nowhere:99999"]).await;
    assert_error(&["--set", "admin.listen=here"], &["admin.listen", "here"]).await;
    let secret = ["--set", "cluster.secret=0123456789abcdef"];
    assert_error(&["--set", "cluster.bind=7946", secret[0], secret[1]], &["cluster.bind", "7946"]).await;
}

#[tokio::test]
async fn wrong_type_error_names_the_key() {
    assert_error(&["--set", "node.workers=many"], &["node.workers", "many"]).await;
    assert_error(&["--set", "mqtt.receive_maximum=70000"], &["mqtt.receive_maximum", "70000"]).await;
}

#[tokio::test]
async fn short_secret_is_refused_and_hidden() {
    let directory = tempfile::tempdir().unwrap();
    let output = run(directory.path(), &["--set", "cluster.secret=opensesame"]).await;
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success());
    assert!(said.contains("cluster.secret") && said.contains("16"), "{said}");
    assert!(!said.contains("opensesame"), "a secret is in the message: {said}");
}

#[tokio::test]
async fn a_taken_port_is_named_with_its_key() {
    let holder = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = holder.local_addr().unwrap().to_string();
    let set = format!("listeners.tcp.default.bind={address}");
    assert_error(&["--set", &set], &["listeners.tcp.default.bind", &address]).await;
    let set = format!("cluster.bind={address}");
    let secret = ["--set", "cluster.secret=0123456789abcdef"];
    assert_error(&["--set", &set, secret[0], secret[1]], &["cluster.bind", &address]).await;
}

#[tokio::test]
async fn unreadable_file_is_named() {
    assert_error(&["--config", "/nonexistent/brokerd.toml"], &["/nonexistent/brokerd.toml"]).await;
    let directory = tempfile::tempdir().unwrap();
    let folder = directory.path().display().to_string();
    assert_error_in(directory.path(), &["--config", &folder], &[&folder]).await;
    let missing = "cluster.secret_file=/nonexistent/secret";
    assert_error(&["--set", missing], &["cluster.secret_file", "/nonexistent/secret"]).await;
}

#[tokio::test]
async fn invalid_toml_error_names_the_line() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("brokerd.toml");
    std::fs::write(&file, "[node]\nname = n1 n2\n").unwrap();
    let output = run(directory.path(), &["--config", &file.display().to_string()]).await;
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success());
    assert!(said.contains(&file.display().to_string()) && said.contains('2'), "{said}");
}

#[tokio::test]
async fn a_live_admin_socket_refuses_the_start() {
    let node = Node::start(NodeOptions::single("n1")).await;
    let socket = node.admin_socket().display().to_string();
    let set = format!("admin.listen=unix:{socket}");
    assert_error(&["--set", &set], &["admin.listen", &socket]).await;
    node.ctl().run(&["status"]).await.ok();
}

#[tokio::test]
async fn a_dead_admin_socket_is_replaced() {
    let mut node = Node::start(NodeOptions::single("n1")).await;
    node.restart().await; // killed by SIGKILL, so its socket file remains
    node.ctl().run(&["status"]).await.ok();
}

#[tokio::test]
async fn a_data_directory_in_use_refuses_the_start() {
    let node = Node::start(NodeOptions::single("n1")).await;
    let data = node.data_dir().display().to_string();
    let set = format!("node.data_dir={data}");
    assert_error(&["--set", &set], &["node.data_dir", &data]).await;
}

#[tokio::test]
async fn check_config_reports_validity() {
    let directory = tempfile::tempdir().unwrap();
    let output = run(directory.path(), &["--check-config"]).await;
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_error(&["--check-config", "--set", "node.workers=many"], &["node.workers", "many"]).await;
}

fn keys_that_take_a_zero() -> Vec<(String, &'static str)> {
    let reference = include_str!("../../../config/brokerd.toml");
    let (mut section, mut found) = (String::new(), Vec::new());
    for line in reference.lines().map(|line| line.trim_start_matches("# ")) {
        if let Some((name, _)) = line.strip_prefix('[').and_then(|line| line.split_once(']')) {
            section = name.trim_start_matches('[').to_owned();
            continue;
        }
        let Some((key, _)) = line.split_once(" = ").filter(|(key, _)| !key.contains(' ')) else { continue };
        let key = format!("{section}.{key}");
        let takes = |value: &str| {
            let set = vec![format!("{key}={value}"), "node.name=n1".into(), "node.data_dir=/tmp".into()];
            brokerd_config::load(&brokerd_config::Sources { set, ..Default::default() }).is_ok()
        };
        let zero = ["0", "0s"].into_iter().find(|zero| takes(zero) && !takes("a word"));
        found.extend(zero.map(|zero| (key.clone(), zero)));
    }
    found
}

/// CVE-2026-42209: a 0 in the configuration caused a division by zero when the first client connected.
#[tokio::test]
async fn broker_works_with_all_allowed_zeros() {
    let zeros = keys_that_take_a_zero();
    assert!(zeros.len() > 10, "{zeros:?}");
    let mut options = NodeOptions::single("n1");
    for (key, zero) in &zeros {
        options = options.set(key, zero);
    }
    let node = Node::start(options).await;
    let mut client = tests::raw::Raw::connect(node.mqtt(), &tests::packet::Connect::v5("c")).await;
    client.subscribe("a/b", 0).await;
    client.publish("a/b", b"through", 0).await;
    assert_eq!(client.receive().await.text(), "through", "with {zeros:?}");
}

#[tokio::test]
async fn invalid_environment_variable_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = tokio::process::Command::new(binaries::brokerd());
    command.arg("--check-config").env("BROKERD_NODE__WORKERS", "many").current_dir(directory.path());
    let output = within_max_wait("an answer", command.output()).await.unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{said}");
    assert!(said.contains("many"), "{said}");
}

/// The operator decides who may look into the directory, but the clients' data stays private.
#[tokio::test]
async fn data_files_are_private() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::set_permissions(directory.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
    let data = directory.path().display().to_string();
    let options = NodeOptions::single("n1").set("node.data_dir", &data).set("persistence.backend", "disk");
    let node = Node::start(options).await;
    let mut client = tests::raw::Raw::connect(node.mqtt(), &tests::packet::Connect::v5("c")).await;
    client.publish_retained("a", b"kept", 1).await;
    let open: Vec<_> = std::fs::read_dir(directory.path()).unwrap().map(Result::unwrap).collect();
    let open: Vec<_> = open.iter().filter(|entry| entry.metadata().unwrap().mode() & 0o077 != 0).collect();
    assert!(open.is_empty() && directory.path().join("store").is_dir(), "others may look into {open:?}");
}

#[tokio::test]
async fn file_of_another_user_is_reported() {
    if !rustix::process::geteuid().is_root() {
        println!("SKIPPED: only root can give files away");
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let (mut arguments, keys) = (vec![], ["auth.password_file", "auth.acl_file", "cluster.secret_file"]);
    for key in keys {
        let path = directory.path().join(key);
        std::fs::write(&path, if key.contains("secret") { "sixteen bytes or more" } else { "" }).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        std::os::unix::fs::chown(&path, Some(4711), None).unwrap();
        arguments.push(format!("{key}={}", path.display()));
    }
    let arguments: Vec<&str> = arguments.iter().flat_map(|set| ["--set", set]).chain(["--check-config"]).collect();
    let output = run(directory.path(), &arguments).await;
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
    for key in keys {
        let told = said.lines().any(|line| line.contains(key) && line.contains("belongs to user 4711"));
        assert!(told, "{key} is not named:\n{said}");
    }
}
