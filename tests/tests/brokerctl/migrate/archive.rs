//! The archive of `emqx ctl data export`. The real Mnesia writes its tables, with the records of EMQX's source.

use std::fmt::Write;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use aws_lc_rs::digest;
use serde_json::json;
use tempfile::TempDir;
use tests::packet::Connect;
use tests::ports;
use tests::raw::Raw;

use super::{
    DENIED, check_config, directory, has_open_listeners, lost_settings, may_publish, one_listener, recommended_command,
    shell, start, written_config,
};

pub(super) const MIGRATE: &str = "brokerctl -o json migrate emqx export.tar.gz --complete --to new";
pub(super) const IMPORT: &str = "brokerctl -o json users import export.tar.gz";
const BANNED: u8 = 0x8a;
pub(super) const AUTHENTICATION: &str = "authentication = [{mechanism = password_based, backend = built_in_database,
  password_hash_algorithm {name = sha256, salt_position = suffix}}]\n";
pub(super) const AUTHORIZATION: &str = r##"authorization {no_match = deny, sources = [{type = built_in_database}, {type = file,
  rules = """~
    {allow, all, publish, ["open/#"]}.
  ~"""}]}"##;
const RULES: &str = r#"{emqx_acl, [
  {{2, <<"c1">>}, [{deny, all, {publish, [{qos, [0, 1, 2]}, {retain, all}]}, <<"by/ann">>}]},
  {{1, <<"bob">>}, [{deny, all, <<"open/secret">>}, {allow, {ipaddr, "127.0.0.0/8"}, publish, <<"local">>}]},
  {0, [{allow, all, {all, [{qos, [0, 1, 2]}, {retain, all}]}, <<"by/${username}">>}]}]}"#;
const BANS: &str = r#"{emqx_banned, [
  {{clientid, <<"stolen">>}, <<"admin">>, <<"lost\nin 2025">>, 1700000000, 4102444800},
  {{username, <<"eve">>}, <<"admin">>, <<>>, 1700000000, infinity},
  {{username, <<"bob">>}, <<"admin">>, <<>>, 1700000000, 1700000060},
  {{peerhost, {127, 9, 9, 9}}, <<"admin">>, <<>>, 1700000000, infinity}]},
  {emqx_banned_rules, [{{peerhost_net, {{127, 8, 0, 0}, {127, 8, 255, 255}, 16}}, <<>>, <<>>, 1700000000, infinity}]}"#;
const PATTERN_BAN: &str =
    r#"{emqx_banned_rules, [{{clientid_re, {element(2, re:compile("a.*")), <<"a.*">>}}, <<>>, <<>>, 1, infinity}]}"#;

/// A record of `emqx_authn_mnesia` for the password `word`.
fn user(chain: &str, name: &str, is_superuser: bool) -> String {
    let hash = digest::digest(&digest::SHA256, b"wordsalt").as_ref().iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").unwrap();
        text
    });
    format!(r#"{{{{'{chain}', {name}}}, <<"{hash}">>, <<"salt">>, {is_superuser}}}"#)
}

pub(super) fn users() -> String {
    let global =
        ["ann", "bob", "eve", "root"].map(|name| user("mqtt:global", &format!("<<\"{name}\">>"), name == "root"));
    format!("{{emqx_authn_mnesia, [{}, {}]}}", global.join(", "), user("tcp:internal", "<<\"insider\">>", false))
}

/// A directory with `export.tar.gz`.
async fn export(config: &str, tables: &str) -> TempDir {
    export_from("5.8.9", config, tables).await
}

pub(super) async fn export_from(release: &str, config: &str, tables: &str) -> TempDir {
    let (script, tables) = (include_str!("export.escript"), format!("[{tables}]."));
    let dir = directory(&[("cluster.hocon", config), ("export.escript", script), ("tables", &tables)]);
    let written = shell(dir.path(), &format!("escript export.escript tables export.tar.gz {release}")).await;
    assert_eq!(written.code, 0, "{written:?}");
    dir
}

async fn login_code(address: SocketAddr, id: &str, name: &str, password: &str) -> u8 {
    Raw::try_connect(address, &Connect::v5(id).login(name, password)).await.1.code
}

async fn allowed_topics(address: SocketAddr, id: &str, name: &str) -> Vec<&'static str> {
    let mut client = Raw::connect(address, &Connect::v5(id).login(name, "word")).await;
    let mut allowed = Vec::new();
    for topic in ["by/ann", "by/bob", "local", "open/a", "open/secret"] {
        allowed.extend(may_publish(&mut client, topic).await.then_some(topic));
    }
    allowed
}

#[tokio::test]
async fn device_keeps_its_password_rules_and_bans() {
    let address = ports::free();
    let config = format!("{}{AUTHENTICATION}{AUTHORIZATION}", one_listener(address));
    let dir =
        export(&config, &format!("{}, {RULES}, {BANS}, {{emqx_admin, []}}, {{emqx_psk, [{{a, b}}]}}", users())).await;
    let migrated = shell(dir.path(), MIGRATE).await;
    assert!(migrated.json["notes"].to_string().contains("left out: emqx_admin, emqx_psk"), "{migrated:?}");
    let _brokerd = start(dir.path()).await;
    let imported = shell(dir.path(), &recommended_command(&migrated)).await;
    assert_eq!((imported.code, &*imported.stdout), (0, "4 users, 0 rules and 4 bans imported\n"), "{imported:?}");
    assert!(imported.stderr.contains("emqx_admin, emqx_psk") && imported.stderr.contains("1 user of `tcp:internal`"));

    assert_eq!(allowed_topics(address, "c2", "ann").await, ["by/ann", "open/a", "open/secret"]);
    assert_eq!(allowed_topics(address, "c1", "ann").await, ["open/a", "open/secret"]);
    assert_eq!(allowed_topics(address, "c3", "root").await.len(), 5);
    // brokerd has no rule for both a user and an address.
    assert_eq!(allowed_topics(address, "c4", "bob").await, ["by/bob", "open/a"]);
    assert!(lost_settings(&migrated).concat().contains("rule 2 of user bob"), "{migrated:?}");
    for (id, name, password) in [("c5", "ann", "other"), ("c5", "insider", "word")] {
        assert_eq!(login_code(address, id, name, password).await, 0x86, "{name}");
    }
    for (id, name) in [("stolen", "ann"), ("c5", "eve")] {
        assert_eq!(login_code(address, id, name, "word").await, BANNED, "{id} {name}");
    }
    let bans = shell(dir.path(), "brokerctl -o json banned list --sort who").await.ok();
    let bans = Vec::from_iter(bans.as_array().unwrap().iter().map(|ban| json!([ban["who"], ban["until"]])));
    let wanted = json!([["127.8.0.0/16", null], ["127.9.9.9", null], ["eve", null], ["stolen", 4_102_444_800_000_u64]]);
    assert_eq!(json!(bans), wanted);
    let again = shell(dir.path(), IMPORT).await.ok();
    assert_eq!((&again["imported"], &again["kept"]), (&json!(0), &json!(4)));
}

#[tokio::test]
async fn release_of_the_archive_decides_about_audience_lists() {
    let config = "authentication = [{mechanism = jwt, algorithm = hmac-based, verify_claims.aud = mqtt,
        secret = hunter2-hunter2-hunter2-hunter2-hunter2}]";
    for (release, has_lists) in [("5.10.3", false), ("6.0.1", false), ("6.0.2-rc.1", true), ("6.1.0", true)] {
        let dir = export_from(release, config, &users()).await;
        shell(dir.path(), MIGRATE).await;
        let written = written_config(dir.path());
        let found = ["audience = \"mqtt\"", "\"aud=mqtt\""].map(|part| written.contains(part));
        assert_eq!(found, [has_lists, !has_lists], "{release}: {written}");
    }
}

#[tokio::test]
async fn hash_in_upper_case_is_imported_only_if_emqx_accepts_it() {
    let lower = user("mqtt:global", "<<\"ann\">>", false);
    let hash = lower.split('"').nth(3).unwrap();
    let upper = lower.replace(hash, &hash.to_uppercase()).replace("ann", "bob");
    let tables = format!("{{emqx_authn_mnesia, [{lower}, {upper}]}}");
    for (release, exit_code, connack) in [("5.8.4", 8, 0x86), ("5.8.5", 0, 0)] {
        let (dir, address) = (export_from(release, AUTHENTICATION, &tables).await, ports::free());
        let _brokerd = start_empty(dir.path(), address).await;
        assert_eq!(shell(dir.path(), IMPORT).await.code, exit_code, "{release}");
        assert_eq!(login_code(address, "c1", "ann", "word").await, 0, "{release}");
        assert_eq!(login_code(address, "c2", "bob", "word").await, connack, "{release}");
    }
}

#[tokio::test]
async fn ban_of_an_address_makes_unknown_proxies_matter() {
    for (tables, is_refusing) in [(users(), false), (format!("{}, {BANS}", users()), true)] {
        let dir = export(&format!("{AUTHENTICATION}{AUTHORIZATION}"), &tables).await;
        shell(dir.path(), MIGRATE).await;
        assert_eq!(written_config(dir.path()).contains("refuse_other_proxies = true"), is_refusing);
    }
}

/// Starts a node with the user database, and nothing of the archive.
pub(super) async fn start_empty(dir: &Path, address: SocketAddr) -> impl Sized {
    std::fs::create_dir(dir.join("new")).unwrap();
    let config = format!("[listeners.tcp.default]\nbind = \"{address}\"\n[auth]\nidentities = true\n");
    std::fs::write(dir.join("new/brokerd.toml"), config).unwrap();
    start(dir).await
}

#[tokio::test]
async fn import_into_a_tenant_stores_nothing_that_cannot_belong_to_it() {
    let tables = format!("{}, {RULES}, {BANS}", users());
    let (dir, address) = (export(&format!("{AUTHENTICATION}{AUTHORIZATION}"), &tables).await, ports::free());
    let _brokerd = start_empty(dir.path(), address).await;
    let refused = shell(dir.path(), &format!("{IMPORT} --tenant acme")).await;
    assert!(refused.code == 1 && refused.stderr.contains("have no tenant"), "{refused:?}");
    let import = format!("{IMPORT} --tenant acme --only users,bans");
    for address in ["127.8.0.0/16", "127.9.9.9"] {
        let refused = shell(dir.path(), &import).await;
        assert!(refused.code == 1 && refused.stderr.contains(&format!("banned add ip {address}")), "{refused:?}");
        assert_eq!(shell(dir.path(), "brokerctl users list --tenant acme").await.code, 4, "the tenant has no user");
        shell(dir.path(), &format!("brokerctl -o json banned add ip {address} --yes")).await.ok();
    }
    assert_eq!(shell(dir.path(), &import).await.ok()["imported"], 4);
    let bans = shell(dir.path(), "brokerctl -o json banned list --sort who").await.ok();
    let bans = Vec::from_iter(bans.as_array().unwrap().iter().map(|ban| json!([ban["who"], ban["tenant"]])));
    assert_eq!(json!(bans), json!([["127.8.0.0/16", ""], ["127.9.9.9", ""], ["eve", "acme"], ["stolen", "acme"]]));
}

#[tokio::test]
async fn no_user_is_imported_without_its_ban() {
    let too_long = r#"{emqx_banned, [{{clientid, binary:copy(<<"a">>, 2000)}, <<>>, <<>>, 1, infinity}]}"#;
    for bans in [PATTERN_BAN, too_long] {
        let (dir, address) = (export(AUTHENTICATION, &format!("{}, {bans}", users())).await, ports::free());
        let _brokerd = start_empty(dir.path(), address).await;
        for (flags, exit_code, connack) in
            [("--dry-run", 1, 0x86), ("", 1, 0x86), ("--only bans", 8, 0x86), ("--only users,rules", 0, 0)]
        {
            let imported = shell(dir.path(), &format!("{IMPORT} {flags}")).await;
            assert_eq!(
                (imported.code, login_code(address, "a1", "ann", "word").await),
                (exit_code, connack),
                "{imported:?}"
            );
        }
    }
}

#[tokio::test]
async fn import_shortens_no_ban() {
    let ban = |who| format!("{{{who}, <<>>, <<>>, 1700000000, 4102444800}}");
    let subjects =
        ["{clientid, <<\"a\">>}", "{clientid, <<\"b\">>}", "{peerhost_net, {{127, 9, 9, 9}, {127, 9, 9, 9}, 32}}"];
    let tables = format!("{}, {{emqx_banned, [{}]}}", users(), subjects.map(ban).join(", "));
    let (dir, address) = (export(AUTHENTICATION, &tables).await, ports::free());
    let _brokerd = start_empty(dir.path(), address).await;
    for ban in ["client a", "client b --for 1h", "ip 127.9.9.9 --yes"] {
        shell(dir.path(), &format!("brokerctl -o json banned add {ban}")).await.ok();
    }
    shell(dir.path(), IMPORT).await.ok();
    let bans = shell(dir.path(), "brokerctl -o json banned list --sort who").await.ok();
    let bans = Vec::from_iter(bans.as_array().unwrap().iter().map(|ban| json!([ban["who"], ban["until"]])));
    assert_eq!(json!(bans), json!([["127.9.9.9", null], ["a", null], ["b", 4_102_444_800_000_u64]]));
}

#[tokio::test]
async fn empty_list_replaces_earlier_rules() {
    let config = format!("{AUTHENTICATION}{AUTHORIZATION}");
    let tables = |rules| format!("{}, {{emqx_acl, [{{{{1, <<\"bob\">>}}, [{rules}]}}]}}", users());
    let (dir, address) = (export(&config, &tables("{allow, all, <<\"local\">>}")).await, ports::free());
    let later = export(&config, &tables("")).await;
    let _brokerd = start_empty(dir.path(), address).await;
    shell(dir.path(), IMPORT).await.ok();
    std::fs::copy(later.path().join("export.tar.gz"), dir.path().join("export.tar.gz")).unwrap();
    for (flags, expected) in [("", &["local"][..]), ("--replace", &[])] {
        shell(dir.path(), &format!("{IMPORT} {flags}")).await.ok();
        assert_eq!(allowed_topics(address, "c", "bob").await, expected, "{flags}");
    }
}

#[tokio::test]
async fn replace_clears_or_lists_what_the_archive_lacks() {
    let config = format!("{AUTHENTICATION}{AUTHORIZATION}");
    let (dir, address) = (export(&config, &format!("{}, {RULES}", users())).await, ports::free());
    let later = export(&config, &format!("{}, {{emqx_acl, []}}", users().replace("eve", "zoe"))).await;
    let _brokerd = start_empty(dir.path(), address).await;
    shell(dir.path(), IMPORT).await.ok();
    shell(dir.path(), &format!("{IMPORT} --replace")).await.ok();
    std::fs::copy(later.path().join("export.tar.gz"), dir.path().join("export.tar.gz")).unwrap();
    shell(dir.path(), &format!("{IMPORT} --replace --dry-run")).await;
    let partial = shell(dir.path(), &format!("{IMPORT} --replace --dry-run --only users --hash sha256:prefix")).await;
    let notes = ["the earlier rules still apply", "configuration has sha256:suffix"];
    assert!(notes.iter().all(|note| partial.stderr.contains(note)), "{partial:?}");
    assert_eq!(allowed_topics(address, "c", "bob").await, ["by/bob", "local"]);

    let replaced = shell(dir.path(), &format!("{IMPORT} --replace")).await;
    assert_eq!(allowed_topics(address, "c", "bob").await, ["by/bob"]);
    assert!(replaced.stderr.contains("the rules of user bob were removed"), "{replaced:?}");
    let remedies =
        Vec::from_iter(replaced.stderr.lines().filter_map(|it| it.split_once("To remove: `")?.1.strip_suffix('`')));
    assert_eq!((replaced.code, remedies.len()), (8, 3), "the rules of c1 and of all, and eve: {replaced:?}");
    for remedy in remedies {
        assert_eq!(shell(dir.path(), remedy).await.code, 0, "{remedy}");
    }
    shell(dir.path(), &format!("{IMPORT} --replace")).await.ok();
    assert!(allowed_topics(address, "c", "bob").await.is_empty());
}

#[tokio::test]
async fn replace_lists_every_permission_that_it_keeps() {
    let config = format!("{AUTHENTICATION}{AUTHORIZATION}");
    let many =
        Vec::from_iter((0..30).map(|number| user("mqtt:global", &format!("<<\"-{number}\">>"), false))).join(", ");
    let (dir, address) = (export(&config, &format!("{{emqx_authn_mnesia, [{many}]}}, {RULES}")).await, ports::free());
    let _brokerd = start_empty(dir.path(), address).await;
    shell(dir.path(), IMPORT).await.ok();
    let moved = user("tcp:internal", "<<\"-0\">>", false);
    let without_database = format!("{AUTHENTICATION}authorization.sources = []");
    let later = export(&without_database, &format!("{{emqx_authn_mnesia, [{moved}]}}, {RULES}")).await;
    std::fs::copy(later.path().join("export.tar.gz"), dir.path().join("export.tar.gz")).unwrap();
    let replaced = shell(dir.path(), &format!("{IMPORT} --replace")).await;
    let counts =
        ["can still log in", "only for another listener", "still apply"].map(|it| replaced.stderr.matches(it).count());
    assert_eq!((replaced.code, counts, &replaced.json["problems"]), (8, [29, 1, 3], &json!(33)), "{replaced:?}");
    let remedy = replaced.stderr.split('`').find(|part| part.starts_with("brokerctl users delete")).unwrap();
    assert_eq!(shell(dir.path(), remedy).await.code, 0, "{remedy}");
}

#[tokio::test]
async fn demoted_superuser_stops_each_import() {
    let address = ports::free();
    let config = format!("{}{AUTHENTICATION}{AUTHORIZATION}", one_listener(address));
    let (dir, later) = (export(&config, &users()).await, export(&config, &users().replace("true", "false")).await);
    shell(dir.path(), MIGRATE).await;
    let _brokerd = start(dir.path()).await;
    std::fs::copy(later.path().join("export.tar.gz"), dir.path().join("later.tar.gz")).unwrap();
    std::fs::write(dir.path().join("users.csv"), "user_id,password,is_superuser\nann,word,no\nroot,word,").unwrap();
    let of_emqx_4 = json!({"auth_mnesia": [{"login": "root", "password": "c2FsdHNhbHR3b3Jk", "is_superuser": false}]});
    std::fs::write(dir.path().join("four.json"), of_emqx_4.to_string()).unwrap();
    let list =
        json!([{"user_id": "ann", "password": "word", "is_superuser": false}, {"user_id": "root", "password": "word"}]);
    std::fs::write(dir.path().join("list.json"), list.to_string()).unwrap();
    let archives = ["later.tar.gz", "later.tar.gz --replace", "later.tar.gz --dry-run"];
    for file in archives.into_iter().chain(["users.csv", "four.json", "list.json"]) {
        let refused = shell(dir.path(), &format!("brokerctl users import {file}")).await;
        assert!(refused.code == 1 && refused.stderr.contains("`authz.superusers` names it"), "{file}: {refused:?}");
        for name in ["root", "ann"] {
            assert_ne!(login_code(address, "c", name, "word").await, 0, "{file}");
        }
    }
    shell(dir.path(), IMPORT).await.ok();
    for (name, is_superuser) in [("root", json!(true)), ("ann", json!(null))] {
        let shown = shell(dir.path(), &format!("brokerctl -o json users show {name}")).await;
        assert_eq!(shown.ok()["superuser"], is_superuser);
    }
    // A file that is silent about superusers leaves the decision to the key.
    std::fs::write(dir.path().join("users.csv"), "user_id,password\nroot,other").unwrap();
    shell(dir.path(), "brokerctl -o json users import users.csv --replace").await.ok();
}

#[tokio::test]
async fn flag_cannot_contradict_the_release_of_the_archive() {
    for (version, is_refused) in
        [("5", false), ("5.7", false), ("5.7.2", false), ("5.8", true), ("5.8.6", true), ("6", true)]
    {
        let dir = export_from("5.7.2", AUTHENTICATION, &users()).await;
        let migrated = shell(dir.path(), &format!("{MIGRATE} --emqx-version {version}")).await;
        assert_eq!(migrated.code == 2 && migrated.stderr.contains("EMQX 5.7.2"), is_refused, "{migrated:?}");
    }
}

#[tokio::test]
async fn superuser_is_exempt_only_if_a_login_proves_its_name() {
    let by_id = AUTHENTICATION.replace("mechanism", "user_id_type = clientid, mechanism");
    let open = format!("{AUTHENTICATION}listeners.ws.open {{bind = \"{}\", enable_authn = false}}\n", ports::free());
    for (logins, (id, name), topics) in
        [(&by_id, ("root", "ann"), 5), (&by_id, ("ann", "root"), 2), (&open, ("c", "root"), 2)]
    {
        let address = ports::free();
        let config = format!("{}{logins}{AUTHORIZATION}", one_listener(address));
        let dir = export(&config, &format!("{}, {{emqx_acl, []}}", users())).await;
        let migrated = shell(dir.path(), MIGRATE).await;
        assert_eq!(lost_settings(&migrated).concat().contains("apply to 1 superuser"), *logins == open, "{migrated:?}");
        let _brokerd = start(dir.path()).await;
        assert_eq!(shell(dir.path(), &recommended_command(&migrated)).await.code, 0);
        assert_eq!(allowed_topics(address, id, name).await.len(), topics, "{id} {name} {logins}");
    }
}

#[tokio::test]
async fn device_known_by_its_id_may_send_the_name_of_another() {
    let (dir, address) = (export(AUTHENTICATION, &users()).await, ports::free());
    let _brokerd = start_empty(dir.path(), address).await;
    shell(dir.path(), &format!("{IMPORT} --by client-id")).await.ok();
    assert_eq!(login_code(address, "ann", "bob", "word").await, 0);
    assert_ne!(login_code(address, "ann", "bob", "other").await, 0);
    assert_ne!(login_code(address, "unknown", "bob", "word").await, 0);
}

#[tokio::test]
async fn import_alone_stores_rules_and_skips_refused_user() {
    let refused = user("mqtt:global", "<<\"a\\nb\">>", false);
    let tables = format!("{}, {RULES}", users().replacen('[', &format!("[{refused}, "), 1));
    let (dir, address) = (export(&format!("{AUTHENTICATION}{AUTHORIZATION}"), &tables).await, ports::free());
    let _brokerd = start_empty(dir.path(), address).await;
    for (flags, code) in [("--hash md5:prefix", 1), ("--chain tcp:other", 2), ("--dry-run", 8)] {
        assert_eq!(shell(dir.path(), &format!("{IMPORT} {flags}")).await.code, code, "{flags}");
        assert_eq!(shell(dir.path(), "brokerctl -o json users list").await.ok(), json!([]), "{flags}");
    }
    let imported = shell(dir.path(), IMPORT).await;
    assert_eq!((imported.code, &imported.json["imported"], &imported.json["problems"]), (8, &json!(4), &json!(1)));
    assert_eq!(allowed_topics(address, "c2", "ann").await, ["by/ann"]);
    assert!(allowed_topics(address, "c1", "ann").await.is_empty());
    assert_eq!(allowed_topics(address, "c4", "bob").await, ["by/bob", "local"]);
}

#[tokio::test]
async fn rules_beyond_acl_file_are_imported_and_apply_first() {
    let address = ports::free();
    let many = r##"{emqx_acl, [{{1, <<"bob">>}, [{deny, all, <<"#">>}]}, {{1, <<"ann">>}, [{allow, all, <<"local">>}]},
        {{2, <<"c4">>}, [{deny, all, <<"local">>}]}, {{1, <<"root">>}, [{deny, all, <<"by/ann">>}]}, {0, [{deny, all, <<"by/#">>}]}
        | [{{2, integer_to_binary(N)}, lists:duplicate(100, {allow, publish, <<"t">>})} || N <- lists:seq(1, 1000)]]}"##;
    let config = format!("{}{AUTHENTICATION}{AUTHORIZATION}", one_listener(address));
    let dir = export(&config, &format!("{}, {many}", users())).await;
    let migrated = shell(dir.path(), MIGRATE).await;
    let _brokerd = start(dir.path()).await;
    assert_eq!(shell(dir.path(), &recommended_command(&migrated)).await.code, 0);
    assert_eq!(allowed_topics(address, "c1", "ann").await, ["local", "open/a", "open/secret"]);
    assert!(allowed_topics(address, "c2", "bob").await.is_empty());
    assert_eq!(allowed_topics(address, "c4", "root").await.len(), 5, "no rule applies to a superuser");
    let mut client = Raw::connect(address, &Connect::v5("c3").login("bob", "word")).await;
    assert_eq!(client.subscribe("$SYS/#", 0).await, DENIED);
}

#[tokio::test]
async fn unknown_restrictions_fail_closed() {
    let config = format!("{AUTHENTICATION}{AUTHORIZATION}");
    let dir = export(&config, PATTERN_BAN).await;
    assert!(lost_settings(&shell(dir.path(), MIGRATE).await).concat().contains("regular expression"));
    assert!(!has_open_listeners(dir.path()));

    let dir = export(&config, &users()).await;
    let without_main_file = shell(dir.path(), &MIGRATE.replace("--complete", "")).await;
    assert!(lost_settings(&without_main_file).concat().contains("emqx.conf may contain restrictions"));
    assert!(!has_open_listeners(dir.path()));

    for tables in [r#"{emqx_acl, [{0, [{allow, all, all, <<"a">>, later_field}]}]}"#, "{emqx_banned, []}"] {
        let dir = export(&config, tables).await;
        shell(dir.path(), MIGRATE).await;
        assert!(!std::fs::read_to_string(dir.path().join("new/acl.conf")).unwrap().contains("allow"), "{tables}");
    }
}

#[tokio::test]
async fn rules_that_emqx_does_not_use_never_apply() {
    let address = ports::free();
    let rules = r#"{emqx_acl, [{0, [{allow, all, <<"$aws/#">>}]}]}"#;
    let dir = export(&format!("{AUTHENTICATION}{AUTHORIZATION}"), &format!("{}, {rules}", users())).await;
    std::fs::write(dir.path().join("emqx.conf"), one_listener(address) + "authorization.sources = []").unwrap();
    shell(dir.path(), &MIGRATE.replace("--complete", "emqx.conf")).await;
    let _brokerd = start(dir.path()).await;
    assert_eq!(shell(dir.path(), IMPORT).await.ok()["rules"], 1);
    let mut client = Raw::connect(address, &Connect::v5("c").login("ann", "word")).await;
    assert!(!may_publish(&mut client, "$aws/a").await);
}

#[tokio::test]
async fn inline_certificate_becomes_private_file() {
    let signed = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let (certificate, key) = (signed.cert.pem(), signed.signing_key.serialize_pem());
    let config = format!(
        r#"authorization.sources = []
        listeners.ssl.default.ssl_options {{certfile = {certificate:?}, cacertfile = {certificate:?}, keyfile = {key:?},
          verify = verify_peer, fail_if_no_peer_cert = true}}"#
    );
    let dir = export(&config, "").await;
    let migrated = shell(dir.path(), MIGRATE).await;
    assert!(migrated.code == 0 && !format!("{migrated:?}").contains("PRIVATE"), "{migrated:?}");
    check_config(dir.path()).await;
    let written = written_config(dir.path());
    assert!(written.contains("[listeners.tls.8883]") && written.contains("certificate_ignores_username = true"));
    assert_eq!(dir.path().join("new/tls-3-keyfile.pem").metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[tokio::test]
async fn bad_archives_are_refused_before_any_change() {
    let deep = "{emqx_acl, [{0, lists:foldl(fun(_, Inner) -> [Inner] end, [], lists:seq(1, 100000))}]}";
    let large = r#"{emqx_acl, [{0, [{allow, all, binary:copy(<<"a">>, 2000000)}]}]}"#;
    let repack = |change: &str| format!("tar xzf export.tar.gz && cd emqx-* && {change} && tar czf ../export.tar.gz .");
    for (tables, damage, reason) in [
        (deep, "true".to_owned(), "is nested more than 32 levels deep"),
        (large, "true".into(), "at most 1048576 are allowed"),
        (RULES, "truncate -s -4 export.tar.gz".into(), "is truncated or damaged"),
        (RULES, "truncate -s 300 export.tar.gz".into(), "is truncated or damaged"),
        (RULES, "gunzip export.tar.gz && truncate -s 1536 export.tar && gzip export.tar".into(), "is truncated"),
        (RULES, "seq 1000 | gzip >export.tar.gz".into(), "is not an archive of `emqx ctl data export`"),
        (RULES, repack("truncate -s -9 mnesia/emqx_acl"), "is truncated or damaged"),
        (RULES, repack("ln -sf ../../outside mnesia/emqx_acl"), "is a link"),
        (RULES, repack("rm META.hocon"), "it has no META.hocon"),
        (RULES, "truncate -s 9G big && tar c big | head -c 9999 | gzip >export.tar.gz".into(), "is too large"),
    ] {
        let dir = export(AUTHENTICATION, tables).await;
        assert_eq!(shell(dir.path(), &damage).await.code, 0, "{damage}");
        for command in [MIGRATE, IMPORT] {
            let refused = shell(dir.path(), command).await;
            assert!(refused.code == 2 && refused.stderr.contains(reason), "{damage}: {refused:?}");
        }
        assert!(!dir.path().join("new").exists(), "{damage}");
    }
}

#[tokio::test]
async fn settings_that_emqx_ignores_close_no_listener() {
    for (settings, variables, version, is_open) in [
        ("session {max_inflight = 32}", "", "", true),
        ("cluster.discovery_strategy = static", "", "", true),
        ("allow_anonymous = false\nmqqt.max_inflight = 1", "", "--emqx-version 5", true),
        ("", "EMQX_LOADED_PLUGINS=a EMQX_CLUSTER__DISCOVERY=static", "--emqx-version 5", true),
        ("later_feature.deny = all", "", "--emqx-version 6", false),
        ("message_validation.validations = [{name = a}]", "", "--emqx-version 5", false),
        ("mqtt.later_limit = 1", "", "--emqx-version 5", false),
    ] {
        let dir = directory(&[("emqx.conf", &format!("authorization {{no_match = allow, sources = []}}\n{settings}"))]);
        let command = format!("{variables} brokerctl -o json migrate emqx emqx.conf --complete --to new {version}");
        let migrated = shell(dir.path(), &command).await;
        assert_eq!((has_open_listeners(dir.path()), migrated.code == 0), (is_open, is_open), "{migrated:?}");
        assert!(written_config(dir.path()).contains("client_events = true"));
    }
}
