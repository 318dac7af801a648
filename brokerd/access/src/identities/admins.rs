//! Administrators with a token or a password: rows of kind `Admin`.

use proto::identities::{About, Credential, Row, credential};

use super::{Identities, Key, Kind, Secret, is_disabled, is_valid_at, match_secret, row_exists};

/// Separates name and secret, in a token and in an HTTP login.
const SEPARATOR: char = ':';

#[must_use]
pub fn is_valid_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_graphic() && c != SEPARATOR;
    (1..=64).contains(&name.len()) && name.chars().all(is_plain)
}

#[must_use]
pub fn token(name: &str, secret: &Secret) -> String {
    format!("{name}{SEPARATOR}{}", secret.text)
}

/// Whether the row accepts logins at this time, in microseconds since 1970.
fn accepts_logins(row: &Row, about: &About, now: u64) -> bool {
    row_exists(row) && !is_disabled(row) && (about.until == 0 || now < about.until)
}

/// The password of an administrator.
#[derive(Debug)]
pub struct Login {
    /// Changes with the password.
    pub id: String,
    pub hash: String,
    pub role: String,
}

#[must_use]
pub fn has_password(row: &Row) -> bool {
    row.credentials.iter().any(|one| one.kind == credential::Kind::Password as i32)
}

impl Identities {
    /// `None` if this administrator cannot log in with a password.
    #[must_use]
    pub fn login(&self, name: &str) -> Option<Login> {
        let (row, now) = (self.get(&Key::new(Kind::Admin, name).ok()?)?, self.now());
        let about = row.about.as_ref().filter(|about| accepts_logins(&row, about, now))?;
        let is_password =
            |one: &&Credential| one.kind == credential::Kind::Password as i32 && is_valid_at(&row, one, now);
        let one = row.credentials.iter().rev().find(is_password)?;
        let hash = String::from_utf8(one.check.clone()).ok()?;
        Some(Login { id: one.id.clone(), hash, role: about.role.clone() })
    }

    /// The name and role of a token's owner; `None` if the token is not valid.
    #[must_use]
    pub fn role_of(&self, token: &str) -> Option<(String, String)> {
        let (name, secret) = token.split_once(SEPARATOR)?;
        let (row, now) = (self.get(&Key::new(Kind::Admin, name).ok()?)?, self.now());
        let about = row.about.as_ref().filter(|about| accepts_logins(&row, about, now))?;
        match_secret(&row, secret.as_bytes(), now)?;
        Some((name.to_owned(), about.role.clone()))
    }
}
