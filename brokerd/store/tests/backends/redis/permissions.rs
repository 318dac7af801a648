//! Tests a Redis user with exactly the permissions in the reference configuration.

use std::path::Path;

use store::contract::CHECKS;
use store::contract::redis::Server;
use store::{RedisSettings, StoreError};

use super::{RedisPlace, settings};
use crate::proxies::assert_change_retries;
use crate::relay::Relay;

const REFERENCE_CONFIG: &str = include_str!("../../../../../config/brokerd.toml");

fn documented_acl() -> &'static str {
    let mut rights = REFERENCE_CONFIG.lines().filter_map(|line| line.strip_prefix("#   ~{brokerd}:*"));
    rights.next_back().expect("the reference names the rights")
}

fn user(server: &Server) -> RedisSettings {
    let made = server.tell(&format!("ACL SETUSER node on >word ~{{brokerd}}:* {}", documented_acl()));
    assert_eq!(made.trim(), "+OK");
    RedisSettings { user: Some("node".into()), password: Some("word".into()), ..settings(server) }
}

#[tokio::test]
async fn documented_permissions_suffice() {
    let server = Server::with(&["--databases", &CHECKS.len().to_string()]);
    let user = user(&server);
    for (database, (name, check)) in (0..).zip(CHECKS) {
        println!("{name}");
        check(Box::new(RedisPlace(RedisSettings { database, ..user.clone() }))).await;
    }
}

#[tokio::test]
async fn missing_redis_permission_is_named() {
    let server = Server::start();
    let user = user(&server);
    server.tell("ACL SETUSER node -time -zadd");
    let opened = store::redis(&user).await.map(|_| ());
    assert!(matches!(&opened, Err(StoreError::Open(_, why)) if why.contains("+time +zadd")), "{opened:?}");
    server.tell("ACL SETUSER node +time +zadd");
    let backend = store::redis(&user).await.unwrap();
    let set = |right: &str| drop(server.tell(&format!("ACL SETUSER node {right}")));
    assert_change_retries(backend, || set("-zadd"), || set("+zadd")).await;
}

#[tokio::test]
async fn proxy_upstream_failure_is_retried() {
    let server = Server::start();
    let relay = Relay::start(Path::new(server.address().strip_prefix("unix://").unwrap()));
    let said = "-ERR upstream failure\r\n".repeat(100);
    let settings = RedisSettings {
        address: format!("unix://{}", relay.socket()),
        password: Some("word".into()),
        ..settings(&server)
    };
    server.tell("CONFIG SET requirepass word");
    let fail = || {
        relay.intercept({
            let said = said.clone();
            move |_| Some(said.clone().into_bytes())
        })
    };
    fail();
    let opened = store::redis(&settings).await.map(|_| ());
    assert!(matches!(&opened, Err(StoreError::Unavailable(_))), "a node that starts waits: {opened:?}");
    relay.pass_all();
    assert_change_retries(store::redis(&settings).await.unwrap(), fail, || relay.pass_all()).await;
}
