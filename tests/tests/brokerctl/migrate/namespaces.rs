//! What an archive has beside the global settings: its profile, its namespaces, and other tables and files.

use std::path::Path;

use tests::ports;

use super::archive::{AUTHENTICATION, AUTHORIZATION, IMPORT, MIGRATE, export_from, start_empty, users};
use super::{directory, has_open_listeners, lost_settings, shell};

const NAMESPACES: &str =
    "mqtt.client_attrs_init = [{expression = \"nth(1, tokens(clientid, '-'))\", set_as_attr = tns}]\n";
const NO_RULES: &str = "authorization {no_match = deny, sources = []}";

/// Adds a file to `export.tar.gz`, or replaces it.
async fn put_file(dir: &Path, name: &str, text: &str) {
    std::fs::write(dir.join("file"), text).unwrap();
    let line = format!(
        "tar xf export.tar.gz && cd emqx-export-* && install -D ../file {name} && tar czf ../export.tar.gz -C .. \"${{PWD##*/}}\""
    );
    assert_eq!(shell(dir, &line).await.code, 0);
}

#[tokio::test]
async fn file_that_may_restrict_clients_closes_the_listeners() {
    let rule = |enable| format!("rule_engine.rules.r {{sql = \"SELECT * FROM t\", enable = {enable}}}");
    let meta = |more| format!("edition = ee\nversion = \"6.3.4\"\n{more}");
    for (name, text, reason) in [
        ("META.hocon", meta("security_profile = legacy"), None),
        ("META.hocon", meta("security_profile = \"hardened\""), Some("refuses anonymous clients")),
        ("META.hocon", meta("security_profile = stricter"), Some("`security_profile`")),
        ("ns/acme/cluster.hocon", rule(false), None),
        ("ns/acme/cluster.hocon", rule(true), Some("`rule_engine.rules.r`")),
        ("ns/acme/cluster.hocon", "sources.mqtt.a {}".to_owned(), Some("`sources.mqtt.a`")),
        ("ns/acme/cluster.hocon", "authorization.no_match = deny".to_owned(), Some("of a namespace")),
        ("ns/acme/cluster.hocon", "a {".to_owned(), Some("closing brace")),
        ("ns/acme/builtin_authz.json", "[]".to_owned(), Some("may contain restrictions")),
        ("README", "x".to_owned(), None),
    ] {
        let dir = export_from("6.3.4", NO_RULES, &users()).await;
        put_file(dir.path(), name, &text).await;
        let migrated = shell(dir.path(), MIGRATE).await;
        assert_eq!(has_open_listeners(dir.path()), reason.is_none(), "{text}: {migrated:?}");
        assert_eq!(migrated.code, reason.map_or(0, |_| 8), "{text}: {migrated:?}");
        assert!(lost_settings(&migrated).concat().contains(reason.unwrap_or_default()), "{text}: {migrated:?}");
    }
}

#[tokio::test]
async fn table_that_may_restrict_clients_closes_the_listeners() {
    let user = |namespace| {
        format!("{{emqx_authn_mnesia_ns, [{{{{{namespace}, 'mqtt:global', <<\"a\">>}}, <<>>, <<>>, false, #{{}}}}]}}")
    };
    let limits = |limits| format!("{{emqx_mt_config, [{{<<\"acme\">>, #{{{limits}}}, #{{}}}}]}}");
    for (settings, table, reason) in [
        (NAMESPACES, user("<<\"acme\">>"), Some("namespaces have their own users")),
        ("", user("<<\"acme\">>"), None),
        ("", user("global"), Some("`emqx_authn_mnesia_ns`")),
        (NAMESPACES, "{emqx_authn_mnesia_ns, []}".to_owned(), None),
        (NAMESPACES, limits("session => #{max_sessions => 0}"), Some("limits of namespaces")),
        (NAMESPACES, limits(""), None),
        ("", "{emqx_future, [{a, fun erlang:self/0}]}".to_owned(), Some("`emqx_future`")),
        ("", "{emqx_retainer_message, [{a, b}]}".to_owned(), None),
    ] {
        let config = format!("{settings}{AUTHENTICATION}{NO_RULES}");
        let dir = export_from("6.3.4", &config, &format!("{}, {table}", users())).await;
        let migrated = shell(dir.path(), MIGRATE).await;
        assert_eq!(has_open_listeners(dir.path()), reason.is_none(), "{table}: {migrated:?}");
        assert!(lost_settings(&migrated).concat().contains(reason.unwrap_or_default()), "{table}: {migrated:?}");
    }
}

#[tokio::test]
async fn users_of_namespaces_must_be_ruled_out_without_an_archive() {
    for (flags, is_open) in [("6", false), ("6 --no-namespace-rules", true), ("5", true)] {
        let dir = directory(&[("emqx.conf", &format!("{NAMESPACES}{AUTHENTICATION}{NO_RULES}"))]);
        let line = format!("brokerctl -o json migrate emqx emqx.conf --complete --to new --emqx-version {flags}");
        let migrated = shell(dir.path(), &line).await;
        assert_eq!(has_open_listeners(dir.path()), is_open, "{flags}: {migrated:?}");
    }
}

#[tokio::test]
async fn import_lists_the_users_of_namespaces_as_a_problem() {
    let table = "{emqx_authn_mnesia_ns, [{{<<\"acme\">>, 'mqtt:global', <<\"a\">>}, <<>>, <<>>, false, #{}}]}";
    let dir = export_from("6.3.4", &format!("{AUTHENTICATION}{AUTHORIZATION}"), &format!("{}, {table}", users())).await;
    let _brokerd = start_empty(dir.path(), ports::free()).await;
    let imported = shell(dir.path(), IMPORT).await;
    assert!(imported.code == 8 && imported.stderr.contains("users of namespaces"), "{imported:?}");
}
