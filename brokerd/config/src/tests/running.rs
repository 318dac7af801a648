//! The difference between the running configuration and a changed file.

use super::*;
use crate::{Effect, Plan, Running};

const SECRET: &str = "cluster.secret = '0123456789abcdef-one'";

fn running(text: &str) -> Running {
    let sources = with_file(text);
    Running::load(&sources).unwrap()
}

fn plan(from: &Running, text: &str) -> Plan {
    from.plan(&with_file(text)).unwrap_or_else(|problems| panic!("{}", format_problems(&problems)))
}

fn changes(plan: &Plan) -> Vec<String> {
    let value = |value: &Option<String>| value.clone().unwrap_or_else(|| "-".into());
    plan.changes.iter().map(|it| format!("{} {} {} {:?}", it.key, value(&it.old), value(&it.new), it.effect)).collect()
}

#[test]
fn restart_key_keeps_its_value_until_the_file_is_changed_back() {
    let first = plan(&running(""), "node.workers = 3\nmqtt.max_inflight = 7");
    assert_eq!(changes(&first), ["mqtt.max_inflight 100 7 Live", "node.workers 0 3 Restart"]);
    assert_eq!((first.next.config().node.workers, first.next.config().mqtt.max_inflight), (0, 7));
    let shown = |key: &str| first.next.settings().into_iter().find(|it| it.key == key).unwrap().value;
    assert_eq!([shown("node.workers"), shown("mqtt.max_inflight")], ["0", "7"]);
    let second = plan(&first.next, "node.workers = 3\nmqtt.max_inflight = 7");
    assert_eq!(changes(&second), ["node.workers 0 3 Restart"]);
    assert_eq!(changes(&plan(&second.next, "mqtt.max_inflight = 7")), [""; 0]);
}

#[test]
fn equivalent_value_needs_no_restart() {
    assert_eq!(changes(&plan(&running("sys.interval = '120s'"), "sys.interval = '2m'\nnode.workers = 0")), [""; 0]);
}

#[test]
fn live_key_that_depends_on_a_restart_is_refused() {
    // Without the user database, this listener would let everybody in.
    let file = with_file("auth.identities = true\nlisteners.tcp.default.bind = '0.0.0.0:1883'");
    let problems = format_problems(&running("").plan(&file).unwrap_err());
    assert!(problems.contains("lets everyone") && problems.contains("only after a restart"), "{problems}");
}

#[test]
fn secrets_are_compared_but_not_shown() {
    let hook = |path: &str| format!("[bridges.a]\naddress = 'http://127.0.0.1:9/{path}'\ntopic = ['a']");
    let old = running(&format!("{SECRET}\n{}", hook("hunter2")));
    let new = plan(&old, &format!("{}\n{}", SECRET.replace("one", "two"), hook("hunter3?key=hunter4")));
    let address = "\"http://127.0.0.1:9/...\"";
    let wanted =
        [format!("bridges.a.address {address} {address} Live"), "cluster.secret (not shown) (not shown) Live".into()];
    assert_eq!(changes(&new), wanted);
}

#[test]
fn clustering_is_turned_on_and_off_by_a_restart() {
    let on = plan(&running(""), SECRET);
    assert_eq!(changes(&on), ["cluster.secret - (not shown) Restart"]);
    assert_eq!(on.next.config().cluster.secret, None);
    let off = plan(&running(SECRET), "");
    assert!(off.changes[0].effect == Effect::Restart && off.next.config().cluster.secret.is_some());
}

#[test]
fn implicit_listener_removal_is_reported() {
    let wanted =
        ["listeners.tcp.default.bind \"127.0.0.1:1883\" - Live", "listeners.ws.default.bind - \"127.0.0.1:8083\" Live"];
    assert_eq!(changes(&plan(&running(""), "[listeners.ws.default]")), wanted);
}

#[test]
fn new_store_password_needs_no_restart() {
    use std::os::unix::fs::PermissionsExt;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("password");
    std::fs::write(&path, "one").unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
    let text = format!("persistence.backend = 'redis'\npersistence.redis.password_file = '{}'", path.display());
    let old = running(&text);
    std::fs::write(&path, "two").unwrap();
    assert!(plan(&old, &text).changes.is_empty());
}

#[test]
fn dashboard_starts_live_but_stops_by_restart() {
    let on = plan(&running(""), "http.listen = '127.0.0.1:1'\nhttp.behind_proxy = true");
    assert_eq!(changes(&on), ["http.behind_proxy false true Live", "http.listen - \"127.0.0.1:1\" Live"]);
    assert!(plan(&on.next, "").changes.iter().all(|change| change.effect == Effect::Restart));
}
