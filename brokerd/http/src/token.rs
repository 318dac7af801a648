//! Signed tokens for logins. They contain the name, the login, the role and the time, and are valid on every node of
//! the cluster. Tokens are not stored; only revocations are.

use std::collections::HashMap;

use aws_lc_rs::hmac;
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use brokerd_admin::grpc::Role;
use parking_lot::Mutex;

pub(super) const TTL_MS: u64 = 3_600_000;
/// Tolerance for clock differences between nodes, in milliseconds.
const MAX_SKEW: u64 = 60_000;
/// Separates a name from the number of its login. No name in `http.users_file` can contain it.
pub(super) const SEPARATOR: char = ':';

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claims {
    pub(super) name: String,
    /// The name and the number of this login. For a login from the user database, the id of the password is between
    /// them, and for the link of an administrator, its name and creation time.
    pub(super) login: String,
    pub(super) role: Role,
    /// Milliseconds since 1970.
    pub(super) since: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BadToken {
    Forged,
    Expired,
}

pub(super) struct Tokens {
    key: hmac::Key,
    /// When a login, or all logins of a name, were revoked.
    revoked: Mutex<HashMap<String, u64>>,
    /// When this node last renewed a login. The open streams of a page have only the token with which they began.
    renewed: Mutex<HashMap<String, u64>>,
}

impl Tokens {
    /// Derives the key from the cluster secret. Without a secret, the key is random.
    pub(super) fn new(secret: Option<&str>) -> Result<Self, String> {
        let key = match secret {
            Some(secret) => {
                let of_cluster = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
                hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&of_cluster, b"brokerd tokens of the HTTP API 1").as_ref())
            }
            None => hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new())
                .map_err(|_| "the system provides no random numbers".to_owned())?,
        };
        Ok(Self { key, revoked: Mutex::default(), renewed: Mutex::default() })
    }

    /// The name of the dashboard's cookie. It differs between clusters, because browsers send the cookies of one host
    /// to all its ports.
    pub(super) fn cookie_name(&self) -> String {
        let tag = hmac::sign(&self.key, b"cookie");
        format!("brokerd_{}", URL_SAFE_NO_PAD.encode(&tag.as_ref()[..6]))
    }

    /// The first token of a new login. `who` is a name, and may contain the id of its password after a colon. `None` if
    /// the system has no random numbers.
    pub(super) fn log_in(&self, who: &str, role: Role, now: u64) -> Option<String> {
        let name = who.split(SEPARATOR).next().unwrap_or_default();
        let mut number = [0; 9];
        SystemRandom::new().fill(&mut number).ok()?;
        // The last logout may have a time ahead of this clock. The new token must be later.
        let ended = self.revoked.lock().get(name).copied().unwrap_or(0);
        let login = format!("{who}{SEPARATOR}{}", URL_SAFE_NO_PAD.encode(number));
        Some(self.issue(&login, role, now.max(ended.saturating_add(1))))
    }

    pub(super) fn issue(&self, login: &str, role: Role, since: u64) -> String {
        let said = format!("v1.{}.{}.{since}", URL_SAFE_NO_PAD.encode(login), role.name());
        let tag = URL_SAFE_NO_PAD.encode(hmac::sign(&self.key, said.as_bytes()));
        format!("{said}.{tag}")
    }

    pub(super) fn renew(&self, login: &str, role: Role, now: u64) -> String {
        let mut renewed = self.renewed.lock();
        renewed.retain(|_, since| now < since.saturating_add(TTL_MS));
        renewed.insert(login.to_owned(), now);
        self.issue(login, role, now)
    }

    /// Whether the login of a verified token goes on, with that token or a later one.
    pub(super) fn is_active(&self, bearer: &Claims, now: u64) -> bool {
        let since = self.renewed.lock().get(&bearer.login).map_or(bearer.since, |since| bearer.since.max(*since));
        now < since.saturating_add(TTL_MS) && !self.is_revoked(bearer)
    }

    pub(super) fn verify(&self, token: &str, now: u64) -> Result<Claims, BadToken> {
        let (said, tag) = token.rsplit_once('.').ok_or(BadToken::Forged)?;
        let tag = URL_SAFE_NO_PAD.decode(tag).map_err(|_| BadToken::Forged)?;
        hmac::verify(&self.key, said.as_bytes(), &tag).map_err(|_| BadToken::Forged)?;
        let bearer = parse(said).ok_or(BadToken::Forged)?;
        let is_in_time = bearer.since <= now.saturating_add(MAX_SKEW) && now < bearer.since.saturating_add(TTL_MS);
        if is_in_time && !self.is_revoked(&bearer) { Ok(bearer) } else { Err(BadToken::Expired) }
    }

    fn is_revoked(&self, bearer: &Claims) -> bool {
        let ended = self.revoked.lock();
        let is_numbered = bearer.login != bearer.name;
        // Ignore the time at which a single login was revoked. A page may renew its token at the same moment.
        is_numbered && ended.contains_key(&bearer.login)
            || ended.get(&bearer.name).is_some_and(|until| bearer.since <= *until)
    }

    /// Revokes a login, or all current logins of a name.
    pub(super) fn revoke(&self, login: &str, now: u64) {
        self.merge(&HashMap::from([(login.to_owned(), now)]), now);
    }

    /// Merges revocations from another node. Returns all known ones.
    pub(super) fn merge(&self, theirs: &HashMap<String, u64>, now: u64) -> HashMap<String, u64> {
        let mut ended = self.revoked.lock();
        for (name, until) in theirs {
            let known = ended.entry(name.clone()).or_default();
            // Limit times from clocks far ahead, which would lock the name out. New tokens get a later time, and are
            // still valid here.
            *known = (*known).max(*until).min(now.saturating_add(MAX_SKEW - 1));
        }
        ended.retain(|_, until| now < until.saturating_add(TTL_MS + MAX_SKEW)); // older tokens have expired anyway
        ended.clone()
    }
}

fn parse(said: &str) -> Option<Claims> {
    let mut parts = said.strip_prefix("v1.")?.split('.');
    let login = String::from_utf8(URL_SAFE_NO_PAD.decode(parts.next()?).ok()?).ok()?;
    let name = login.split(SEPARATOR).next().unwrap_or_default().to_owned();
    let bearer = Claims { name, login, role: Role::parse(parts.next()?)?, since: parts.next()?.parse().ok()? };
    parts.next().is_none().then_some(bearer)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    const NOW: u64 = 1_800_000_000_000;

    #[test]
    fn token_is_valid_only_in_its_cluster() {
        let [a, b, c] = [Some("one secret for us"), Some("one secret for us"), None].map(|it| Tokens::new(it).unwrap());
        let token = a.issue("ann.é", Role::Operator, NOW);
        let bearer = Claims { name: "ann.é".into(), login: "ann.é".into(), role: Role::Operator, since: NOW };
        assert_eq!(b.verify(&token, NOW + 5), Ok(bearer));
        assert_eq!(c.verify(&token, NOW), Err(BadToken::Forged));
        assert_eq!(b.verify(&token.replace("operator", "administrator"), NOW), Err(BadToken::Forged));
        assert_eq!(b.verify("v1.x", NOW), Err(BadToken::Forged));
        assert_eq!(a.cookie_name(), b.cookie_name());
        assert_ne!(a.cookie_name(), c.cookie_name());
    }

    #[test]
    fn token_ends_by_expiry_or_logout() {
        let tokens = Tokens::new(None).unwrap();
        let token = tokens.issue("ann", Role::Viewer, NOW);
        assert!(tokens.verify(&token, NOW + TTL_MS - 1).is_ok());
        assert_eq!(tokens.verify(&token, NOW + TTL_MS), Err(BadToken::Expired));
        tokens.revoke("ann", NOW + 1);
        assert_eq!(tokens.verify(&token, NOW + 2), Err(BadToken::Expired));
        assert!(tokens.verify(&tokens.log_in("ann", Role::Viewer, NOW + 1).unwrap(), NOW + 2).is_ok());
        assert!(tokens.verify(&tokens.issue("bob", Role::Viewer, NOW), NOW + 2).is_ok());
    }

    #[test]
    fn stream_ends_with_its_login_unless_that_is_renewed() {
        let tokens = Tokens::new(None).unwrap();
        let bearer = tokens.verify(&tokens.log_in("ann", Role::Viewer, NOW).unwrap(), NOW).unwrap();
        assert!(tokens.is_active(&bearer, NOW + TTL_MS - 1) && !tokens.is_active(&bearer, NOW + TTL_MS));
        tokens.renew(&bearer.login, bearer.role, NOW + 9);
        assert!(tokens.is_active(&bearer, NOW + TTL_MS) && !tokens.is_active(&bearer, NOW + TTL_MS + 9));
        tokens.revoke("ann", NOW + 10);
        assert!(!tokens.is_active(&bearer, NOW + 11));
    }

    #[test]
    fn logout_ends_one_login() {
        let tokens = Tokens::new(None).unwrap();
        let login = |token: &str| tokens.verify(token, NOW + 9).map(|bearer| bearer.login);
        let [one, other] = [0, 1].map(|_| tokens.log_in("ann", Role::Viewer, NOW).unwrap());
        let ended = login(&one).unwrap();
        assert_eq!(tokens.verify(&one, NOW).unwrap().name, "ann");
        tokens.revoke(&ended, NOW + 1);
        assert_eq!(login(&one), Err(BadToken::Expired));
        assert_eq!(
            login(&tokens.issue(&ended, Role::Viewer, NOW + 5)),
            Err(BadToken::Expired),
            "a page renewed it meanwhile"
        );
        assert!(login(&other).is_ok());
        tokens.revoke("ann", NOW + 2);
        assert_eq!(login(&other), Err(BadToken::Expired), "her password is another one");
        assert!(login(&tokens.log_in("ann", Role::Viewer, NOW + 2).unwrap()).is_ok());
    }

    #[test]
    fn remote_logout_ignores_clock_skew() {
        let [here, there] = [0, 1].map(|_| Tokens::new(Some("one secret for us")).unwrap());
        let token = here.issue("ann", Role::Viewer, NOW);
        there.revoke("ann", NOW + 5000);
        here.merge(&there.merge(&HashMap::new(), NOW), NOW);
        assert_eq!(here.verify(&token, NOW), Err(BadToken::Expired));
        assert!(here.verify(&here.log_in("ann", Role::Viewer, NOW + 1).unwrap(), NOW + 1).is_ok(), "she logs in again");
        here.merge(&HashMap::from([("bob".into(), u64::MAX)]), NOW);
        assert!(here.verify(&here.log_in("bob", Role::Viewer, NOW).unwrap(), NOW).is_ok());
    }
}
