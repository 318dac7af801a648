//! Rules for a client id, for a user name and for all clients. A change at one node applies at once to clients of the
//! others.

use tests::cluster::Cluster;
use tests::packet::Connect;
use tests::raw::Raw;

#[tokio::test]
async fn new_client_rules_apply_on_every_node() {
    let open = |options: tests::node::NodeOptions| {
        options
            .set("auth.identities", "true")
            .set("listeners.tcp.default.allow_anonymous", "true")
            .set("authz.no_match", "allow")
    };
    let cluster = Cluster::start_with(2, open).await;
    let [first, second] = &cluster.nodes[..] else { panic!("two nodes") };
    let mut pump = Raw::connect(second.mqtt(), &Connect::v5("pump")).await;
    let mut fan = Raw::connect(second.mqtt(), &Connect::v5("fan")).await;
    let folder = tempfile::tempdir().unwrap();
    for (number, whom) in [["client", "pump"].as_slice(), &["all"]].into_iter().enumerate() {
        let topic = format!("secret/{number}");
        assert_eq!((pump.subscribe(&topic, 1).await, fan.subscribe(&topic, 1).await), (1, 1));
        let file = folder.path().join(number.to_string());
        std::fs::write(&file, format!("deny all all {topic}\nallow all all #\n")).unwrap();
        let words = [["authz", "rules"].as_slice(), whom, &[file.to_str().unwrap()]].concat();
        let told = first.ctl().run(&words).await.ok();
        assert_eq!(told["nodes"].as_array().unwrap().len(), 2, "{told}");
        let left = second.ctl().run(&["subscriptions", "list", "--filter", &format!("topic={topic}")]).await.ok();
        let has_left = |client: &str| left.as_array().unwrap().iter().any(|row| row["clientid"] == client);
        // Rules for all clients do not deny what the client's own rules allow.
        assert_eq!((has_left("pump"), has_left("fan")), (number == 1, number == 0), "{left}");
    }
}

#[tokio::test]
async fn user_rules_replicate_and_survive_restart() {
    let mut cluster = Cluster::start_with(2, |options| options.set("auth.identities", "true")).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("acl");
    std::fs::write(&file, "allow all all own/%u\n").unwrap();
    let ctl = cluster.nodes[0].ctl();
    ctl.run(&["authz", "rules", "user", "ann", file.to_str().unwrap()]).await.ok();
    let secret = ctl.run(&["users", "add", "ann"]).await.ok()["secret"].as_str().unwrap().to_owned();
    cluster.nodes[1].restart().await;
    let login = Connect::v5("c").login("ann", &secret);
    let mut ann = Raw::connect(cluster.nodes[1].mqtt(), &login).await;
    assert_eq!((ann.subscribe("own/ann", 1).await, ann.subscribe("own/bob", 1).await), (1, 0x87));
    ctl.run(&["authz", "rules", "user", "ann", "/dev/null"]).await.ok();
    assert_eq!(ann.subscribe("own/ann", 1).await, 0x87, "she has no other rules");
}
