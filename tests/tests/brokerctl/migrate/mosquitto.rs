use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;

use tests::packet::{Connect, Version};
use tests::pki::Pki;
use tests::raw::Raw;
use tests::read::Packet;
use tests::{ports, wait};
use tokio::process::{Child, Command};

use super::{
    check_config, directory, lost_settings, may_publish, migrate, recommended_command, shell, start, written_config,
};

const RULES: &str = "topic read news/#
topic readwrite lobby
user admin
topic readwrite #
user ann
topic readwrite a/#
topic deny a/secret
topic read news/#

user bob
topic write a/b
pattern readwrite home/%u/#
pattern write by/%c
pattern read shared/+
pattern deny shared/x";

const TOPICS: [&str; 10] =
    ["news/1", "lobby", "a/x", "a/secret", "a/b", "home/ann/1", "home/bob/1", "by/c1", "shared/x", "shared/y"];

async fn start_mosquitto(config: &Path, address: SocketAddr) -> Child {
    let mut command = Command::new("mosquitto");
    let child = command.arg("-c").arg(config).stdin(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn();
    wait::eventually(wait::MAX_WAIT, "mosquitto listens", async || {
        Raw::try_open(address, Version::V5).await.map(drop).ok_or_else(|| "not yet".to_owned())
    })
    .await;
    child.expect("mosquitto is installed")
}

fn client(user: Option<&str>) -> Connect {
    let connect = Connect::v5(if user == Some("admin") { "admin" } else { "c1" });
    user.map_or_else(|| connect.clone(), |user| connect.clone().login(user, "secret"))
}

/// The topics that a client may publish to, and those that it may receive.
async fn allowed_topics(broker: SocketAddr, user: Option<&str>) -> (Vec<&'static str>, Vec<&'static str>) {
    let mut admin = Raw::connect(broker, &client(Some("admin"))).await;
    let mut client = Raw::connect(broker, &client(user)).await;
    let (mut writes, mut reads) = (Vec::new(), Vec::new());
    for topic in TOPICS {
        if may_publish(&mut client, topic).await {
            writes.push(topic);
        }
        if client.subscribe(topic, 0).await < 0x80 {
            // mosquitto accepts every subscription, and filters the messages.
            admin.publish(topic, b"y", 1).await;
            let is_there = |packet: &Packet| matches!(packet, Packet::Publish(_));
            if client.ping().await.iter().any(is_there) {
                reads.push(topic);
            }
            client.unsubscribe(topic).await;
        }
    }
    client.disconnect().await;
    (writes, reads)
}

#[tokio::test]
async fn clients_keep_their_permissions() {
    let (old, new) = (ports::free(), ports::free());
    let config = |address: SocketAddr, dir: &Path| {
        let (port, dir) = (address.port(), dir.display());
        format!(
            "\u{feff}# mine\r\nuser root\r\nlistener {port} 127.0.0.1\r\nallow_anonymous true\r\n\
             password_file {dir}/passwd\r\nacl_file {dir}/acl"
        )
    };
    let dir = directory(&[("acl", RULES)]);
    let at = |name: &str| dir.path().join(name);
    for user in ["admin", "ann", "bob", "carl"] {
        let create = if user == "admin" { &["-c", "-b"][..] } else { &["-b"] };
        let mut command = Command::new("mosquitto_passwd");
        let status = command.args(create).arg(at("passwd")).args([user, "secret"]).stderr(Stdio::null()).status();
        assert!(status.await.unwrap().success());
    }
    std::fs::write(at("old.conf"), config(old, dir.path()).trim_start_matches('\u{feff}')).unwrap();
    std::fs::write(at("m.conf"), config(new, dir.path())).unwrap();
    let migrated = migrate(dir.path()).await.ok();
    assert_eq!((&migrated["users"], &migrated["lost"]), (&4.into(), &serde_json::json!([])), "{migrated}");
    let mode = |name: &str| at("new").join(name).metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!((mode("passwords"), mode("acl.conf") & 0o022), (0o600, 0));
    check_config(dir.path()).await;

    let (_mosquitto, (_brokerd, _)) = (start_mosquitto(&at("old.conf"), old).await, start(dir.path()).await);
    for user in [None, Some("ann"), Some("bob"), Some("carl")] {
        assert_eq!(allowed_topics(new, user).await, allowed_topics(old, user).await, "{user:?}");
    }
    for (id, user) in [("x#", "ann"), ("+", "bob"), ("x/y", "bob")] {
        let mut answers = Vec::new();
        for broker in [new, old] {
            let mut client = Raw::connect(broker, &Connect::v5(id).login(user, "secret")).await;
            answers.push([
                may_publish(&mut client, "a/b").await,
                may_publish(&mut client, &format!("home/{user}/1")).await,
            ]);
        }
        assert_eq!(answers, [[true, id == "x/y"]; 2], "{id}");
    }
    for (user, password) in [("ann", "wrong"), ("eve", "secret")] {
        let connect = Connect::v5("c2").login(user, password);
        assert_ne!(Raw::try_connect(new, &connect).await.1.code, 0, "{user}");
    }
}

#[tokio::test]
async fn unsupported_restrictions_close_their_listener() {
    let (open, closed) = (ports::free(), ports::free());
    let config = format!(
        "listener {} 127.0.0.1\nallow_anonymous true\nlistener {} 127.0.0.1\nmount_point site\nconnection b\n\
         remote_password hunter2\n",
        open.port(),
        closed.port()
    );
    let dir = directory(&[("m.conf", &config)]);
    let migrated = migrate(dir.path()).await;
    assert_eq!(migrated.code, 8, "{migrated:?}");
    let lines: Vec<_> =
        migrated.json["lost"].as_array().unwrap().iter().map(|it| it["line"].as_u64().unwrap()).collect();
    assert_eq!(lines, [4, 5]);
    assert!(!format!("{migrated:?}").contains("hunter2"));
    let config = std::fs::read_to_string(dir.path().join("new/brokerd.toml")).unwrap();
    assert!(config.contains(&format!("# [listeners.tcp.{}]", closed.port())), "{config}");
    assert!(!config.contains("hunter2"));

    let (_brokerd, reported) = start(dir.path()).await;
    assert_eq!(reported.listeners, [(format!("tcp:{}", open.port()), open)]);
    Raw::connect(open, &Connect::v5("c1")).await;
    let again = migrate(dir.path()).await;
    assert_eq!(again.code, 1);
    assert!(again.stderr.contains("is not empty"), "{again:?}");
}

#[tokio::test]
async fn every_result_is_valid() {
    let rules = "topic read a/#\nuser b b\ntopic a/\u{a0}x\npattern deny x/%c\npattern dev-%c/#\ntopic read \"a\\b\"\n\
                 pattern read $share/g/a\npattern read $%c/a\nuser a+\ntopic deny $queue/a";
    for (config, code, opens) in [
        ("", 0, true),
        ("pid_file /run/m.pid\npersistence true\nlog_type all\nmax_queued_bytes 5\nsys_interval 0", 0, true),
        ("allow_anonymous false", 0, true),
        ("log_dest stdout\nlog_dest file /var/log/m.log\ncheck_retain_source true\nauto_id_prefix auto-", 0, true),
        ("listener 1883\naccept_protocol_versions 3, 4,5\nglobal_max_clients -1\nenable_control_api false", 0, true),
        ("listener 1883\nlistener 1884\nacl_fiel acl", 8, false),
        ("listener 1883\nplugin /usr/lib/mosquitto_acl_file.so", 8, false),
        ("listener 1883\nacl_file acl\nplugin /lib/mosquitto_acl_file.so\nplugin_opt_acl_file pw", 8, false),
        ("plugin_load a /lib/other.so\nlistener 1883\nplugin_use a\nlistener 1884", 8, true),
        ("listener 1883\nplugin_use gone", 8, false),
        ("acl_file acl", 8, true),
        ("acl_file gone\npassword_file gone", 8, true),
        ("listener 1883\nlistener 1883 localhost\nprotocol websockets", 8, true),
        ("listener 0 /tmp/m.sock\nmax_connections 5", 0, true),
        ("listener 8883\ncertfile gone\nkeyfile gone", 8, false),
        ("listener 1883\nplugin /usr/lib/mosquitto_dynamic_security.so\nplugin_opt_config_file ds.json", 8, true),
        ("listener 1883\nacl_file acl\nplugin /usr/lib/mosquitto_dynamic_security.so", 8, false),
        ("listener 1883\nplugin /usr/lib/go-auth.so\nauth_opt_pg_password hunter2", 8, false),
        ("listener 1883\nclientid_prefixes a", 8, false),
        ("listener 1883\ninclude_dir gone", 8, false),
        ("listener 1883\nmax_packet_sise 100", 8, false),
        ("per_listener_settings true\nallow_anonymous true\nlistener 1884", 8, true),
        ("per_listener_settings true\nlistener 1884\nallow_anonymous true\nlistener 1885", 8, true),
        ("listener 1884 localhost\nlistener 1884 ::1\nlistener 1885 ::", 8, true),
        ("per_listener_settings true\nlistener 1883\nallow_anonymous true\nlistener 1884\npassword_file pw", 8, true),
    ] {
        let dir = directory(&[("m.conf", config), ("acl", rules), ("pw", "ann:hunter2\n")]);
        let migrated = migrate(dir.path()).await;
        assert_eq!(migrated.code, code, "{config}: {migrated:?}");
        assert!(!format!("{migrated:?}").contains("hunter2"), "{config}");
        let written = std::fs::read_to_string(dir.path().join("new/brokerd.toml")).unwrap();
        assert_eq!(!written.contains("listeners.unix.closed"), opens, "{config}:\n{written}");
        check_config(dir.path()).await;
    }
}

#[tokio::test]
async fn certificates_stay_required() {
    let address = ports::free();
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let config = format!(
        "listener {} 127.0.0.1\ncertfile c.pem\nkeyfile k.pem\ncafile c.pem\nrequire_certificate true\n\
         tls_version tlsv1.2\nallow_anonymous true",
        address.port()
    );
    let key = made.signing_key.serialize_pem();
    let dir = directory(&[("m.conf", &config), ("c.pem", &made.cert.pem()), ("k.pem", &key)]);
    let migrated = migrate(dir.path()).await.ok();
    assert_eq!(migrated["lost"], serde_json::json!([]), "{migrated}");
    assert!(migrated["notes"].to_string().contains("X.509 version 1"), "{migrated}");
    let (_brokerd, reported) = start(dir.path()).await;
    assert_eq!(reported.listeners, [(format!("tls:{}", address.port()), address)]);
    let mut command = Command::new("mosquitto_pub");
    command.args(["-h", "localhost", "-p", &address.port().to_string(), "-t", "a", "-m", "b", "--cafile"]);
    command.arg(dir.path().join("c.pem")).stderr(Stdio::null()).kill_on_drop(true);
    assert!(!wait::within_max_wait("a refusal", command.status()).await.unwrap().success());
    command.arg("--cert").arg(dir.path().join("c.pem")).arg("--key").arg(dir.path().join("k.pem"));
    assert!(wait::within_max_wait("a message", command.status()).await.unwrap().success());
}

#[tokio::test]
async fn revoked_certificates_stay_revoked() {
    let (pki, address) = (Pki::new(), ports::free());
    pki.ca("ca", None, 1);
    for (name, serial) in [("good", 2), ("stolen", 3)] {
        pki.client(name, "ca", serial);
    }
    let config = format!(
        "listener {} 127.0.0.1\ncertfile {}\nkeyfile {}\ncafile {}\nrequire_certificate true\ncrlfile l.crl\n\
         allow_anonymous true",
        address.port(),
        pki.file("server.pem"),
        pki.file("server.key"),
        pki.file("ca.pem"),
    );
    let dir = directory(&[("m.conf", &config), ("l.crl", "")]);
    let lost = lost_settings(&migrate(dir.path()).await);
    assert!(lost.iter().any(|it| it.starts_with("m.conf:6: `crlfile`: the file contains no revocation")), "{lost:?}");
    assert!(!super::has_open_listeners(dir.path()));

    let dir = directory(&[("m.conf", &config), ("l.crl", &pki.crl("ca", [3], ""))]);
    assert_eq!(migrate(dir.path()).await.ok()["lost"], serde_json::json!([]));
    let (_brokerd, _) = start(dir.path()).await;
    for (name, is_accepted) in [("good", true), ("stolen", false)] {
        let (port, ca, own) = (address.port(), pki.file("server.pem"), pki.file(name));
        let line =
            format!("mosquitto_pub -h 127.0.0.1 -p {port} -t a -m b --cafile {ca} --cert {own}.pem --key {own}.key");
        let answer = shell(dir.path(), &line).await;
        assert_eq!(answer.code == 0, is_accepted, "{name}: {answer:?}");
    }
}

#[tokio::test]
async fn incomplete_migration_opens_no_listener() {
    let dir = directory(&[("m.conf", "clientid_prefixes a\nallow_anonymous true")]);
    assert_eq!(migrate(dir.path()).await.code, 8);
    let (_brokerd, reported) = start(dir.path()).await;
    assert_eq!(reported.listeners, []);
}

#[tokio::test]
async fn non_mosquitto_files_are_refused() {
    for text in ["[mqtt]\nmax_qos = 1\n", "hunter2", "<html>\n</html>"] {
        let dir = directory(&[("m.conf", text)]);
        let refused = migrate(dir.path()).await;
        assert_eq!(refused.code, 2, "{refused:?}");
        assert!(refused.stderr.contains("is not a configuration of mosquitto") && !refused.stderr.contains("hunter2"));
        assert!(!dir.path().join("new").exists());
    }
    let dir = directory(&[]);
    assert_eq!(migrate(dir.path()).await.code, 2);
}

#[tokio::test]
async fn version_2_1_in_a_container_keeps_its_permissions() {
    let (public, private) = (ports::free(), ports::free());
    let uses = "plugin_use users\nplugin_use rules";
    let config = format!(
        "allow_anonymous true\nplugin_load users /usr/lib/mosquitto_password_file.so\n\
         plugin_opt_password_file /mosquitto/data/passwd\nplugin_load rules /usr/lib/mosquitto_acl_file.so\n\
         plugin_opt_acl_file /secrets/acl\nlistener {} 127.0.0.1\n{uses}\nlistener {} 127.0.0.1\n\
         listener_allow_anonymous false\n{uses}\n",
        public.port(),
        private.port()
    );
    let dir = directory(&[("config/m.conf", &config), ("mounted/acl", RULES), ("data/passwd", "")]);
    let line = "mosquitto_passwd -b data/passwd ann secret && \
                brokerctl -o json migrate mosquitto config/m.conf --map-path /secrets=mounted --to new";
    assert_eq!(shell(dir.path(), line).await.ok()["users"], 1);
    assert!(written_config(dir.path()).contains("max_packet_size = 2000000\n"));
    let _brokerd = start(dir.path()).await;
    assert_ne!(Raw::try_connect(private, &client(None)).await.1.code, 0);
    for (address, user, expected) in [(public, None, [true, false]), (private, Some("ann"), [false, true])] {
        let mut client = Raw::connect(address, &client(user)).await;
        assert_eq!([may_publish(&mut client, "lobby").await, may_publish(&mut client, "a/x").await], expected);
    }
}

#[tokio::test]
async fn queue_keeps_as_many_large_messages_as_in_mosquitto() {
    const DEPTH: u8 = 12;
    let address = ports::free();
    let config = format!("listener {} 127.0.0.1\nallow_anonymous true\nmax_queued_messages {DEPTH}", address.port());
    let dir = directory(&[("m.conf", &config)]);
    migrate(dir.path()).await.ok();
    let _brokerd = start(dir.path()).await;
    let archive = Connect::v311("archive").persistent();
    let mut offline = Raw::connect(address, &archive).await;
    offline.subscribe("a", 1).await;
    offline.disconnect().await;
    let mut publisher = Raw::connect(address, &Connect::v5("publisher")).await;
    for number in 0..=DEPTH {
        publisher.publish("a", &vec![number; 1 << 20], 1).await;
    }
    // mosquitto drops the newest message.
    let mut back = Raw::connect(address, &archive).await;
    for number in 0..DEPTH {
        assert_eq!(back.receive().await.payload[0], number);
    }
}

#[tokio::test]
async fn recommended_commands_work() {
    let plugin = "plugin /usr/lib/mosquitto_dynamic_security.so\nplugin_opt_config_file ann's users.json";
    for (setting, after) in [("password_file passwd", " --stdin <word && brokerctl auth reload"), (plugin, "")] {
        let address = ports::free();
        let config = format!("listener {} 127.0.0.1\n{setting}", address.port());
        let dir = directory(&[("m.conf", &config), ("passwd", "ann:secret\n"), ("word", "secret\n"), ("hashed", "")]);
        assert_eq!(shell(dir.path(), "mosquitto_passwd -b hashed ann secret").await.code, 0);
        let hashed = std::fs::read_to_string(dir.path().join("hashed")).unwrap();
        let [_, _, rounds, salt, hash] = hashed.trim().split('$').collect::<Vec<_>>()[..] else { panic!("{hashed}") };
        let iterations: u32 = rounds.parse().unwrap();
        let ann = serde_json::json!({"username": "ann", "password": hash, "salt": salt, "iterations": iterations});
        std::fs::write(dir.path().join("ann's users.json"), serde_json::json!({"clients": [ann]}).to_string()).unwrap();
        let migrated = migrate(dir.path()).await;
        let _brokerd = start(dir.path()).await;
        let ran = shell(dir.path(), &(recommended_command(&migrated).replace(" NAME", " ann") + after)).await;
        assert_eq!(ran.code, 0, "{:?}: {ran:?}", lost_settings(&migrated));
        Raw::connect(address, &client(Some("ann"))).await;
    }
}

#[tokio::test]
async fn advice_for_certificate_names_works() {
    let address = ports::free();
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let config = format!(
        "listener {} 127.0.0.1\ncertfile FILE\nkeyfile k.pem\ncafile FILE\nrequire_certificate true\n\
         use_identity_as_username true",
        address.port()
    );
    let key = made.signing_key.serialize_pem();
    let dir = directory(&[("m.conf", &config), ("FILE", &made.cert.pem()), ("k.pem", &key)]);
    let migrated = migrate(dir.path()).await;
    // The operator opens the listener, and sets the two keys that the remark names.
    let path = dir.path().join("new/brokerd.toml");
    let text = std::fs::read_to_string(&path).unwrap();
    let listener =
        text.lines().skip_while(|line| !line.starts_with("# [listeners.tls")).map_while(|it| it.strip_prefix("# "));
    let listener = listener.collect::<Vec<_>>().join("\n");
    std::fs::write(&path, format!("{listener}\nsources = [\"certificate\"]\n[auth]\nidentities = true")).unwrap();
    let _brokerd = start(dir.path()).await;
    let connect =
        format!("mosquitto_pub -h localhost -p {} -t a -m b --cafile FILE --cert FILE --key k.pem", address.port());
    assert_ne!(shell(dir.path(), &connect).await.code, 0);
    let ran = shell(dir.path(), &format!("{} && {connect}", recommended_command(&migrated))).await;
    assert_eq!(ran.code, 0, "{ran:?}");
}
