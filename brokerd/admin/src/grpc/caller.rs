//! Authenticates administrators. A Unix socket admits its own user and root. TCP requires the token in the runtime
//! directory, or one from `brokerctl admins add`.

use brokerd_access::identities::Identities;
use tonic::service::Interceptor;
use tonic::{Request, Status};

use super::incoming::Caller;
use super::role::{Need, Role};

#[derive(Clone, Debug)]
pub(super) struct CallerAuthenticator {
    /// `None` on a Unix socket, and if there is no local token.
    token: Option<String>,
    admins: Option<Identities>,
    uid: u32,
    user: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Principal {
    pub(super) name: String,
    pub(super) role: Role,
    pub(super) from: String,
    /// Whether it is root or the broker's own user.
    pub(super) is_local: bool,
}

impl Principal {
    /// The caller of a request that has passed the guard.
    pub(super) fn from_request<T>(request: &Request<T>) -> Result<Self, Status> {
        let found = request.extensions().get::<Self>().cloned();
        found.ok_or_else(|| Status::unauthenticated("the caller was not authenticated"))
    }

    pub(super) fn authorize(&self, need: Need) -> Result<(), Status> {
        if self.role.may(need) {
            return Ok(());
        }
        let least = Role::ALL.into_iter().rfind(|role| role.may(need)).unwrap_or(Role::Administrator);
        let (name, is, wants) = (&self.name, self.role.name(), least.name());
        Err(Status::permission_denied(format!(
            "`{name}` has the role {is}, but this needs {wants}: change the role with `brokerctl admins`"
        )))
    }
}

/// The token with which a request began. A request that sends or receives data for a while checks it again.
#[derive(Clone)]
pub(super) struct Grant {
    /// `None` for local callers, whose access never ends.
    token: Option<(Identities, String)>,
    role: Role,
}

impl Grant {
    pub(super) fn from_request<T>(request: &Request<T>) -> Result<Self, Status> {
        let found = request.extensions().get::<Self>().cloned();
        found.ok_or_else(|| Status::unauthenticated("the caller was not authenticated"))
    }

    pub(super) fn check(&self) -> Result<(), Status> {
        let Some((admins, token)) = &self.token else { return Ok(()) };
        if admins.role_of(token).and_then(|(_, role)| Role::parse(&role)) == Some(self.role) {
            return Ok(());
        }
        Err(Status::unauthenticated(
            "the token has ended, or got another role, during the request: check it with `brokerctl admins list`",
        ))
    }
}

impl CallerAuthenticator {
    pub(super) fn new(token: Option<String>, admins: Option<Identities>) -> Self {
        let uid = rustix::process::geteuid().as_raw();
        Self { token, admins, uid, user: user_name(uid) }
    }

    fn authenticate(&self, caller: Caller, authorization: Option<&[u8]>) -> Option<Principal> {
        let local = |name: &str, from: String| {
            Some(Principal { name: name.to_owned(), role: Role::Administrator, from, is_local: true })
        };
        let from = match caller {
            Caller::User(0) => return local("root", "unix".into()),
            Caller::User(uid) if uid == self.uid => return local(&self.user, "unix".into()),
            Caller::User(_) => return None,
            Caller::Remote(from) => from.ip().to_canonical().to_string(),
        };
        let given = bearer_token(authorization?)?;
        if self.token.as_ref().is_some_and(|token| constant_time_eq(given.as_bytes(), token.as_bytes())) {
            return local(&self.user, from);
        }
        let (name, role) = self.admins.as_ref()?.role_of(given)?;
        Some(Principal { name, role: Role::parse(&role)?, from, is_local: false })
    }
}

fn bearer_token(authorization: &[u8]) -> Option<&str> {
    std::str::from_utf8(authorization).ok()?.strip_prefix("Bearer ")
}

fn user_name(uid: u32) -> String {
    let users = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let of = |line: &str| {
        let mut parts = line.split(':');
        let name = parts.next()?;
        (parts.nth(1)?.parse() == Ok(uid)).then(|| name.to_owned())
    };
    users.lines().find_map(of).unwrap_or_else(|| format!("uid {uid}"))
}

impl Interceptor for CallerAuthenticator {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let authorization = request.metadata().get("authorization").map(|value| value.as_bytes());
        let caller = request.extensions().get::<Caller>().copied();
        if let Some(admitted) = caller.and_then(|caller| self.authenticate(caller, authorization)) {
            let token = authorization.and_then(bearer_token).filter(|_| !admitted.is_local).map(str::to_owned);
            request.extensions_mut().insert(Grant { token: self.admins.clone().zip(token), role: admitted.role });
            request.extensions_mut().insert(admitted);
            return Ok(request);
        }
        Err(Status::unauthenticated(match caller {
            Some(Caller::User(_)) => "only root and the broker's own user can administer it",
            _ if self.token.is_some() => {
                "the token is missing or wrong: use the one in the file `token-<port>` of the broker's runtime \
                 directory, or create one with `brokerctl admins add`"
            }
            _ => {
                "the token is missing or wrong: create one with `brokerctl admins add` on the machine of a node, and \
                 pass its file with --token-file"
            }
        }))
    }
}

/// Compares in constant time for equal lengths.
fn constant_time_eq(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::sync::Arc;
    use std::time::Duration;

    use brokerd_access::identities::{About, Key, Kind, Secret, admins, orders};
    use brokerd_base::registry::Clock;

    use super::*;

    fn guard(token: Option<&str>, admins: Option<Identities>) -> CallerAuthenticator {
        CallerAuthenticator { token: token.map(str::to_owned), admins, uid: 1000, user: "broker".into() }
    }

    const REMOTE: &str = "127.0.0.1:5";

    #[test]
    fn unix_socket_admits_only_owner_and_root() {
        let guard = guard(None, None);
        let name = |caller| guard.authenticate(caller, None).map(|admitted| (admitted.name, admitted.role));
        assert_eq!(name(Caller::User(1000)), Some(("broker".into(), Role::Administrator)));
        assert_eq!(name(Caller::User(0)), Some(("root".into(), Role::Administrator)));
        assert_eq!(name(Caller::User(1001)), None);
        assert_eq!(name(Caller::Remote(REMOTE.parse().unwrap())), None);
    }

    #[test]
    fn tcp_requires_exact_token() {
        let (guard, remote) = (guard(Some("secret"), None), Caller::Remote(REMOTE.parse().unwrap()));
        assert!(guard.authenticate(remote, Some(b"Bearer secret")).is_some());
        for wrong in [&b"Bearer secreT"[..], b"Bearer secret ", b"Bearer ", b"secret", b"Basic secret", b""] {
            assert!(guard.authenticate(remote, Some(wrong)).is_none(), "{wrong:?} was admitted");
        }
        assert!(guard.authenticate(remote, None).is_none());
    }

    #[tokio::test]
    async fn admin_token_works_until_expired_or_disabled() {
        let table = Identities::new("n1", Arc::new(Clock::resume(0, Duration::from_secs(60))));
        let (key, secret) = (Key::new(Kind::Admin, "ci").unwrap(), Secret::generate().unwrap());
        let made = table.change(&key, |row, stamp| {
            orders::make(row, stamp, About { role: "viewer".into(), ..About::default() })?;
            orders::add(row, stamp, secret.credential())
        });
        made.await.unwrap();
        let (guard, remote) = (guard(None, Some(table.clone())), Caller::Remote(REMOTE.parse().unwrap()));
        let ask = |token: &str| guard.authenticate(remote, Some(format!("Bearer {token}").as_bytes()));
        let token = admins::token("ci", &secret);
        let ci = Principal { name: "ci".into(), role: Role::Viewer, from: "127.0.0.1".into(), is_local: false };
        assert_eq!(ask(&token), Some(ci.clone()));
        assert!(ci.authorize(Need::See).is_ok() && ci.authorize(Need::Operate).is_err());
        for wrong in [&token[1..], &token[..token.len() - 1], &token.replace("ci:", "cd:"), "ci:", ":", "ci"] {
            assert_eq!(ask(wrong), None, "{wrong}");
        }
        let edit = |until| About { role: "viewer".into(), until, ..About::default() };
        table.change(&key, |row, stamp| orders::edit(row, stamp, edit(1), None)).await.unwrap();
        assert_eq!(ask(&token), None, "it has ended");
        table.change(&key, |row, stamp| orders::edit(row, stamp, edit(0), None)).await.unwrap();
        assert!(ask(&token).is_some());
        table.change(&key, orders::disable).await.unwrap();
        assert_eq!(ask(&token), None, "it is disabled");
    }
}
