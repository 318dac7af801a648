//! Users of mosquitto's dynamic security, before and after `brokerctl users import`. Compares their permissions with
//! those in mosquitto.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::{Value, json};
use tests::node::{Node, NodeOptions};
use tests::packet::{Connect, PublishOut, Version};
use tests::ports;
use tests::raw::Raw;
use tests::read::Packet;
use tests::seed::Rng;
use tests::wait::{MAX_WAIT, eventually};
use tokio::process::{Child, Command};

/// For the password `right`.
const HASH: &str = "yO0tzqjcTRrlQahrxsqo7j5I32iPOhT3JtilDbc3CozB1C072KISuRug97kWoMl3mINaVavxWU7gPAZ1c3lKqQ==";
const SALT: &str = "q7lheROugXDTmB+5";

const TOPIC_NAMES: [&str; 5] = ["a", "a/x", "a/y", "b", "b/x"];
const FILTERS: [&str; 9] = ["#", "+", "a/#", "a/+", "+/x", "+/#", "b/#", "a/x", "b"];
const ACL_TYPES: [&str; 4] = ["publishClientSend", "publishClientReceive", "subscribeLiteral", "subscribePattern"];

struct Mosquitto {
    _process: Child,
    address: SocketAddr,
}

impl Mosquitto {
    async fn start(directory: &Path, file: &Path) -> Self {
        let plugin = ["x86_64", "aarch64"]
            .map(|machine| PathBuf::from(format!("/usr/lib/{machine}-linux-gnu/mosquitto_dynamic_security.so")));
        let plugin = plugin.into_iter().find(|path| path.exists()).expect("mosquitto is installed with its plugin");
        let (address, text) = (ports::free(), std::fs::read(file).unwrap());
        let (own, conf) = (directory.join("own.json"), directory.join("mosquitto.conf"));
        std::fs::write(&own, text).unwrap(); // mosquitto rewrites this file
        let lines = format!(
            "listener {} {}\nallow_anonymous false\nplugin {}\nplugin_opt_config_file {}\nuser root\n",
            address.port(),
            address.ip(),
            plugin.display(),
            own.display()
        );
        std::fs::write(&conf, lines).unwrap();
        let mut command = Command::new("mosquitto");
        let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default());
        command.env("PATH", path).arg("-c").arg(&conf).stdin(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
        let process = command.spawn().expect("mosquitto is installed");
        eventually(MAX_WAIT, "mosquitto listens", async || {
            tokio::net::TcpStream::connect(address).await.map(drop).map_err(|error| error.to_string())
        })
        .await;
        Self { _process: process, address }
    }
}

fn client(name: &str, roles: &Value) -> Value {
    json!({ "username": name, "password": HASH, "salt": SALT, "iterations": 101, "roles": roles })
}

/// Four roles with random rules. `ann` has some of them directly and some through groups. `hub` may do everything.
fn random_config(chance: &mut Rng) -> Value {
    let everything = ACL_TYPES.map(|kind| json!({ "acltype": kind, "topic": "#", "priority": 0, "allow": true }));
    let mut roles = vec![json!({ "rolename": "hub", "acls": everything })];
    for name in ["r1", "r2", "r3", "r4"] {
        let mut seen = BTreeSet::new();
        let acls: Vec<Value> = (0..chance.below(6))
            .filter_map(|_| {
                let (kind, topic) = (*chance.pick(&ACL_TYPES), *chance.pick(&FILTERS));
                let acl = json!({ "acltype": kind, "topic": topic, "priority": chance.below(3), "allow": chance.below(2) == 0 });
                seen.insert((kind, topic)).then_some(acl)
            })
            .collect();
        roles.push(json!({ "rolename": name, "acls": acls }));
    }
    let mut named = |names: &[&str]| -> Value {
        names.iter().map(|name| json!({ "rolename": name, "priority": chance.below(3) })).collect()
    };
    let (own, first, second) = (named(&["r1", "r2"]), named(&["r3"]), named(&["r4", "r2"]));
    let member = json!([{ "username": "ann" }]);
    let mut flag = || chance.below(3) == 0;
    json!({
        "defaultACLAccess": { "publishClientSend": flag(), "publishClientReceive": !flag(), "subscribe": flag(), "unsubscribe": true },
        "clients": [client("ann", &own), client("hub", &json!([{ "rolename": "hub" }]))],
        "groups": [
            { "groupname": "g2", "roles": second, "clients": member },
            { "groupname": "g1", "roles": first, "clients": member },
        ],
        "roles": roles,
    })
}

/// What `ann` may publish, and what each subscription delivers. `None` if the subscription is refused.
async fn probe_permissions(broker: SocketAddr) -> (Vec<bool>, Vec<Option<BTreeSet<String>>>) {
    let connect = async |name: &str| Raw::connect(broker, &Connect::v5(name).login(name, "right")).await;
    let (mut ann, mut hub) = (connect("ann").await, connect("hub").await);
    let mut publishes = Vec::new();
    for (id, name) in (1..).zip(TOPIC_NAMES) {
        ann.send(&PublishOut::new(name, b"", 1, id).encode(Version::V5)).await;
        let Packet::Puback(_, code) = ann.expect().await else { panic!("a PUBACK was expected") };
        publishes.push(code < 0x80);
    }
    let mut brings = Vec::new();
    for filter in FILTERS {
        let is_granted = ann.subscribe(filter, 0).await < 0x80;
        for name in TOPIC_NAMES {
            hub.publish(name, b"m", 1).await;
        }
        let topic = |packet| if let Packet::Publish(publish) = packet { Some(publish.topic) } else { None };
        let came: BTreeSet<String> = ann.ping().await.into_iter().filter_map(topic).collect();
        assert!(is_granted || came.is_empty(), "{filter} was refused");
        ann.unsubscribe(filter).await;
        brings.push(is_granted.then_some(came));
    }
    (publishes, brings)
}

#[tokio::test]
async fn import_grants_what_mosquitto_did() {
    let mut chance = Rng::from_env("dynamic security");
    let node = Node::start(NodeOptions::single("n1").set("auth.identities", "true").set("node.workers", "1")).await;
    for _ in 0..20 {
        let (directory, text) = (tempfile::tempdir().unwrap(), random_config(&mut chance));
        let path = directory.path().join("dynamic-security.json");
        std::fs::write(&path, text.to_string()).unwrap();
        let there = probe_permissions(Mosquitto::start(directory.path(), &path).await.address).await;
        let imported = node.ctl().run(&["users", "import", "--replace", &path.display().to_string()]).await;
        assert_eq!(imported.code, 0, "{text:#}\n{}", imported.stderr);
        let here = probe_permissions(node.mqtt()).await;
        assert_eq!(here.0, there.0, "publishing: {text:#}");
        let is_limited = imported.stderr.contains("publishClientReceive");
        for ((filter, here), there) in FILTERS.into_iter().zip(here.1).zip(there.1) {
            let gets_more = match (&here, &there) {
                (Some(here), Some(there)) => !here.is_subset(there),
                (here, _) => here.is_some(),
            };
            assert!(!gets_more, "{filter}: {here:?}, and at mosquitto {there:?}: {text:#}");
            // A subscription is refused if the client may not receive everything that it matches. The import reports
            // that.
            let gets_less = here != there;
            assert!(!gets_less || is_limited && here.is_none(), "{filter}: {here:?}, at mosquitto {there:?}: {text:#}");
        }
    }
}
