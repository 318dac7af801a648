//! Settings and rules that brokerd has in another form. The result must not allow more, and must name the difference.

use std::net::SocketAddr;
use std::path::Path;

use serde_json::json;
use tempfile::TempDir;
use tests::ctl::CtlOutput;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::read::Packet;
use tests::{ports, wait};

use super::{
    DENIED, check_config, directory, has_open_listeners, lost_settings, may_publish, migrate, recommended_command,
    shell, start, written_config,
};

const ALLOW_ALL: &str = "{allow, all}.";
const MIGRATE: &str = "brokerctl -o json migrate emqx --to new --complete --emqx-version 5 etc/emqx.conf";

/// `setting` is in line 1. `before` precedes the command.
async fn run_migration(setting: &str, rules: &str, before: &str) -> (TempDir, SocketAddr, CtlOutput) {
    let address = ports::free();
    let listeners = format!("listeners.tcp.default.bind = \"{address}\"\nlisteners.ws.default.enable = false");
    let dir = directory(&[("etc/emqx.conf", &format!("{setting}\n{listeners}")), ("etc/acl.conf", rules)]);
    let migrated = shell(dir.path(), &format!("{before} {MIGRATE}")).await;
    (dir, address, migrated)
}

fn rules(dir: &Path) -> String {
    std::fs::read_to_string(dir.join("new/acl.conf")).unwrap()
}

#[tokio::test]
async fn regular_expressions_select_the_same_clients() {
    let acl = r##"{allow, {clientid, {re, "^pump-[0-9]+$"}}, publish, ["up/${clientid}"]}.
        {deny, {clientid, {re, "^pump-[0-9]+$"}}, all, ["#"]}.
        {allow, all, publish, ["open"]}. {deny, all}."##;
    let (dir, address, migrated) = run_migration("", acl, "").await;
    assert_eq!(migrated.code, 0, "{migrated:?}");
    let _brokerd = start(dir.path()).await;
    for (id, expected) in [("pump-7", [true, false]), ("pump-7a", [false, true]), ("a-pump-7", [false, true])] {
        let mut client = Raw::connect(address, &Connect::v5(id)).await;
        let allowed = [may_publish(&mut client, &format!("up/{id}")).await, may_publish(&mut client, "open").await];
        assert_eq!(allowed, expected, "{id}");
    }
}

#[tokio::test]
async fn variable_of_compose_is_named_where_it_matters() {
    let variables = "EMQX_DASHBOARD__DEFAULT_PASSWORD: ${PASSWORD:?Set EMQX_PASSWORD in .env}\n\
                     EMQX_MQTT__MAX_INFLIGHT: ${INFLIGHT:-10}";
    let dir = directory(&[("etc/emqx.conf", "mqtt {}"), ("etc/acl.conf", ALLOW_ALL), ("v", variables)]);
    let migrated = shell(dir.path(), &format!("{MIGRATE} --env v")).await;
    let lines = Vec::from_iter(migrated.json["lost"].as_array().unwrap().iter().map(|it| &it["line"]));
    assert_eq!((migrated.code, lines), (8, vec![&json!(2)]), "{migrated:?}");
}

#[tokio::test]
async fn external_variables_close_the_listeners() {
    let open = "      EMQX_LISTENERS__TCP__DEFAULT__ENABLE_AUTHN: \"false\"\n";
    let broker = "services:\n  a:\n    image: emqx\n    environment:\n      EMQX_HOST: a\n";
    let published = format!("{broker}    ports: [\"1883:1883\"]\n");
    let app = "  b:\n    build: .\n    env_file: x\n";
    for (text, line) in [
        (&*format!("{published}{app}    environment:\n      EMQX_HOST: b"), None),
        (&format!("{broker}    ports:\n    - target: 1883\n      published: \"1883\"\n{app}"), None),
        (&format!("{broker}{app}"), Some(8)),
        (&format!("{broker}  b:\n    build: .\n    environment:\n      EMQX_DASHBOARD__DEFAULT_USERNAME: a"), None),
        (&format!("{broker}  b:\n    build: .\n    ports: [\"1883:1883\"]"), Some(6)),
        (&format!("{broker}  b:\n    image: haproxy\n    ports: [\"1883:1883\"]"), None),
        (
            &format!("services:\n  a:\n    build: .\n    ports:\n    - 1883:1883\n  b:\n    environment:\n{open}"),
            Some(6),
        ),
        (&format!("{broker}    ports: [\"11883:1883\"]\n{app}"), Some(9)),
        (
            &format!("{published}{app}    ports:\n    - 127.0.0.1:8883:8883/tcp\n    environment:\n      EMQX_HOST: a"),
            Some(9),
        ),
        (&format!("{broker}  b:\n    image: own\n    volumes:\n    - ./etc:/opt/emqx/etc"), Some(6)),
        (&format!("{broker}  b:\n    image: own\n    environment:\n{open}"), Some(6)),
        (&format!("{broker}  b:\n    build: ./emqx\n    env_file: x"), Some(8)),
        ("services:\n  a:\n    env_file: auth.env\n    environment:\n      EMQX_NAME: x", Some(3)),
        ("services:\n  a:\n    env_file:\n    - auth.env", Some(3)),
        ("services:\n  a:\n    extends: {file: b.yml, service: b}", Some(3)),
        ("services:\n  a:\n    image: emqx\n    ports: !override []", Some(4)),
        ("services:\n  a:\n    image: emqx\n    ports: 1883", Some(4)),
        ("data:\n  emqx.env: |\n    EMQX_NAME=a\n      b", Some(2)),
        ("data:\n  EMQX_NAME: a\n    b", None),
        ("services:\n  a:\n    environment:\n    - EMQX_NAME=a\n      b", None),
        ("services:\n  a:\n    environment:\n    - >-\n      EMQX_NAME=a\n      b", None),
        ("services:\n  a:\n    environment:\n    - >-\n      EMQX_NAME=a\n    - B=b", None),
        ("if true; then\nexport EMQX_NAME=a\n  emqx start\nfi", None),
        ("a:\n  ports: [1883]\n  environment:\n    EMQX_NAME: a", Some(1)),
        ("envFromSecret: \"secrets\"\nemqxConfig:\n  EMQX_NAME: x", Some(1)),
        ("emqxConfig:\n  EMQX_NAME: x\n  mqtt.upgrade_qos: true", Some(3)),
        ("emqxConfig:\n  EMQX_MQTT__RETAIN_AVAILABLE: false", Some(2)),
        ("emqxConfig:\n  EMQX_MQTT__RETAIN_AVAILABLE: \"false\"\n  EMQX_LOG__FILE__ENABLE: false", None),
        ("emqxConfig: {authentication.1.mechanism: jwt}", Some(1)),
        ("valuesFrom:\n- name: a\nvalues:\n  emqxConfig:\n    EMQX_NAME: x", Some(1)),
        ("services:\n  a:\n    image: emqx\n    environment:\n      EMQX_NAME: x\nx-a:\n  EMQX_HOST: y", None),
        ("envFrom:\n- secretRef:\n    name: s", Some(1)),
        ("x-a: &a\n  env_file: x\nservices:\n  a:\n    <<: *a", Some(2)),
        ("include: [more.yaml]\nservices:\n  a:\n    image: emqx", Some(1)),
        ("services:\n  a:\n    environment:\n    - ${SETTING}", Some(4)),
        ("services:\n  a:\n\timage: emqx", Some(3)),
        ("env:\n- name: EMQX_MQTT__MAX_INFLIGHT\n  value: '1'", Some(2)),
        ("emqxConfig:\n  EMQX_AUTHORIZATION__NO_MATCH: '{{ .Values.a }}'", Some(2)),
        ("services:\n  a:\n    environment:\n      <<: *common\n      EMQX_NAME: x", Some(4)),
        ("[Service]\nEnvironmentFile=/etc/default/emqx", Some(2)),
        ("EMQX_NAME=x\n. ./more.env", Some(2)),
        (&format!("services:\n  a:\n    environment:\n      EMQX_NAME: x\n  b:\n    environment:\n{open}"), Some(5)),
        (&format!("services:\n  a:\n    image: emqx/emqx:5.8\n  b:\n    environment:\n{open}"), Some(4)),
        ("envFromSecret: \"\"\n# env_file: a\nemqxConfig:\n  EMQX_NAME: x\nimage:\n  tag: 5", None),
        ("services:\n  a:\n    image: emqx\n    environment:\n    - EMQX_NAME=x\n  db:\n    image: redis", None),
        ("services:\n  a:\n    environment:\n      EMQX_NAME: x\n  b:\n    environment:\n      EMQX_NAME: x", None),
    ] {
        let dir = directory(&[("etc/emqx.conf", "mqtt {}"), ("etc/acl.conf", ALLOW_ALL), ("v", text)]);
        let migrated = shell(dir.path(), &format!("{MIGRATE} --env v")).await;
        let lost = lost_settings(&migrated);
        let of_variables = lost.iter().filter(|it| !it.contains("Compose does not publish"));
        let lines: Vec<_> = of_variables.map(|it| it.split(':').nth(1).unwrap().parse().unwrap()).collect();
        assert_eq!((lines, has_open_listeners(dir.path())), (Vec::<u32>::from_iter(line), line.is_none()), "{text}");
    }
    let [v, w] = [1, 2].map(|number| format!("EMQX_MQTT__MAX_QOS_ALLOWED={number}"));
    let dir = directory(&[("etc/emqx.conf", "mqtt {}"), ("etc/acl.conf", ALLOW_ALL), ("v", &v), ("w", &w)]);
    let migrated = shell(dir.path(), &format!("{MIGRATE} --env v --env w")).await;
    assert!(!has_open_listeners(dir.path()) && lost_settings(&migrated)[0].starts_with("w:1:"), "{migrated:?}");
}

#[tokio::test]
async fn node_whose_only_seed_is_itself_runs_alone() {
    let setting =
        "node.name = \"emqx@127.0.0.1\"\ncluster {discovery_strategy = static, static.seeds = [\"emqx@127.0.0.1\"]}";
    let (dir, _, migrated) = run_migration(setting, ALLOW_ALL, "").await;
    assert!(migrated.code == 0 && !written_config(dir.path()).contains("[cluster]"), "{migrated:?}");
}

#[tokio::test]
async fn larger_packets_keep_the_default_limit_for_retained_messages() {
    let (dir, _, migrated) = run_migration("mqtt.max_packet_size = 10MB", ALLOW_ALL, "").await;
    assert!(written_config(dir.path()).contains("max_retained_payload = 1048576"), "{migrated:?}");
}

#[tokio::test]
async fn listener_for_only_ipv6_stays_closed() {
    for (bind, is_only, opens) in [("[::]:1884", true, false), ("[::]:1884", false, true), ("[::1]:1884", true, true)] {
        let setting = format!("listeners.tcp.six {{ bind = \"{bind}\", tcp_options.ipv6_v6only = {is_only} }}");
        let (dir, _, migrated) = run_migration(&setting, ALLOW_ALL, "").await;
        assert_eq!(
            (written_config(dir.path()).contains(bind), lost_settings(&migrated).is_empty()),
            (opens, opens),
            "{migrated:?}"
        );
    }
}

#[tokio::test]
async fn hardened_profile_denies_special_client_ids_at_a_placeholder() {
    let text = "{allow, all, publish, [\"early\"]}.\n{allow, all, publish, [\"t/${clientid}\"]}.\n\
                {allow, all, all, [\"p/#\"]}.\n{deny, all}.";
    let (setting, profile) = ("listeners.tcp.default.enable_authn = false", "EMQX_SECURITY_PROFILE=hardened");
    let (dir, address, migrated) = run_migration(setting, text, profile).await;
    assert_eq!(migrated.code, 0, "{migrated:?}");
    let _brokerd = start(dir.path()).await;
    for id in ["ab", "a/b", "a+", "#"] {
        let mut client = Raw::connect(address, &Connect::v5(id)).await;
        let publishes = [may_publish(&mut client, "early").await, may_publish(&mut client, "p/x").await];
        assert_eq!((publishes, client.subscribe("p/y", 0).await), ([true, id == "ab"], 0), "{id}");
    }
    let (dir, _, migrated) =
        run_migration(setting, "{allow, all, all, [\"${cert_subject}\"]}.\n{allow, all}.", profile).await;
    assert!(migrated.code == 8 && !rules(dir.path()).contains("allow "), "{migrated:?}");
}

#[tokio::test]
async fn queue_holds_the_limit_for_each_priority() {
    for (setting, depth) in [
        ("max_mqueue_len = 10, mqueue_priorities = {a = 9, b = 9, c = 1}", 30),
        ("mqueue_priorities = {a = 9}", 2000),
        ("max_mqueue_len = 900000000, mqueue_priorities = {a = 9}", 1_000_000_000),
    ] {
        let (dir, _, migrated) = run_migration(&format!("mqtt {{ {setting} }}"), ALLOW_ALL, "").await;
        assert!(written_config(dir.path()).contains(&format!("queue_depth = {depth}\n")), "{setting}");
        assert!(migrated.code == 0 && migrated.stdout.contains("priorities separately"), "{migrated:?}");
        check_config(dir.path()).await;
    }
}

#[tokio::test]
async fn denied_dollar_topics_are_named() {
    for (text, is_named) in [(ALLOW_ALL, true), ("", true), ("{allow, all, all, [\"a/#\"]}.\n{deny, all}.", false)] {
        let (_, _, migrated) = run_migration("", text, "").await;
        assert_eq!((migrated.code, migrated.stdout.contains("allow all all $aws/#")), (0, is_named), "{text}");
    }
}

#[tokio::test]
async fn nothing_is_allowed_below_a_denial_of_everything() {
    let (dir, _, _) = run_migration("", "{deny, all, publish, [\"#\"]}.\n{allow, all, all, [\"a\"]}.", "").await;
    let text = rules(dir.path());
    assert!(text.lines().skip(2).all(|line| line.starts_with("allow all subscribe ")), "{text}");
    let (dir, _, _) = run_migration("", "{deny, all}.\n{allow, all}.", "").await;
    assert!(!rules(dir.path()).contains("allow "), "{}", rules(dir.path()));
    let _brokerd = start(dir.path()).await;
    let told = shell(dir.path(), "brokerctl authz explain ann publish a --client-id c").await;
    assert!(format!("{told:?}").contains("add an `allow` rule above that line"), "{told:?}");
}

#[tokio::test]
async fn flapping_and_a_disabled_retainer_work_without_users() {
    let setting =
        "flapping_detect { enable = true, max_count = 3 }, retainer { enable = false, max_payload_size = 1KB }";
    let (dir, address, migrated) = run_migration(setting, ALLOW_ALL, "").await;
    assert!(
        matches!(&lost_settings(&migrated)[..], [one, two] if one.contains("retain flag") && two.contains("unknown user name")),
        "{migrated:?}"
    );
    let _brokerd = start(dir.path()).await;
    let messages = |packets: Vec<Packet>| packets.iter().filter(|it| matches!(it, Packet::Publish(_))).count();
    let mut early = Raw::connect(address, &Connect::v5("early")).await;
    early.subscribe("a", 0).await;
    early.publish_retained("a", b"x", 0).await;
    assert_eq!(messages(early.ping().await), 1);
    let mut late = Raw::connect(address, &Connect::v5("late")).await;
    late.subscribe("a", 0).await;
    assert_eq!(messages(late.ping().await), 0);
    let connect = async || Raw::try_connect(address, &Connect::v5("flaps")).await.1.code;
    wait::eventually(wait::MAX_WAIT, "the client is banned", async || match connect().await {
        0x8a => Ok(()),
        code => Err(format!("{code:#x}")),
    })
    .await;
    let (_, _, migrated) = run_migration("retainer.enable = false, mqtt.retain_available = false", ALLOW_ALL, "").await;
    assert_eq!(migrated.code, 0, "{migrated:?}");
}

#[tokio::test]
async fn dynamic_security_may_deny_shared_subscriptions() {
    let acl = |topic, allow, priority| json!({"acltype": "subscribePattern", "topic": topic, "allow": allow, "priority": priority});
    let roles = [
        json!({"rolename": "r", "acls": [acl("$share/#", false, 9), acl("$share/g/b", true, 1), acl("a/#", true, 0)]}),
    ];
    let mut hash = [0; 64];
    let rounds = std::num::NonZeroU32::MIN;
    aws_lc_rs::pbkdf2::derive(aws_lc_rs::pbkdf2::PBKDF2_HMAC_SHA512, rounds, b"twelve bytes", b"word", &mut hash);
    let encoded = |bytes: &[u8]| base64::Engine::encode(&base64::engine::general_purpose::STANDARD, bytes);
    let ann = json!({"username": "ann", "password": encoded(&hash), "salt": encoded(b"twelve bytes"), "iterations": 1,
                     "roles": [{"rolename": "r"}]});
    let file = json!({"clients": [ann], "roles": roles, "defaultACLAccess": {"publishClientReceive": true}});
    let address = ports::free();
    let config = format!(
        "listener {} 127.0.0.1\nplugin /lib/mosquitto_dynamic_security.so\nplugin_opt_config_file d.json",
        address.port()
    );
    let dir = directory(&[("m.conf", &config), ("d.json", &file.to_string())]);
    let migrated = migrate(dir.path()).await;
    let _brokerd = start(dir.path()).await;
    let imported = shell(dir.path(), &recommended_command(&migrated)).await;
    assert!(imported.code == 0 && imported.stderr.contains("$share (`r`)"), "{imported:?}");
    let mut client = Raw::connect(address, &Connect::v5("c").login("ann", "word")).await;
    for (filter, code) in [("a/x", 0), ("$share/g/a/x", DENIED), ("$queue/a/x", DENIED), ("b", DENIED)] {
        assert_eq!(client.subscribe(filter, 0).await, code, "{filter}");
    }
}

#[tokio::test]
async fn start_variables_name_the_node() {
    let config = r#"node.name = "emqx@127.0.0.1"
        cluster { discovery_strategy = static, static.seeds = ["emqx@127.0.0.2", "emqx@127.0.0.3"] }"#;
    for (variables, name) in [
        ("EMQX_HOST=127.0.0.2", "emqx@127.0.0.2"),
        ("EMQX_HOST=127.0.0.2\nEMQX_NAME=a", "a@127.0.0.2"),
        ("EMQX_HOST=127.0.0.2\nEMQX_NODE_NAME=b@127.0.0.3", "b@127.0.0.3"),
        ("EMQX_HOST=127.0.0.2\nEMQX_NODE__NAME=c@127.0.0.3", "c@127.0.0.3"),
        ("EMQX_NAME=a", "emqx@127.0.0.1"),
    ] {
        let dir = directory(&[("etc/emqx.conf", config), ("etc/acl.conf", ALLOW_ALL), ("v", variables)]);
        let migrated = shell(dir.path(), &format!("{MIGRATE} --env v")).await;
        assert!(written_config(dir.path()).contains(&format!("name = \"{name}\"")), "{variables}");
        assert!(!migrated.stdout.contains("no EMQX_ environment variables"), "{migrated:?}");
    }
}

#[tokio::test]
async fn saved_settings_alone_find_the_rules_in_etc() {
    let dir = directory(&[("data/configs/cluster.hocon", "mqtt {}"), ("etc/acl.conf", ALLOW_ALL)]);
    let migrated = shell(dir.path(), &MIGRATE.replace("etc/emqx.conf", "data/configs/cluster.hocon")).await;
    assert_eq!(migrated.code, 0, "{migrated:?}");
    assert!(rules(dir.path()).contains("allow all publish"));
}

#[tokio::test]
async fn listener_on_a_random_port_is_left_out() {
    let (dir, _, migrated) = run_migration("listeners.ws.other.bind = \"0\"", ALLOW_ALL, "").await;
    assert!(migrated.code == 0 && migrated.stdout.contains("random port"), "{migrated:?}");
    assert!(!std::fs::read_to_string(dir.path().join("new/brokerd.toml")).unwrap().contains("listeners.ws"));
}

#[tokio::test]
async fn common_name_follows_the_zone_of_each_listener() {
    let signed = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let (certificate, key) = (signed.cert.pem(), signed.signing_key.serialize_pem());
    let (id, name) = ("common_name_as_client_id = true", "common_name_as_username = true");
    let (for_all, required) = ("mqtt.peer_cert_as_clientid = cn", "verify = verify_peer, fail_if_no_peer_cert = true");
    for (setting, check, expected) in [
        (for_all, required, Some([true, false])),
        ("zones.z.mqtt.peer_cert_as_username = cn", required, Some([false, true])),
        (&format!("{for_all}\nzones.z.mqtt.peer_cert_as_clientid = disabled"), required, Some([false, false])),
        (for_all, "verify = verify_none", Some([false, false])),
        (for_all, "verify = verify_peer", None),
        ("mqtt.peer_cert_as_clientid = dn", required, None),
    ] {
        let files = format!("certfile = {certificate:?}, cacertfile = {certificate:?}, keyfile = {key:?}");
        let setting =
            format!("zones.z {{}}\n{setting}\nlisteners.ssl.default {{zone = z, ssl_options {{{files}, {check}}}}}");
        let (dir, _, migrated) = run_migration(&setting, ALLOW_ALL, "").await;
        let written = written_config(dir.path());
        let found = written.contains("[listeners.tls.").then(|| [id, name].map(|key| written.contains(key)));
        assert_eq!((found, migrated.code == 0), (expected, expected.is_some()), "{migrated:?}");
        check_config(dir.path()).await;
    }
}
