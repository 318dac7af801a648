//! Mountpoints, client attributes and namespaces.

use std::net::SocketAddr;

use tests::packet::Connect;
use tests::ports;
use tests::raw::Raw;

use super::{
    DENIED, check_config, directory, has_open_listeners, lost_settings, may_publish, migrate, migrate_emqx,
    one_listener, shell, start,
};

const DATABASE: &str = "authentication = [{mechanism = password_based, backend = built_in_database}]";
const NAMESPACE: &str =
    "mqtt.client_attrs_init = [{expression = \"nth(1, tokens(username, '-'))\", set_as_attr = tns}]";
const OVERRIDE: &str = "mqtt.clientid_override = \"concat([client_attrs.tns, '-', clientid])\"";
const MOUNTED: &str = "mqtt.namespace_as_mountpoint = true";

async fn connect(address: SocketAddr, id: &str, name: &str) -> Raw {
    Raw::connect(address, &Connect::v5(id).login(name, "word")).await
}

#[tokio::test]
async fn rules_of_emqx_see_the_mountpoint_only_if_they_did() {
    for (includes, allowed) in [(false, "up"), (true, "t/${client_attrs.tns}/ann-1/up")] {
        let (mounted, plain) = (ports::free(), ports::free());
        let config = format!(
            "{}{NAMESPACE}\nlisteners.tcp.default.mountpoint = \"t/${{client_attrs.tns}}/${{clientid}}/\"\n\
             listeners.tcp.plain.bind = \"{plain}\"\nauthorization {{no_match = deny, include_mountpoint = {includes}}}",
            one_listener(mounted)
        );
        let rules = format!(
            "{{allow, {{client_attr, \"tns\", \"staff\"}}, subscribe, [\"t/#\"]}}. {{allow, all, publish, [\"{allowed}\"]}}."
        );
        let dir = directory(&[("emqx.conf", &config), ("acl.conf", &rules)]);
        migrate_emqx(dir.path(), &["emqx.conf"], true).await.ok();
        let _brokerd = start(dir.path()).await;
        let mut staff = connect(plain, "s", "staff-eve").await;
        assert_eq!(
            [staff.subscribe("t/#", 0).await, connect(plain, "o", "acme-x").await.subscribe("t/#", 0).await],
            [0, DENIED]
        );
        let mut device = connect(mounted, "ann-1", "acme-ann").await;
        assert!(!may_publish(&mut device, "down").await && may_publish(&mut device, "up").await);
        assert_eq!(staff.expect_publish().await.topic, "t/acme/ann-1/up");
        assert_ne!(Raw::try_connect(mounted, &Connect::v5("nameless")).await.1.code, 0);
    }
}

#[tokio::test]
async fn namespaces_become_tenants() {
    let address = ports::free();
    let config = format!("{}{DATABASE}\n{NAMESPACE}\n{OVERRIDE}\n{MOUNTED}", one_listener(address));
    let dir = directory(&[("emqx.conf", &config), ("acl.conf", "{allow, all}.")]);
    let migrated = migrate_emqx(dir.path(), &["emqx.conf"], true).await;
    assert!(lost_settings(&migrated).concat().contains("--tenant NAME"), "{migrated:?}");
    let _brokerd = start(dir.path()).await;
    let mut clients = Vec::new();
    for tenant in ["a", "b"] {
        let import = format!("printf 'user_id,password\\n{tenant}-ann,word\\n' >u && brokerctl -o json users import u");
        shell(dir.path(), &format!("{import} --tenant {tenant}")).await.ok();
        let mut client = connect(address, "gw", &format!("{tenant}-ann")).await;
        assert_eq!(client.subscribe("+", 0).await, 0);
        clients.push((client, tenant));
    }
    for (client, tenant) in &mut clients {
        client.publish(tenant, b"x", 0).await;
        assert_eq!(client.expect_publish().await.topic, *tenant);
    }
}

#[tokio::test]
async fn inexact_separation_closes_the_listeners() {
    let by_id = format!("{DATABASE}\nauthentication.1.user_id_type = clientid");
    let service = r#"authentication = [{mechanism = password_based, backend = http, method = post, url = "http://127.0.0.1:1", body {u = "${username}", p = "${password}"}}]"#;
    let tenants = format!("{NAMESPACE}\n{OVERRIDE}\n{MOUNTED}");
    let mountpoint = |text: &str| format!("listeners.tcp.default.mountpoint = \"{text}\"");
    for (settings, rules, reason) in [
        (mountpoint("${username}"), "", "needs a `/`"),
        (mountpoint("${username}-${clientid}/"), "", "two placeholders"),
        (mountpoint("${zone}/"), "", "unknown placeholder"),
        (mountpoint("$a/"), "", "belong to brokerd"),
        (MOUNTED.to_owned(), "", "no client has this attribute"),
        (format!("{by_id}\n{}", mountpoint("${username}/")), "", "a login proves"),
        (format!("{by_id}\n{NAMESPACE}"), "", "a login proves"),
        (NAMESPACE.replace("username", "cert_pem"), "", "cannot compute"),
        (format!("{NAMESPACE}\nzones.default.mqtt.client_attrs_init = []"), "", "one value for all zones"),
        (OVERRIDE.to_owned(), "", "only by tenant"),
        (format!("{NAMESPACE}\n{OVERRIDE}"), "", "its own topics"),
        (format!("{service}\n{}", tenants.replace("username", "cn")), "", "valid in every tenant"),
        (tenants.clone(), r#"{deny, {client, "a-gw"}}."#, "uses the client id"),
        (tenants, r#"{allow, all, all, ["${clientid}"]}."#, "uses the client id"),
    ] {
        let dir =
            directory(&[("emqx.conf", &format!("{}{settings}", one_listener(ports::free()))), ("acl.conf", rules)]);
        let migrated = migrate_emqx(dir.path(), &["emqx.conf"], true).await;
        let is_reported = lost_settings(&migrated).concat().contains(reason);
        assert!(is_reported && !has_open_listeners(dir.path()), "{settings}: {migrated:?}");
        check_config(dir.path()).await;
    }
}

#[tokio::test]
async fn denial_for_a_user_holds_in_a_tenant() {
    let address = ports::free();
    let config = format!("{}{DATABASE}\n{NAMESPACE}\n{OVERRIDE}\n{MOUNTED}", one_listener(address));
    let rules = r#"{deny, {user, "a-ann"}, publish, ["closed"]}. {allow, all}."#;
    let dir = directory(&[("emqx.conf", &config), ("acl.conf", rules), ("u", "user_id,password\na-ann,word\n")]);
    let migrated = migrate_emqx(dir.path(), &["emqx.conf"], true).await;
    assert!(lost_settings(&migrated).concat().contains("users of tenants"), "{migrated:?}");
    let _brokerd = start(dir.path()).await;
    shell(dir.path(), "brokerctl -o json users import u --tenant a").await.ok();
    let mut client = connect(address, "gw", "a-ann").await;
    assert!(may_publish(&mut client, "open").await && !may_publish(&mut client, "closed").await);
}

#[tokio::test]
async fn rules_of_mosquitto_see_the_mount_point() {
    let (mounted, plain) = (ports::free(), ports::free());
    let config = format!(
        "allow_anonymous true\nacl_file acl\nlistener {} 127.0.0.1\nmount_point site/\nlistener {} 127.0.0.1\n",
        mounted.port(),
        plain.port()
    );
    let dir = directory(&[("m.conf", &config), ("acl", "topic readwrite site/up\ntopic readwrite down\n")]);
    migrate(dir.path()).await;
    let _brokerd = start(dir.path()).await;
    let mut outside = Raw::connect(plain, &Connect::v5("a")).await;
    assert_eq!(outside.subscribe("site/up", 0).await, 0);
    let mut inside = Raw::connect(mounted, &Connect::v5("b")).await;
    assert!(!may_publish(&mut inside, "down").await && may_publish(&mut inside, "up").await);
    assert_eq!(outside.expect_publish().await.topic, "site/up");
}
