//! Digests of the settings in force that decide access, for a comparison with other nodes. Paths, addresses, secrets and
//! tuning do not count, because they may differ between nodes.
//!
//! Nodes of different versions compare the keys that both have. So a changed digest needs a new key.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use brokerd_config::{AuthBackend, AuthBody, AuthTarget, BackendKind, Listener};
use rules::{Filling, NamedTemplate};

use super::Policy;
use super::permissions::Source;

pub(super) type Digest = [u8; SHA256_OUTPUT_LEN];

pub(super) fn digest_of(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Digest {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&(part.as_ref().len() as u64).to_be_bytes());
        context.update(part.as_ref());
    }
    context.finish().as_ref().try_into().unwrap_or_default()
}

#[derive(Default)]
struct Digests(BTreeMap<String, Vec<u8>>);

impl Digests {
    /// A test pins the result, because a renamed variant would change it.
    fn add(&mut self, key: &str, value: &dyn Debug) {
        self.0.insert(key.to_owned(), digest_of([format!("{value:?}")]).into());
    }
}

impl Policy {
    /// A digest for each key of the configuration. Each listener comes with the public keys of its client CAs. The first call
    /// takes a while if the files are large.
    #[must_use]
    pub fn digests(&self, listeners: &[(Listener, BTreeSet<Vec<u8>>)]) -> BTreeMap<String, Vec<u8>> {
        let mut all = Digests::default();
        self.digest_logins(&mut all);
        self.digest_permissions(&mut all);
        for (listener, client_cas) in listeners {
            self.digest_listener(listener, client_cas, &mut all);
        }
        if self.has_users() {
            // This also finds an open listener whose name no other node has.
            all.add("listeners.*.allow_anonymous", &listeners.iter().any(|(listener, _)| listener.allow_anonymous));
        }
        all.0
    }

    fn digest_logins(&self, all: &mut Digests) {
        let auth = self.auth();
        all.add("auth.password_file", &self.users.as_ref().map(|users| users.digest()));
        all.add("auth.identities", &auth.identities);
        all.add("auth.unrestricted_users", &auth.unrestricted_users);
        all.add("auth.sources", &self.logins.default_sources);
        all.add("auth.enforce_clientid_override", &(self.has_external_logins && !auth.ignores_clientid_override));
        all.add("auth.certificate_ignores_username", &auth.certificate_ignores_username);
        all.add("auth.strict", &auth.strict);
        all.add("auth.lower_case_hashes", &auth.lower_case_hashes);
        all.add("auth.jwt", &auth.jwt.as_ref().map(|it| (&it.issuer, &it.audience, &it.username, &it.groups, &it.acl)));
        all.add("auth.jwt.optional_claims", &BTreeSet::from_iter(&auth.jwt_claims.optional));
        let verified = auth.jwt_claims.verified.iter().map(|(claim, value)| format!("{claim}={value:?}"));
        all.add("auth.jwt.verify_claims", &verified.collect::<BTreeSet<_>>());
        all.add("auth.jwt.tenant", &auth.jwt_claims.tenant);
        all.add("auth.jwt.verify_iat", &auth.jwt_claims.verifies_iat);
        let attributes = self.client_attributes().map(|it| (&it.name, &it.source, &it.regex));
        all.add("client_attrs", &attributes.collect::<Vec<_>>());
        for kind in BackendKind::ALL {
            let login = auth.logins().find(|login| login.backend.kind == kind);
            let login = login.map(|it| (request_digest(&it.backend), it.on_down, it.ignore_4xx, it.password_hash));
            all.add(&format!("auth.{}", kind.name()), &login);
        }
    }

    fn digest_permissions(&self, all: &mut Digests) {
        let authz = &self.permissions.config;
        all.add("auth.acl_file", &self.acl.as_ref().map(|acl| acl.digest()));
        all.add("authz.no_match", &authz.no_match);
        all.add("authz.trust_login", &authz.trust_login);
        all.add("authz.trust_username", &authz.trust_username);
        all.add("authz.superusers", &self.auth().authz.superusers);
        all.add("authz.include_mountpoint", &self.auth().authz.include_mountpoint);
        all.add("sparkplug.aware", &self.is_sparkplug_aware());
        for kind in BackendKind::ALL {
            let backend = authz.backends.iter().find(|backend| backend.kind == kind);
            all.add(&format!("authz.{}", kind.name()), &backend.map(request_digest));
        }
        if self.has_authorizers() {
            all.add("authz.on_down", &authz.stale_for.is_zero());
        }
        let name = |source: &Source| match source {
            Source::File => self.acl.is_some().then_some("file"),
            Source::Identities => self.user_db.is_some().then_some("identities"),
            Source::External(source) => Some(source.backend.settings.kind.name()),
        };
        let order: Vec<_> = self.permissions.order.iter().filter_map(name).collect();
        if order.len() > 1 {
            all.add("authz.sources", &order);
        }
    }

    fn digest_listener(&self, listener: &Listener, client_cas: &BTreeSet<Vec<u8>>, all: &mut Digests) {
        let key = |name: &str| format!("listeners.{}.{}.{name}", listener.kind.name(), listener.name);
        if self.has_users() {
            all.add(&key("allow_anonymous"), &listener.allow_anonymous);
            all.add(&key("sources"), &listener.sources);
        }
        let scope = &listener.scope;
        all.add(&key("tenant"), &scope.tenant);
        all.add(&key("mountpoint"), &scope.mountpoint.as_ref().map(ToString::to_string));
        if let Some(tls) = &listener.tls {
            all.add(&key("client_ca"), &digest_of(client_cas));
            all.add(&key("require_client_certificate"), &tls.require_client_certificate);
            all.add(&key("crl"), &tls.crl.is_some());
            let usage = tls.common_name;
            all.add(&key("common_name_as_username"), &usage.is_username);
            all.add(&key("common_name_as_client_id"), &usage.is_client_id);
        }
    }
}

/// What a backend is asked. A header counts only with its placeholders, because its text may be a node's own token.
fn request_digest(backend: &AuthBackend) -> Digest {
    let text = |template: &NamedTemplate| {
        template.fill(&|name| Filling::Text(format!("${{{name}}}").into_bytes().into())).unwrap_or_default()
    };
    match &backend.target {
        AuthTarget::Http(service) => {
            let body = match &service.body {
                AuthBody::None => Vec::new(),
                AuthBody::Fields(_) => b"default".to_vec(),
                AuthBody::Template(body) => text(body),
            };
            let in_headers = service.headers.iter().flat_map(|(_, value)| value.parts());
            let in_headers: BTreeSet<_> = in_headers.map(|(_, name)| name.as_bytes().to_vec()).collect();
            digest_of([service.method.as_str().into(), text(&service.path), body].into_iter().chain(in_headers))
        }
        AuthTarget::Sql { server, query, parameters } => {
            let words = query.split_whitespace().chain(parameters.iter().map(String::as_str));
            digest_of(words.chain([server.database.as_str()]))
        }
        AuthTarget::Redis { server, words } => {
            digest_of(words.iter().map(text).chain([server.database.to_string().into_bytes()]))
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use brokerd_config::{Running, Sources};

    use super::*;
    use crate::auth::Access;

    const COMMON: [&str; 4] = [
        "node.data_dir=/nonexistent",
        "listeners.tcp.a.bind=127.0.0.1:0",
        "auth.http.url=http://127.0.0.1:1/login",
        "authz.http.url=http://127.0.0.1:1/may",
    ];

    fn digests(set: &str) -> BTreeMap<String, Vec<u8>> {
        let set = COMMON.into_iter().chain(set.split_terminator(';')).map(str::to_owned).collect();
        let running = Running::load(&Sources { set, node_name: Some("n1".into()), ..Sources::default() }).unwrap();
        let access = Access::start(running.config(), Vec::new(), None, None);
        let listeners = running.config().listeners.0.values().map(|it| (it.clone(), BTreeSet::new()));
        access.unwrap().rules().digests(&listeners.collect::<Vec<_>>())
    }

    #[test]
    fn only_settings_that_decide_access_count() {
        for (set, expected) in [
            ("authz.http.url=http://127.0.0.2:2/may;authz.http.timeout=9s;auth.hash_threads=3", ""),
            ("authz.no_match=auto;authz.sources=http;listeners.tcp.b.bind=127.0.0.2:0", ""),
            ("authz.no_match=allow", "authz.no_match"),
            ("authz.http.url=http://127.0.0.1:1/other", "authz.http"),
            ("auth.http.on_down=cached", "auth.http"),
            ("authz.redis.query=HGETALL acl:${username}", "authz.redis"),
            ("authz.superusers=root", "authz.superusers"),
            ("listeners.tcp.a.mountpoint=u/${username}/", "listeners.tcp.a.mountpoint"),
            ("listeners.tcp.b.bind=127.0.0.2:0;listeners.tcp.b.allow_anonymous=true", "listeners.*.allow_anonymous"),
        ] {
            let other = digests(set);
            let mut differing = digests("");
            differing.retain(|key, own| other.get(key).is_some_and(|other| other != own));
            assert_eq!(differing.into_keys().collect::<String>(), expected, "{set}");
        }
    }

    /// A literal, because nodes of other versions compute these digests too.
    #[test]
    fn digests_keep_their_values() {
        let mut all = digests(
            "listeners.tcp.a.tenant=acme;listeners.tcp.a.mountpoint=t/${tenant}/;authz.no_match=deny;\
             auth.enforce_clientid_override=false",
        );
        for key in ["auth.strict", "auth.lower_case_hashes", "auth.jwt.verify_iat"] {
            assert_eq!(all.remove(key).unwrap(), digest_of(["false"]));
        }
        assert_eq!(all.remove("authz.superusers").unwrap(), digest_of(["{}"]));
        assert_eq!(digest_of(all.values())[..4], [68, 249, 134, 221]);
    }
}
