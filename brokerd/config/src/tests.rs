#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::ffi::OsString;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::time::Duration;

use super::{Bind, Config, Discovery, DnsRecord, Endpoint, FileText, Kind, Machine, Sources, WhenFull, load, settings};

mod bridges;
mod reference;
mod refusals;
mod running;
mod secrets;
mod tenants;

fn base_sources() -> Sources {
    let environment = vec![("HOME".into(), "/home/ann".into())];
    Sources { environment, machine: Machine { host_name: "pump-7".into(), root: false }, ..Sources::default() }
}

fn with_file(text: &str) -> Sources {
    Sources { file: Some(FileText { path: "b.toml".into(), text: text.into() }), ..base_sources() }
}

fn with_set_flags(assignments: &[&str]) -> Sources {
    Sources { set: assignments.iter().map(ToString::to_string).collect(), ..base_sources() }
}

fn with_variables(variables: &[(&str, &str)]) -> Sources {
    let mut sources = base_sources();
    sources.environment.extend(variables.iter().map(|(name, value)| (name.into(), value.into())));
    sources
}

fn load_ok(sources: &Sources) -> Config {
    load(sources).unwrap_or_else(|problems| panic!("refused:\n{}", format_problems(&problems)))
}

fn load_err(sources: &Sources) -> String {
    format_problems(&load(sources).expect_err("accepted"))
}

fn format_problems(problems: &[super::Problem]) -> String {
    problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

fn binds(config: &Config) -> Vec<String> {
    config.listeners.iter().map(|(key, listener)| format!("{key} {}", listener.bind)).collect()
}

#[test]
fn defaults_use_loopback_and_host_name() {
    let config = load_ok(&base_sources());
    assert_eq!(config.node.name, "pump-7");
    assert_eq!(config.node.data_dir, PathBuf::from("/home/ann/.local/state/brokerd/pump-7"));
    assert_eq!(binds(&config), ["listeners.tcp.default 127.0.0.1:1883"]);
    assert_eq!(config.admin.listen, Endpoint::Auto);
    assert_eq!(config.cluster.secret, None);
}

#[test]
fn the_data_directory_follows_root_then_xdg_then_home() {
    let mut sources = with_variables(&[("XDG_STATE_HOME", "/state")]);
    assert_eq!(load_ok(&sources).node.data_dir, PathBuf::from("/state/brokerd/pump-7"));
    sources.environment.push(("XDG_STATE_HOME".into(), "relative".into()));
    sources.environment.remove(1);
    assert_eq!(load_ok(&sources).node.data_dir, PathBuf::from("/home/ann/.local/state/brokerd/pump-7"));
    sources.machine.root = true;
    assert_eq!(load_ok(&sources).node.data_dir, PathBuf::from("/var/lib/brokerd/pump-7"));
    sources.node_name = Some("b2".into());
    assert_eq!(load_ok(&sources).node.data_dir, PathBuf::from("/var/lib/brokerd/b2"));
}

#[test]
fn later_layers_win_key_by_key() {
    let mut sources =
        with_file("[mqtt]\nmax_inflight = 1\nreceive_maximum = 1\nmax_topic_levels = 1\n[node]\nname = 'f'");
    sources.environment.push(("BROKERD_MQTT__RECEIVE_MAXIMUM".into(), "2".into()));
    sources.environment.push(("BROKERD_MQTT__MAX_TOPIC_LEVELS".into(), "2".into()));
    sources.set = vec!["mqtt.max_topic_levels=3".into(), "node.name=s".into(), "mqtt.max_topic_levels=4".into()];
    sources.node_name = Some("flag".into());
    let config = load_ok(&sources);
    assert_eq!((config.mqtt.max_inflight, config.mqtt.receive_maximum, config.mqtt.max_topic_levels), (1, 2, 4));
    assert_eq!(config.node.name, "flag");
}

#[test]
fn flags_and_variables_configure_listeners() {
    let moved = load_ok(&with_set_flags(&["listeners.tcp.default.bind=127.0.0.1:1884"]));
    assert_eq!(binds(&moved), ["listeners.tcp.default 127.0.0.1:1884"]);
    let moved = load_ok(&with_variables(&[("BROKERD_LISTENERS__TCP__DEFAULT__BIND", "[::1]:0")]));
    assert_eq!(binds(&moved), ["listeners.tcp.default [::1]:0"]);
    let named =
        load_ok(&with_set_flags(&["listeners.tcp.lan.bind=0.0.0.0:1883", "listeners.tcp.lan.allow_anonymous=true"]));
    assert_eq!(binds(&named), ["listeners.tcp.lan 0.0.0.0:1883"], "a named listener replaces the default one");
    let local = load_ok(&with_set_flags(&["listeners.tcp.default.bind=localhost:5"]));
    assert_eq!(binds(&local), ["listeners.tcp.default localhost:5"]);
    let shared =
        load_ok(&with_set_flags(&["listeners.tcp.default.bind=localhost:5", "listeners.tcp.six.bind=[::1]:5"]));
    let expected = ["listeners.tcp.default 127.0.0.1:5", "listeners.tcp.six [::1]:5"];
    assert_eq!(binds(&shared), expected, "each address has one listener");
}

#[test]
fn variable_names_ignore_case() {
    let variable = ("BROKERD_LISTENERS__TCP__PUBLIC__BIND".into(), "127.0.0.1:5".into());
    let mut sources = with_file("[listeners.tcp.Public]\nbind = '127.0.0.1:4'");
    sources.environment.push(variable);
    assert_eq!(binds(&load_ok(&sources)), ["listeners.tcp.Public 127.0.0.1:5"]);
    sources.file = None;
    assert_eq!(binds(&load_ok(&sources)), ["listeners.tcp.public 127.0.0.1:5"]);
    sources.set = vec!["listeners.tcp.Public.backlog=7".into()];
    assert_eq!(binds(&load_ok(&sources)), ["listeners.tcp.Public 127.0.0.1:5"]);
}

#[test]
fn variables_ignore_bom_and_crlf() {
    let config = load_ok(&with_variables(&[
        ("\u{feff}BROKERD_AUTH__ACL_FILE", "/etc/brokerd/acl.conf\r"),
        ("BROKERD_CLUSTER__SECRET", "sixteen bytes or more \r\n"),
        ("BROKERD_NODE__NAME", "\"b1\"\r"),
    ]));
    assert_eq!(config.auth.acl_file, Some("/etc/brokerd/acl.conf".into()));
    assert_eq!(config.cluster.secret.map(|secret| secret.expose().to_owned()), Some("sixteen bytes or more".into()));
    assert_eq!(config.node.name, "b1");
}

#[test]
fn listener_kinds_have_default_ports() {
    let config = load_ok(&with_set_flags(&[
        "listeners.tls.default.certificate=/c",
        "listeners.tls.default.key=/k",
        "listeners.tls.default.client_ca=/ca",
        "listeners.ws.default.path=/broker",
        "listeners.wss.default.certificate=/c",
        "listeners.wss.default.key=/k",
        "listeners.unix.local.socket=/run/m.sock",
        "listeners.unix.local.mode=0600",
    ]));
    let expected = [
        "listeners.tls.default 127.0.0.1:8883",
        "listeners.ws.default 127.0.0.1:8083",
        "listeners.wss.default 127.0.0.1:8084",
        "listeners.unix.local unix:/run/m.sock",
    ];
    assert_eq!(binds(&config), expected, "no other listener is made");
    let tls = config.listeners.get(Kind::Tls, "default").and_then(|it| it.tls.clone()).unwrap();
    assert!(tls.require_client_certificate, "who names authorities wants certificates");
    assert_eq!(config.listeners.get(Kind::Ws, "default").and_then(|it| it.path.clone()).unwrap(), "/broker");
    let socket = config.listeners.get(Kind::Unix, "local").unwrap();
    assert_eq!(socket.bind, Bind::Path { path: "/run/m.sock".into(), mode: 0o600 });
}

#[test]
fn invalid_listener_keys_are_refused() {
    for (sets, told) in [
        (&["listeners.tls.a.bind=127.0.0.1:1"][..], "listeners.tls.a.certificate (default): is missing"),
        (&["listeners.tcp.default.certificate=/c"], "listeners.tcp.default.certificate (--set): unknown key"),
        (&["listeners.tcp.default.socket=/c"], "unknown key"),
        (&["listeners.unix.a.mode=0600"], "listeners.unix.a.socket (default): is missing"),
        (&["listeners.unix.a.socket=relative"], "an absolute path"),
        (&["listeners.unix.a.socket=/x", "listeners.unix.a.mode=0999"], "permission bits in octal"),
        (&["listeners.unix.a.socket=/x", "listeners.unix.b.socket=/x"], "is also the socket of listeners.unix.a"),
        (&["listeners.ws.default.path=mqtt"], "a path of a URL"),
        (&["listeners.tcp.default.max_packet_size=2MiB"], "is larger than mqtt.max_packet_size = 1048576"),
        (&["listeners.tcp.default.proxy_protocol_from=10.0.0.0/8"], "has no effect without"),
        (&["listeners.tcp.default.proxy_protocol=true"], "set listeners.tcp.default.allow_anonymous = true"),
        (
            &[
                "listeners.tcp.default.bind=0.0.0.0:1",
                "listeners.tcp.default.allow_anonymous=true",
                "listeners.tcp.default.proxy_protocol=true",
            ],
            "name the load balancers in listeners.tcp.default.proxy_protocol_from",
        ),
        (
            &[
                "listeners.tcp.default.proxy_protocol=true",
                "listeners.tcp.default.allow_anonymous=true",
                "listeners.tcp.default.proxy_protocol_from=10.0.0.1/8",
            ],
            "a list of networks",
        ),
        (
            &[
                "listeners.tls.default.certificate=/c",
                "listeners.tls.default.key=/k",
                "listeners.tls.default.require_client_certificate=true",
            ],
            "needs listeners.tls.default.client_ca",
        ),
        (
            &[
                "listeners.tls.default.certificate=/c",
                "listeners.tls.default.key=/k",
                "listeners.tls.default.common_name_as_client_id=true",
            ],
            "could claim any name",
        ),
    ] {
        let refusal = load_err(&with_set_flags(sets));
        assert!(refusal.contains(told), "{sets:?}: {refusal}");
    }
}

#[test]
fn seeds_accept_commas_toml_and_flags() {
    let secret = "cluster.secret=sixteen bytes or more";
    let seeds = |sources: &Sources| load_ok(sources).cluster.seeds;
    assert_eq!(seeds(&with_set_flags(&["cluster.seeds=a:1, b:2", secret])), ["a:1", "b:2"]);
    assert_eq!(seeds(&with_set_flags(&["cluster.seeds=[\"a:1\"]", secret])), ["a:1"]);
    assert_eq!(seeds(&with_set_flags(&["cluster.seeds='a:1,b:2'", secret])), ["a:1", "b:2"]);
    assert_eq!(seeds(&with_set_flags(&["cluster.seeds=", secret])), [""; 0]);
    assert_eq!(seeds(&with_set_flags(&["cluster.seeds=[::1]:7946", secret])), ["[::1]:7946"]);
    let flags = Sources { seeds: vec!["c:3".into(), "d:4".into()], ..with_set_flags(&["cluster.seeds=a:1", secret]) };
    assert_eq!(seeds(&flags), ["c:3", "d:4"]);
    let file = with_file("[cluster]\nsecret = 'sixteen bytes or more'\nseeds = ['a:1', 'b.example.org:2']");
    assert_eq!(seeds(&file), ["a:1", "b.example.org:2"]);
}

#[test]
fn durations_and_sizes_have_units() {
    let config = load_ok(&with_set_flags(&[
        "mqtt.connect_timeout=1m",
        "cluster.subscribe_timeout=250ms",
        "cluster.route_grace=\"2h\"",
        "mqtt.max_packet_size=64KiB",
        "mqtt.write_buffer=1MB",
        "persistence.queue_bytes=65536",
        "persistence.when_full=drop_newest",
        "persistence.queue_qos0=true",
    ]));
    assert_eq!(config.mqtt.connect_timeout, Duration::from_secs(60));
    assert_eq!(config.cluster.subscribe_timeout, Duration::from_millis(250));
    assert_eq!(config.cluster.route_grace, Duration::from_secs(7200));
    assert_eq!((config.mqtt.max_packet_size, config.mqtt.write_buffer), (65_536, 1_000_000));
    assert_eq!(
        (config.persistence.queue_bytes, config.persistence.when_full),
        (Some(65_536), Some(WhenFull::DropNewest))
    );
    assert!(config.persistence.queue_qos0);
}

#[test]
fn the_admin_endpoint_is_automatic_a_socket_or_loopback() {
    let listen =
        |text: &str| load(&with_set_flags(&[&format!("admin.listen={text}")])).map(|config| config.admin.listen);
    assert_eq!(listen("unix:/run/b.sock"), Ok(Endpoint::Unix("/run/b.sock".into())));
    assert_eq!(listen("127.0.0.1:0"), Ok(Endpoint::Tcp(SocketAddr::from(([127, 0, 0, 1], 0)).into())));
    assert_eq!(listen("auto"), Ok(Endpoint::Auto));
    for wrong in ["unix:", "0.0.0.0:7000", "127.0.0.1", &format!("unix:/{}", "x".repeat(107))] {
        assert!(listen(wrong).is_err(), "{wrong}");
    }
    let remote = ["admin.listen=0.0.0.0:7000", "admin.tls.cert_file=c.pem", "admin.tls.key_file=k.pem"];
    assert!(load(&with_set_flags(&remote)).is_err(), "nobody could have a token");
    assert!(load(&with_set_flags(&[&remote[..], &["auth.identities=true"]].concat())).is_ok());
    assert!(load(&with_set_flags(&[&remote[..2], &["auth.identities=true"]].concat())).is_err(), "there is no key");
}

#[test]
fn seconds_accept_units_in_every_source() {
    let expiry = |sources: &Sources| load_ok(sources).mqtt.session_expiry;
    for text in ["7200", "'2h'", "'120m'", "'7200s'", "'7200'"] {
        assert_eq!(expiry(&with_file(&format!("[mqtt]\nsession_expiry = {text}"))), 7200, "{text}");
    }
    for text in ["7200", "2h"] {
        assert_eq!(expiry(&with_set_flags(&[&format!("mqtt.session_expiry={text}")])), 7200, "{text}");
        assert_eq!(expiry(&with_variables(&[("BROKERD_MQTT__SESSION_EXPIRY", text)])), 7200, "{text}");
    }
    for wrong in ["1500ms", "2x", "19h"] {
        let told = load_err(&with_set_flags(&[&format!("mqtt.max_keep_alive={wrong}")]));
        assert!(told.contains("a time such as 30m or 2h"), "{wrong}: {told}");
    }
}

#[test]
fn a_low_limit_on_session_expiry_lowers_its_default() {
    assert_eq!(load_ok(&with_set_flags(&["mqtt.max_session_expiry=60"])).mqtt.session_expiry, 60);
}

#[test]
fn otel_variables_never_stop_a_node() {
    let endpoint = |variables: &[(&str, &str)]| Some(load_ok(&with_variables(variables)).otel.figures?.base);
    let of_all = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://localhost:4318/");
    assert_eq!(endpoint(&[of_all]).as_deref(), Some("http://localhost:4318"));
    assert_eq!(endpoint(&[of_all, ("OTEL_SDK_DISABLED", "True")]), None);
    assert_eq!(endpoint(&[("OTEL_EXPORTER_OTLP_ENDPOINT", "https://elsewhere")]), None);
    let own = ("BROKERD_OTEL__ENDPOINT", "http://10.0.0.1:4318");
    assert_eq!(endpoint(&[of_all, own]).as_deref(), Some("http://10.0.0.1:4318"));
    assert_eq!(load_ok(&with_variables(&[("OTEL_SERVICE_NAME", "plant")])).otel.service, "plant");
    let refused = load_err(&with_variables(&[("BROKERD_OTEL__ENDPOINT", "localhost:4318")]));
    assert!(refused.contains("http:// and a host"), "{refused}");
}

#[test]
fn otel_variables_configure_each_signal() {
    use crate::Protocol::{Grpc, Http};
    let told = |variables: &[(&str, &str)]| {
        let otel = load_ok(&with_variables(variables)).otel;
        [otel.figures, otel.steps].map(|to| to.map(|to| (format!("{}{}", to.base, to.path), to.protocol)))
    };
    let to = |url: &str, protocol| Some((url.to_owned(), protocol));
    let (endpoint, protocol) = ("OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_PROTOCOL");
    let [figures, steps] = told(&[(endpoint, "http://c:9/otlp/"), (protocol, "grpc")]);
    assert_eq!((figures, steps), (to("http://c:9/otlp/v1/metrics", Grpc), to("http://c:9/otlp/v1/traces", Grpc)));
    let [figures, steps] = told(&[
        (endpoint, "http://c:9"),
        ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://t:8/x"),
        ("OTEL_METRICS_EXPORTER", "none"),
    ]);
    assert_eq!((figures, steps), (None, to("http://t:8/x", Http)));
    assert_eq!(told(&[(endpoint, "http://c:4317")])[0], to("http://c:4317/v1/metrics", Grpc), "its port");
    let both = [("BROKERD_OTEL__ENDPOINT", "http://c:4318"), (protocol, "grpc")];
    assert_eq!(told(&both)[0], to("http://c:4318/v1/metrics", Http), "the port of HTTP");
    let key = [("BROKERD_OTEL__ENDPOINT", "http://c:9"), ("BROKERD_OTEL__PROTOCOL", "grpc")];
    assert_eq!(told(&key)[1], to("http://c:9/v1/traces", Grpc));
}

#[test]
fn unsupported_otel_variables_cause_warnings() {
    let config = load_ok(&with_variables(&[
        ("OTEL_EXPORTER_OTLP_ENDPOINT", "https://c:4318"),
        ("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", "http://c:9"),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/json"),
        ("OTEL_EXPORTER_OTLP_HEADERS", "api-key=open%20sesame,b\u{e4}d=1"),
        ("OTEL_RESOURCE_ATTRIBUTES", "site=a,service.name=plant"),
    ]));
    let warnings: Vec<String> = config.warnings.iter().map(ToString::to_string).collect();
    for (warning, wanted) in warnings.iter().zip(["http/json", "an invalid header", "a local collector"]) {
        assert!(warning.contains(wanted) && !warning.contains("sesame"), "{warnings:?}");
    }
    assert_eq!(warnings.len(), 3, "{warnings:?}");
    let to = config.otel.figures.unwrap();
    assert_eq!((to.headers[0].0.as_str(), to.headers[0].1.expose()), ("api-key", "open sesame"));
    assert_eq!((config.otel.service.as_str(), config.otel.attributes), ("plant", vec![("site".into(), "a".into())]));
}

#[test]
fn kubernetes_service_variables_are_ignored() {
    let kubernetes = [("BROKERD_PORT", "tcp://10.0.0.1:1883"), ("BROKERD_SERVICE_HOST", "10.0.0.1")];
    assert_eq!(load_ok(&with_variables(&kubernetes)), load_ok(&base_sources()));
    let unreadable = (OsString::from("OTHER"), OsString::from_vec(vec![0xff]));
    assert_eq!(
        load_ok(&Sources { environment: vec![unreadable, ("HOME".into(), "/home/ann".into())], ..base_sources() }),
        load_ok(&base_sources())
    );
}

proptest::proptest! {
    #[test]
    fn no_text_panics_the_loader(text in proptest::prelude::any::<String>()) {
        let _ = load(&with_file(&text));
        let _ = load(&with_variables(&[(&format!("BROKERD_{text}"), "x"), ("BROKERD_LOG__FILTER", &text)]));
        let _ = load(&with_set_flags(&[&text, &format!("cluster.seeds={text}"), &format!("cluster={text}")]));
    }

    #[test]
    fn toml_like_text_never_panics(
        text in r#"(\[{0,2}(node|mqtt|cluster|listeners)(\.tcp)?(\.x)?\]{0,2}\n|(bind|seeds|secret|max_inflight|a) ?= ?("[^"]{0,6}"|[0-9]{1,22}|\[.{0,5}\]|\{.{0,9}\}|[a-z0-9:.]{0,9})?\n){0,12}"#
    ) {
        let _ = load(&with_file(&text));
    }
}

#[test]
fn depth_and_size_are_bounded() {
    let many = 20_000;
    for text in [
        "[".repeat(many),
        "=\n".repeat(many),
        "a = 1\n".repeat(many),
        format!("a = {}", "[".repeat(many)),
        format!("a = {}", "{a=".repeat(many)),
        format!("{}a = 1", "a.".repeat(many)),
        format!("[{}a]", "a.".repeat(many)),
        format!("a = {}1{}", format!("{{{}a = ", "a.".repeat(75)).repeat(75), "}".repeat(75)),
        (0..many).map(|n| format!("k{n} = 1\n")).collect(),
        format!("[listeners.tcp]\n{}", (0..many).map(|n| format!("k{n} = {{}}\n")).collect::<String>()),
    ] {
        let problems = load(&with_file(&text)).expect_err("nonsense is refused");
        assert!(problems.len() < 500, "{} problems", problems.len());
    }
}

#[test]
fn settings_show_source_and_hide_secrets() {
    let mut sources = with_file("[mqtt]\nmax_inflight = 7\n[persistence.redis]\nurl = 'redis://ann:hers@b:6379'");
    sources.set = vec!["cluster.secret=0123456789abcdef".into(), "listeners.tls.a.bind=127.0.0.1:1".into()];
    let settings = settings(&sources);
    let found = |key: &str| {
        let setting = settings.iter().find(|setting| setting.key == key)?;
        Some((setting.value.as_str(), setting.source.as_str()))
    };
    assert_eq!(found("mqtt.max_inflight"), Some(("7", "b.toml:2")));
    assert_eq!(found("node.drain_rate"), Some(("500", "default")));
    assert_eq!(found("cluster.secret"), Some(("(not shown)", "--set")));
    assert_eq!(found("listeners.tls.a.bind"), Some(("\"127.0.0.1:1\"", "--set")));
    assert_eq!(found("listeners.tcp.default.backlog"), None, "there is no such listener");
    assert!(settings.is_sorted_by_key(|setting| &setting.key));
    let all = format!("{settings:?}");
    assert!(!all.contains("hers") && !all.contains("0123456789"), "{all}");
}
