//! A withdrawn login, key or role ends at once: for new requests, on open streams, on other nodes, and after a restart.

use std::net::SocketAddr;

use proto::admin::admin_client::AdminClient;
use proto::admin::node_question::Question;
use proto::admin::{AskRequest, ExportQuestion, NodeQuestion};
use serde_json::json;
use tests::api::Api;
use tests::clock::Clock;
use tests::cluster::Cluster;
use tests::ctl::Ctl;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::users::AuthFiles;
use tests::wait::within_max_wait;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::watch::{UPGRADE, frame};
use super::{Logins, base64};

fn open_to_all(options: NodeOptions) -> NodeOptions {
    let options = options.set("listeners.tcp.default.allow_anonymous", "true").set("authz.no_match", "allow");
    options.set("auth.identities", "true")
}

/// Returns the value of the header `Authorization`.
async fn log_in(node: &Node, name: &str, password: &str) -> String {
    let login = json!({ "username": name, "password": password });
    let reply = Api::new(node.http()).call("POST", "/api/v5/login", Some(login)).await;
    format!("Bearer {}", reply.json["token"].as_str().unwrap_or_else(|| panic!("{reply:?}")))
}

fn api(node: &Node, authorization: &str) -> Api {
    Api::new(node.http()).header("authorization", authorization)
}

/// `None` if the login has ended.
async fn role(node: &Node, authorization: &str) -> Option<String> {
    api(node, authorization).get("/api/v5/login").await.json["role"].as_str().map(str::to_owned)
}

struct Stream {
    socket: TcpStream,
    received: Vec<u8>,
}

impl Stream {
    async fn open(address: SocketAddr, request: &str, authorization: &str, more: &str) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(64 << 10).unwrap(); // so that a download waits for its reader
        let mut socket = socket.connect(address).await.unwrap();
        let head = format!("{request} HTTP/1.1\r\nHost: {address}\r\nAuthorization: {authorization}\r\n{more}\r\n");
        socket.write_all(head.as_bytes()).await.unwrap();
        Self { socket, received: Vec::new() }
    }

    async fn get(address: SocketAddr, path: &str, authorization: &str) -> Self {
        Self::open(address, &format!("GET /api/v5{path}"), authorization, "Connection: close\r\n").await
    }

    async fn wait_for(&mut self, wanted: &[u8]) {
        while !self.received.windows(wanted.len()).any(|found| found == wanted) {
            let size = within_max_wait("more data", self.socket.read_buf(&mut self.received)).await.unwrap();
            assert!(size > 0, "the stream has ended: {}", String::from_utf8_lossy(&self.received));
        }
    }

    async fn read_to_end(mut self) -> String {
        // A reset is an end too.
        let _ = within_max_wait("the end of the stream", self.socket.read_to_end(&mut self.received)).await;
        String::from_utf8_lossy(&self.received).into_owned()
    }
}

/// All that an operator can keep open: the metrics, a trace with payloads, and an MQTT client with a subscription.
struct Watcher([Stream; 3]);

impl Watcher {
    async fn start(node: &Node, authorization: &str) -> Self {
        let mut live = Stream::get(node.http(), "/live", authorization).await;
        live.wait_for(b"retry: ").await;
        let mut trace = Stream::get(node.http(), "/trace?topic=t&payload=true", authorization).await;
        trace.wait_for(b"data: ").await;
        let mut mqtt = Stream::open(node.http(), "GET /mqtt", authorization, UPGRADE).await;
        mqtt.wait_for(b"\r\n\r\n").await;
        let connect = b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0";
        mqtt.socket.write_all(&[frame(connect), frame(b"\x82\x06\0\x01\0\x01t\0")].concat()).await.unwrap();
        mqtt.wait_for(b"\x90\x03\0\x01\0").await;
        publish(node, "allowed").await;
        trace.wait_for(b"allowed").await;
        mqtt.wait_for(b"allowed").await;
        Self([live, trace, mqtt])
    }

    async fn expect_end(self, node: &Node) {
        publish(node, "withdrawn").await;
        for stream in self.0 {
            let received = stream.read_to_end().await;
            assert!(!received.contains("withdrawn"), "{received}");
        }
    }
}

async fn publish(node: &Node, payload: &str) {
    Raw::connect(node.mqtt(), &Connect::v5("device")).await.publish("t", payload.as_bytes(), 1).await;
}

#[tokio::test]
async fn streams_end_with_their_login_on_another_node() {
    let logins = Logins::new();
    let cluster = Cluster::start_with(2, |options| logins.enable_http(open_to_all(options))).await;
    let [first, second] = &cluster.nodes[..] else { panic!("two nodes") };
    let admins = async |words: &[&str]| first.ctl().run(&[&["admins"], words].concat()).await.ok();
    let boss = api(first, &log_in(first, "anna", "anna").await);
    admins(&["add", "eve", "one", "night shift", "operator"]).await;

    let eve = log_in(second, "eve", "one").await;
    let watcher = Watcher::start(second, &eve).await;
    assert_eq!(api(first, &eve).call("POST", "/api/v5/logout", None).await.status, 204);
    watcher.expect_end(second).await;

    let watcher = Watcher::start(second, &log_in(second, "eve", "one").await).await;
    admins(&["passwd", "eve", "two"]).await;
    watcher.expect_end(second).await;

    let eve = log_in(second, "eve", "two").await;
    let watcher = Watcher::start(second, &eve).await;
    assert_eq!(boss.call("PUT", "/api/v5/users/eve", Some(json!({ "role": "viewer" }))).await.status, 200);
    watcher.expect_end(second).await;

    boss.call("PUT", "/api/v5/users/eve", Some(json!({ "role": "operator" }))).await;
    let watcher = Watcher::start(second, &eve).await;
    admins(&["delete", "eve"]).await;
    watcher.expect_end(second).await;

    let token = admins(&["add", "ci", "--role", "operator"]).await["token"].as_str().unwrap().to_owned();
    let watcher = Watcher::start(second, &format!("Bearer {token}")).await;
    assert_eq!(boss.call("PUT", "/api/v5/api_key/ci", Some(json!({ "enable": false }))).await.status, 200);
    watcher.expect_end(second).await;
}

#[tokio::test]
async fn streams_end_with_a_key_in_a_file_and_at_expiry() {
    let (logins, clock) = (Logins::new(), Clock::with_offset(0));
    let node = Node::start(logins.enable_http(open_to_all(NodeOptions::single("n1"))).with_clock(&clock)).await;
    let watcher = Watcher::start(&node, &format!("Basic {}", base64("operator:operator"))).await;
    std::fs::write(logins.keys.path(), "operator:another:operator\n").unwrap();
    node.ctl().run(&["auth", "reload"]).await.ok();
    watcher.expect_end(&node).await;

    let watcher = Watcher::start(&node, &log_in(&node, "anna", "anna").await).await;
    clock.set(3601);
    watcher.expect_end(&node).await;
}

#[tokio::test]
async fn download_and_upload_end_with_their_login() {
    const SIZE: usize = 12 << 20; // more than the kernel buffers
    let options = open_to_all(NodeOptions::single("n1")).set("mqtt.max_packet_size", "16MiB");
    let node = Node::start(Logins::new().enable_http(options.set("persistence.max_retained_payload", "16MiB"))).await;
    Raw::connect(node.mqtt(), &Connect::v5("device")).await.publish_retained("big", &vec![b'x'; SIZE], 1).await;
    let anna = log_in(&node, "anna", "anna").await;
    let whole = Stream::get(node.http(), "/mqtt/retainer/message/big", &anna).await.read_to_end().await;
    assert!(whole.len() > SIZE && whole.contains("content-length"), "{} bytes", whole.len());

    let mut download = Stream::get(node.http(), "/mqtt/retainer/message/big", &anna).await;
    download.wait_for(b"200 OK").await;
    let body = r#"{"topic":"t","payload":"late"}"#;
    let more = format!("Connection: close\r\nExpect: 100-continue\r\nContent-Length: {}\r\n", body.len());
    let mut upload = Stream::open(node.http(), "POST /api/v5/publish", &anna, &more).await;
    upload.wait_for(b"100 Continue").await;
    assert_eq!(api(&node, &anna).call("POST", "/api/v5/logout", None).await.status, 204);
    assert!(download.read_to_end().await.len() < SIZE);
    upload.socket.write_all(body.as_bytes()).await.unwrap();
    assert!(upload.read_to_end().await.contains("401 Unauthorized"));
}

/// A node whose management API needs tokens.
async fn with_remote_admins() -> (Node, Ctl, String) {
    let options = open_to_all(NodeOptions::single("n1")).set("persistence.backend", "disk");
    let node = Node::start(options.set("admin.listen", "127.0.0.1:0").set("http.listen", "127.0.0.1:0")).await;
    let ctl = Ctl::new(&node.startup_info().admin_address.unwrap().to_string());
    let added = ctl.run(&["admins", "add", "eve", "--role", "admin"]).await.ok();
    (node, ctl, added["token"].as_str().unwrap().to_owned())
}

#[tokio::test]
async fn export_ends_with_its_token() {
    let (node, ctl, token) = with_remote_admins().await;
    let mut device = Raw::connect(node.mqtt(), &Connect::v5("device")).await;
    for number in 0..40 {
        device.publish_retained(&format!("big/{number}"), &vec![b'x'; 500_000], 1).await;
    }
    let endpoint = format!("http://{}", node.startup_info().admin_address.unwrap());
    let channel = tonic::transport::Channel::from_shared(endpoint).unwrap().connect().await.unwrap();
    let export = ExportQuestion { part: 1, version: store::archive::VERSION.into(), ..ExportQuestion::default() };
    let question = Some(NodeQuestion { question: Some(Question::Export(export)) });
    let mut request = tonic::Request::new(AskRequest { question, timeout_ms: 60_000, ..AskRequest::default() });
    request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    let mut parts = AdminClient::new(channel).ask(request).await.unwrap().into_inner();
    parts.message().await.unwrap().unwrap();
    ctl.run(&["admins", "delete", "eve"]).await.ok();
    let status = loop {
        match within_max_wait("a part", parts.message()).await {
            Ok(part) => assert!(part.is_some(), "the export is complete"),
            Err(status) => break status,
        }
    };
    assert_eq!(status.code(), tonic::Code::Unauthenticated, "{status}");
}

#[tokio::test]
async fn login_of_a_link_ends_with_the_token_that_created_it() {
    let (node, ctl, token) = with_remote_admins().await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, token).unwrap();
    let printed = ctl.run(&["--token-file", file.path().to_str().unwrap(), "dashboard"]).await.ok();
    let link = printed["url"].as_str().unwrap().rsplit('/').next().unwrap();
    let reply = Api::new(node.http()).call("POST", "/api/v5/login", Some(json!({ "link": link }))).await;
    let login = format!("Bearer {}", reply.json["token"].as_str().unwrap());
    assert_eq!(role(&node, &login).await.as_deref(), Some("administrator"));
    ctl.run(&["admins", "delete", "eve"]).await.ok();
    assert_eq!(role(&node, &login).await, None);
    ctl.run(&["admins", "add", "eve", "--role", "admin"]).await.ok();
    assert_eq!(role(&node, &login).await, None, "this is another eve");
}

#[tokio::test]
async fn reload_applies_roles_and_unlisted_users_are_viewers() {
    let (users, file) = (AuthFiles::new(&["anna", "bob"], ""), tempfile::NamedTempFile::new().unwrap());
    let with_users = |roles: &str| format!("[http]\nusers_file = '{}'\nroles = [{roles}]", users.passwords().display());
    std::fs::write(&file, with_users("")).unwrap();
    let options = NodeOptions { config_file: Some(file.path().into()), ..NodeOptions::single("n1") };
    let node = Node::start(open_to_all(options).set("http.listen", "127.0.0.1:0")).await;
    let reload = async |text: &str| {
        std::fs::write(&file, text).unwrap();
        node.ctl().run(&["conf", "reload"]).await.ok();
    };
    let new_role = async |name: &str| role(&node, &log_in(&node, name, name).await).await.unwrap();
    let (anna, bob) = (log_in(&node, "anna", "anna").await, log_in(&node, "bob", "bob").await);
    let watcher = Watcher::start(&node, &bob).await;

    reload(&with_users("'anna:administrator', 'bobb:operator'")).await;
    watcher.expect_end(&node).await;
    assert_eq!((role(&node, &anna).await.as_deref(), role(&node, &bob).await), (Some("administrator"), None));
    assert_eq!(new_role("bob").await, "viewer");
    reload(&with_users("'anna:administrator', 'bob:operator'")).await;
    node.ctl().run(&["auth", "reload"]).await.ok();
    assert_eq!(new_role("bob").await, "operator");
    let audit = node.ctl().run(&["audit", "list", "--filter", "action=conf*"]).await.ok();
    assert_eq!(audit[0]["detail"], "http.roles");

    // Without roles, the users of a file that stayed in force would be administrators.
    reload("").await;
    let login = json!({ "username": "bob", "password": "bob" });
    assert_eq!(Api::new(node.http()).call("POST", "/api/v5/login", Some(login)).await.status, 401);
    assert_eq!(role(&node, &anna).await, None);
}

#[tokio::test]
async fn restart_revives_no_login() {
    let logins = Logins::new();
    logins.people.write_users(&["anna", "bob", "eve"]);
    let mut node = Node::start(logins.enable_http(NodeOptions::clustered("n1", &[]))).await;
    let mut tokens = Vec::new();
    for name in ["anna", "anna", "bob", "eve"] {
        tokens.push(log_in(&node, name, name).await);
    }
    assert_eq!(api(&node, &tokens[1]).call("POST", "/api/v5/logout", None).await.status, 204);
    node.kill9();
    let users = std::fs::read_to_string(logins.people.passwords()).unwrap();
    let kept: String = users.split_inclusive('\n').filter(|line| !line.starts_with("eve:")).collect();
    std::fs::write(logins.people.passwords(), kept).unwrap();
    node.options_mut().settings.push(("http.roles".into(), "['anna:administrator', 'bob:publisher']".into()));
    node.restart().await;
    let mut roles = Vec::new();
    for token in &tokens {
        roles.push(role(&node, token).await);
    }
    assert_eq!(roles, [Some("administrator".to_owned()), None, None, None]);
}
