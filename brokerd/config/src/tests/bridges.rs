//! `[bridges.NAME]`

use super::*;

const BRIDGE: &str = "[bridges.cloud]\naddress = 'mqtt://hub'\ntopic = ['a/#']\n";
/// In a cluster, only bridges to MQTT brokers need a client id.
const CLUSTER: &str = "[cluster]\nsecret = 'sixteen bytes or more'\n";

#[test]
fn minimal_mqtt_bridge_gets_defaults() {
    let bridge = load_ok(&with_file(BRIDGE)).bridges.remove(0);
    assert_eq!((bridge.address(), bridge.session()), ("mqtt://hub:1883".into(), "$bridge/cloud".into()));
    assert_eq!((&*bridge.client_id, bridge.is_v5, bridge.queue_bytes), ("pump-7.cloud", true, None));
}

#[test]
fn mistakes_in_bridges_name_the_remedy() {
    for (lines, wanted) in [
        ("[bridges]\naddress = 'mqtt://hub'", "a bridge needs a name: write [bridges.NAME]"),
        ("[bridges.cloud]\ntopic = ['a']", "bridges.cloud.address (default): is missing"),
        ("[bridges.cloud]\naddress = 'mqtt://hub'", "bridges.cloud.topic (default): is missing"),
        (
            "[bridges.cloud]\naddress = 'mqtt://ann:secret@hub'\ntopic = ['a']",
            "set remote_username and remote_password_file",
        ),
        ("[bridges.cloud]\naddress = 'mqtt://hub'\ntopic = ['a', 'b up']", "line 2: `up` is not a direction"),
    ] {
        let told = load_err(&with_file(lines));
        assert!(told.contains(wanted) && !told.contains("secret"), "{lines}: {told}");
    }
    for (line, wanted) in [
        ("remote_password = 'hunter2'", "write the password into a file, and set remote_password_file"),
        ("bridge_cafile = 'x'", "this key is called tls_ca"),
        ("remote_password_file = '/run/x'", "has no user: set bridges.cloud.remote_username"),
        ("bridge_alpn = 'mqtt'", "this key is called tls_alpn"),
        ("headers = ['X-Key: hunter2']", "is only for webhooks and WebSocket addresses"),
        ("[bridges.back]\naddress = 'mqtt://hub'\ntopic = ['a/b in']\nprotocol = '3.1.1'", "sends `a/#` to the broker"),
        ("tls_key = '/run/x'", "has no certificate: set bridges.cloud.tls_certificate"),
        ("tls_ca = '/run/x'", "has no TLS, but certificates are set: write mqtts://"),
        ("[cluster]\nsecret = 'sixteen bytes or more'", "in a cluster, all nodes need the same client id"),
    ] {
        let told = load_err(&with_file(&format!("{BRIDGE}{line}")));
        assert!(told.contains(wanted) && !told.contains("hunter2"), "{line}: {told}");
    }
}

#[test]
fn minimal_sink_bridges_are_accepted() {
    let load = |lines: &str| {
        load_ok(&with_file(&format!("{CLUSTER}[bridges.shop]\ntopic = ['a']\n{lines}"))).bridges.remove(0)
    };
    let shop = load("address = 'https://shop/mqtt?token=hunter2'\nremote_password_file = '/run/x'");
    assert_eq!(shop.address(), "https://shop:443");
    let history = load("address = 'postgres://db/metrics'\nstatement = 'SELECT $1::json'");
    assert_eq!((history.address(), history.has_tls), ("postgres://db:5432/metrics".into(), true));
}

#[test]
fn invalid_sink_keys_name_the_remedy() {
    const WEBHOOK_ADDRESS: &str = "address = 'https://ann.example.com/x?token=hunter2'";
    const POSTGRES_ADDRESS: &str = "address = 'postgres://db/metrics'";
    for (lines, wanted) in [
        ([WEBHOOK_ADDRESS, "topic = ['a', 'b in']"], "line 2: this system sends no messages: write `out`"),
        ([WEBHOOK_ADDRESS, "topic = ['b both']"], "line 1: this system sends no messages"),
        ([WEBHOOK_ADDRESS, "topic = ['b out 0']"], "write the QoS 1, or remove it"),
        ([WEBHOOK_ADDRESS, "statement = 'SELECT $1'"], "is only for PostgreSQL"),
        ([WEBHOOK_ADDRESS, "remote_clientid = 'x'"], "is only for other MQTT brokers"),
        ([WEBHOOK_ADDRESS, "headers = ['Content-Length: hunter2']"], "expected a list of lines NAME: VALUE"),
        (["address = ['https://a/hunter2', 'mqtt://b']", ""], "has addresses of different kinds"),
        ([WEBHOOK_ADDRESS, "remote_username = 'a:b'"], "contains a colon"),
        (
            [POSTGRES_ADDRESS, "topic = ['a']"],
            "bridges.x.statement (default): is missing: expected an SQL statement with $1",
        ),
        ([POSTGRES_ADDRESS, "statement = 'SELECT 1'"], "expected an SQL statement with $1"),
        (["address = 'http://hub'", "tls_ca = '/run/x'"], "has no TLS, but certificates are set: write https://"),
        (["address = 'https://ann:hunter2@hub'", ""], "set remote_username and remote_password_file"),
    ] {
        let told = load_err(&with_file(&format!("[bridges.x]\n{}", lines.join("\n"))));
        assert!(told.contains(wanted) && !told.contains("hunter2"), "{lines:?}: {told}");
    }
}

#[test]
fn clients_can_have_queues_like_bridges() {
    let queue = "[[queue]]\nclientid = 'ingest'\n";
    let read = load_ok(&with_file(queue)).queues.remove(0);
    assert_eq!((&*read.client_id, read.queue_bytes, read.refuses), ("ingest", 256 << 20, false));
    assert!(load_ok(&with_file(&format!("{queue}when_full = 'refuse'"))).queues[0].refuses);
    for (wrong, why) in [
        ("when_full = 'refuse'", "clientid is missing"),
        ("clientid = 'a'\nwhen_full = 'drop_newest'", "when_full = \"drop_newest\": expected drop_oldest or refuse"),
        ("clientid = 'a'\nqueue_bytes = '1KiB'", "queue_bytes = \"1KiB\": expected a number of bytes or a size"),
        ("clientid = '$bridge/cloud'", "is a bridge: set bridges.cloud.when_full instead"),
        ("clientid = 'ingest'", "clientid = \"ingest\" has a table already"),
    ] {
        let told = load_err(&with_file(&format!("{queue}[[queue]]\n{wrong}\n")));
        assert!(told.contains("entry 2: ") && told.contains(why), "{wrong}:\n{told}");
    }
    let many: String = (0..129).map(|number| format!("[[queue]]\nclientid = 'c{number}'\n")).collect();
    assert!(load_err(&with_file(&many)).contains("has 129 tables; at most 128 are allowed"));
}

#[test]
fn postgres_is_written_the_same_way_in_all_sections() {
    let server = "address = 'postgres://db:6000/m?sslmode=require'\nuser = 'ann'\n";
    let config = load_ok(&with_file(&format!(
        "[persistence.postgres]\n{server}[auth.postgres]\n{server}query = 'SELECT ${{username}}'\n\
         [bridges.b]\n{server}password_file = '/run/x'\nstatement = 'SELECT $1'"
    )));
    let (bridge, store) = (&config.bridges[0], &config.persistence.postgres);
    assert_eq!((bridge.username.as_deref(), bridge.password_file.as_deref()), (Some("ann"), Some("/run/x".as_ref())));
    assert_eq!((&*store.address, &*store.database, &*store.user), ("db:6000", "m", "ann"));
    assert!(store.is_encrypted() && store.tls_ca == files::tls::Trust::AnyCertificate);
    let login = &config.auth.postgres.as_ref().unwrap().backend.target;
    assert!(matches!(login, crate::AuthTarget::Sql { server, .. } if **server == *store));

    let socket = load_ok(&with_set_flags(&["persistence.postgres.address=postgres://:5433/m?host=/run/postgresql"]));
    assert_eq!(socket.persistence.postgres.address, "/run/postgresql/.s.PGSQL.5433");
    for (lines, wanted) in [
        (format!("[persistence.postgres]\n{server}database = 'n'"), "database = \"n\""),
        (format!("[persistence.postgres]\n{server}tls = 'off'"), "is also in the URL"),
        (format!("[persistence.mysql]\n{server}"), "expected HOST:PORT"),
        (
            format!("[bridges.b]\n{server}remote_username = 'bob'\nstatement = 'SELECT $1'"),
            "means the same as bridges.b.user",
        ),
    ] {
        let told = load_err(&with_file(&lines));
        assert!(told.contains(wanted) && told.lines().count() == 1, "{lines}: {told}");
    }
}

#[test]
fn invalid_address_causes_no_further_errors() {
    let rule = "[rules.r]\nsql = 'SELECT * FROM \"a\"'\nactions = ['postgres:b']\n";
    for address in ["postgres://ann:hunter2@db/m", "db:5432"] {
        let bridge = format!("[bridges.b]\naddress = '{address}'\nstatement = 'SELECT $1'\nbody = '{{}}'");
        let told = load_err(&with_file(&format!("{CLUSTER}{rule}{bridge}")));
        assert!(told.starts_with("bridges.b.address") && told.lines().count() == 1, "{told}");
    }
}
