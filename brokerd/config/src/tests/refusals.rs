use super::*;

#[test]
fn all_problems_are_reported_in_source_order() {
    let mut sources = with_file("[mqtt]\nmax_inflight = 0\n\n[clustr]\nname = 'x'\n");
    sources.environment.push(("BROKERD_NODE__WORKERS".into(), "many".into()));
    sources.set = vec!["mqtt.connect_timeout=10".into(), "nonsense".into()];
    assert_eq!(
        load_err(&sources),
        "mqtt.max_inflight = 0 (b.toml:2): expected an integer from 1 to 65535\n\
         clustr.name (b.toml:5): unknown key: did you mean cluster.name?\n\
         node.workers = \"many\" (BROKERD_NODE__WORKERS): expected an integer from 0 to 1024\n\
         nonsense (--set): expected KEY=VALUE, as in --set listeners.tcp.default.bind=127.0.0.1:1884\n\
         mqtt.connect_timeout = 10 (--set): expected a time with its unit (ms, s, m, h, d), from 100ms to 1h"
    );
}

#[test]
fn unknown_keys_get_suggestions() {
    let hint = |sources: &Sources, wanted: &str| {
        let told = load_err(sources);
        assert!(told.contains(wanted), "{told}\ndoes not say: {wanted}");
    };
    hint(&with_set_flags(&["cluster.sedes=a:1"]), "did you mean cluster.seeds?");
    hint(&with_set_flags(&["seeds=a:1"]), "did you mean cluster.seeds?");
    hint(&with_file("[listeners.tcp.default]\nbnd = 1"), "did you mean listeners.tcp.default.bind?");
    hint(&with_variables(&[("BROKERD_CLUSTR__NAME", "x")]), "did you mean BROKERD_CLUSTER__NAME?");
    hint(&with_variables(&[("BROKERD_CLUSTER_NAME", "x")]), "did you mean BROKERD_CLUSTER__NAME?");
    hint(&with_file("[listeners.quic.default]\nbind = 1"), "the kinds of listeners are tcp, tls, ws, wss and unix");
    hint(&with_file("[cluster.discovery]\ntype = 'static'"), "as in cluster.discovery = \"dns\"");
    hint(&with_file("[empty]"), "empty (b.toml:1): unknown key");
    assert_eq!(load_err(&with_set_flags(&["zzz=1"])), "zzz (--set): unknown key");
}

#[test]
fn wrong_types_and_ranges_name_what_is_allowed() {
    for (assignment, allowed) in [
        ("mqtt.max_topic_len=0", "an integer from 1 to 65535"),
        ("mqtt.max_topic_len=65536", "an integer from 1 to 65535"),
        ("mqtt.max_topic_len=-1", "an integer from 1 to 65535"),
        ("mqtt.max_topic_len=99999999999999999999", "an integer from 1 to 65535"),
        ("mqtt.max_client_id_len=22", "an integer from 23 to 65535"),
        ("mqtt.max_packet_size=1GiB", "from 256 to 268435460"),
        ("mqtt.max_packet_size=1XB", "a number of bytes or a size"),
        ("mqtt.max_packet_size=99999999999TiB", "a number of bytes or a size"),
        ("cluster.gossip_interval=0s", "from 50ms to 10s"),
        ("cluster.gossip_interval=99999999999999999d", "from 50ms to 10s"),
        ("persistence.when_full=drop", "drop_oldest or drop_newest"),
        ("persistence.queue_qos0=yes", "true or false"),
        ("listeners.tcp.default.bind=1883", "an IP address"),
        ("cluster.advertise=0.0.0.0:7946", "that peers can reach"),
        ("cluster.advertise=10.0.0.1:0", "that peers can reach"),
        ("cluster.seeds=a:", "a list of HOST:PORT"),
        ("cluster.seeds=a:0", "a list of HOST:PORT"),
        ("cluster.seeds=[1]", "a list of HOST:PORT"),
        ("log.filter=info,=[", "a filter as in info"),
        ("log.filter= A\u{ba8}=", "a filter as in info"),
        ("cluster.name=", "1 to 64 characters"),
    ] {
        let told = load_err(&with_set_flags(&[assignment]));
        assert!(told.contains(allowed), "{assignment}: {told}");
    }
    let quoted = load_err(&with_file("[mqtt]\nmax_inflight = '5'"));
    assert_eq!(quoted, "mqtt.max_inflight = \"5\" (b.toml:2): remove the quotes; expected an integer from 1 to 65535");
    let not_a_section = load_err(&with_file("cluster = 5"));
    assert_eq!(not_a_section, "cluster = 5 (b.toml:1): is a section: set its keys, as in [cluster]");
    let no_bind = load_err(&with_file("[listeners.tcp.lan]"));
    assert!(no_bind.starts_with("listeners.tcp.lan.bind (default): is missing: expected an IP address"), "{no_bind}");
}

/// CVE-2026-42209: an unexpected 0 caused a division by zero.
#[test]
fn zero_is_refused_unless_documented() {
    let one_of_each = ["tcp", "tls", "ws", "wss", "unix"].map(|kind| format!("listeners.{kind}.default.backlog=1"));
    let (_, reader) = super::super::resolve(&with_set_flags(&one_of_each.each_ref().map(String::as_str)));
    let mut numbers = 0;
    for (key, allowed) in reader.known_keys() {
        let is_number = allowed.contains("an integer") || allowed.contains("a duration") || allowed.contains("bytes");
        let zero = if allowed.contains("a duration") { "0s" } else { "0" };
        if !is_number || allowed.contains("a text") {
            continue;
        }
        numbers += 1;
        let told = crate::Running::load(&with_set_flags(&[&format!("{key}={zero}")]));
        let is_about_value =
            |problem: &crate::Problem| problem.key == *key && !problem.why.starts_with("has no effect");
        let is_refused = told.as_ref().is_err_and(|problems| problems.iter().any(is_about_value));
        let is_allowed = allowed.contains("from 0");
        assert_eq!(is_refused, !is_allowed, "{key} = {zero}, where allowed is {allowed}: {told:?}");
    }
    assert!(numbers > 30, "{numbers} keys are numbers");
}

#[test]
fn node_names_that_would_leave_the_data_directory_are_refused() {
    for name in ["..", ".", "", "a/b", "é", "a b", &"x".repeat(65)] {
        let sources = Sources { node_name: Some(name.into()), ..base_sources() };
        assert!(load_err(&sources).contains("(--node-name): expected 1 to 64 characters"), "{name}");
    }
    let nameless = Sources { machine: Machine { host_name: "(none)".into(), root: true }, ..base_sources() };
    assert!(load_err(&nameless).contains("the host name \"(none)\" is not a valid node name; set node.name"));
    let homeless = Sources { environment: vec![], ..base_sources() };
    assert!(load_err(&homeless).contains("set node.data_dir"));
}

#[test]
fn public_listener_needs_allow_anonymous() {
    let told = load_err(&with_set_flags(&["listeners.tcp.lan.bind=0.0.0.0:1883"]));
    assert!(told.contains("listeners.tcp.lan.bind = \"0.0.0.0:1883\" (--set)"), "{told}");
    assert!(told.contains("set listeners.tcp.lan.allow_anonymous = true"), "{told}");
}

#[test]
fn duplicate_listener_addresses_are_refused() {
    let told = load_err(&with_set_flags(&["listeners.tcp.a.bind=127.0.0.1:5", "listeners.tcp.b.bind=127.0.0.1:5"]));
    assert!(told.contains("127.0.0.1:5 is also the address of listeners.tcp.a.bind"), "{told}");
    load_ok(&with_set_flags(&["listeners.tcp.a.bind=127.0.0.1:0", "listeners.tcp.b.bind=127.0.0.1:0"]));
    let told = load_err(&with_set_flags(&["health.listen=127.0.0.1:1883"]));
    assert!(told.starts_with("health.listen = "), "{told}");
    let told = load_err(&with_set_flags(&["admin.listen=127.0.0.1:1883"]));
    assert!(told.starts_with("admin.listen = "), "the key that was set is named, not the default: {told}");
}

#[test]
fn expiries_that_contradict_each_other_are_refused() {
    let told = load_err(&with_set_flags(&["mqtt.max_session_expiry=60", "mqtt.session_expiry=61"]));
    assert!(told.contains("is longer than mqtt.max_session_expiry = 60"), "{told}");
}

#[test]
fn syntax_errors_show_line_but_not_value() {
    let told =
        load_err(&with_file("[cluster]\nsecret = hunter2hunter2hunter2\n[mqtt]\nmax_inflight = 0\nmax_inflight = 1"));
    assert!(told.contains("b.toml:2"), "{told}");
    assert!(told.contains("max_inflight (b.toml:5): duplicate key"), "{told}");
    assert!(!told.contains("hunter2"), "{told}");
}

/// Further errors may only be consequences of the broken line: here `name` would be in no section.
#[test]
fn invalid_toml_reports_lines_only() {
    assert_eq!(
        load_err(&with_file("[node\nname = 'b1'\n\n[listeners.tcp.lan]\nbind = 0.0.0.0:1883\n")),
        "syntax (b.toml:1): unclosed table, expected `]`\nbind (b.toml:5): put text in quotes, as in bind = \"...\""
    );
}

#[test]
fn foreign_file_or_duplicate_section_is_named() {
    let told = load_err(&with_file("listener 1883\nallow_anonymous true\npassword_file hunter2\n"));
    assert!(told.starts_with("syntax (b.toml:1): the file is in mosquitto's format, but brokerd reads TOML"), "{told}");
    assert!(told.lines().count() == 1 && !told.contains("hunter2"), "{told}");
    let twice = "[node]\nname = 'a'\n[mqtt]\nmax_inflight = 5\n[node]\ndata_dir = '/x'\n";
    assert_eq!(
        load_err(&with_file(twice)),
        "node (b.toml:5): this section is defined twice: merge its keys into one section"
    );
}

#[test]
fn an_address_at_the_wrong_key_does_not_show_its_password() {
    for set in [
        "cluster.etcd.endpoints=http://ann:hunter2@10.0.0.1:2379/x",
        "cluster.kubernetes.api=https://ann:hunter2@10.0.0.1",
        "persistence.backend=redis://:hunter2@db:6379/0",
        "persistence.backend=host=db password=hunter2",
        "persistence.redis.address=redis://:hunter2@db",
        "persistence.postgres.address=postgres://ann:hunter2@db:5432/x",
        "persistence.redis=redis://:hunter2@db",
        "cluster.secret hunter2",
        "cluster.secret:hunter2",
    ] {
        let told = load_err(&with_set_flags(&[set]));
        assert!(!told.contains("hunter2") && told.starts_with(&set[..13]), "{set}: {told}");
    }
}

#[test]
fn unexpanded_paths_are_refused() {
    for path in ["~/brokerd", "$HOME/brokerd", "/srv/${NAME}", "/srv/b\u{a0}1", "'/srv/b1'"] {
        let told = load_err(&with_file(&format!("[node]\ndata_dir = \"{path}\"")));
        assert!(told.starts_with("node.data_dir = ") && told.ends_with("; expected a path"), "{told}");
    }
}

#[test]
fn bind_without_ip_gets_a_hint() {
    for file in ["bind = 1883", "bind = ':1883'", "bind = '*:1883'", "bind = 'b1.example.org:1883'"] {
        let told = load_err(&with_file(&format!("[listeners.tcp.default]\n{file}")));
        assert!(
            told.contains(": use 0.0.0.0:1883 for all addresses, 127.0.0.1:1883 for this machine only; expected"),
            "{told}"
        );
    }
    let told = load_err(&with_file("[listeners.tcp.default]\nbind = '::1:1883'"));
    assert!(told.contains("put the IPv6 address in brackets: [::1]:1883;"), "{told}");
}

#[test]
fn unnamed_listener_gets_a_hint() {
    let told = load_err(&with_file("[listeners.tcp]\nbind = '127.0.0.1:1883'\nbacklog = 5"));
    let why = "a listener needs a name: write [listeners.tcp.default], or listeners.tcp.default.bind";
    assert_eq!(told, format!("listeners.tcp.backlog (b.toml:3): {why}"));
}

#[test]
fn too_many_listeners_are_one_problem() {
    let listener = |n| format!("[listeners.tcp.l{n}]\nbind = '127.0.0.1:{}'\n", 2000 + n);
    load_ok(&with_file(&(0..64).map(listener).collect::<String>()));
    let told = load_err(&with_file(&(0..65).map(listener).collect::<String>()));
    assert!(told.contains("is one of 65 listeners; at most 64 are allowed") && told.lines().count() == 1, "{told}");
}

#[test]
fn values_are_shown_short_and_without_control_characters() {
    let told = load_err(&with_set_flags(&[&format!("log.filter=\u{1b}[31m=={}", "x".repeat(500))]));
    assert!(told.contains("\\u{1b}[31m") && told.contains("xxx... (--set)"), "{told}");
    assert!(told.len() < 300, "{told}");
}

/// Found by fuzzing: the name of a variable was shown without escaping.
#[test]
fn the_name_of_a_variable_is_shown_without_control_characters() {
    let environment = vec![("BROKERD_MQTT__\u{1b}[31mX\n".into(), "1".into())];
    let told = load_err(&Sources { environment, ..Sources::default() });
    assert!(!told.contains('\u{1b}') && told.contains("BROKERD_MQTT__\\u{1b}[31mX\\n"), "{told:?}");
}

/// Found by fuzzing: the suggested key contains the name of a listener, which is user input.
#[test]
fn a_hint_is_shown_without_control_characters() {
    let set = ["listeners.tcp.d\u{8}x.bind=127.0.0.1:0", "listeners.tcp.d\u{8}x.bint=127.0.0.1:0"];
    let told = load_err(&Sources { set: set.map(ToString::to_string).to_vec(), ..Sources::default() });
    assert!(!told.contains('\u{8}') && told.contains("did you mean listeners.tcp.d\\u{8}x.bind?"), "{told:?}");
}

#[test]
fn unreadable_config_file_is_reported() {
    let told = FileText::read("/nonexistent/b.toml".as_ref()).unwrap_err().to_string();
    assert!(told.starts_with("--config = /nonexistent/b.toml: cannot be opened"), "{told}");
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("b.toml");
    std::fs::write(&path, [0xff, 0xff]).unwrap();
    assert!(FileText::read(&path).unwrap_err().why.contains("UTF-8"));
    std::fs::write(&path, vec![b' '; (1 << 20) + 1]).unwrap();
    assert!(FileText::read(&path).unwrap_err().why.contains("larger than 1 MiB"));
}

#[test]
fn public_listener_needs_authentication() {
    let open = "listeners.tcp.default.bind=0.0.0.0:1883";
    let told = load_err(&with_set_flags(&[open]));
    assert!(told.contains("set auth.password_file") && told.contains("allow_anonymous = true"), "{told}");
    load_ok(&with_set_flags(&[open, "listeners.tcp.default.allow_anonymous=true"]));
    let config = load_ok(&with_set_flags(&[open, "auth.password_file=/etc/brokerd/passwords"]));
    assert!(config.listeners.iter().all(|(_, listener)| !listener.allow_anonymous));
    load_err(&with_set_flags(&[open, "auth.acl_file=/etc/brokerd/acl.conf"]));
}

#[test]
fn a_wrong_deny_action_is_refused_with_what_is_allowed() {
    assert!(load_err(&with_set_flags(&["mqtt.deny_action=shrug"])).contains("expected refuse, ignore or disconnect"));
}

#[test]
fn table_errors_name_entry_and_reason() {
    let rule = "[[rewrite]]\naction = 'all'\nsource = 'a/#'\ndestination = 'b'\n";
    let config = load_ok(&with_file(&format!("{rule}{rule}regex = '^a/(.*)$'\n")));
    assert_eq!((config.rewrite.len(), &*config.rewrite[0].regex, &*config.rewrite[1].regex), (2, "^.*$", "^a/(.*)$"));
    for (wrong, why) in [
        ("action = 'no'\nsource = 'a'\ndestination = 'b'", "action = \"no\": expected publish, subscribe or all"),
        ("action = 'all'\nsource = 'a#'\ndestination = 'b'", "source = \"a#\" is not a topic filter"),
        ("action = 'all'\nsource = 'a'", "destination is missing"),
        ("action = 'all'\nsource = 'a'\nregex = '('\ndestination = 'b'", "unclosed group"),
        (
            "action = 'all'\nsource = 'a'\ndestination = 'b'\nre = 'x'",
            "re is unknown; known are action, source, regex, destination",
        ),
        ("action = 1\nsource = 'a'\ndestination = 'b'", "action = 1: expected a text"),
        ("action = 'all'\nsource = 'a'\ndestination = 'b/${clientid}'", "client id and user name are %c and %u"),
        ("action = 'all'\nsource = 'a'\ndestination = 'b/$2'\nregex = '(.)'", "`2` is not a group of regex"),
        ("action = 'all'\nsource = 'a'\ndestination = '$SYS/a'", "`$$` stands for `$`"),
        ("action = 'all'\nsource = 'a/%u'\ndestination = 'b'", "%u is not supported here"),
    ] {
        let lines = load_err(&with_file(&format!("{rule}[[rewrite]]\n{wrong}\n")));
        assert!(lines.contains("entry 2: ") && lines.contains(why), "{wrong}:\n{lines}");
    }
    assert!(load_err(&with_file("rewrite = ['a']")).contains("expected a list of"));
    let groups = "regex = '(?P<site>.)/(.)'\ndestination = '$$a/${site}/$1b/${2}/%c'\naction = 'all'\nsource = 'a'\n";
    load_ok(&with_file(&format!("[[rewrite]]\n{groups}")));
    let foreign = load_err(&with_file("[[auto_subscribe]]\ntopic = 'inbox/${clientid}'"));
    assert!(
        foreign.contains("entry 1: topic = \"inbox/${clientid}\": client id and user name are %c and %u"),
        "{foreign}"
    );
    load_ok(&with_file("[[auto_subscribe]]\ntopic = 'inbox/%c'"));
}

#[test]
fn invalid_queue_priority_is_refused() {
    let rule = "[[queue_priority]]\ntopic = 'alarm/#'\npriority = 255\n";
    assert_eq!(load_ok(&with_file(rule)).queue_priority[0].priority, 255);
    for (wrong, why) in [
        ("topic = 'a#'\npriority = 1", "topic = \"a#\" is not a topic filter"),
        ("topic = 'a'", "priority is missing"),
        ("topic = 'a'\npriority = 0", "priority = 0: expected an integer from 1 to 255"),
        ("topic = 'a'\npriority = 256", "priority = 256: expected an integer from 1 to 255"),
        ("topic = 'a'\npriority = 1\nweight = 2", "weight is unknown; known are topic, priority"),
    ] {
        let lines = load_err(&with_file(&format!("{rule}[[queue_priority]]\n{wrong}\n")));
        assert!(lines.contains("entry 2: ") && lines.contains(why), "{wrong}:\n{lines}");
    }
    assert!(load_err(&with_set_flags(&["persistence.default_priority=middle"])).contains("expected lowest or highest"));
}

#[test]
fn invalid_discovery_settings_are_refused() {
    let secret = "cluster.secret=sixteen bytes or more";
    for (sets, why) in [
        (&["cluster.discovery=mdns"][..], "expected static, dns, etcd or kubernetes"),
        (&["cluster.discovery=dns"], "cluster.dns.name (default): is missing"),
        (&["cluster.discovery=etcd"], "cluster.etcd.endpoints (default): is missing"),
        (&["cluster.discovery=kubernetes"], "cluster.kubernetes.service (default): is missing"),
        (&["cluster.dns.name=a..b"], "a name of DNS"),
        (&["cluster.dns.record=mx"], "expected a, srv or auto"),
        (&["cluster.dns.server=10.0.0.1:0"], "an IP address and a port"),
        (&["cluster.etcd.endpoints=10.0.0.1:2379"], "a list of URLs"),
        (&["cluster.etcd.endpoints=http://a:2379/path"], "a list of URLs"),
        (&["cluster.etcd.prefix=/a/"], "1 to 128 printable"),
        (&["cluster.etcd.ttl=1s"], "from 2s to 1h"),
        (&["cluster.discovery=etcd", "cluster.etcd.endpoints=https://a:2379"], "cluster.etcd.ca_file"),
        (
            &[
                "cluster.discovery=etcd",
                "cluster.etcd.endpoints=https://a:2379",
                "cluster.etcd.ca_file=/nonexistent/ca",
            ],
            "cluster.etcd.ca_file = \"/nonexistent/ca\" (--set): No such file",
        ),
        (
            &["cluster.discovery=etcd", "cluster.etcd.endpoints=http://127.0.0.1:1", "cluster.etcd.user=u"],
            "cluster.etcd.user = \"u\" (--set): also needs cluster.etcd.password_file",
        ),
        (
            &[
                "cluster.discovery=etcd",
                "cluster.etcd.endpoints=http://10.0.0.1:2379",
                "cluster.etcd.user=u",
                "cluster.etcd.password_file=/p",
            ],
            "would send the password unencrypted",
        ),
        (
            &["cluster.discovery=kubernetes", "cluster.kubernetes.service=b", "cluster.kubernetes.api=http://10.0.0.1"],
            "would send the token unencrypted",
        ),
    ] {
        let told = load_err(&with_set_flags(&[sets, &[secret]].concat()));
        assert!(told.contains(why), "{sets:?}: {told}");
        assert_eq!(told.lines().count(), 1, "{sets:?}: {told}");
    }
    let told = load_err(&with_set_flags(&["cluster.discovery=dns", "cluster.dns.name=a"]));
    assert!(told.contains("clustering needs a secret"), "{told}");
    let config = load_ok(&with_set_flags(&["cluster.discovery=dns", "cluster.dns.name=_g._udp.a", secret]));
    let Discovery::Dns(dns) = config.cluster.discovery else { panic!("{:?}", config.cluster.discovery) };
    assert_eq!((dns.record, dns.port), (DnsRecord::Srv, 7946));
}

#[test]
fn unconfigured_auth_source_is_refused() {
    let told = load_err(&with_set_flags(&["auth.sources=identities"]));
    assert!(told.contains("\"identities\" is not configured: set auth.identities = true"), "{told}");
    let told = load_err(&with_set_flags(&["auth.identities=true", "listeners.tcp.default.sources=file"]));
    assert!(told.contains("listeners.tcp.default.sources") && told.contains("set auth.password_file"), "{told}");
    let told = load_err(&with_set_flags(&["auth.identities=true", "auth.sources=identities,identities"]));
    assert!(told.contains("\"identities\" is listed twice"), "{told}");
    assert!(load_err(&with_set_flags(&["auth.sources=ldap"])).contains("a list of file"));
}

#[test]
fn conflicting_size_limits_cause_warnings() {
    let told =
        |set: &[&str]| load_ok(&with_set_flags(set)).warnings.iter().map(ToString::to_string).collect::<Vec<_>>();
    assert!(told(&[]).is_empty());
    assert!(told(&["mqtt.max_packet_size=64MiB"]).is_empty());
    let firmware = told(&["mqtt.max_packet_size=268435460"]);
    assert!(firmware.iter().any(|it| it.contains("is larger than mqtt.max_partial_bytes = 268435456")), "{firmware:?}");
    for key in ["persistence.queue_bytes", "persistence.max_retained_bytes", "mqtt.max_delayed_bytes"] {
        let small = told(&[&format!("{key}=64KiB")]);
        assert!(small.len() == 1 && small[0].starts_with(key), "{small:?}");
        assert!(small[0].contains("is smaller than mqtt.max_packet_size = 1048576"), "{small:?}");
    }
}

#[test]
fn shared_remote_client_id_causes_warning() {
    let warnings = |second: &str| {
        let id = format!("bridges.b.remote_clientid={second}");
        let a = ["bridges.a.address=mqtt://127.0.0.1", "bridges.a.topic=['a/#']", "bridges.a.remote_clientid=one"];
        let b = ["bridges.b.address=mqtt://127.0.0.1", "bridges.b.topic=['b/#']", &id];
        load_ok(&with_set_flags(&[a, b].concat())).warnings.iter().map(ToString::to_string).collect::<String>()
    };
    assert!(warnings("one").contains("is also that of bridges.a"), "{}", warnings("one"));
    assert_eq!(warnings("two"), "");
}
