//! Rotated secrets are read without a reload.

use store::contract::redis::Server;
use tests::users::AuthFiles;

use super::*;

async fn connack_code(it: &ConfiguredNode, name: &str) -> u8 {
    Raw::try_connect(it.node.mqtt(), &Connect::v5(name).login(name, name)).await.1.code
}

async fn await_login(it: &ConfiguredNode, name: &str) {
    eventually(MAX_WAIT, name, async || if connack_code(it, name).await == 0 { Ok(()) } else { Err(it.node.log()) })
        .await;
}

/// Also closes the connections, because they would outlive their password.
fn rotate(server: &Server, file: &tempfile::NamedTempFile, password: &str) {
    assert_eq!(server.tell(&format!("ACL SETUSER node on resetpass >{password} ~* +@all")), "+OK\r\n");
    std::fs::write(file, password).unwrap();
    server.tell("CLIENT KILL USER node");
}

fn login(server: &Server, file: &tempfile::NamedTempFile) -> String {
    format!("address = '{}'\nuser = 'node'\npassword_file = {:?}\n", server.address(), file.path())
}

#[tokio::test]
async fn password_rotation_does_not_reload_users() {
    let (server, password, files) = (Server::start(), secret_file(""), AuthFiles::new(&["ann"], "allow all all #"));
    rotate(&server, &password, "first");
    server.tell("HSET u:pump password pump");
    let it = ConfiguredNode::start(&format!(
        "auth.password_file = {:?}\n[auth.redis]\n{}query = 'HMGET u:${{username}} password'\npassword_hash = 'plain'",
        files.passwords(),
        login(&server, &password)
    ))
    .await;
    await_login(&it, "pump").await;
    files.write_users(&["bob"]);
    std::fs::write(&password, "two\nlines").unwrap();
    it.wait_for_alarm("reload_failed", true).await;
    await_login(&it, "pump").await;
    rotate(&server, &password, "second");
    it.wait_for_alarm("reload_failed", false).await;
    await_login(&it, "pump").await;
    assert_eq!([connack_code(&it, "ann").await, connack_code(&it, "bob").await], [0, 0x86]);
}

#[tokio::test]
async fn store_uses_rotated_password() {
    let (server, password) = (Server::start(), secret_file(""));
    rotate(&server, &password, "first");
    let options = NodeOptions::single("n1").set("persistence.backend", "redis");
    let it = ConfiguredNode::start_with(options, &format!("[persistence.redis]\n{}", login(&server, &password))).await;
    rotate(&server, &password, "second");
    eventually(MAX_WAIT, "a message is stored", async || {
        let code = publish(&mut it.client("a").await, "kept", 1, true).await;
        if code == 0 && server.tell("CLIENT LIST").contains("user=node") { Ok(()) } else { Err(it.node.log()) }
    })
    .await;
}

#[tokio::test]
async fn reload_on_change_follows_a_replaced_user_file() {
    let files = AuthFiles::new(&["ann"], "allow all all #");
    let options = NodeOptions::single("n1").set("node.reload_on_change", "true");
    let it = ConfiguredNode::start_with(options, &format!("auth.password_file = {:?}", files.passwords())).await;
    let other = AuthFiles::new(&["bob"], "");
    std::fs::rename(other.passwords(), files.passwords()).unwrap();
    await_login(&it, "bob").await;
}

#[tokio::test]
async fn empty_files_raise_alarms() {
    let files = AuthFiles::new(&["ann"], "allow all all #");
    let keys = format!("auth.password_file = {:?}\nauth.acl_file = {:?}", files.passwords(), files.rules());
    let it = ConfiguredNode::start(&keys).await;
    for (users, acl) in [(&[][..], ""), (&["ann"], "allow all all #")] {
        files.write_users(users);
        files.write_rules(acl);
        it.reload(&keys).await;
        it.wait_for_alarm("authenticator", users.is_empty()).await;
        it.wait_for_alarm("authorizer", users.is_empty()).await;
    }
}
