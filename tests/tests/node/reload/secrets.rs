//! Rotated secrets are read without a reload.

use store::contract::redis::Server;
use tests::users::Files;

use super::*;

async fn code(it: &Configured, name: &str) -> u8 {
    Raw::try_connect(it.node.mqtt(), &Connect::v5(name).login(name, name)).await.1.code
}

async fn await_login(it: &Configured, name: &str) {
    eventually(SOON, name, async || if code(it, name).await == 0 { Ok(()) } else { Err(it.node.log()) }).await;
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
async fn login_source_follows_its_password_but_not_the_user_file() {
    let (server, password, files) = (Server::start(), secret_file(""), Files::new(&["ann"], "allow all all #"));
    rotate(&server, &password, "first");
    server.tell("HSET u:pump password pump");
    let it = Configured::start(&format!(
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
    assert_eq!([code(&it, "ann").await, code(&it, "bob").await], [0, 0x86]);
}

#[tokio::test]
async fn store_follows_its_password() {
    let (server, password) = (Server::start(), secret_file(""));
    rotate(&server, &password, "first");
    let options = NodeOptions::alone("n1").set("persistence.backend", "redis");
    let it = Configured::start_with(options, &format!("[persistence.redis]\n{}", login(&server, &password))).await;
    rotate(&server, &password, "second");
    eventually(SOON, "a message is stored", async || {
        let code = publish(&mut it.client("a").await, "kept", 1, true).await;
        if code == 0 && server.tell("CLIENT LIST").contains("user=node") { Ok(()) } else { Err(it.node.log()) }
    })
    .await;
}

#[tokio::test]
async fn reload_on_change_follows_a_replaced_user_file() {
    let files = Files::new(&["ann"], "allow all all #");
    let options = NodeOptions::alone("n1").set("node.reload_on_change", "true");
    let it = Configured::start_with(options, &format!("auth.password_file = {:?}", files.passwords())).await;
    let other = Files::new(&["bob"], "");
    std::fs::rename(other.passwords(), files.passwords()).unwrap();
    await_login(&it, "bob").await;
}

#[tokio::test]
async fn empty_files_raise_alarms() {
    let files = Files::new(&["ann"], "allow all all #");
    let keys = format!("auth.password_file = {:?}\nauth.acl_file = {:?}", files.passwords(), files.rules());
    let it = Configured::start(&keys).await;
    for (users, acl) in [(&[][..], ""), (&["ann"], "allow all all #")] {
        files.write_users(users);
        files.write_rules(acl);
        it.reload(&keys).await;
        it.wait_for_alarm("authenticator", users.is_empty()).await;
        it.wait_for_alarm("authorizer", users.is_empty()).await;
    }
}
