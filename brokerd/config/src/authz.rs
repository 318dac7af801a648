//! `[authz]`: the sources of permissions, their order, and the cache of their answers.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Auth;
use super::backends::{self, AuthBackend, BackendKind, Role};
use super::reader::Reader;

const SOURCES_HINT: &str = "a list of file, identities, http, postgres, mysql and redis, as in [\"http\", \"file\"]";
const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(86_400);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authz {
    /// The sources as listed in the configuration; see [`Self::order`].
    pub sources: Vec<Authorizer>,
    pub backends: Vec<AuthBackend>,
    pub no_match: NoMatch,
    /// Whether the `acl` and `is_superuser` of a login can grant permissions.
    pub trust_login: bool,
    /// Whether backends get the user name of a CONNECT that no login has verified.
    pub trust_username: bool,
    pub cache_for: Duration,
    /// Cache entries per connection.
    pub cache_size: usize,
    /// How long an answer is valid while its source is down; zero if it is not used then.
    pub stale_for: Duration,
    /// Whether access rules see topics with their mountpoint.
    pub include_mountpoint: bool,
    /// The users to whom no access rule applies.
    pub superusers: BTreeSet<String>,
}

impl Default for Authz {
    fn default() -> Self {
        Self {
            sources: Vec::new(),
            backends: Vec::new(),
            no_match: NoMatch::Auto,
            trust_login: false,
            trust_username: false,
            cache_for: 60 * SECOND,
            cache_size: 32,
            stale_for: Duration::ZERO,
            include_mountpoint: false,
            superusers: BTreeSet::new(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Authorizer {
    /// `auth.acl_file`
    File,
    Identities,
    Backend(BackendKind),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoMatch {
    /// Denies, unless the node has no source of permissions and the client is anonymous or in the password file.
    Auto,
    /// The same as `Auto`.
    DenyExternal,
    Deny,
    Allow,
}

impl Authorizer {
    fn all() -> impl Iterator<Item = Self> {
        [Self::File, Self::Identities].into_iter().chain(BackendKind::ALL.map(Self::Backend))
    }

    const fn name(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Identities => "identities",
            Self::Backend(kind) => kind.name(),
        }
    }
}

impl Authz {
    /// All sources, configured or not. Any source might deny a request, so none is left out.
    pub fn order(&self) -> impl Iterator<Item = Authorizer> {
        self.sources.iter().copied().chain(Authorizer::all().filter(|one| !self.sources.contains(one)))
    }
}

pub(super) fn read(r: &mut Reader) -> Authz {
    r.section("authz");
    let default = Authz::default();
    let no_match = [
        ("auto", NoMatch::Auto),
        ("deny_external", NoMatch::DenyExternal),
        ("deny", NoMatch::Deny),
        ("allow", NoMatch::Allow),
    ];
    let uses_cache = r.choice("authz.on_down", &[("deny", false), ("cached", true)]).unwrap_or(false);
    let stale_for = r.duration("authz.stale_for", 3600 * SECOND, SECOND..=30 * DAY);
    let backend = |kind| {
        let backend = backends::read(r, kind, Role::Permissions, None);
        backends::refuse_unused_keys(r, kind, Role::Permissions);
        backend
    };
    Authz {
        backends: BackendKind::ALL.into_iter().filter_map(backend).collect(),
        sources: r.list("authz.sources", SOURCES_HINT, |text| Authorizer::all().find(|one| one.name() == text)),
        no_match: r.choice("authz.no_match", &no_match).unwrap_or(default.no_match),
        trust_login: r.boolean("authz.trust_login", default.trust_login),
        trust_username: r.boolean("authz.trust_username", default.trust_username),
        cache_for: r.duration("authz.cache_for", default.cache_for, Duration::ZERO..=DAY),
        cache_size: r.integer("authz.cache_size", default.cache_size, 1..=100_000),
        stale_for: if uses_cache { stale_for } else { Duration::ZERO },
        include_mountpoint: r.boolean("authz.include_mountpoint", default.include_mountpoint),
        superusers: read_superusers(r),
    }
}

fn read_superusers(r: &mut Reader) -> BTreeSet<String> {
    // The full name of a tenant's user has a control character.
    let name = |text: &str| (!text.is_empty() && !text.contains(char::is_control)).then(|| text.to_owned());
    r.list("authz.superusers", "a list of user names, as in [\"backend\"]", name).into_iter().collect()
}

pub(super) fn check(r: &mut Reader, auth: &Auth) {
    let sources = &auth.authz.sources;
    for (at, one) in sources.iter().enumerate() {
        let (key, is_set) = match one {
            Authorizer::File => ("auth.acl_file", r.is_set("auth.acl_file")),
            Authorizer::Identities => ("auth.identities = true", auth.identities),
            Authorizer::Backend(kind) => (kind.key(Role::Permissions), r.is_set(kind.key(Role::Permissions))),
        };
        if !is_set {
            return r.refuse("authz.sources", format!("\"{}\" is not configured: set {key}", one.name()));
        }
        if sources[..at].contains(one) {
            return r.refuse("authz.sources", format!("\"{}\" is listed twice", one.name()));
        }
    }
}
