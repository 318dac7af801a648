//! A container keeps clients away from EMQX. brokerd may run outside of one.

use tempfile::TempDir;
use tests::ctl::CtlOutput;
use tests::packet::Connect;
use tests::ports;
use tests::raw::Raw;

use super::{directory, has_open_listeners, lost_settings, may_publish, one_listener, shell, start, written_config};

const MIGRATE: &str = "brokerctl -o json migrate emqx --to new --complete --emqx-version 5 emqx.conf --env compose.yaml \
     --map-path /opt/emqx/etc=.";
const LOGINS: &str =
    "authentication = [{mechanism = jwt, algorithm = hmac-based, secret = hunter2-hunter2-hunter2-hunter2-hunter2}]";

async fn migrate(config: &str, rules: &str, service: &str) -> (TempDir, CtlOutput) {
    let compose = format!("services:\n  a:\n    image: emqx\n    {service}");
    let dir = directory(&[("emqx.conf", config), ("acl.conf", rules), ("compose.yaml", &compose)]);
    let migrated = shell(dir.path(), MIGRATE).await;
    (dir, migrated)
}

/// A container with its own image needs the output of `env`.
async fn migrate_with_variables(compose: &str) -> (TempDir, CtlOutput) {
    let files = [
        ("emqx.conf", "mqtt {}"),
        ("acl.conf", "{allow, all}."),
        ("compose.yaml", compose),
        ("vars", "PATH=/bin\nHOSTNAME=a"),
    ];
    let dir = directory(&files);
    let migrated = shell(dir.path(), &format!("{MIGRATE} --env vars")).await;
    (dir, migrated)
}

#[tokio::test]
async fn listener_without_login_stays_as_private_as_in_compose() {
    let internal = "listeners.tcp.internal {bind = 1884, enable_authn = false}\nlisteners.quic.default.enabled = false";
    for (logins, service, bind) in [
        (LOGINS, "ports: [\"1883:1883\", \"127.0.0.2:1884:1884\"]", "127.0.0.2:1884"),
        (LOGINS, "ports: [\"1883:1883\"]", "127.0.0.1:1884"),
        (LOGINS, "expose: [1883, 1884]", "127.0.0.1:1884"),
        ("", "restart: always", "127.0.0.1:1884"),
        (LOGINS, "ports: [\"1883:1883\", \"1884:1884\"]", "0.0.0.0:1884"),
        (LOGINS, "network_mode: host", "0.0.0.0:1884"),
        // Port 1883 needs no login either.
        ("", "ports: [\"1883:1883\"]", "0.0.0.0:1884"),
    ] {
        let (dir, migrated) = migrate(&format!("{logins}\n{internal}"), "{allow, all}.", service).await;
        assert!(written_config(dir.path()).contains(&format!("\nbind = \"{bind}\"")), "{service}: {migrated:?}");
        let lost = lost_settings(&migrated).concat();
        assert_eq!((lost.contains("port 1884"), lost.contains("quic")), (bind.starts_with("127"), false), "{lost}");
    }
}

#[tokio::test]
async fn broker_that_is_published_on_one_address_gets_no_public_port() {
    let (dir, migrated) = migrate(LOGINS, "{allow, all}.", "ports: [\"127.0.0.2:1883:1883\"]").await;
    let config = written_config(dir.path());
    let binds = Vec::from_iter(config.lines().filter(|line| line.starts_with("bind = ")));
    assert_eq!(binds, ["bind = \"127.0.0.2:1883\"", "bind = \"127.0.0.1:8083\""], "{migrated:?}");
}

#[tokio::test]
async fn loopback_listener_of_a_container_stays_closed() {
    let config = format!("{LOGINS}\nlisteners.tcp.internal {{bind = \"127.0.0.1:1884\", enable_authn = false}}");
    for (service, is_open) in [("ports: [1883, 1884]", false), ("network_mode: host", true)] {
        let (dir, migrated) = migrate(&config, "{allow, all}.", service).await;
        assert_eq!(written_config(dir.path()).contains("\nbind = \"127.0.0.1:1884\""), is_open, "{migrated:?}");
        assert_eq!(lost_settings(&migrated).concat().contains("inside EMQX's container"), !is_open, "{migrated:?}");
    }
}

#[tokio::test]
async fn rule_for_loopback_grants_nothing_to_the_host() {
    let rules = r##"{allow, {ipaddr, "127.0.0.1"}, all, ["one"]}. {allow, {ipaddrs, ["127.0.0.0/8", "::1"]}, all, ["two"]}.
        {deny, {ipaddr, "127.0.0.1"}, all, ["denied"]}. {allow, all, all, ["open", "denied"]}. {deny, all}."##;
    for is_in_container in [true, false] {
        let address = ports::free();
        let config = one_listener(address).replace("127.0.0.1:", "0.0.0.0:");
        let service =
            if is_in_container { format!("ports: [{}]", address.port()) } else { "network_mode: host".into() };
        let (dir, migrated) = migrate(&config, rules, &service).await;
        assert_eq!((migrated.code, migrated.stdout.contains("inside EMQX's container")), (0, is_in_container));
        let written = written_config(dir.path()).replace("0.0.0.0:", "127.0.0.1:");
        std::fs::write(dir.path().join("new/brokerd.toml"), written).unwrap();
        let _brokerd = start(dir.path()).await;
        let mut client = Raw::connect(address, &Connect::v5("c")).await;
        for (topic, expected) in
            [("one", !is_in_container), ("two", !is_in_container), ("denied", false), ("open", true)]
        {
            assert_eq!(may_publish(&mut client, topic).await, expected, "{topic} {service}");
        }
    }
}

#[tokio::test]
async fn port_counts_as_private_in_doubt() {
    let own = |rest: &str| format!("services:\n  a:\n    {rest}");
    let published = own("image: emqx\n    ports: [\"1883:1883\"]");
    let binding = "driver_opts: {com.docker.network.bridge.host_binding_ipv4: 127.0.0.1}";
    for compose in [
        own("image: acme/mqtt\n    ports: [\"127.0.0.1:1883:1883\"]\n    environment:\n      EMQX_NAME: a"),
        own("build: .\n    ports: [\"127.0.0.1:1883:1883\"]"),
        format!("{published}\nnetworks:\n  default:\n    {binding}"),
        format!("{published}\n    networks: [inner]\nnetworks:\n  inner: {{internal: true}}"),
        format!("{published}\n    profiles: [dev]\n  b:\n    image: emqx"),
        format!("{published}\n    profiles: [dev]\n  b:\n    image: emqx\n    profiles: [prod]"),
        format!("{published}\n  b:\n    image: emqx\n    ports: [\"127.0.0.1:1:1883\"]"),
        format!("{published}\nnetworks:\n  default:\n    internal: ${{ISOLATED:-true}}"),
        own("build: .\n  other:\n    image: eclipse-mosquitto\n    ports: [\"1883:1883\"]"),
        "a:\n  image: emqx\n  ports: [8883]".to_owned(),
    ] {
        let (dir, migrated) = migrate_with_variables(&compose).await;
        assert!(written_config(dir.path()).contains("\nbind = \"127.0.0.1:1883\""), "{compose}: {migrated:?}");
    }
}

#[tokio::test]
async fn port_of_a_cluster_or_of_the_service_emqx_is_public() {
    let node = "image: emqx\n    environment:\n      EMQX_CLUSTER__DISCOVERY_STRATEGY: static";
    for services in [
        format!("a:\n    {node}\n    ports: [1883]\n  b:\n    {node}"),
        "emqx:\n    build: .\n    ports: [1883]\n  other:\n    image: redis".to_owned(),
    ] {
        let compose = format!("services:\n  {services}");
        let (dir, migrated) = migrate_with_variables(&compose).await;
        assert!(written_config(dir.path()).contains("\nbind = \"0.0.0.0:1883\""), "{compose}: {migrated:?}");
    }
}

#[tokio::test]
async fn unread_file_of_compose_closes_the_listeners() {
    let service = "image: emqx\n    ports: [1883]";
    let mount = |name: &str, target: &str| format!("{service}\n    volumes:\n    - ./{name}:/opt/emqx/etc/{target}");
    for (services, other_file, reason) in [
        (service.to_owned(), "compose.override.yml", "Compose may read this file"),
        (format!("{}\n  b:\n    {}", mount("x", "acl.conf"), mount("acl.conf", "acl.conf")), "x", "different files"),
    ] {
        let compose = format!("services:\n  a:\n    {services}");
        let files =
            [("emqx.conf", "mqtt {}"), ("acl.conf", "{allow, all}."), ("compose.yaml", &compose), (other_file, "")];
        let dir = directory(&files);
        let migrated = shell(dir.path(), MIGRATE).await;
        assert!(lost_settings(&migrated).concat().contains(reason), "{compose}: {migrated:?}");
        assert!(!has_open_listeners(dir.path()), "{compose}");
    }
}

#[tokio::test]
async fn unpublished_listener_is_no_way_around_a_mountpoint() {
    for (mountpoint, bind) in [("", "0.0.0.0:8083"), ("listeners.tcp.default.mountpoint = \"a/\"", "127.0.0.1:8083")] {
        for service in ["ports: [1883]", "restart: always"] {
            let (dir, migrated) = migrate(&format!("{LOGINS}\n{mountpoint}"), "{allow, all}.", service).await;
            assert!(written_config(dir.path()).contains(&format!("\nbind = \"{bind}\"")), "{migrated:?}");
        }
    }
}

#[tokio::test]
async fn other_files_show_a_container_too() {
    let config = format!("{LOGINS}\nlisteners.tcp.internal {{bind = \"127.0.0.1:1884\", enable_authn = false}}");
    let rules = r#"{allow, {ipaddr, "127.0.0.1"}, all, ["a"]}."#;
    for (variables, is_kept) in
        [("EMQX_NAME=a", true), ("HOSTNAME=4f\nEMQX_NAME=a", false), ("emqxConfig:\n  EMQX_NAME: a", false)]
    {
        let dir = directory(&[("emqx.conf", &config), ("acl.conf", rules), ("compose.yaml", variables)]);
        shell(dir.path(), MIGRATE).await;
        let (written, rules) =
            (written_config(dir.path()), std::fs::read_to_string(dir.path().join("new/acl.conf")).unwrap());
        assert_eq!([rules.contains("ip 127.0.0.1"), written.contains("127.0.0.1:1884")], [is_kept; 2], "{variables}");
        assert!(written.contains("0.0.0.0:1883"), "{written}");
    }
}
