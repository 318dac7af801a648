//! EMQX's authenticators and authorization sources that are HTTP services or databases.

use std::os::unix::fs::PermissionsExt;

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::ctl::CtlOutput;
use tests::packet::Connect;
use tests::ports;
use tests::raw::Raw;
use tests::webhook::{Request, Webhook};

use super::{
    DENIED, check_config, directory, has_open_listeners, lost_settings, may_publish, migrate_emqx, one_listener, shell,
    start, written_config,
};

const AUTHN_PREFIX: &str = "mechanism = password_based, backend";
const HTTP_BACKEND: &str = r#"http, method = post, url = "http://127.0.0.1:1/a", body.user = "${username}""#;
const SQL_SETTINGS: &str =
    r#"server = "127.0.0.1", database = d, username = u, query = "SELECT * FROM t WHERE c = ${clientid}""#;
const ACL_FILE_SOURCE: &str = r#"{type = file, path = "etc/acl.conf"}"#;

async fn migrate(config: &str, rules: &str) -> (TempDir, CtlOutput) {
    let dir = directory(&[("emqx.conf", config), ("acl.conf", rules)]);
    let migrated = migrate_emqx(dir.path(), &["emqx.conf"], true).await;
    assert_no_secrets(&dir, &migrated);
    check_config(dir.path()).await;
    (dir, migrated)
}

fn read_output(dir: &TempDir, name: &str) -> String {
    std::fs::read_to_string(dir.path().join("new").join(name)).unwrap()
}

fn assert_no_secrets(dir: &TempDir, migrated: &CtlOutput) {
    assert!(!format!("{migrated:?}{}", read_output(dir, "brokerd.toml")).contains("hunter"), "{migrated:?}");
}

fn assert_written(dir: &TempDir, parts: &[&str]) {
    let config = written_config(dir.path());
    parts.iter().for_each(|part| assert!(config.contains(&format!("\n{part}\n")), "{part}\n{config}"));
}

fn assert_secret(dir: &TempDir, name: &str, text: &str) {
    let mode = std::fs::metadata(dir.path().join("new").join(name)).unwrap().permissions().mode();
    assert_eq!((read_output(dir, name), mode & 0o777), (format!("{text}\n"), 0o600));
}

async fn respond(service: &mut Webhook, body: Value) -> Request {
    respond_as(service, "content-type: application/json\r\n", &body.to_string()).await
}

async fn respond_as(service: &mut Webhook, headers: &str, body: &str) -> Request {
    let request = service.request().await;
    let head = format!("HTTP/1.1 200 OK\r\n{headers}content-length: {}", body.len());
    service.send(format!("{head}\r\n\r\n{body}").as_bytes()).await;
    request
}

fn has_header(request: &Request, header: &str) -> bool {
    request.head.lines().any(|line| line.eq_ignore_ascii_case(header))
}

#[tokio::test]
async fn unchanged_service_decides_logins_and_topics() {
    let (address, mut logins, mut topics) = (ports::free(), Webhook::start().await, Webhook::start().await);
    let config = include_str!("backends.hocon")
        .replace("LISTENER", &address.to_string())
        .replace("LOGINS", &logins.address().to_string())
        .replace("TOPICS", &topics.address().to_string());
    let (dir, migrated) = migrate(&config, r#"{deny, all, publish, ["closed"]}."#).await;
    assert_eq!(migrated.code, 0, "{migrated:?}");
    let _brokerd = start(dir.path()).await;

    let connect = Connect::v5("c1").login("ann", "wrong");
    let ((_, refused), _) =
        tokio::join!(Raw::try_connect(address, &connect), respond(&mut logins, json!({"result": "deny"})));
    assert_ne!(refused.code, 0);
    let connect = Connect::v5("c1").login("ann", "a\"b");
    let (mut client, request) =
        tokio::join!(Raw::connect(address, &connect), respond(&mut logins, json!({"result": "allow"})));
    assert!(request.head.starts_with("POST /login/c1?v=2 "), "{request:?}");
    assert!(
        has_header(&request, "authorization: Bearer hunter2") && has_header(&request, "x-device: c1"),
        "{request:?}"
    );
    let body: Value = serde_json::from_str(request.text()).unwrap();
    assert_eq!(body, json!({"apiKey": "hunter&3", "deviceName": "ann", "pin": "a\"b"}));

    // The file decides first, and `no_match` last.
    assert!(!may_publish(&mut client, "closed").await);
    for (topic, result, is_allowed) in [("a", "allow", true), ("b", "deny", false), ("c", "ignore", true)] {
        let (allowed, request) =
            tokio::join!(may_publish(&mut client, topic), respond(&mut topics, json!({"result": result})));
        assert_eq!((allowed, request.text()), (is_allowed, &*format!("channel={topic}&op=publish&site=a%26b&who=ann")));
        assert!(has_header(&request, "x-api-key: hunter4"), "{request:?}");
    }
    let (code, request) = tokio::join!(client.subscribe("a", 0), respond(&mut topics, json!({"result": "deny"})));
    assert!(code == DENIED && request.text().contains("op=subscribe"), "{request:?}");

    let (connect, answer) = (Connect::v5("c2").login("root", "x"), json!({"result": "allow", "is_superuser": true}));
    let (mut root, _) = tokio::join!(Raw::connect(address, &connect), respond(&mut logins, answer));
    assert!(may_publish(&mut root, "closed").await);
}

#[tokio::test]
async fn answer_that_emqx_does_not_accept_allows_nothing() {
    const ALLOW: &str = r#"{"result": "allow"}"#;
    const JSON: &str = "content-type: application/json; charset=utf-8\r\n";
    const FORM: &str = "content-type: application/x-www-form-urlencoded\r\n";
    const TEXT: &str = "content-type: text/plain\r\n";
    let (address, mut logins, mut topics) = (ports::free(), Webhook::start().await, Webhook::start().await);
    let config = include_str!("backends.hocon")
        .replace("LISTENER", &address.to_string())
        .replace("LOGINS", &logins.address().to_string())
        .replace("TOPICS", &topics.address().to_string());
    let (dir, _) = migrate(&config, "").await;
    let _brokerd = start(dir.path()).await;
    for (headers, body, is_accepted) in [
        (TEXT, ALLOW, false),
        ("", ALLOW, false),
        (JSON, "result=allow", false),
        (JSON, r#"{"result": "allow", "acl": {"sub": ["a"]}}"#, false),
        (JSON, r#"{"result": "allow", "acl": null}"#, false),
        (JSON, r#"{"result": "allow", "expire_at": null}"#, false),
        (JSON, r#"{"result": "allow", "acl": []}"#, true),
        (FORM, "result=allow", true),
    ] {
        let connect = Connect::v5("c1").login("ann", "word");
        let ((_, connack), _) =
            tokio::join!(Raw::try_connect(address, &connect), respond_as(&mut logins, headers, body));
        assert_eq!(connack.code == 0, is_accepted, "{headers}{body}");
    }
    let connect = Connect::v5("c2").login("ann", "word");
    let (mut client, _) = tokio::join!(Raw::connect(address, &connect), respond_as(&mut logins, JSON, ALLOW));
    for (topic, headers, is_allowed) in [("a", TEXT, false), ("b", FORM, false), ("c", "", true), ("d", JSON, true)] {
        let (allowed, _) = tokio::join!(may_publish(&mut client, topic), respond_as(&mut topics, headers, ALLOW));
        assert_eq!(allowed, is_allowed, "{headers}");
    }
}

#[tokio::test]
async fn authorization_service_gets_no_password() {
    let (address, mut topics) = (ports::free(), Webhook::start().await);
    let body = r#"body {id = "${clientid}", password = "${password}"}"#;
    let source = format!("{{type = http, method = post, url = \"http://{}/\", {body}}}", topics.address());
    let config = format!("{}authorization {{no_match = deny, sources = [{source}]}}", one_listener(address));
    let (dir, migrated) = migrate(&config, "").await;
    assert_eq!(migrated.code, 0, "{migrated:?}");
    let _brokerd = start(dir.path()).await;
    let mut client = Raw::connect(address, &Connect::v5("c1").login("ann", "word")).await;
    let (_, request) = tokio::join!(may_publish(&mut client, "a"), respond(&mut topics, json!({"result": "allow"})));
    assert_eq!(request.text(), r#"{"id":"c1","password":"${password}"}"#);
}

#[tokio::test]
async fn compose_env_overrides_saved_http_auth() {
    let saved = format!("authentication = [{{{AUTHN_PREFIX} = {HTTP_BACKEND}, headers.keep-alive = \"timeout=30\"}}]");
    let compose = "services:\n  emqx:\n    environment:\n      EMQX_AUTHENTICATION__1__METHOD: get\n      \
                   EMQX_AUTHENTICATION__1__URL: http://127.0.0.1:1?token=hunter%262&a=b%20c\n      \
                   EMQX_AUTHENTICATION__1__BODY__PASS: $${password}\n      \
                   EMQX_AUTHORIZATION__SOURCES: '[{type = http, url = \"http://127.0.0.1:1/$${clientid}\"}]'\n";
    let main = "authorization { no_match = deny, cache.enable = false }";
    let dir = directory(&[("etc/emqx.conf", main), ("data/configs/cluster.hocon", &saved), ("compose.yml", compose)]);
    let migrated = shell(dir.path(), "brokerctl -o json migrate emqx --to new etc/emqx.conf --env compose.yml").await;
    assert_eq!(migrated.code, 0, "{migrated:?}");
    let login =
        "url = \"http://127.0.0.1:1/?token=${secret}&a=b+c&pass=${password}&user=${username}\"\nmethod = \"GET\"";
    let topics = "[authz.http]\nurl = \"http://127.0.0.1:1/${clientid}\"\nbody = \"{}\"\ntimeout = \"30s\"";
    assert_written(&dir, &[login, topics, "cache_for = \"0s\"", "no_match = \"deny\""]);
    assert!(!written_config(dir.path()).contains("headers"));
    assert_secret(&dir, "auth-http.secret", "hunter&2");
    assert_no_secrets(&dir, &migrated);
    check_config(dir.path()).await;
}

#[tokio::test]
async fn databases_keep_their_order_and_queries() {
    let redis = "redis, server = \"127.0.0.1:2\", database = 3, password = hunter3";
    let config = format!(
        "authentication = [{{{AUTHN_PREFIX} = {redis}, cmd = \"hmget 'u:${{clientid}}' password_hash salt\"}}, \
         {{{AUTHN_PREFIX} = built_in_database}}, {{{AUTHN_PREFIX} = mysql, {SQL_SETTINGS}, enable = false}}, \
         {{{AUTHN_PREFIX} = postgresql, {SQL_SETTINGS}, password = hunter2, pool_size = 4, ssl {{enable = false, depth = 10}}}}]\n\
         authorization {{ no_match = allow, cache {{ttl = 5m, max_size = 64, excludes = []}}, sources = [\
         {{type = mysql, {SQL_SETTINGS}}}, {ACL_FILE_SOURCE}, {{type = {redis}, cmd = \"HGETALL a:${{clientid}}\"}}] }}"
    );
    let (dir, migrated) = migrate(&config, r#"{allow, all, publish, ["a"]}."#).await;
    assert!(matches!(&lost_settings(&migrated)[..], [one] if one.contains("users import")), "{migrated:?}");
    assert_written(
        &dir,
        &[
            "identities = true\nsources = [\"redis\", \"identities\", \"postgres\"]",
            "[authz]\ncache_for = \"300s\"\ncache_size = 64\nno_match = \"allow\"",
            "sources = [\"mysql\", \"file\", \"redis\"]\ntrust_login = true",
            "query = \"HMGET u:${clientid} password_hash salt\"\npassword_hash = \"sha256:prefix\"",
            "address = \"redis://127.0.0.1:2\"\ndatabase = 3",
            "on_down = \"next\"\n\n[auth.postgres]",
            "address = \"127.0.0.1:5432\"\ndatabase = \"d\"\nuser = \"u\"\ntls = \"off\"",
            "connections = 4\n\n[authz.mysql]",
            "address = \"127.0.0.1:3306\"",
        ],
    );
    assert!(!written_config(dir.path()).contains("sources = [\"identities\"]"));
    assert!(read_output(&dir, "acl.conf").ends_with(".\nallow all publish \"a\"\n"));
    assert_secret(&dir, "auth-postgres.password", "hunter2");
    assert_secret(&dir, "authz-redis.password", "hunter3");
}

#[tokio::test]
async fn hash_algorithms_have_the_names_of_brokerd() {
    for (algorithm, format) in [
        ("name = sha, salt_position = suffix", "sha1:suffix"),
        ("name = md5, salt_position = disable", "md5"),
        ("name = sha512", "sha512:prefix"),
        ("name = bcrypt", "auto"),
        ("name = plain", "plain"),
        ("name = pbkdf2, mac_fun = sha, iterations = 4096, dk_length = 32", "pbkdf2:sha1:4096"),
    ] {
        let config = format!(
            "authentication = [{{{AUTHN_PREFIX} = mysql, {SQL_SETTINGS}, password_hash_algorithm {{{algorithm}}}}}]"
        );
        let (dir, migrated) = migrate(&config, "{allow, all}.").await;
        assert_eq!(migrated.code, 0, "{migrated:?}");
        assert_written(&dir, &[&format!("password_hash = \"{format}\"")]);
    }
}

#[tokio::test]
async fn tls_files_are_carried_over() {
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let ssl = "ssl {enable = true, cacertfile = \"etc/ca.pem\", depth = 10, ciphers = []";
    let config = format!(
        "authentication = [{{{AUTHN_PREFIX} = {HTTP_BACKEND}, url = \"https://127.0.0.1:1\", {ssl}, verify = verify_peer, \
         certfile = \"etc/ca.pem\", keyfile = \"etc/key.pem\"}}}}]\n\
         authorization {{ no_match = deny, sources = [{{type = postgresql, {SQL_SETTINGS}, {ssl}}}}}] }}"
    );
    let dir = directory(&[
        ("emqx.conf", &config),
        ("ca.pem", &made.cert.pem()),
        ("key.pem", &made.signing_key.serialize_pem()),
    ]);
    std::fs::set_permissions(dir.path().join("key.pem"), std::fs::Permissions::from_mode(0o600)).unwrap();
    let migrated = migrate_emqx(dir.path(), &["emqx.conf"], true).await;
    assert!(
        matches!(&lost_settings(&migrated)[..], [one] if one.starts_with("emqx.conf:2: EMQX accepts any")),
        "{migrated:?}"
    );
    let config = written_config(dir.path());
    assert!(config.matches("tls_ca =").count() == 2 && config.contains("tls_key =") && config.contains("tls = \"on\""));
    check_config(dir.path()).await;
}

#[tokio::test]
async fn unsupported_backend_closes_listeners() {
    let redis = "redis, server = \"127.0.0.1\", password = hunter2";
    for (backend, reason) in [
        (format!("{HTTP_BACKEND}, body.a = \"${{cert_pem}}\""), "placeholder that brokerd lacks"),
        (format!("{HTTP_BACKEND}, body.a = \"${{secret}}\""), "placeholder that brokerd lacks"),
        (format!("{HTTP_BACKEND}, headers.a = \"${{hunter2\""), "placeholder that brokerd lacks"),
        (format!("{HTTP_BACKEND}, body.a = \"${{listener}}\""), "other names"),
        (format!("{HTTP_BACKEND}, body.user = fixed"), "no placeholder about the client"),
        (format!("{HTTP_BACKEND}, body {{token = hunter2, key = hunter3}}"), "several secrets"),
        (format!("{HTTP_BACKEND}, headers.authorization = \"hunter2:${{clientid}}\""), "both a secret and"),
        (format!("{HTTP_BACKEND}, headers.Host = a"), "`host`"),
        (format!("{HTTP_BACKEND}, url = \"http://${{clientid}}/a\""), "fixed host"),
        (format!("{HTTP_BACKEND}, precondition = \"str_eq(zone, 'a')\""), "`precondition`"),
        (format!("{HTTP_BACKEND}, oauth2 {{enable = true, client_secret = hunter2}}"), "`oauth2."),
        (format!("postgresql, {SQL_SETTINGS}, query = \"SELECT 'a${{clientid}}'\""), "quoted text"),
        (
            format!("postgresql, {SQL_SETTINGS}, query = \"SELECT ${{clientid}}, ${{topic}}\""),
            "placeholder that brokerd lacks",
        ),
        (format!("{redis}, redis_type = sentinel"), "Sentinel"),
        (format!("{redis}, cmd = \"GET ${{clientid}}\""), "`cmd`"),
    ] {
        let config = format!(
            "authentication = [{{{AUTHN_PREFIX} = {backend}}}]\nauthorization {{ no_match = allow, sources = [\
             {{type = mysql, {SQL_SETTINGS}}}, {{type = {backend}}}, {ACL_FILE_SOURCE}] }}"
        );
        let (dir, migrated) = migrate(&config, "{allow, all}.").await;
        let lost = lost_settings(&migrated);
        assert!(lost.len() == 2 && lost.iter().all(|it| it.contains(reason)), "{backend}: {lost:?}");
        assert!(!has_open_listeners(dir.path()) && !dir.path().join("new/acl.conf").exists(), "{backend}");
        assert_written(&dir, &["no_match = \"deny\"\nsources = [\"mysql\"]"]);
    }
}

#[tokio::test]
async fn sources_after_an_unsupported_one_are_left_out() {
    let config = format!(
        "authentication = [{{{AUTHN_PREFIX} = {HTTP_BACKEND}}}, {{{AUTHN_PREFIX} = ldap}}, {{{AUTHN_PREFIX} = mysql, {SQL_SETTINGS}}}]\n\
         authorization {{ no_match = allow, sources = [{{type = mongodb}}, {{type = {HTTP_BACKEND}}}] }}"
    );
    let (dir, migrated) = migrate(&config, "").await;
    assert_eq!(lost_settings(&migrated).iter().filter(|it| it.contains("is left out")).count(), 2, "{migrated:?}");
    assert_written(&dir, &["sources = [\"http\"]", "[authz]\ntrust_login = true"]);
    assert!(has_open_listeners(dir.path()) && !written_config(dir.path()).contains("on_down"));
    assert!(read_output(&dir, "acl.conf").ends_with(".\ndeny all all \"#\" \"$SYS/#\"\n"));
}

#[tokio::test]
async fn denial_of_all_topics_is_not_weakened_silently() {
    let (service, rules) = (format!("{{type = mysql, {SQL_SETTINGS}}}"), r##"{deny, {client, "x"}, all, ["#"]}."##);
    let config = |first, second| format!("authorization {{ no_match = allow, sources = [{first}, {second}] }}");
    let (dir, migrated) = migrate(&config(&*service, ACL_FILE_SOURCE), rules).await;
    assert_eq!(migrated.code, 0, "{migrated:?}");
    assert_written(&dir, &["no_match = \"deny\""]);
    assert!(read_output(&dir, "acl.conf").ends_with("allow all all \"#\" \"$SYS/#\"\n"));
    let (_, migrated) = migrate(&config(ACL_FILE_SOURCE, &*service), rules).await;
    assert!(matches!(&lost_settings(&migrated)[..], [one] if one.starts_with("acl.conf:1:")), "{migrated:?}");
}

#[tokio::test]
async fn differences_for_clients_are_reported() {
    let login = format!("authentication = [{{{AUTHN_PREFIX} = {HTTP_BACKEND}}}]\n");
    let topics = format!("authorization {{ no_match = deny, sources = [{{type = {HTTP_BACKEND}}}] }}\n");
    assert_written(&migrate(&topics, "").await.0, &["trust_username = true"]);
    let by_attribute = migrate(&topics.replace("${username}", "${client_attrs.a}"), "").await;
    assert_written(&by_attribute.0, &[r#"body = '{"user":"${client_attrs.a}"}'"#]);
    for (config, reason, is_closed) in [
        (format!("{login}{topics}authorization.cache.excludes = [a]"), "the cache is off", false),
        (format!("{login}listeners.tcp.default.enable_authn = false"), "may refuse it", false),
        (format!("{login}listeners.tcp.default.enable_authn = quick_deny_anonymous"), "without a user name", true),
        ("listeners.ssl.default.ssl_options.enable_crl_check = true".to_owned(), "the listener's `crl`", true),
    ] {
        let (_, migrated) = migrate(&config, "{allow, all}.").await;
        assert!(lost_settings(&migrated).concat().contains(reason), "{migrated:?}");
        assert_eq!(migrated.json["listeners"]["open"] != migrated.json["listeners"]["all"], is_closed, "{migrated:?}");
    }
}

#[tokio::test]
async fn client_ids_from_logins_are_enforced() {
    let sql = format!(
        "postgresql, {SQL_SETTINGS}, query = \"SELECT password, id AS CLIENTID_OVERRIDE FROM t WHERE u = ${{username}}\""
    );
    let redis = r#"redis, server = "127.0.0.1", cmd = "HMGET u:${username} password_hash clientid_override""#;
    for (backend, is_enforced, is_reported) in [
        (&*sql, true, true),
        (redis, true, true),
        (&format!("mysql, {SQL_SETTINGS}"), true, false),
        (HTTP_BACKEND, true, false),
        ("built_in_database", false, false),
    ] {
        let config = format!(
            "authentication = [{{{AUTHN_PREFIX} = {backend}}}]\n\
             authorization {{ no_match = deny, sources = [{{type = {HTTP_BACKEND}}}] }}"
        );
        let (dir, migrated) = migrate(&config, "").await;
        assert!(has_open_listeners(dir.path()), "{migrated:?}");
        assert_eq!(written_config(dir.path()).contains("enforce_clientid_override = true"), is_enforced, "{backend}");
        assert_eq!(lost_settings(&migrated).concat().contains("must connect with the id"), is_reported, "{migrated:?}");
    }
}
