//! Users imported from other brokers, with their previous passwords.

use std::path::Path;

use tests::ctl::CtlOutput;
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;

/// Hashes of the password `right`, from mosquitto_passwd 2.0 and from EMQX with its defaults.
const MOSQUITTO_HASH: &str =
    "$7$101$q7lheROugXDTmB+5$yO0tzqjcTRrlQahrxsqo7j5I32iPOhT3JtilDbc3CozB1C072KISuRug97kWoMl3mINaVavxWU7gPAZ1c3lKqQ==";
const EMQX_HASH: &str =
    "5d5ad6b49991058f76455600fa1e93af4790a19ace478344edeed4d439ffef2b,de1024f462fb83910fd13151bd4bd235";

async fn import(node: &Node, directory: &Path, text: &str, flags: &[&str]) -> CtlOutput {
    let file = directory.join("users");
    std::fs::write(&file, text).unwrap();
    let file = file.display().to_string();
    node.ctl().run(&[&["users", "import", &file], flags].concat()).await
}

async fn connack_code(node: &Node, name: &str, password: &str) -> u8 {
    Raw::try_connect(node.mqtt(), &Connect::v5("c1").login(name, password)).await.1.code
}

#[tokio::test]
async fn import_keeps_passwords_or_changes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(NodeOptions::single("n1").set("auth.identities", "true")).await;
    let passwords = format!("# of site A\r\nann:{MOSQUITTO_HASH}\r\nbob:{MOSQUITTO_HASH}\r\n");

    let wrong = import(&node, directory.path(), &format!("{passwords}carl:hunter2\ndora\n"), &[]).await;
    assert!(wrong.code == 1 && wrong.stderr.contains("line 5: is not `name:hash`"), "{wrong:?}");
    let wrong = import(&node, directory.path(), &format!("{passwords}carl:hunter2\n"), &[]).await;
    assert!(wrong.code == 1 && wrong.stderr.contains("line 4: the text after the name is not a hash"), "{wrong:?}");
    assert!(!wrong.stderr.contains("hunter2"), "{wrong:?}");
    let tried = import(&node, directory.path(), &passwords, &["--dry-run"]).await.ok();
    assert_eq!((&tried["imported"], &tried["dry_run"]), (&2.into(), &true.into()));
    assert_ne!(connack_code(&node, "ann", "right").await, 0, "nothing was to be imported so far");

    let done = import(&node, directory.path(), &passwords, &[]).await.ok();
    assert_eq!((&done["imported"], &done["kept"]), (&2.into(), &0.into()));
    assert_eq!((connack_code(&node, "ann", "right").await, connack_code(&node, "ann", "wrong").await), (0, 0x86));

    let table = format!("user_id,password_hash,salt,is_superuser\nann,{EMQX_HASH},false\neve,{EMQX_HASH},false\n");
    let done = import(&node, directory.path(), &table, &["--hash", "sha256:prefix"]).await.ok();
    assert_eq!((&done["imported"], &done["kept"]), (&1.into(), &1.into()), "ann is there, and stays as she is");
    assert_eq!((connack_code(&node, "eve", "right").await, connack_code(&node, "eve", "wrong").await), (0, 0x86));
}

#[tokio::test]
async fn emqx_passwords_and_rules_are_imported() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(NodeOptions::single("n1").set("auth.identities", "true")).await;
    let done = import(&node, directory.path(), "user_id,password,is_superuser\nann,pw a,false\n", &[]).await.ok();
    assert_eq!(done["imported"], 1);
    import(&node, directory.path(), r#"[{"user_id":"c1","password":"pw c"}]"#, &["--by", "client-id"]).await.ok();
    assert_eq!((connack_code(&node, "ann", "pw a").await, connack_code(&node, "ann", "x").await), (0, 0x86));
    assert_eq!((connack_code(&node, "whoever", "pw c").await, connack_code(&node, "c1", "x").await), (0, 0x86));

    // Salt and SHA-256 of `right`, as EMQX 4 exports them.
    let hash = "c2FsdGJmNjVkMjYxZjAwZGFmNTE4YzVjMGJlMDllOWZlM2RhMzg2ZDg3N2MwOGZiOWRjZjZjNTg1YTRkMGYxOTQxYjY=";
    let export = format!(
        r#"{{"version":"4.4","auth_mnesia":[{{"login":"eve","type":"username","password":"{hash}","created_at":1}}],
            "acl_mnesia":[{{"type":"username","type_value":"eve","topic":"a/#","action":"sub","access":"allow","created_at":1}}]}}"#
    );
    import(&node, directory.path(), &export, &[]).await.ok();
    let mut eve = Raw::connect(node.mqtt(), &Connect::v5("e").login("eve", "right")).await;
    assert_eq!((eve.subscribe("a/x", 0).await, eve.subscribe("b", 0).await), (0, 0x87));
}

#[tokio::test]
async fn import_refuses_a_conflicting_group() {
    let directory = tempfile::tempdir().unwrap();
    let node = Node::start(NodeOptions::single("n1").set("auth.identities", "true")).await;
    let rules = directory.path().join("rules");
    std::fs::write(&rules, "allow all all #\n").unwrap();
    node.ctl().run(&["groups", "set", "r", &rules.display().to_string()]).await.ok();
    let acl = r#"{"acltype":"subscribePattern","topic":"a","allow":true}"#;
    let file = format!(
        r#"{{"defaultACLAccess":{{"publishClientReceive":true}},"clients":[{{"username":"ann","roles":[{{"rolename":"r"}}]}}],
            "roles":[{{"rolename":"r","acls":[{acl}]}}]}}"#
    );
    let refused = import(&node, directory.path(), &file, &[]).await;
    assert!(refused.code == 1 && refused.stderr.contains("role `r`: exists with other rules"), "{refused:?}");
    import(&node, directory.path(), &file, &["--replace"]).await.ok();
    import(&node, directory.path(), &file, &[]).await.ok();
}
