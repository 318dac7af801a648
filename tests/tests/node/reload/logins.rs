//! Login sources and rule files that a reload adds and removes.

use tests::tokens::Tokens;
use tests::users::AuthFiles;

use super::*;

async fn connack_code(it: &ConfiguredNode, connect: &Connect) -> u8 {
    Raw::try_connect(it.node.mqtt(), connect).await.1.code
}

#[tokio::test]
async fn new_password_file_spares_guest_listeners() {
    let guests = "[listeners.tcp.guests]\nbind = '127.0.0.1:0'\nallow_anonymous = true";
    let it = ConfiguredNode::start(guests).await;
    let mut anonymous = it.client("a").await;
    let mut guest = Raw::connect(it.address("guests").await, &Connect::v5("guest")).await;
    let files = AuthFiles::new(&["ann"], "");
    it.reload(&format!("auth.password_file = '{}'\n{guests}", files.passwords().display())).await;
    assert_eq!(anonymous.expect_close().await, Some(NOT_AUTHORIZED));
    guest.expect_silence().await;
    assert_eq!(connack_code(&it, &Connect::v5("a")).await, NOT_AUTHORIZED);
    assert_eq!(connack_code(&it, &Connect::v5("a").login("ann", "ann")).await, 0);
    files.write_users(&["bob"]);
    it.node.ctl().run(&["auth", "reload"]).await.ok();
    assert_eq!(connack_code(&it, &Connect::v5("b").login("bob", "bob")).await, 0, "`auth reload` reads the new file");
}

#[tokio::test]
async fn clients_of_a_removed_source_are_disconnected() {
    let (files, tokens) = (AuthFiles::new(&["ann"], ""), Tokens::default());
    let passwords = format!("auth.password_file = '{}'\n", files.passwords().display());
    let both = passwords.clone() + &tokens.config_section();
    let it = ConfiguredNode::start(&passwords).await;
    let mut ann = Raw::connect(it.node.mqtt(), &Connect::v5("a").login("ann", "ann")).await;
    let by_token = Connect::v5("t").login("tom", &tokens.issue("tom", None));
    assert_ne!(connack_code(&it, &by_token).await, 0);
    it.reload(&both).await;
    let mut tom = Raw::connect(it.node.mqtt(), &by_token).await;
    it.reload(&passwords).await;
    assert_eq!(tom.expect_close().await, Some(NOT_AUTHORIZED));
    ann.expect_silence().await;
    it.reload(&tokens.config_section()).await;
    assert_eq!(ann.expect_close().await, Some(NOT_AUTHORIZED));
}

#[tokio::test]
async fn new_rule_file_applies_to_connected_clients() {
    let files = AuthFiles::new(&[], "deny all publish secret\nallow all all #");
    let it = ConfiguredNode::start("").await;
    let mut client = it.client("a").await;
    it.reload(&format!("auth.acl_file = '{}'", files.rules().display())).await;
    assert_eq!(publish(&mut client, "secret", 1, false).await, NOT_AUTHORIZED);
    it.reload("").await;
    assert_ne!(publish(&mut client, "secret", 1, false).await, NOT_AUTHORIZED);
}
