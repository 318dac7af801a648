//! The container has the files that Compose mounts. Files of the same names on the host may allow more.

use tempfile::TempDir;
use tests::ctl::CtlOutput;

use super::{directory, has_open_listeners, lost_settings, shell, written_config};

const MAIN: &str = "./etc/emqx.conf:/opt/emqx/etc/emqx.conf";
/// These stand for the settings that EMQX has, and for those that it lacks.
const REAL: &str = "mqtt.max_inflight = 11";
const OTHER: &str = "mqtt.max_inflight = 12";

fn compose(volumes: &[&str], rest: &str) -> String {
    format!("services:\n  a:\n    image: emqx\n    ports: ['1883:1883']\n    volumes: {volumes:?}\n{rest}")
}

async fn migrate(compose: &str, files: &[(&str, &str)], arguments: &str) -> (TempDir, CtlOutput) {
    let standard = [("etc/emqx.conf", "authorization.sources = []"), ("compose.yaml", compose)];
    let dir = directory(&[&standard, files].concat());
    let command =
        format!("brokerctl -o json migrate emqx --to new --complete --emqx-version 5 --env compose.yaml {arguments}");
    let migrated = shell(dir.path(), &command).await;
    (dir, migrated)
}

fn assert_uses_real_settings((dir, migrated): &(TempDir, CtlOutput), case: &str) {
    assert_eq!(migrated.code, 0, "{case}: {migrated:?}");
    assert!(written_config(dir.path()).contains("max_inflight = 11"), "{case}: {migrated:?}");
}

fn assert_closed((dir, migrated): &(TempDir, CtlOutput), reason: &str, case: &str) {
    assert!(lost_settings(migrated).concat().contains(reason), "{case}: {migrated:?}");
    assert!(!has_open_listeners(dir.path()), "{case}");
}

#[tokio::test]
async fn settings_come_from_the_mounted_files() {
    for (volume, real, other) in [
        ("./d:/opt/emqx/data", "d/configs/cluster.hocon", "data/configs/cluster.hocon"),
        ("./d:/opt/emqx/data/configs", "d/cluster.hocon", "data/configs/cluster.hocon"),
        ("./d/a.hocon:/opt/emqx/etc/base.hocon:ro", "d/a.hocon", "etc/base.hocon"),
        ("./d:/opt/emqx/etc", "d/base.hocon", "etc/base.hocon"),
    ] {
        let result = migrate(&compose(&[MAIN, volume], ""), &[(real, REAL), (other, OTHER)], "etc/emqx.conf").await;
        assert_uses_real_settings(&result, volume);
    }
    let configs = "    configs: [{source: b, target: /opt/emqx/etc/base.hocon}]\nconfigs:\n  b: {file: ./d/a.hocon}";
    let result = migrate(&compose(&[MAIN], configs), &[("d/a.hocon", REAL)], "etc/emqx.conf").await;
    assert_uses_real_settings(&result, configs);
}

#[tokio::test]
async fn target_of_a_mount_decides_the_precedence() {
    let compose = compose(&[MAIN, "./a.hocon:/opt/emqx/etc/base.hocon"], "");
    let files = [("a.hocon", OTHER), ("cluster.hocon", REAL)];
    assert_uses_real_settings(&migrate(&compose, &files, "a.hocon etc/emqx.conf cluster.hocon").await, "named");
    assert_uses_real_settings(&migrate(&compose, &files, "a.hocon cluster.hocon").await, "without emqx.conf");
}

#[tokio::test]
async fn include_reads_the_mounted_file() {
    for name in ["more.conf", "../etc/more.conf", "/opt/emqx/etc/more.conf"] {
        let main = format!("authorization.sources = []\ninclude \"{name}\"");
        let files = [("etc/emqx.conf", &*main), ("etc/more.conf", OTHER), ("real.conf", REAL)];
        let mounted = compose(&[MAIN, "./real.conf:/opt/emqx/etc/more.conf"], "");
        assert_uses_real_settings(&migrate(&mounted, &files, "etc/emqx.conf").await, name);
        assert_closed(&migrate(&compose(&[MAIN], ""), &files, "etc/emqx.conf").await, "`include`", name);
    }
}

#[tokio::test]
async fn node_that_mounts_the_named_file_is_migrated() {
    let node = |name: &str| {
        let volumes = format!("[./{name}.conf:/opt/emqx/etc/emqx.conf, ./{name}.hocon:/opt/emqx/etc/base.hocon]");
        format!("  {name}:\n    image: emqx\n    ports: [1883]\n    volumes: {volumes}\n")
    };
    let files = [("a.conf", ""), ("a.hocon", OTHER), ("b.conf", "authorization.sources = []"), ("b.hocon", REAL)];
    let compose = format!("services:\n{}{}", node("a"), node("b"));
    assert_uses_real_settings(&migrate(&compose, &files, "b.conf").await, &compose);
}

#[tokio::test]
async fn services_may_have_their_own_data_with_equal_settings() {
    let node = |name: &str| {
        format!("  {name}:\n    image: emqx\n    ports: [1883]\n    volumes: [{MAIN}, ./{name}:/opt/emqx/data]\n")
    };
    let compose = format!("services:\n{}{}", node("a"), node("b"));
    let files = |second| [("a/configs/cluster.hocon", REAL), ("b/configs/cluster.hocon", second)];
    assert_uses_real_settings(&migrate(&compose, &files(REAL), "etc/emqx.conf").await, "equal");
    assert_closed(&migrate(&compose, &files(OTHER), "etc/emqx.conf").await, "different files", "different");
}

#[tokio::test]
async fn mapping_confirms_the_files_of_a_script_unless_it_is_mistyped() {
    let compose = compose(&[MAIN], "    entrypoint: /start.sh");
    let files = [("etc/base.hocon", REAL), ("emqx.vars", "PATH=/bin\nHOSTNAME=a")];
    let copied = "etc/emqx.conf --map-path /opt/emqx/etc=etc --env emqx.vars";
    assert_uses_real_settings(&migrate(&compose, &files, copied).await, copied);
    let stale = [("etc/base.hocon", REAL), ("copy/emqx.conf", OTHER)];
    let unmounted = compose.replace(MAIN, "./t:/t");
    for arguments in ["etc/emqx.conf --map-path /opt/emqx/etc=copy", "etc/base.hocon"] {
        assert_closed(&migrate(&unmounted, &stale, arguments).await, "may change EMQX's files", arguments);
    }
    let mistyped = format!("{copied} --map-path /opt/emqx/data=gone");
    assert_closed(&migrate(&compose, &files, &mistyped).await, "is not on this machine", &mistyped);
}

#[tokio::test]
async fn settings_that_a_pod_mounts_must_be_named() {
    let pod = "image: emqx\nvolumeMounts:\n- name: a\n  mountPath: /opt/emqx/etc/base.hocon";
    let files = [("base.hocon", REAL)];
    assert_closed(&migrate(pod, &files, "etc/emqx.conf").await, "base.hocon is mounted", "unnamed");
    assert_uses_real_settings(&migrate(pod, &files, "etc/emqx.conf base.hocon").await, "named");
}

#[tokio::test]
async fn own_image_needs_the_files_and_variables_of_its_container() {
    let files = [("emqx.vars", "PATH=/bin\nHOSTNAME=a\nEMQX_MQTT__MAX_INFLIGHT=11")];
    let (copy, variables) = ("etc/emqx.conf --map-path /opt/emqx/etc=etc", "etc/emqx.conf --env emqx.vars");
    for image in ["build: .", "image: shop/emqx:1"] {
        let compose = compose(&[MAIN], "").replace("image: emqx", image);
        assert_closed(&migrate(&compose, &files, copy).await, "own image may set variables", image);
        assert_closed(&migrate(&compose, &files, variables).await, "may have other files", image);
        assert_uses_real_settings(&migrate(&compose, &files, &format!("{copy} --env emqx.vars")).await, image);
    }
}

#[tokio::test]
async fn files_that_kubernetes_changes_need_a_copy() {
    let mount = |target: &str| format!("image: emqx\nvolumeMounts:\n- name: a\n  mountPath: /opt/emqx/{target}");
    let pod = |container: &str| format!("kind: Pod\nspec:\n  containers:\n  - image: emqx\n    {container}");
    let files = [("etc/base.hocon", REAL)];
    for (manifest, reason) in [
        (mount("etc/emqx.conf"), "Kubernetes gives EMQX its own files"),
        (mount("etc"), "Kubernetes gives EMQX its own files"),
        (mount("data/configs"), "cluster.hocon is mounted"),
        ("kind: EMQX\nspec:\n  image: emqx\n  config: {data: x}".to_owned(), "Kubernetes gives EMQX its own files"),
        (pod("args: [sh, /start.sh]"), "may change EMQX's files"),
        (pod("lifecycle: {postStart: {exec: {command: [/load.sh]}}}"), "may change EMQX's files"),
        ("image: {repository: shop/broker}\nemqxConfig:\n  EMQX_NAME: a".to_owned(), "its own image"),
    ] {
        assert_closed(&migrate(&manifest, &files, "etc/emqx.conf").await, reason, &manifest);
    }
    let copied = "etc/emqx.conf --map-path /opt/emqx/etc=etc";
    assert_uses_real_settings(&migrate(&mount("etc"), &files, copied).await, copied);
    let harmless = pod("readinessProbe: {exec: {command: [emqx, ping]}}\n  - image: curl\n    command: [sh]");
    assert_uses_real_settings(&migrate(&harmless, &files, "etc/emqx.conf").await, &harmless);
}

#[tokio::test]
async fn files_that_compose_may_choose_close_the_listeners() {
    for files in [&[("compose.yml", "")][..], &[(".env", "COMPOSE_FILE=compose.yaml:prod.yaml"), ("prod.yaml", "")]] {
        assert_closed(&migrate(&compose(&[MAIN], ""), files, "etc/emqx.conf").await, "Compose may read", files[0].0);
    }
}

#[tokio::test]
async fn first_node_of_a_cluster_is_migrated() {
    let variables = |node: &str| {
        format!(
            "    environment:\n      EMQX_NODE_NAME: emqx@{node}\n      EMQX_CLUSTER__DISCOVERY_STRATEGY: static\n      \
             EMQX_CLUSTER__STATIC__SEEDS: '[emqx@a,emqx@b]'\n"
        )
    };
    let compose = compose(&[MAIN], &format!("{}  b:\n    image: emqx\n{}", variables("a"), variables("b")));
    let (dir, migrated) = migrate(&compose, &[], "etc/emqx.conf").await;
    assert!(written_config(dir.path()).contains("name = \"emqx@a\""), "{migrated:?}");
    assert!(matches!(&lost_settings(&migrated)[..], [only] if only.contains("the same secret")), "{migrated:?}");
}

#[tokio::test]
async fn folded_variable_is_read_whole() {
    let compose =
        compose(&[MAIN], "    environment:\n      EMQX_MQTT: '{retain_available = true,\n        max_inflight = 11}'");
    assert_uses_real_settings(&migrate(&compose, &[], "etc/emqx.conf").await, &compose);
}

#[tokio::test]
async fn default_tls_listener_moves_with_a_mounted_certificate() {
    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let files = [("certs/cert.pem", &*own.cert.pem()), ("certs/key.pem", &*own.signing_key.serialize_pem())];
    for (volumes, has_tls) in [(&[MAIN, "./certs:/opt/emqx/etc/certs"][..], true), (&[MAIN], false)] {
        let (dir, migrated) = migrate(&compose(volumes, ""), &files, "etc/emqx.conf").await;
        assert_eq!(written_config(dir.path()).contains("\nbind = \"0.0.0.0:8883\""), has_tls, "{migrated:?}");
    }
}

#[tokio::test]
async fn settings_in_doubt_close_the_listeners() {
    let missing = "is not on this machine";
    let inline = "    configs: [{source: b, target: /opt/emqx/etc/base.hocon}]\nconfigs:\n  b: {content: x}";
    for (volumes, rest, file, reason) in [
        (&[MAIN, "./gone:/opt/emqx/etc/base.hocon"][..], "", "etc/base.hocon", missing),
        (&[MAIN, "./gone:/opt/emqx/etc/emqx.env"], "", "unused", missing),
        (&[MAIN, "${PWD}/d:/opt/emqx/data"], "", "unused", missing),
        (&[MAIN, "${DATA:-./d}:/opt/emqx/data"], "", "d/configs/cluster.hocon", missing),
        (&[MAIN], inline, "unused", missing),
        (&[MAIN], "", "etc/base.hocon", "Compose does not mount this file"),
        (&["${PWD}/etc/emqx.conf:/opt/emqx/etc/emqx.conf"], "", "etc/base.hocon", "Compose does not mount this file"),
        (&["./real.conf:/opt/emqx/etc/emqx.conf"], "", "real.conf", "the command names a different file"),
        (&[MAIN, "./a:${DIR}/base.hocon"], "", "a", "the target of a mount"),
        (&[], "", "unused", "EMQX may not read it"),
        (&["./etc/emqx.conf:/etc/emqx/emqx.conf"], "", "unused", "EMQX may not read it"),
        (&[MAIN], "    command: sh -c 'cp /a etc/acl.conf && emqx foreground'", "unused", "may change EMQX's files"),
        (&[MAIN], "    entrypoint: [/start.sh]", "unused", "may change EMQX's files"),
        (&[MAIN], "    post_start: [{command: /load.sh}]", "unused", "may change EMQX's files"),
        (&[MAIN, "./a:/usr/bin/docker-entrypoint.sh"], "", "a", "may change EMQX's files"),
        (&[MAIN], "    volumes_from: [b]", "unused", "files of another container"),
    ] {
        let compose = compose(volumes, rest);
        assert_closed(&migrate(&compose, &[(file, OTHER)], "etc/emqx.conf").await, reason, &compose);
    }
}

#[tokio::test]
async fn copy_can_stand_for_a_mounted_file() {
    let main = format!("authorization.sources = []\n{REAL}");
    let compose = compose(&[MAIN, "./gone:/opt/emqx/data"], "");
    for (original, arguments) in [(&*main, "copy.conf"), ("", "copy.conf --map-path /opt/emqx/etc/emqx.conf=copy.conf")]
    {
        let result = migrate(&compose, &[("etc/emqx.conf", original), ("copy.conf", &main)], arguments).await;
        assert_uses_real_settings(&result, arguments);
    }
}

#[tokio::test]
async fn second_file_of_compose_adds_mounts_but_replaces_nothing() {
    let first = compose(&[MAIN, "./a:/opt/emqx/etc/acl.conf"], "");
    let run = async |service: &str| {
        let second = format!("services:\n  a:\n    {service}");
        let files = [("sub/second.yaml", &*second), ("b", REAL), ("sub/b", OTHER)];
        migrate(&first, &files, "--env sub/second.yaml etc/emqx.conf").await
    };
    assert_uses_real_settings(&run("volumes: [./b:/opt/emqx/etc/base.hocon]").await, "relative path");
    for (service, reason) in [
        ("volumes: [./b:/opt/emqx/etc/acl.conf]", "is mounted twice"),
        ("volumes: !override [./b:/b]", "removes something"),
        ("environment: !reset {}", "removes something"),
        ("environment:\n      EMQX_MQTT__MAX_INFLIGHT: !reset null", "removes something"),
    ] {
        assert_closed(&run(service).await, reason, service);
    }
}

#[tokio::test]
async fn rules_come_from_the_mounted_file() {
    let long = "    secrets: [{source: r, target: /opt/emqx/etc/acl.conf}]\nsecrets:\n  r: {file: real/acl.conf}";
    let mount = |source: &str| compose(&[&format!("{source}:/opt/emqx/etc/acl.conf:ro")], "");
    for (compose, flags, topic) in [
        (mount("./real/acl.conf"), "", Some("real")),
        (compose(&[], long), "", Some("real")),
        (mount("./gone/acl.conf"), "--map-path /opt/emqx/etc=real", Some("real")),
        (mount("./gone/acl.conf"), "--acl real/acl.conf", Some("real")),
        (mount("./real/acl.conf"), "--acl etc/acl.conf", None),
        (mount("./gone/acl.conf"), "", None),
        (mount("${PWD}/real/acl.conf"), "", None),
        (mount("C:\\real\\acl.conf"), "", None),
        (compose(&[MAIN], ""), "", None),
        // Nothing says that the directory is no copy of the container's.
        (compose(&[], ""), "", Some("beside")),
        (compose(&["./real/acl.conf:/opt/emqx/etc/acl.conf"], ""), "--map-path /opt/emqx/etc=etc", Some("real")),
    ] {
        for config in ["mqtt {}", "authorization.sources = [{type = file, path = \"/opt/emqx/etc/acl.conf\"}]"] {
            let [real, beside] = ["real", "beside"].map(|topic| format!("{{allow, all, all, [\"{topic}\"]}}."));
            let files = [("etc/emqx.conf", config), ("etc/acl.conf", &beside), ("real/acl.conf", &real)];
            let (dir, migrated) = migrate(&compose, &files, &format!("etc/emqx.conf {flags}")).await;
            let rules = std::fs::read_to_string(dir.path().join("new/acl.conf")).unwrap_or_default();
            let allowed =
                ["real", "beside"].into_iter().find(|topic| rules.contains(&format!("allow all publish \"{topic}\"")));
            assert_eq!(allowed, topic, "{compose} {config}: {rules} {migrated:?}");
        }
    }
}

#[tokio::test]
async fn lines_without_settings_stop_nothing() {
    for rest in [
        "    logging: *small",
        "    command: [emqx, foreground]",
        "  emqx-init:\n    image: curl\n    command: echo $${EMQX_NAME}\n    environment:\n      EMQX_SECRET: x",
        "  emqx-init:\n    image: curl\n    environment:\n      SHOP_EMQX_PASSWORD: x",
        "    environment:\n      - EMQX_NODE__COOKIE\n      - OWN_NAME=${EMQX_NAME:-a}",
        "    healthcheck: {test: [CMD, emqx, ping]}\n    cpus: 0.5\n    x-note: 1",
        "  b:\n    image: emqx/nanomq\n    ports: ['1884:1883']\n    environment:\n      EMQX_HOST: a",
        "  emqx-init:\n    image: emqx:5.8\n    entrypoint: /bin/true\n    network_mode: none",
        "    environment:\n      EMQX_LOADED_PLUGINS: emqx_prometheus",
    ] {
        let compose = format!("x-logging: &small\n  driver: local\n{}", compose(&[MAIN], rest));
        let main = "authorization {sources = [], no_match = deny}";
        let dir = directory(&[("etc/emqx.conf", main), ("compose.yaml", &compose.replace(": emqx\n", ": emqx:5.8\n"))]);
        let migrated =
            shell(dir.path(), "brokerctl migrate emqx --to new --complete --env compose.yaml etc/emqx.conf").await;
        assert_eq!(migrated.code, 0, "{rest}: {migrated:?}");
    }
}
