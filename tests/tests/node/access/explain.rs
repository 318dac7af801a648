//! `authz explain` names the rule that decides, from the file or from a group, or reports that there is none.

use tests::node::Node;
use tests::packet::Connect;
use tests::raw::Raw;
use tests::users::AuthFiles;

#[tokio::test]
async fn explain_names_the_deciding_rule() {
    let files = AuthFiles::new(&["ann"], "# of all\nallow user ann all plant/#\n");
    let node = Node::start(files.node().set("auth.identities", "true")).await;
    let rules = files.rules().with_extension("group");
    std::fs::write(&rules, "allow all publish sensors/%u/#\n# but\ndeny all publish commands/#\nallow all all #\n")
        .unwrap();
    node.ctl().run(&["groups", "set", "sensors", &rules.display().to_string()]).await.ok();
    let secret = node.ctl().run(&["users", "add", "s17", "--group", "sensors"]).await.ok()["secret"].clone();

    let said = async |words: &[&str]| {
        let table = node.ctl().table(&[&["authz", "explain"], words].concat()).await;
        assert_eq!(table.code, 0, "{}", table.stderr);
        table.stdout.trim().to_owned()
    };
    assert_eq!(
        said(&["s17", "publish", "commands/17"]).await,
        "denied: group sensors, rule 2: deny all publish commands/#"
    );
    let file = format!("allowed: {}:2: allow user ann all plant/#", files.rules().display());
    assert_eq!(said(&["ann", "subscribe", "plant/+"]).await, file);
    assert!(said(&["ann", "publish", "office"]).await.starts_with("denied: no rule matches"));
    assert!(said(&["bob", "publish", "office"]).await.contains("does not exist"));

    let login = Connect::v5("s17").login("s17", secret.as_str().unwrap());
    let mut client = Raw::connect(node.mqtt(), &login).await;
    for (filter, code) in [("commands/17", 0), ("plant/1", 0)] {
        let explained = node.ctl().run(&["authz", "explain", "s17", "subscribe", filter]).await.ok();
        assert_eq!((&explained["allowed"], client.subscribe(filter, 0).await), (&true.into(), code), "{explained}");
    }
}
