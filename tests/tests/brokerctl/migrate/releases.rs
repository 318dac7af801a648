//! Early releases of EMQX ignore features that brokerd applies.

use tests::packet::Connect;
use tests::ports;
use tests::raw::Raw;

use super::{DENIED, directory, has_open_listeners, lost_settings, one_listener, shell, start};

const MIGRATE: &str = "brokerctl -o json migrate emqx emqx.conf --complete --to new";
const NO_RULES: &str = "authorization {no_match = deny, sources = []}";
const JWT: &str = "{mechanism = jwt, algorithm = hmac-based, secret = hunter2-hunter2-hunter2-hunter2-hunter2}";
const BUILT_IN: &str = "{mechanism = password_based, backend = built_in_database}";

fn http(settings: &str) -> String {
    let request = r#"url = "http://127.0.0.1:1/", method = post, body.name = "${username}""#;
    format!("{{mechanism = password_based, backend = http, {request}, {settings}}}")
}

#[tokio::test]
async fn feature_that_the_release_lacks_needs_a_confirmation() {
    let plain = http("enable = true");
    for (logins, without, with, feature) in [
        (plain.clone(), "5.7.2", "5.8.0", "`acl` in the answer"),
        (plain.clone(), "5.7", "5.8", "`acl` in the answer"),
        (JWT.into(), "5.4.1", "5.8.0", "a list in the claim `acl`"),
        (http(r#"headers.x-id = "${clientid}""#), "5.8.4", "5.8.5", "HTTP headers"),
        (http(r#"body.from = "${peername}""#), "6.1.4", "6.0.4", "${peername}"),
        (http(r#"body.from = "${peername}""#), "5", "6.0.4", "${peername}"),
        (format!("{BUILT_IN}, {plain}"), "5.9.1", "5.8.10", "without a password"),
        (format!("{BUILT_IN}, {plain}"), "5.8", "5.8.10", "without a password"),
        (format!("{BUILT_IN}, {plain}"), "5", "5.10.4", "without a password"),
        (String::new(), "5.0", "5.1.1", "reads rules"),
    ] {
        let config = format!("authentication = [{logins}]\n{NO_RULES}");
        let confirmed = format!("{without} --allow-later-features");
        for (version, is_open) in [(without, false), (&confirmed, true), (with, true)] {
            let dir = directory(&[("emqx.conf", &config)]);
            let migrated = shell(dir.path(), &format!("{MIGRATE} --emqx-version {version}")).await;
            let is_listed = lost_settings(&migrated).concat().contains(feature);
            assert_eq!((has_open_listeners(dir.path()), is_listed), (is_open, !is_open), "{version}: {migrated:?}");
            assert!(!migrated.stdout.contains("is not known") || version != with, "{version}: {migrated:?}");
        }
    }
}

#[tokio::test]
async fn unknown_release_gets_what_the_operator_asks_for() {
    let config = format!("authentication = [{JWT}, {}]\n{NO_RULES}", http("enable = true"));
    let migrated = shell(directory(&[("emqx.conf", &config)]).path(), MIGRATE).await;
    let notes = migrated.json["notes"].to_string();
    for difference in ["is not known", "a list in the claim `acl`", "`client_attrs`", "`acl` in the answer"] {
        assert!(notes.contains(difference) && !lost_settings(&migrated).concat().contains(difference), "{migrated:?}");
    }
}

#[tokio::test]
async fn rule_for_all_covers_system_topics_as_in_the_release() {
    for (release, no_match, code) in [
        ("5.8.0", "deny", 0),
        ("5.8.6", "deny", DENIED),
        ("5.8.6", "allow", 0),
        ("5.8.9", "deny", 0),
        ("5", "deny", DENIED),
        ("5.7", "deny", 0),
    ] {
        let address = ports::free();
        let rules = format!(
            r#"authorization {{no_match = {no_match}, sources = [{{type = file, rules = "{{allow, all}}."}}]}}"#
        );
        let dir = directory(&[("emqx.conf", &(one_listener(address) + &rules))]);
        shell(dir.path(), &format!("{MIGRATE} --emqx-version {release}")).await.ok();
        let _brokerd = start(dir.path()).await;
        let mut client = Raw::connect(address, &Connect::v5("c")).await;
        assert_eq!(
            [client.subscribe("a", 0).await, client.subscribe("$SYS/a", 0).await],
            [0, code],
            "{release} {no_match}"
        );
    }
}

#[tokio::test]
async fn incomplete_release_is_refused() {
    let dir = directory(&[("emqx.conf", NO_RULES)]);
    for version in ["4", "4.4.19", "5.8.9.1", "5.", "5.x.1", "five", "7.0.0"] {
        let refused = shell(dir.path(), &format!("{MIGRATE} --emqx-version {version}")).await;
        assert!(refused.code == 2 && refused.stderr.contains("such as 5.8.9"), "{refused:?}");
    }
}

#[tokio::test]
async fn tag_of_an_image_selects_no_defaults() {
    let compose = "services:\n  a:\n    image: emqx:5.8.9";
    let dir = directory(&[("emqx.conf", "authorization.sources = []"), ("compose.yaml", compose)]);
    let migrated = shell(dir.path(), &format!("{MIGRATE} --env compose.yaml")).await;
    assert!(lost_settings(&migrated).concat().contains("`authorization.no_match` is not set"), "{migrated:?}");
}

#[tokio::test]
async fn tag_of_the_image_names_the_release() {
    for (tag, is_open) in [
        ("5.8.3", false),
        ("5.8.3-elixir", false),
        ("5.7", false),
        ("v5.7@sha256:6a", false),
        ("${TAG:-5.7}", false),
        ("5.8.4", true),
        ("5.8", true),
        ("latest", true),
    ] {
        let compose = format!(
            "services:\n  a:\n    image: emqx/emqx:{tag}\n    ports:\n    - \"${{EMQX_PORT:-1883}}:1883\"\n    environment:\n      EMQX_NAME: a"
        );
        let dir = directory(&[("emqx.conf", "mqtt {}"), ("base.hocon", NO_RULES), ("compose.yaml", &compose)]);
        let migrated = shell(dir.path(), &format!("{MIGRATE} --env compose.yaml")).await;
        let is_listed = lost_settings(&migrated).concat().contains("does not read base.hocon");
        assert_eq!((has_open_listeners(dir.path()), is_listed), (is_open, !is_open), "{tag}: {migrated:?}");
    }
}

#[tokio::test]
async fn tag_in_the_values_of_helm_names_the_release() {
    for (tag, is_open) in [("5.7.2", false), ("5.10", true)] {
        let values = format!("image:\n  tag: {tag}");
        let dir = directory(&[("emqx.conf", "mqtt {}"), ("base.hocon", NO_RULES), ("values.yaml", &values)]);
        let migrated = shell(dir.path(), &format!("{MIGRATE} --env values.yaml")).await;
        assert_eq!(has_open_listeners(dir.path()), is_open, "{tag}: {migrated:?}");
    }
}
