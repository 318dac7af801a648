//! Tenants, mountpoints and client attributes.

use super::*;
use crate::Running;

fn running(text: &str) -> Result<Running, String> {
    Running::load(&with_file(text)).map_err(|problems| format_problems(&problems))
}

fn listener(name: &str, tenant: &str, mountpoint: &str) -> String {
    format!("listeners.tcp.{name} = {{ bind = '127.0.0.1:0', tenant = '{tenant}', mountpoint = '{mountpoint}' }}\n")
}

const ORG: &str = "auth.identities = true\nclient_attrs = [{ name = 'org', from = 'cert_organization' }]\n";

#[test]
fn settings_that_admit_nobody_are_refused() {
    for (text, why) in [
        ("listeners.tcp.default.mountpoint = '${tenant}/'", "its clients have no tenant"),
        ("listeners.tcp.default.mountpoint = '${client_attrs.site}/'", "no client has the attribute `site`"),
        ("auth.identities = true\nlisteners.tcp.default.tenant = '${client_attrs.org}'", "no client has the attribute"),
        ("auth.identities = true\nlisteners.tcp.default.tenant = '${username}'", "or ${client_attrs.NAME}"),
        ("client_attrs = [{ name = 'a', claim = 'a' }]", "configure [auth.jwt]"),
        ("client_attrs = [{ name = 'a', from = 'username', regex = 'a' }]", "into a group"),
        ("client_attrs = [{ name = 'a' }]", "set either claim, or from"),
        ("auth.jwt.optional_claims = ['iss']", "has no effect"),
        ("auth.jwt = { secret_file = '/s', optional_claims = ['iss'] }", "auth.jwt.audience"),
    ] {
        let problems = running(text).unwrap_err();
        assert!(problems.contains(why), "{text}: {problems}");
    }
}

#[test]
fn own_limits_default_to_the_common_ones() {
    let running = running("[tenants]\nmessages_rate = 5\nlimits.acme.max_connections = 7").unwrap();
    let limits = ["acme", "bolt"].map(|name| running.config().tenants.limits_of(name));
    assert_eq!(limits.map(|it| (it.max_connections, it.messages_rate)), [(7, 5), (0, 5)]);
}

#[test]
fn retained_topics_belong_to_tenants() {
    let text =
        [ORG, &listener("one", "acme", "old/"), &listener("any", "${client_attrs.org}", "t/${client_attrs.org}/")];
    let roots = running(&text.concat()).unwrap().config().listeners.tenant_roots();
    assert_eq!(
        ["old/x", "t/bolt/x", "t/bolt", "x"].map(|it| roots.tenant_of(it)),
        [Some("acme"), Some("bolt"), None, None]
    );
}
