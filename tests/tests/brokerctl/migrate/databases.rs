//! A real database must grant no more after a migration than it did in EMQX.

use std::net::SocketAddr;

use store::contract::servers::{Kind, Server};
use tempfile::TempDir;
use tests::packet::Connect;
use tests::ports;
use tests::raw::Raw;

use super::{directory, may_publish, one_listener, shell, start, written_config};

/// MD5 of `abc`, from RFC 1321.
const HASH: &str = "900150983cd24fb0d6963f7d28e17f72";

async fn migrate(server: &Server, address: SocketAddr, version: u8) -> TempDir {
    let database = "server = \"127.0.0.1:1\", database = users, username = brokerd, password = word";
    let config = format!(
        "{}authentication = [{{mechanism = password_based, backend = mysql, {database}, query_timeout = 1m,
           password_hash_algorithm {{name = md5, salt_position = disable}},
           query = \"SELECT password_hash, name AS attr_site FROM people WHERE name = ${{username}}\"}}]
         authorization {{no_match = deny, sources = [{{type = mysql, {database}, query_timeout = 1m,
           query = \"SELECT permission, action, topic, qos FROM rules WHERE client = ${{clientid}}\"}}]}}",
        one_listener(address)
    );
    let dir = directory(&[("emqx.conf", &config)]);
    let command = format!("brokerctl -o json migrate emqx emqx.conf --complete --emqx-version {version} --to new");
    shell(dir.path(), &command).await.ok();
    // The server listens on a Unix socket, which EMQX cannot name.
    let config = written_config(dir.path()).replace("\"127.0.0.1:1\"", &format!("{:?}", server.address()));
    std::fs::write(dir.path().join("new/brokerd.toml"), config).unwrap();
    dir
}

fn start_database() -> Server {
    let server = Server::start(Kind::Mariadb);
    assert!(server.ask(&format!(
        "CREATE DATABASE users; CREATE USER brokerd@localhost IDENTIFIED BY 'word';
         GRANT SELECT ON users.* TO brokerd@localhost; USE users;
         CREATE TABLE people (name TEXT, password_hash TEXT);
         INSERT INTO people VALUES ('ann', '{HASH}'), ('bob', UPPER('{HASH}'));
         CREATE TABLE rules (client TEXT, permission TEXT, action TEXT, topic TEXT, qos TEXT)"
    )));
    server
}

#[tokio::test]
async fn hash_in_upper_case_matches_only_if_it_does_in_emqx() {
    let server = start_database();
    for (version, expected) in [(5, [true, false]), (6, [true, true])] {
        let address = ports::free();
        let dir = migrate(&server, address, version).await;
        let _brokerd = start(dir.path()).await;
        for (name, is_accepted) in ["ann", "bob"].into_iter().zip(expected) {
            let (_, answer) = Raw::try_connect(address, &Connect::v5(name).login(name, "abc")).await;
            assert_eq!(answer.code == 0, is_accepted, "{name} in EMQX {version}");
        }
    }
}

#[tokio::test]
async fn migrated_query_accepts_one_spelling_of_a_name() {
    let (server, address) = (start_database(), ports::free());
    let dir = migrate(&server, address, 5).await;
    let _brokerd = start(dir.path()).await;
    for (name, is_accepted) in [("ann", true), ("ANN", false)] {
        let (_, answer) = Raw::try_connect(address, &Connect::v5(name).login(name, "abc")).await;
        assert_eq!(answer.code == 0, is_accepted, "{name}");
    }
}

#[tokio::test]
async fn rule_that_emqx_does_not_apply_allows_nothing() {
    let (server, address) = (start_database(), ports::free());
    let dir = migrate(&server, address, 5).await;
    let _brokerd = start(dir.path()).await;
    let cases = [
        ("'allow', 'all', 'a/${username}', NULL", "a/ann", true),
        ("'allow', 'all', 'a/%u', NULL", "a/ann", false),
        ("'allow', 'all', 'a/%u', NULL", "a/%u", true),
        ("'allow', 'all', 'a/${peerhost}', NULL", "a/127.0.0.1", false),
        ("'allow', 'all', 'a/${client_attrs.site}', NULL", "a/ann", false),
        ("'ALLOW', 'all', 'a', NULL", "a", false),
        ("'allow', 'Publish', 'a', NULL", "a", false),
        ("'allow', 'pubsub', 'a', NULL", "a", false),
        ("'allow', 'all', 'a', ''", "a", false),
        ("'allow', 'all', 'a', '0, 1'", "a", false),
        ("'allow', 'pub', 'a', '0,1'", "a", true),
    ];
    for (number, (rule, topic, is_allowed)) in cases.into_iter().enumerate() {
        assert!(server.ask(&format!("INSERT INTO users.rules VALUES ('c{number}', {rule})")));
        let mut client = Raw::connect(address, &Connect::v5(&format!("c{number}")).login("ann", "abc")).await;
        assert_eq!(may_publish(&mut client, topic).await, is_allowed, "{rule} for {topic}");
    }
}
