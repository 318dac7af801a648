//! Exposes the parsers of this module to the fuzz targets. The broker does not use it.

use std::net::IpAddr;

use super::Action;
use super::acl::{Acl, Subject};
pub use super::jwt::fuzz::jwt;
pub use super::scram::fuzz::scram;
use super::users::Users;

#[derive(Debug)]
pub struct Rules(Acl);

impl Rules {
    pub fn parse(text: &str) -> Result<Self, String> {
        Acl::parse(text).map(Self).map_err(|bad| bad.to_string())
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.0.len()
    }

    #[must_use]
    pub fn allows(&self, client_id: &str, user: Option<&str>, ip: IpAddr, action: Action<'_>) -> bool {
        self.0.allows(&Subject { client_id, user, ip, identity: None }, action)
    }
}

/// Parses a password file. Returns whether each of `names` exists, and the number of users.
pub fn passwords(text: &str, names: &[&str]) -> Result<(Vec<bool>, usize), String> {
    let users = Users::parse(text).map_err(|bad| bad.to_string())?;
    let known = names.iter().map(|name| users.find(name).is_some()).collect();
    Ok((known, users.len()))
}
