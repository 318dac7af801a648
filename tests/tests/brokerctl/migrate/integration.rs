//! EMQX's rules, connectors and actions become rules and bridges.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;

use tempfile::TempDir;
use tests::ctl::CtlOutput;
use tests::mock_broker::MockBroker;
use tests::packet::Connect;
use tests::ports;
use tests::raw::Raw;

use super::{
    check_config, directory, has_open_listeners, lost_settings, may_publish, migrate_emqx, start, written_config,
};

const HTTP: &str = "connectors.http.c.url = \"http://127.0.0.2\"\nactions.http.a.connector = c\n";
const PGSQL: &str = "bridges.pgsql.a { server = \"127.0.0.2\", database = d }\n";

/// Migrates a `cluster.hocon` with this text, beside an `emqx.conf` that loses nothing. Checks that the result is valid.
async fn migrate(address: SocketAddr, saved: &str) -> (TempDir, CtlOutput) {
    let main = format!(
        "listeners {{ tcp.default.bind = \"{address}\", ssl.default.enable = false, ws.default.enable = false, \
         wss.default.enable = false }}"
    );
    let dir = directory(&[("emqx.conf", &main), ("cluster.hocon", saved), ("acl.conf", "{allow, all}.")]);
    let migrated = migrate_emqx(dir.path(), &["emqx.conf", "cluster.hocon"], false).await;
    assert!(!format!("{migrated:?}{}", written_config(dir.path())).contains("hunter2"), "{saved}: {migrated:?}");
    check_config(dir.path()).await;
    (dir, migrated)
}

#[tokio::test]
async fn cluster_hocon_alone_becomes_rules_and_bridges() {
    let dir = directory(&[("cluster.hocon", include_str!("integration.hocon"))]);
    let migrated = migrate_emqx(dir.path(), &["cluster.hocon"], true).await;
    check_config(dir.path()).await;
    let config = written_config(dir.path());
    assert!(has_open_listeners(dir.path()) && !format!("{migrated:?}{config}").contains("hunter2"), "{migrated:?}");
    assert!(
        !lost_settings(&migrated).iter().any(|it| it.contains("`actions.") || it.contains("`connectors.")),
        "{migrated:?}"
    );
    for line in [
        r#"path = "/api/devices/${clientid}?v=1""#,
        r#"method = "PUT""#,
        r#"body = '''{"it's": ${t}}'''"#,
        r#"key = "${.clientid}""#,
        r#"address = "http://127.0.0.2:8086/api/v2/write?org=my%20org&bucket=air&precision=ms""#,
        r#"body = 'air,room=${clientid} t=${t},unit="° C" ${timestamp}'"#,
        r#"address = "http://127.0.0.2:8086/write?db=air&precision=s""#,
        r##"body = '{"room": ${clientid}, "t": ${t}, "#3": ${timestamp}}'"##,
        "SELECT typed.Room, typed.t, to_timestamp((item.value->>'#3')::bigint/1000)",
        "[rules.air-all]",
        r#"description = "'''\u000a[auth]""#,
        r#"actions = ["http:shop", "kafka:shop-2", "http:series", "postgres:db", "http:old", "console"]"#,
        r#"sql = 'SELECT * FROM "old/#"'"#,
    ] {
        assert!(config.lines().any(|it| it == line), "{line}\n{config}");
    }
    assert!(config.contains("\"kafka://127.0.0.3:9092/readings?sasl=scram-sha-256\"]"), "{config}");
    for (name, text) in [
        ("bridge-shop.headers", "x-key: hunter2\n"),
        ("bridge-series.headers", "authorization: Token hunter2\n"),
        ("bridge-shop-2.password", "hunter2\n"),
        ("bridge-db.password", "hunter2\n"),
    ] {
        let file = dir.path().join("new").join(name);
        assert_eq!(std::fs::read_to_string(&file).unwrap(), text);
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600, "{name}");
    }
}

#[tokio::test]
async fn mqtt_action_sends_rows_that_clients_cannot_forge() {
    let (cloud, local) = (MockBroker::start().await, ports::free());
    let saved = format!(
        "connectors.mqtt.c.server = \"{}\"\n\
         actions.mqtt.up {{ connector = c, parameters {{ topic = \"plant7/${{topic}}\", payload = \"${{t}}\" }} }}\n\
         rule_engine.rules.r {{ sql = \"SELECT payload.t AS t FROM \\\"air/#\\\"\", actions = [\"mqtt:up\"] }}",
        cloud.address()
    );
    let (dir, _) = migrate(local, &saved).await;
    let _brokerd = start(dir.path()).await;
    let mut visit = cloud.read_connect().await;
    visit.send(&[0x20, 2, 0, 0]).await;
    let mut device = Raw::connect(local, &Connect::v5("device")).await;
    assert!(!may_publish(&mut device, "$egress/up/forged").await);
    device.publish("air/a", br#"{"t": 21}"#, 1).await;
    let message = visit.message().await.unwrap();
    assert_eq!((&*message.topic, message.text()), ("plant7/air/a", "21"));
}

#[tokio::test]
async fn rule_keeps_its_sparkplug_functions() {
    let saved = r#"rule_engine.rules.r { sql = "SELECT spb_encode(spb_decode(payload)) AS p FROM \"t\"", actions = [{function = console}] }"#;
    let config = written_config(migrate(ports::free(), saved).await.0.path());
    assert!(config.lines().any(|line| line.starts_with("sql = 'SELECT spb_encode(spb_decode(")), "{config}");
}

#[tokio::test]
async fn rule_follows_a_renamed_source() {
    let saved = r#"connectors.mqtt.c.server = "127.0.0.2"
        sources.mqtt."a.b" { connector = c, parameters { topic = "orders/#", qos = 2 } }
        rule_engine.rules.r { sql = "SELECT * FROM \"$bridges/mqtt:a.b\"", actions = [{function = console}] }"#;
    let (dir, migrated) = migrate(ports::free(), saved).await;
    let config = written_config(dir.path());
    assert!(config.contains("\"orders/#\" in 2") && config.contains("FROM \"$bridges/mqtt:a-b\""), "{config}");
    assert!(
        has_open_listeners(dir.path()) && lost_settings(&migrated).concat().contains("also publishes fetched"),
        "{migrated:?}"
    );
}

#[tokio::test]
async fn older_mqtt_bridge_becomes_one_for_each_direction() {
    let saved = r#"bridges.mqtt.hub {
        server = "127.0.0.2"
        ingress { remote.topic = "in/#", local { topic = "${topic}", payload = "${payload}" } }
        egress { local.topic = "out/#", remote.topic = "sent/${topic}" }
    }"#;
    let (dir, migrated) = migrate(ports::free(), saved).await;
    assert!(lost_settings(&migrated).is_empty(), "{migrated:?}");
    let config = written_config(dir.path());
    for part in [r#"['"in/#" in 1']"#, r#"['# out 1 $egress/hub-2/ ""']"#, "[rules.hub-2-out]"] {
        assert!(config.contains(part), "{part}\n{config}");
    }
}

#[tokio::test]
async fn untranslated_part_is_named_and_closes_listeners_if_active() {
    let rule = "rule_engine.rules.a.sql = \"SELECT * FROM \\\"t\\\"\"\n";
    for (base, part, setting, reason) in [
        ("", "bridges.mysql.a", "password = hunter2", "type `mysql`"),
        ("", "actions.http.a", "connector = gone", "`connectors.http.gone` is not defined"),
        ("", "bridges.webhook.a", r#"url = "http://${host}/a""#, "host has a placeholder"),
        ("", "bridges.webhook.a", r#"url = "http://ann:hunter2@127.0.0.2""#, "has a user name"),
        ("", "bridges.kafka.a", r#"kafka.topic = "${topic}""#, "one Kafka topic"),
        (HTTP, "actions.http.a", r#"parameters.headers.X-Id = "hunter2${id}""#, "`x-id` has a placeholder"),
        (PGSQL, "bridges.pgsql.a", r#"sql = "UPDATE t SET a = ${qos}""#, "write INSERT INTO"),
        (PGSQL, "bridges.pgsql.a", r#"sql = "INSERT INTO t(a) VALUES (f(${qos}))""#, "add a cast"),
        (PGSQL, "bridges.pgsql.a", r#"username = ann, password = " hunter2""#, "cannot hold `password`"),
        ("", "rule_engine.rules.a", r#"sql = "SELECT jq('.', payload) AS a FROM \"t\"""#, "`jq"),
        ("", "rule_engine.rules.a", r#"sql = "SELECT * FROM \"$events/sys/alarm_activated\"""#, "alarm_activated"),
        (rule, "rule_engine.rules.a", r#"actions = ["http:gone"]"#, "`http:gone` is not defined"),
    ] {
        for is_active in [true, false] {
            let saved = format!("{base}{part} {{ {setting}, enable = {is_active} }}");
            let (dir, migrated) = migrate(ports::free(), &saved).await;
            let is_lost =
                lost_settings(&migrated).iter().any(|it| it.contains(&format!("`{part}`")) && it.contains(reason));
            assert_eq!((is_lost, has_open_listeners(dir.path())), (is_active, !is_active), "{saved}: {migrated:?}");
            assert!(migrated.stdout.contains(reason), "{saved}: {migrated:?}");
        }
    }
}

#[tokio::test]
async fn rules_keep_attributes_and_events_of_deliveries() {
    for event in ["message_acked", "message_dropped", "delivery_dropped"] {
        let sql = format!(r#"sql = "SELECT client_attrs.site AS site FROM \"$events/{event}\"""#);
        let rule = format!("rule_engine.rules.a {{ {sql}, actions = [{{function = console}}] }}");
        let (dir, migrated) = migrate(ports::free(), &rule).await;
        assert!(migrated.code == 0 && written_config(dir.path()).contains(event), "{migrated:?}");
    }
}

#[tokio::test]
async fn unknown_setting_of_an_action_is_reported() {
    let (dir, migrated) = migrate(ports::free(), &format!("{HTTP}actions.http.a.fallback_actions = [{{a = 1}}]")).await;
    assert!(
        lost_settings(&migrated).concat().contains("cluster.hocon:3: `actions.http.a.fallback_actions`"),
        "{migrated:?}"
    );
    assert!(has_open_listeners(dir.path()) && written_config(dir.path()).contains("[bridges.a]"));
}
