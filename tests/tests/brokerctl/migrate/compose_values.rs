//! EMQX gets the values of a Compose file only after YAML and Compose have read them.

use tempfile::TempDir;
use tests::ctl::CtlOutput;

use super::{directory, has_open_listeners, lost_settings, shell, written_config};

const MIGRATE: &str = "brokerctl -o json migrate emqx emqx.conf --complete --emqx-version 5.8.9 --to new";
const SETTINGS: &str =
    r#"rule_engine.rules.r {sql = "SELECT * FROM \"t\"", actions = [{function = republish, args.topic = a}]}"#;
const TOPIC: &str = "EMQX_RULE_ENGINE__RULES__R__ACTIONS__1__ARGS__TOPIC";
const BROKER: &str = "services:\n  a:\n    image: emqx\n    network_mode: host\n";

async fn migrate(files: &[(&str, &str)], flags: &str) -> (TempDir, CtlOutput) {
    let dir = directory(&[&[("emqx.conf", SETTINGS), ("acl.conf", "{allow, all}.")], files].concat());
    let migrated = shell(dir.path(), &format!("{MIGRATE} {flags}")).await;
    (dir, migrated)
}

#[tokio::test]
async fn each_form_of_yaml_gives_the_same_value() {
    let value = "it's/$${clientid}/$$x";
    let json = serde_json::json!({"services": {"a": {"image": "emqx", "network_mode": "host", "environment": {TOPIC: value}}}});
    for compose in [
        format!("{BROKER}    environment:\n      {TOPIC}: {value}"),
        format!("{BROKER}    environment:\n      {TOPIC}: '{}'", value.replace('\'', "''")),
        format!("{BROKER}    environment:\n      {TOPIC}: >\n        {value}"),
        format!("{BROKER}    environment:\n    - {TOPIC}={value}"),
        format!("{BROKER}    environment: [\"{TOPIC}={}\"]", value.replace("$$", "\\x24\\x24")),
        format!("x-a: &a\n  {TOPIC}: {value}\n{BROKER}    environment: *a"),
        format!("x-a: &a\n  {TOPIC}: b\n{BROKER}    environment:\n      {TOPIC}: {value}\n      <<: *a"),
        format!("a:\n  image: emqx\n  ports: [1883, 8083]\n  environment:\n    {TOPIC}: {value}"),
        json.to_string(),
    ] {
        let (dir, migrated) = migrate(&[("c.yaml", &compose)], "--env c.yaml").await;
        assert_eq!(migrated.code, 0, "{compose}: {migrated:?}");
        assert!(written_config(dir.path()).contains("it's/${clientid}/$x"), "{compose}");
    }
}

#[tokio::test]
async fn value_that_compose_would_change_closes_the_listeners() {
    for (value, reason) in [
        ("a/${clientid}", "Compose replaces"),
        ("a/$SYS", "Compose replaces"),
        ("${TOPIC:-a}", "Compose replaces"),
        ("007", "as a number"),
        ("1.50", "as a number"),
        ("", "gets its value elsewhere"),
    ] {
        let compose = format!("{BROKER}    environment:\n      {TOPIC}: {value}");
        let (dir, migrated) = migrate(&[("c.yaml", &compose)], "--env c.yaml").await;
        let lost = lost_settings(&migrated);
        assert!(matches!(&lost[..], [only] if only.starts_with("c.yaml:6:") && only.contains(reason)), "{lost:?}");
        assert!(!has_open_listeners(dir.path()), "{value}");
    }
}

#[tokio::test]
async fn output_of_env_has_the_value_that_compose_leaves_open() {
    let compose = format!("{BROKER}    environment:\n      {TOPIC}: ${{TOPIC}}");
    let printed = format!("PATH=/bin\nHOSTNAME=a\n{TOPIC}=a/$$b");
    for flags in ["--env c.yaml --env vars", "--env vars --env c.yaml"] {
        let (dir, migrated) = migrate(&[("c.yaml", &compose), ("vars", &printed)], flags).await;
        assert!(migrated.code == 0 && written_config(dir.path()).contains("a/$$b"), "{migrated:?}");
    }
}

#[tokio::test]
async fn address_in_dot_env_keeps_a_port_private() {
    let compose = "services:\n  a:\n    image: emqx\n    ports: ['${MQTT:-1883}:1883']";
    for (dot_env, bind) in [("MQTT=11883", "0.0.0.0:1883"), ("MQTT='127.0.0.1:1883'", "127.0.0.1:1883")] {
        let (dir, migrated) = migrate(&[("c.yaml", compose), (".env", dot_env)], "--env c.yaml").await;
        assert!(written_config(dir.path()).contains(bind), "{migrated:?}");
    }
}
