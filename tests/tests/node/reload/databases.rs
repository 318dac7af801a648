//! The examples of `docs/users.md` for users and rules in databases, against real servers.

use store::contract::servers::{Kind, Server};

use super::*;

async fn connack_code(it: &ConfiguredNode, name: &str, password: &str) -> u8 {
    Raw::try_connect(it.node.mqtt(), &Connect::v5("other").login(name, password)).await.1.code
}

/// Adds the example with a reload. `forbid` deletes the rules of the client.
async fn try_example(text: &str, forbid: impl Fn()) -> ConfiguredNode {
    let it = ConfiguredNode::start("").await;
    it.reload(&text.replace("\nquery =", "\ntimeout = '1m'\nquery =")).await;
    for (name, password) in [("pump-7", "wrong"), ("nobody", "secret"), ("PUMP-7", "secret"), ("' OR '1'='1", "secret")]
    {
        assert_eq!(connack_code(&it, name, password).await, 0x86, "{name}: {}", it.node.log());
    }
    let mut pump = Raw::connect(it.node.mqtt(), &Connect::v5("p").login("pump-7", "secret")).await;
    for (topic, wanted) in [("pumps/pump-7/a", 0), ("pumps/pump-7/b", 0), ("pumps/pump-8/a", NOT_AUTHORIZED)] {
        assert_eq!(pump.try_publish(topic, b"").await, wanted, "{topic}: {}", it.node.log());
    }
    assert_eq!(pump.subscribe("pumps/pump-7/#", 0).await, NOT_AUTHORIZED);
    forbid();
    it.node.ctl().run(&["authz", "cache-clean"]).await.ok();
    assert_eq!(pump.try_publish("pumps/pump-7/a", b"").await, NOT_AUTHORIZED);
    assert_eq!(tests::cluster::metric(&it.node, "authorization.errors").await, 0);
    it
}

async fn try_sql(kind: Kind, heading: &str, (database, prefix): (&str, &str)) {
    let (server, password) = (Server::start(kind), secret_file("word\n"));
    if kind == Kind::Mariadb {
        assert!(server.ask("CREATE DATABASE users; CREATE USER brokerd@localhost IDENTIFIED BY 'word'; GRANT SELECT ON users.* TO brokerd@localhost"));
    }
    assert!(server.ask(&format!("{prefix}{}", example(heading, "sql"))));
    let line = |line: &str| match line.split_once(" = ") {
        Some(("address", _)) if kind == Kind::Postgres => {
            format!("address = 'postgres:///{database}?host={}'\n", server.address())
        }
        Some(("address", _)) => format!("address = '{}'\n", server.address()),
        Some(("password_file", _)) => format!("password_file = '{}'\n", password.path().display()),
        _ => format!("{line}\n"),
    };
    let text: String = example(heading, "toml").lines().map(line).collect();
    let it = try_example(&text, || assert!(server.ask(&format!("{prefix}DELETE FROM mqtt_acl")))).await;
    let key = if kind == Kind::Mariadb { "mysql" } else { "postgres" };
    let with_query = |section: &str, query: &str, keys: &str| {
        let (address, file) = (server.address(), password.path().display());
        format!(
            "[{section}.{key}]\naddress = '{address}'\ndatabase = '{database}'\npassword_file = '{file}'\nquery = \"{query}\"\n{keys}"
        )
    };
    check_parameter_types(&it, with_query).await;
    if kind == Kind::Postgres {
        late_query_is_cancelled(&it, &server, with_query).await;
    } else {
        name_has_one_spelling(&it, with_query).await;
    }
    it.reload(&text.replace("\nquery =", "\ntimeout = '1m'\nquery =")).await;
    server.kill();
    assert_eq!(connack_code(&it, "pump-7", "secret").await, 0x88);
    it.wait_for_alarm(".query", true).await;
    server.go_on();
    assert_eq!(connack_code(&it, "pump-7", "secret").await, 0, "{}", it.node.log());
}

async fn check_parameter_types(it: &ConfiguredNode, with_query: impl Fn(&str, &str, &str) -> String) {
    let login = "SELECT '7' AS username, 'x' AS password FROM mqtt_user WHERE 7 = ${username} AND CONCAT('id-', ${clientid}) = 'id-other'";
    let rules = "SELECT 'ALLOW' AS permission, 'all' AS action, '#' AS topic FROM mqtt_user WHERE ${retain} = false";
    let login = with_query("auth", login, "timeout = '1m'\npassword_hash = 'plain'\n");
    it.reload(&(login + &with_query("authz", rules, "timeout = '1m'"))).await;
    assert_eq!(connack_code(it, "seven", "x").await, 0x86, "a name that is no number is unknown: {}", it.node.log());
    let mut client = Raw::connect(it.node.mqtt(), &Connect::v5("other").login("7", "x")).await;
    assert_eq!(
        [publish(&mut client, "a", 1, false).await, publish(&mut client, "a", 1, true).await],
        [0, NOT_AUTHORIZED]
    );
}

async fn name_has_one_spelling(it: &ConfiguredNode, with_query: impl Fn(&str, &str, &str) -> String) {
    for (key, column, wanted) in [
        ("username", "salt", [0x88; 3]),
        ("username", "username", [0, 0x86, 0x86]),
        ("clientid", "salt", [0x88; 3]),
        ("clientid", "username AS clientid", [0, 0x86, 0x86]),
    ] {
        let query = format!("SELECT {column}, 'x' AS password FROM mqtt_user WHERE username = ${{{key}}}");
        it.reload(&with_query("auth", &query, "timeout = '1m'\npassword_hash = 'plain'\n")).await;
        for (name, wanted) in ["pump-7", "PUMP-7", "pump-7 "].into_iter().zip(wanted) {
            let connack = Raw::try_connect(it.node.mqtt(), &Connect::v5(name).login(name, "x")).await.1;
            assert_eq!(connack.code, wanted, "`{name}` with {query}");
        }
    }
}

async fn late_query_is_cancelled(
    it: &ConfiguredNode,
    server: &Server,
    with_query: impl Fn(&str, &str, &str) -> String,
) {
    it.reload(&with_query("auth", "SELECT ${username} AS password, pg_sleep(600)", "timeout = '1s'")).await;
    assert_eq!(connack_code(it, "a", "x").await, 0x88);
    eventually(MAX_WAIT, "the server ends the query", async || {
        let sleeping = server.tell("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'").unwrap();
        if sleeping == "0" { Ok(()) } else { Err(sleeping) }
    })
    .await;
}

#[tokio::test]
async fn postgres_auth_example_works() {
    try_sql(Kind::Postgres, "PostgreSQL", ("postgres", "")).await;
}

#[tokio::test]
async fn mysql_auth_example_works() {
    try_sql(Kind::Mariadb, "MySQL", ("users", "USE users; ")).await;
}

#[tokio::test]
async fn redis_auth_example_works() {
    let mut server = store::contract::redis::Server::start();
    for command in example("Redis", "redis").lines() {
        assert_eq!(server.tell(command), ":1\r\n");
    }
    let text = example("Redis", "toml").replace("rediss://db.example.org:6379", &server.address());
    let it = try_example(&text, || assert_eq!(server.tell("DEL mqtt_acl:pump-7"), ":1\r\n")).await;
    server.kill();
    server.start_again();
    assert_eq!(connack_code(&it, "pump-7", "secret").await, 0, "an idle connection that has ended is replaced");
}
