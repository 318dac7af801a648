//! Takes a valid configuration, and adds or changes one setting. The result must be an exact translation, or be more
//! restrictive and name the line.

use std::path::Path;

use serde_json::{Value, json};
use tests::ctl::CtlOutput;
use tests::packet::Connect;
use tests::ports;
use tests::raw::Raw;
use tests::seed::Rng;

use super::database_rules::{MIGRATE, page};
use super::{
    check_config, directory, has_open_listeners, lost_settings, may_publish, migrate, migrate_emqx,
    recommended_command, shell, start, written_config,
};

const EMQX_CONFIG: &str = "listeners.ws.default.enable = false\nlisteners.tcp.default.bind = \"127.0.0.1:1883\"
authentication = [{mechanism = password_based, backend = built_in_database}]
authorization { no_match = deny, sources = [{type = file, path = \"etc/acl.conf\"}] }
mqtt { max_inflight = 5, upgrade_qos = false }";

/// The key, its value, and the exact translation. `N` stands for a random number. Without a translation, the listener
/// must close.
const EMQX_SETTINGS: [(&str, &str, Option<&str>); 56] = [
    ("authorization.include_mountpoint", "true", Some("include_mountpoint = true")),
    ("listeners.tcp.default.mountpoint", "\"mN/${clientid}/\"", Some("mountpoint = \"mN/${clientid}/\"")),
    (
        "mqtt.client_attrs_init",
        "[{expression = cn, set_as_attr = aN}]",
        Some("name = \"aN\"\nfrom = \"cert_common_name\""),
    ),
    ("authorization.include_mountpoint", "maybe", None),
    ("listeners.tcp.default.authentication", "[{mechanism = jwt, enable = false}]", None),
    ("listeners.tcp.default.mountpoint", "[a]", None),
    ("listeners.tcp.default.mountpoint", "\"${client_attrs.aN}/\"", None),
    ("mqtt.client_attrs_init", "[{expression = \"upper(cn)\", set_as_attr = a}]", None),
    ("mqtt.clientid_override", "username", None),
    ("mqtt.namespace_as_mountpoint", "true", None),
    ("zones.default.mqtt.client_attrs_init", "[{expression = cn, set_as_attr = a}]", None),
    ("auto_subscribe.topics", "[{topic = \"c/${clientid}\", qos = 1}]", Some("topic = \"c/%c\"\nqos = 1")),
    ("cluster.discovery_strategy", "k8s", Some("discovery = \"kubernetes\"")),
    ("cluster", "{discovery_strategy = dns, dns.name = nN}", Some("[cluster.dns]\nname = \"nN\"")),
    ("delayed.enable", "false", Some("max_delayed = 0")),
    ("durable_sessions.enable", "true", Some("backend = \"disk\"")),
    ("flapping_detect", "{enable = true max_count = N}", Some("enable = true\nmax_count = N")),
    ("listeners.tcp.default.bytes_rate", "\"N/s\"", Some("bytes_rate = N")),
    ("listeners.tcp.default.max_conn_rate", "\"N0/10s\"", Some("max_connect_rate = N")),
    ("listeners.tcp.default.max_connections", "N", Some("max_connections = N")),
    ("mqtt.max_inflight", "N", Some("max_inflight = N")),
    ("mqtt.max_mqueue_len", "0", Some("queue_bytes = \"1TiB\"\nqueue_depth = 1000000000")),
    ("mqtt.max_mqueue_len", "infinity", Some("queue_depth = 1000000000")),
    ("mqtt.max_packet_size", "N", Some("max_packet_size = N")),
    ("mqtt.mqueue_priorities", "{\"a/N\" = 7}", Some("topic = \"a/N\"\npriority = 7")),
    ("mqtt.session_expiry_interval", "1h30m", Some("session_expiry = 5400")),
    ("mqtt.session_expiry_interval", "N000", Some("session_expiry = N")),
    ("mqtt.shared_subscription_strategy", "sticky", Some("shared_strategy = \"sticky\"")),
    ("mqtt.wildcard_subscription", "false", Some("wildcard_subscription = false")),
    ("retainer.backend.max_retained_messages", "N", Some("max_retained = N")),
    ("retainer.enable", "false", Some("max_retained = 0")),
    ("retainer.max_payload_size", "64B", Some("max_retained_payload = 64")),
    ("zones.default.mqtt.max_subscriptions", "N", Some("max_subscriptions = N")),
    ("authentication.1.precondition", "\"str_eq(zone, 'a')\"", None),
    ("authentication.1.user_id_type", "email", None),
    ("authorization.no_match", "ask", None),
    ("banned.bootstrap_file", "hunter2", None),
    ("exhook.servers.1", "{name = a, url = hunter2}", None),
    ("flapping_detect.by_peerhost", "{}", None),
    ("listeners.tcp.default.access_rules", "[\"deny 127.0.0.2\", \"allow all\"]", None),
    ("listeners.tcp.default.authentication", "{mechanism = jwt}", None),
    ("listeners.tcp.default.enable", "maybe", None),
    ("listeners.tcp.default.messages_rate", "\"1/m\"", None),
    ("listeners.tcp.default.mountpoint", "hunter2", None),
    ("listeners.tcp.default.proxy_protocol", "true", None),
    ("mqtt.ignore_loop_deliver", "true", None),
    ("mqtt.limiter.messages_rate", "\"N/s\"", None),
    ("mqtt.max_packet_size", "100", None),
    ("mqtt.message_expiry_interval", "Ns", None),
    ("mqtt.upgrade_qos", "true", None),
    ("plugins.states", "[{name_vsn = a, enable = true}]", None),
    ("listeners.tcp.default.tcp_options.raw", "N", None),
    ("streams.enable", "true", None),
    ("rule_engine.rules.rN", "{sql = hunter2}", None),
    ("zones.default.authorization.no_match", "allow", None),
    ("zones.default.mqtt.peer_cert_as_username", "md5", None),
];

const SECTIONS: [&str; 11] = [
    "",
    "authentication.1.",
    "authorization.",
    "authorization.sources.1.",
    "broker.",
    "cluster.",
    "listeners.tcp.default.",
    "mqtt.",
    "persistence.",
    "retainer.backend.",
    "zones.default.mqtt.",
];

fn random_word(seed: &mut Rng) -> String {
    (0..8).map(|_| char::from(b'a' + seed.below(26) as u8)).collect()
}

/// `place` is the beginning of the remark that must name a setting without a translation.
async fn assert_translated(dir: &Path, migrated: &CtlOutput, translation: Option<&str>, place: &str, case: &str) {
    let (lost, config) = (lost_settings(migrated), written_config(dir));
    match translation {
        Some(lines) => {
            assert!(has_open_listeners(dir) && config.contains(&format!("\n{lines}\n")), "{case}: {lost:?}\n{config}")
        }
        None => assert!(
            !has_open_listeners(dir) && lost.iter().any(|it| it.starts_with(place)),
            "{case}: {lost:?}\n{config}"
        ),
    }
    assert!(!config.contains("allow_anonymous = true") && !migrated.stdout.contains("hunter2"), "{case}: {migrated:?}");
    check_config(dir).await;
}

#[tokio::test]
async fn setting_of_emqx_is_translated_or_closes_the_listener() {
    let mut seed = Rng::from_env("settings of EMQX");
    let known = EMQX_SETTINGS.map(|(key, value, translation)| (key.to_owned(), value, translation));
    let values = ["true", "false", "N", "[]", "[a]", "{}", "{enable = false}", "hunter2"];
    let unknown = SECTIONS.map(|section| (format!("{section}{}", random_word(&mut seed)), *seed.pick(&values), None));
    for (key, value, translation) in known.into_iter().chain(unknown) {
        let number = (256 + seed.below(60_000)).to_string();
        let (key, value) = (key.replace('N', &number), value.replace('N', &number));
        let blanks = seed.below(4);
        let setting = match seed.below(3) {
            0 => format!("{key} = {value} // why"),
            1 => format!("log.level = info {key}: {value} # why"),
            _ => format!("{} = {value}{}", key.replace('.', " { "), " }".repeat(key.matches('.').count())),
        };
        // EMQX ignores a variable that is not below one of its sections.
        let places = ["etc/emqx.conf", "data/configs/cluster.hocon", "etc/more.conf", "etc/emqx.env"];
        let file = *seed.pick(&places[..if key.contains('.') { 4 } else { 3 }]);
        let variable = format!("EMQX_{}='{value}'", key.to_uppercase().replace('.', "__"));
        let is_variable = file.ends_with(".env") && !value.contains('\'');
        let file = if file.ends_with(".env") && !is_variable { places[0] } else { file };
        let text = "\n".repeat(blanks) + if is_variable { &variable } else { &setting };
        let dir = directory(&[
            ("etc/base.hocon", EMQX_CONFIG),
            ("etc/acl.conf", "{deny, all}."),
            ("etc/emqx.conf", "include more.conf"),
            ("etc/more.conf", ""),
            (file, &text),
        ]);
        let migrated = migrate_emqx(dir.path(), &["etc/emqx.conf"], true).await;
        let place = format!("{}:{}:", file.rsplit('/').next().unwrap(), blanks + 1);
        let translation = translation.map(|lines| lines.replace('N', &number));
        assert_translated(dir.path(), &migrated, translation.as_deref(), &place, &format!("{file}: {text}")).await;
    }
}

#[tokio::test]
async fn setting_of_mosquitto_is_translated_or_closes_the_listener() {
    let mut seed = Rng::from_env("settings of mosquitto");
    let unknown = format!("{} true", random_word(&mut seed));
    for (setting, translation) in [
        ("listener_allow_anonymous false\nallow_anonymous true", Some("allow_anonymous = false")),
        ("max_connections N", Some("max_connections = N")),
        ("max_inflight_messages N", Some("max_inflight = N")),
        ("max_keepalive N", Some("max_keep_alive = N")),
        ("max_queued_bytes N0", Some("queue_bytes = N0")),
        ("max_queued_messages N", Some("queue_bytes = \"1TiB\"\nqueue_depth = N")),
        ("max_topic_alias_broker N", Some("topic_alias_out = N")),
        ("mount_point mN/", Some("mountpoint = \"mN/\"")),
        ("persistent_client_expiration Ns", Some("max_session_expiry = N")),
        ("plugin /lib/mosquitto_persist_sqlite.so", Some("backend = \"disk\"")),
        ("retain_available false", Some("retain_available = false")),
        ("accept_protocol_versions 5", None),
        ("allow_zero_length_clientid false", None),
        ("global_max_connections N", None),
        ("global_plugin /lib/hunter2.so", None),
        ("listener_allow_anonymous yes", None),
        ("max_queued_messages many", None),
        ("mount_point hunter2", None),
        ("mount_point ${clientid}/", None),
        ("plugin_load a /lib/hunter2.so", None),
        ("upgrade_outgoing_qos true", None),
        ("use_username_as_clientid true", None),
        (&unknown, None),
    ] {
        let number = (256 + seed.below(60_000)).to_string();
        let mut lines = vec!["password_file passwd", "log_dest stdout", "max_qos 1", setting];
        seed.shuffle(&mut lines);
        let line = 2 + lines.iter().position(|it| *it == setting).unwrap();
        let config = format!("listener 1883 127.0.0.1\n{}", lines.join("\n")).replace('N', &number);
        let dir = directory(&[("m.conf", &config), ("passwd", "")]);
        let translation = translation.map(|lines| lines.replace('N', &number));
        assert_translated(
            dir.path(),
            &migrate(dir.path()).await,
            translation.as_deref(),
            &format!("m.conf:{line}:"),
            &config,
        )
        .await;
    }
}

/// Client ids and user names.
const CLIENTS: [(&str, &str); 2] = [("c1", "bob"), ("c2", "ann")];
const REQUESTS: [&str; 14] =
    ["a", "a/1", "a/b", "a/ann", "a/c1", "a/%u", "b/b", "$x/b", "#", "a/#", "a/+", "+/b", "$x/#", "$SYS/b"];
const FILTERS: [&str; 13] = [
    "#",
    "a",
    "a/#",
    "a/+",
    "+/b",
    "a/b",
    "$x/#",
    "$SYS/#",
    "a/%u",
    "a/${clientid}",
    "a/${username}",
    "+/${clientid}",
    "a/${client_attrs.n}",
];
/// Conditions, and whether each of [`CLIENTS`] meets them. The built-in database has the first three.
const CONDITIONS: [(&str, [bool; 2]); 11] = [
    ("all", [true, true]),
    ("{clientid, \"c1\"}", [true, false]),
    ("{username, \"ann\"}", [false, true]),
    ("{username, {re, \"^b\"}}", [true, false]),
    ("{clientid, {re, \"[2-9]$\"}}", [false, true]),
    ("{ipaddr, \"127.0.0.9/8\"}", [true, true]),
    ("{client_attr, \"n\", \"2\"}", [false, true]),
    ("{client_attr, \"n\", {re, \"1\"}}", [true, false]),
    ("{ipaddr, \"127.0.0.2\"}", [false, false]),
    ("{'and', [{client, \"c1\"}, {user, \"ann\"}]}", [false, false]),
    ("{'or', [{client, \"c1\"}, {user, \"ann\"}]}", [true, true]),
];

struct Rule {
    allows: bool,
    condition: (&'static str, [bool; 2]),
    action: &'static str,
    filter: &'static str,
    is_literal: bool,
}

impl Rule {
    fn text(&self) -> String {
        let filter = if self.is_literal { format!("{{eq, {:?}}}", self.filter) } else { format!("{:?}", self.filter) };
        format!(
            "{{{}, {}, {}, [{filter}]}}.\n",
            if self.allows { "allow" } else { "deny" },
            self.condition.0,
            self.action
        )
    }

    fn json(&self) -> Value {
        let topic = format!("{}{}", if self.is_literal { "eq " } else { "" }, self.filter);
        json!({"permission": if self.allows { "allow" } else { "deny" }, "action": self.action, "topic": topic})
    }

    /// As `emqx_authz_rule:match`, which compares a subscription like a topic.
    fn matches(&self, client: usize, action: &str, topic: &str) -> bool {
        let filter = self.filter.replace("${clientid}", CLIENTS[client].0).replace("${username}", CLIENTS[client].1);
        let filter = filter.replace("${client_attrs.n}", &CLIENTS[client].0[1..]);
        let mut levels = topic.split('/');
        let is_start =
            filter.split('/').all(|it| it == "#" || levels.next().is_some_and(|level| it == "+" || it == level));
        let fits = if self.is_literal {
            topic == self.filter
        } else {
            is_start && (filter.ends_with('#') || levels.next().is_none())
        };
        fits && self.condition.1[client] && [action, "all"].contains(&self.action)
    }
}

#[tokio::test]
async fn rules_of_emqx_never_allow_more() {
    let mut seed = Rng::from_env("rules of EMQX");
    for round in 0..24 {
        let mut random_rules = |most, conditions: &[_]| -> Vec<_> {
            let count = 1 + seed.below(most);
            let rule = |_| Rule {
                allows: seed.below(2) == 0,
                condition: *seed.pick(conditions),
                action: ["publish", "subscribe", "all"][seed.below(3)],
                filter: FILTERS[seed.below(FILTERS.len())],
                is_literal: seed.below(5) == 0,
            };
            (0..count).map(rule).collect()
        };
        let rules = random_rules(5, &CONDITIONS);
        // Every third round has rules in the built-in database too.
        let stored =
            if round % 3 == 0 { [1, 2, 0].map(|at| random_rules(3, &CONDITIONS[at..=at])) } else { <_>::default() };
        let [of_client, of_user, of_all] =
            stored.each_ref().map(|rules| rules.iter().map(Rule::json).collect::<Vec<_>>());
        let (of_client, of_user) =
            (json!({"clientid": "c1", "rules": of_client}), json!({"username": "ann", "rules": of_user}));
        let export = format!("{}{}{}", page(&[of_user]), json!({"rules": of_all}), page(&[of_client]));
        let mountpoint = *seed.pick(&["", "a/", "${clientid}/"]);
        let (address, allows_rest, is_by_id) = (ports::free(), round % 2 == 0, round % 4 == 2);
        let text: String = rules.iter().map(Rule::text).collect();
        let (rest, kind) = (if allows_rest { "allow" } else { "deny" }, if is_by_id { "clientid" } else { "username" });
        let config = format!(
            "{EMQX_CONFIG}\nlisteners.tcp.default.bind = \"{address}\"\nauthorization.no_match = {rest}\n\
             authentication.1 {{ user_id_type = {kind}, password_hash_algorithm.salt_position = suffix }}\n\
             authorization.sources = [{{type = built_in_database}}, {{type = file}}]\n\
             mqtt.client_attrs_init = [{{expression = \"substr(clientid, 1)\", set_as_attr = n}}]\n\
             listeners.tcp.default.mountpoint = \"{mountpoint}\""
        );
        let rules: Vec<_> = stored.iter().flatten().chain(&rules).collect();
        let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, b"wordsalt");
        let hash: String = hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let users = CLIENTS.map(|(id, user)| format!("{},{hash},salt\n", if is_by_id { id } else { user })).concat();
        let users = format!("user_id,password_hash,salt\n{users}");
        let dir = directory(&[("emqx.conf", &config), ("acl.conf", &text), ("export", &export), ("FILE", &users)]);
        let migrated = shell(dir.path(), &format!("{MIGRATE} --database-rules export")).await;
        let is_exact = lost_settings(&migrated).iter().all(|it| it.starts_with("emqx.conf"));
        let _brokerd = start(dir.path()).await;
        assert_eq!(shell(dir.path(), &recommended_command(&migrated)).await.code, 0);
        for (at, (id, user)) in CLIENTS.into_iter().enumerate() {
            let mut client = Raw::connect(address, &Connect::v5(id).login(user, "word")).await;
            for (action, topic) in ["publish", "subscribe"].into_iter().flat_map(|it| REQUESTS.map(|topic| (it, topic)))
            {
                let has_wildcard = topic.contains(['+', '#']);
                let here = match action {
                    "subscribe" => client.subscribe(topic, 0).await < 0x80,
                    _ => !has_wildcard && may_publish(&mut client, topic).await,
                };
                let there = rules.iter().find(|it| it.matches(at, action, topic)).map_or(allows_rest, |it| it.allows);
                // brokerd is stricter with wildcards and with `$`.
                let may_differ = !is_exact || has_wildcard || topic.starts_with('$');
                assert!(
                    here == there || there && may_differ,
                    "{id} {action} {topic}: {here}\n{export}\n{text}{config}"
                );
            }
        }
    }
}
