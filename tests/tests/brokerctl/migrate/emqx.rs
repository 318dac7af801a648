use std::num::NonZeroU32;

use aws_lc_rs::{digest, pbkdf2};
use tests::ctl::Ctl;
use tests::packet::{Connect, PublishOut, Version};
use tests::ports;
use tests::raw::Raw;
use tests::read::Packet;

use super::{
    DENIED, check_config, directory, has_open_listeners, lost_settings, may_publish, migrate_emqx, one_listener,
    recommended_command, shell, start, written_config,
};

const DATABASE: &str = "mechanism = password_based, backend = built_in_database";
const ALLOW_ALL: (&str, &str) = ("etc/acl.conf", "{allow, all}.");
const MIGRATE: &str = "brokerctl -o json migrate emqx --to new etc/emqx.conf";

#[tokio::test]
async fn emqx_users_have_their_rules() {
    let (address, off) = (ports::free(), "enable = false");
    let config = format!(
        "node.cookie = hunter2\nlisteners {{\n  tcp.default {{ bind = \"{address}\" }}\n  ws.default {{ {off} }}\n  \
         ssl.default {{ {off} }}\n  wss.default {{ {off} }}\n}}\nauthorization {{ no_match = deny\n sources = [\n\
         {{ type = file, path = \"${{EMQX_ETC_DIR}}/acl.conf\" }}]\n}}"
    );
    let saved = "authentication = [{ backend = built_in_database, mechanism = password_based }]";
    let rules = "{deny, all, subscribe, [\"$SYS/#\", {eq, \"#\"}]}.\n{allow, {user, \"ann\"}, all, [\"a/#\"]}.\n\
                 {allow, all, publish, [\"by/${username}\"]}.";
    let users = "user_id,password,is_superuser\nann,secret,false\nbob,secret,false\n";
    let dir = directory(&[("emqx.conf", &config), ("cluster.hocon", saved), ("acl.conf", rules), ("u.csv", users)]);
    let migrated = migrate_emqx(dir.path(), &["emqx.conf", "cluster.hocon"], false).await;
    assert_eq!((migrated.code, migrated.json["lost"].as_array().unwrap().len()), (8, 1), "{migrated:?}");
    assert!(!format!("{migrated:?}").contains("hunter2"));
    check_config(dir.path()).await;

    let (_brokerd, reported) = start(dir.path()).await;
    assert_eq!(reported.listeners, [(format!("tcp:{}", address.port()), address)]);
    let ctl = Ctl::new(&format!("unix:{}", dir.path().join("admin.sock").display()));
    ctl.run(&["users", "import", dir.path().join("u.csv").to_str().unwrap()]).await.ok();
    assert_ne!(Raw::try_connect(address, &Connect::v5("c1")).await.1.code, 0);
    for (user, codes) in [("ann", [0, DENIED, 0]), ("bob", [DENIED, DENIED, DENIED])] {
        let mut client = Raw::connect(address, &Connect::v5("c1").login(user, "secret")).await;
        assert_eq!([client.subscribe("a/x", 0).await, client.subscribe("#", 0).await], codes[..2], "{user}");
        client.send(&PublishOut::new("by/ann", b"x", 1, 9).encode(Version::V5)).await;
        assert_eq!(client.expect().await, Packet::Puback(9, codes[2]), "{user}");
        client.disconnect().await;
    }
}

#[tokio::test]
async fn rules_know_user_names_without_a_login() {
    let address = ports::free();
    let config = format!("{}authorization.no_match = deny", one_listener(address));
    let rules = r#"{allow, {username, {re, "^dashboard$"}}, subscribe, ["$SYS/#"]}.
                   {deny, {username, "eve"}, all, ["open"]}.
                   {allow, {username, "ann"}, all, ["a/#"]}.
                   {allow, all, all, ["by/${username}", "open"]}."#;
    let dir = directory(&[("etc/emqx.conf", &config), ("etc/acl.conf", rules)]);
    let migrated = shell(dir.path(), &format!("{MIGRATE} --complete")).await;
    assert_eq!(migrated.code, 0, "{migrated:?}");
    let _brokerd = start(dir.path()).await;
    let too_long = "e".repeat(2000);
    for (user, allowed) in [
        (Some("ann"), &["a/x", "by/ann", "open"][..]),
        (Some("eve"), &["by/eve"]),
        (Some("dashboard"), &["open"]),
        (Some("+"), &["open"]),
        (Some(&too_long), &[]),
        (None, &["open"]),
    ] {
        let connect = Connect::v5("c1");
        let mut client = Raw::connect(address, &user.into_iter().fold(connect, |it, user| it.login(user, ""))).await;
        for topic in ["a/x", "by/ann", "by/eve", "open"] {
            assert_eq!(may_publish(&mut client, topic).await, allowed.contains(&topic), "{user:?} {topic}");
        }
        for filter in ["$SYS/#", "by/+"] {
            assert_eq!(client.subscribe(filter, 0).await, DENIED, "{user:?} {filter}");
        }
        client.disconnect().await;
    }
}

#[tokio::test]
async fn every_result_from_emqx_is_valid() {
    for (config, opens) in [
        (
            "authentication = []\nlisteners.tcp.default = marked_for_deletion\nlisteners.ws.default.enable = false",
            false,
        ),
        ("authentication = []", true),
        ("authentication = [{mechanism = jwt, secret = hunter2}]", false),
        ("authentication = []\nlisteners.tcp.default.mountpoint = a\nlisteners.ws.default.enable = false", false),
        ("authentication = []\nmqtt { max_packet_size = 2MB, max_qos_allowed = 1, retry_interval = 3s }", true),
        ("authentication = []\nmqtt.use_username_as_clientid = true", false),
        ("authentication = []\nauthorization.sources = [{type = redis, password = hunter2}]", true),
    ] {
        let dir = directory(&[("emqx.conf", config), ("acl.conf", "{deny, {user, \"x\"}, all, [\"a\"]}.")]);
        let migrated = migrate_emqx(dir.path(), &["emqx.conf"], true).await;
        assert_eq!(migrated.code, 8, "{config}: {migrated:?}");
        assert!(!format!("{migrated:?}").contains("hunter2"), "{config}");
        let written = std::fs::read_to_string(dir.path().join("new/brokerd.toml")).unwrap();
        assert_eq!(!written.contains("listeners.unix.closed"), opens, "{config}:\n{written}");
        check_config(dir.path()).await;
    }
    let dir = directory(&[("emqx.conf", "authentication = []")]);
    assert_eq!(migrate_emqx(dir.path(), &["emqx.conf"], false).await.code, 8);
    assert!(std::fs::read_to_string(dir.path().join("new/brokerd.toml")).unwrap().contains("listeners.unix.closed"));
    let dir = directory(&[("emqx.conf", "listener 1883\n"), ("other", "a = 1")]);
    assert_eq!(migrate_emqx(dir.path(), &["emqx.conf"], true).await.code, 2);
    assert_eq!(migrate_emqx(dir.path(), &["other"], true).await.code, 2);
}

#[tokio::test]
async fn sources_take_precedence_as_in_emqx() {
    let [base, saved, main] = [11, 12, 13].map(|number| format!("mqtt.max_inflight = {number}"));
    let (base, saved) = (("etc/base.hocon", &*base), ("data/configs/cluster.hocon", &*saved));
    let (main, empty) = (("etc/emqx.conf", &*main), ("etc/emqx.conf", "mqtt {}"));
    let old = ("data/configs/cluster-override.conf", "mqtt.max_inflight = 16");
    let variable = "EMQX_MQTT__MAX_INFLIGHT=14 EMQX_HOST=h";
    for (files, before, after, expected) in [
        (&[empty, base][..], "", "--complete", 11),
        (&[empty, base, saved], "", "", 12),
        (&[empty, base, saved], "", "etc/base.hocon data/configs/cluster.hocon", 12),
        (&[main, base, saved], "", "", 13),
        (&[main, saved], variable, "", 14),
        (&[main, saved, ("v.yaml", "emqxConfig:\n  EMQX_MQTT__MAX_INFLIGHT: \"15\"")], variable, "--env v.yaml", 15),
        (&[main, saved, ("etc/emqx.env", "EMQX_MQTT__MAX_INFLIGHT=15")], variable, "", 15),
        (&[main, old], variable, "", 16),
        (&[("etc/emqx.conf", "node.data_dir = var"), ("var/configs/cluster.hocon", saved.1)], "", "", 12),
        (&[("etc/emqx.conf", "mqtt { include \"d/a\" }"), ("etc/d/a", "max_inflight = 17"), saved], "", "", 17),
    ] {
        let dir = directory(&[files, &[ALLOW_ALL]].concat());
        shell(dir.path(), &format!("{before} {MIGRATE} {after}")).await.ok();
        assert!(written_config(dir.path()).contains(&format!("max_inflight = {expected}\n")), "{files:?}");
    }
}

#[tokio::test]
async fn missing_or_strict_sources_close_the_listeners() {
    for (main, before, after, reason) in [
        ("mqtt {}", "", "etc/base.hocon", "cluster.hocon may contain"),
        ("mqtt {}\ninclude \"gone\"", "", "--complete", "emqx.conf:2: `include`"),
        ("authentication.1.enable = false", "", "--complete", "Is a file missing?"),
        ("mqtt {}", "EMQX_AUTHENTICATION__1__MECHANISM=jwt", "--complete", "MECHANISM:0: this authenticator"),
        ("mqtt {}", "EMQX_SECURITY_PROFILE=hardened", "--complete", "refuses anonymous clients"),
    ] {
        let dir = directory(&[("etc/emqx.conf", main), ("etc/base.hocon", ""), ALLOW_ALL]);
        let migrated = shell(dir.path(), &format!("{before} {MIGRATE} {after}")).await;
        assert!(!has_open_listeners(dir.path()) && lost_settings(&migrated).concat().contains(reason), "{migrated:?}");
    }
    let dir = directory(&[("etc/emqx.conf", "include \"emqx.conf\"")]);
    assert!(shell(dir.path(), MIGRATE).await.stderr.contains("include itself"));
}

#[tokio::test]
async fn versions_are_recognized_or_the_stricter_default_applies() {
    for text in ["## x\nallow_anonymous = false", "node.name = a@b\nlistener.tcp.x = 1883", "\ncluster.discovery = dns"]
    {
        let dir = directory(&[("etc/emqx.conf", text)]);
        let refused = shell(dir.path(), MIGRATE).await;
        assert!(
            refused.code == 2 && refused.stderr.contains("line 2") && refused.stderr.contains("EMQX 4"),
            "{refused:?}"
        );
        assert!(!dir.path().join("new").exists());
    }
    let database = format!("authentication = [{{{DATABASE}}}]");
    for (chain, value, opens) in
        [(&*database, false, true), (&database, true, false), ("authentication = []", false, false)]
    {
        let dir = directory(&[("etc/emqx.conf", &format!("allow_anonymous = {value}\n{chain}")), ALLOW_ALL]);
        shell(dir.path(), &format!("{MIGRATE} --complete")).await;
        assert_eq!(has_open_listeners(dir.path()), opens, "{chain} {value}");
    }
    for (main, flag, code, last) in [
        ("mqtt {}", "", 8, "deny"),
        ("mqtt {}", "--emqx-version 5", 0, "allow"),
        ("mqtt {}", "--emqx-version 6", 0, "deny"),
        ("mqtt.namespace_as_mountpoint = false", "", 0, "deny"),
        ("authorization.no_match = allow", "", 0, "allow"),
    ] {
        let dir = directory(&[("etc/emqx.conf", main), ("etc/acl.conf", "{allow, all, publish, [\"a\"]}.")]);
        let migrated = shell(dir.path(), &format!("{MIGRATE} --complete {flag}")).await;
        assert_eq!((migrated.code, migrated.stdout.contains("--emqx-version 5")), (code, code == 8), "{migrated:?}");
        let rules = std::fs::read_to_string(dir.path().join("new/acl.conf")).unwrap();
        assert!(rules.lines().last().unwrap().starts_with(last), "{main} {flag}: {rules}");
    }
}

#[tokio::test]
async fn dashboard_defaults_migrate_without_loss() {
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
    let dir = directory(&[
        ("etc/emqx.conf", "node { name = \"emqx@127.0.0.1\", data_dir = data }\ncluster.discovery_strategy = manual"),
        ("data/configs/cluster.hocon", include_str!("defaults.hocon")),
        ("data/authz/acl.conf", "{deny, all, subscribe, [\"$SYS/#\", {eq, \"#\"}]}.\n{allow, all}."),
        ("etc/certs/cert.pem", &certificate),
        ("etc/certs/key.pem", &key),
    ]);
    let migrated = shell(dir.path(), MIGRATE).await.ok();
    assert_eq!(migrated["listeners"], serde_json::json!({"open": 3, "all": 3}));
    check_config(dir.path()).await;
}

#[tokio::test]
async fn other_zones_close_only_their_listeners() {
    let zones =
        "zones { same.mqtt.max_qos_allowed = 1, other.mqtt.max_qos_allowed = 0, unused.mqtt.upgrade_qos = true }";
    let listeners = "listeners.tcp { a { bind = 1884, zone = same }, b { bind = 1885, zone = other } }";
    let dir = directory(&[("etc/emqx.conf", &format!("mqtt.max_qos_allowed = 1\n{zones}\n{listeners}")), ALLOW_ALL]);
    let migrated = shell(dir.path(), &format!("{MIGRATE} --complete")).await;
    assert!(
        matches!(&lost_settings(&migrated)[..], [one] if one.starts_with("emqx.conf:2: `zones.other`")),
        "{migrated:?}"
    );
    let config = written_config(dir.path());
    assert!(config.contains("tcp.1884") && !config.contains("tcp.1885") && config.contains("max_qos = 1"), "{config}");
}

#[tokio::test]
async fn cluster_and_backend_are_translated() {
    let config = "cluster.discovery { type = static, static.nodes = [\"node1@127.0.0.1\", \"node2@127.0.0.1\"] }\n\
                  persistence.shared_sub_offline_msg { backend = redis, queue_depth = 10000 }\n\
                  node.name = \"node2@127.0.0.1\"";
    let dir = directory(&[("etc/emqx.conf", config), ALLOW_ALL]);
    let migrated = shell(dir.path(), &format!("{MIGRATE} --complete")).await;
    assert!(matches!(&lost_settings(&migrated)[..], [one] if one.contains("cluster.secret")), "{migrated:?}");
    let seeds = "seeds = [\"127.0.0.1:7946\", \"127.0.0.1:7947\"]";
    for line in
        [seeds, "bind = \"127.0.0.1:7947\"", "backend = \"redis\"", "queue_depth = 10000", "[listeners.tcp.1883]"]
    {
        assert!(written_config(dir.path()).lines().any(|it| it == line), "{line}");
    }
    check_config(dir.path()).await;
}

#[tokio::test]
async fn recommended_imports_work() {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let hashed = |hash: &[u8]| format!("user_id,password_hash,salt\nann,{},salt\n", hex(hash));
    let mut derived = [0; 20];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA512, NonZeroU32::new(9).unwrap(), b"salt", b"word", &mut derived);
    let plain = "user_id,password\nann,word\n".to_owned();
    let suffix = hashed(digest::digest(&digest::SHA512, b"wordsalt").as_ref());
    for (settings, users) in [
        ("user_id_type = clientid", hashed(digest::digest(&digest::SHA256, b"saltword").as_ref())),
        ("password_hash_algorithm { name = sha512, salt_position = suffix }", suffix),
        (
            "password_hash_algorithm { name = pbkdf2, mac_fun = sha512, iterations = 9, dk_length = 20 }",
            hashed(&derived),
        ),
        ("password_hash_algorithm.name = plain", "user_id,password_hash,salt\nann,word,\n".to_owned()),
        ("password_hash_algorithm { name = sha256, salt_position = disable }", plain.clone()),
        ("password_hash_algorithm.name = md5", plain.clone()),
    ] {
        let address = ports::free();
        let config = format!("{}authentication {{ {DATABASE}, {settings} }}", one_listener(address));
        let dir = directory(&[("etc/emqx.conf", &config), ALLOW_ALL, ("FILE", &users)]);
        let migrated = shell(dir.path(), &format!("{MIGRATE} --complete")).await;
        assert_eq!(migrated.stdout.contains("cannot be carried over"), users == plain, "{migrated:?}");
        let _brokerd = start(dir.path()).await;
        let ran = shell(dir.path(), &recommended_command(&migrated)).await;
        assert_eq!(ran.code, 0, "{settings}: {ran:?}");
        assert!(may_publish(&mut Raw::connect(address, &Connect::v5("ann").login("ann", "word")).await, "a").await);
    }
}
