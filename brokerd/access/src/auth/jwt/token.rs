//! A token (RFC 7519, in the form of RFC 7515): its parts and its claims. Verify the signature before you read a claim.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use brokerd_config::Jwt;
use serde_json::{Map, Value};

use crate::auth::external_auth::ExternalLogin;
use crate::auth::login_acl::LoginAcl;

/// The tolerated difference between the clocks of the issuer and this node, in seconds.
const MAX_CLOCK_SKEW: f64 = 60.0;
const MAX_GROUPS: usize = 64;

#[derive(Debug)]
pub(super) struct Token<'a> {
    pub(super) algorithm: String,
    /// `kid`
    pub(super) key_id: Option<String>,
    pub(super) message: &'a [u8],
    pub(super) signature: Vec<u8>,
    claims: Vec<u8>,
}

impl<'a> Token<'a> {
    /// `None` if the password is not a token.
    pub(super) fn parse(password: &'a [u8]) -> Option<Self> {
        let parts: Vec<&[u8]> = password.splitn(4, |byte| *byte == b'.').collect();
        let [header, claims, signature] = parts[..] else { return None };
        let part = |text: &[u8]| BASE64_URL_SAFE_NO_PAD.decode(text).ok();
        let header: Map<String, Value> = serde_json::from_slice(&part(header)?).ok()?;
        let text = |name: &str| header.get(name).and_then(Value::as_str).map(str::to_owned);
        // Extensions in `crit` are not supported, so such a token is rejected (RFC 7515, 4.1.11).
        let algorithm = text("alg").filter(|_| !header.contains_key("crit")).unwrap_or_else(|| "none".into());
        let message = &password[..password.len() - signature.len() - 1];
        Some(Self { algorithm, key_id: text("kid"), message, signature: part(signature)?, claims: part(claims)? })
    }

    /// The user name and the login. Verify the signature first. An error is the reason to reject the token.
    pub(super) fn claims(&self, settings: &Jwt, now: f64) -> Result<(String, ExternalLogin), &'static str> {
        let claims: Map<String, Value> = serde_json::from_slice(&self.claims).map_err(|_| "its claims are not JSON")?;
        let text = |name: &str| claims.get(name).and_then(Value::as_str);
        let number = |name: &str| claims.get(name).map(Value::as_f64);
        if text("iss") != Some(&*settings.issuer) {
            return Err("its issuer is not auth.jwt.issuer");
        }
        let is_for_us = match claims.get("aud") {
            Some(Value::String(one)) => *one == settings.audience,
            Some(Value::Array(all)) => all.iter().any(|one| one.as_str() == Some(&*settings.audience)),
            _ => false,
        };
        if !is_for_us {
            return Err("its audience is not auth.jwt.audience");
        }
        let until = number("exp").flatten().ok_or("its `exp` is missing or not a number")?;
        if until <= now {
            return Err("it has expired");
        }
        match number("nbf") {
            Some(None) => return Err("its `nbf` is not a number"),
            Some(Some(from)) if from > now + MAX_CLOCK_SKEW => return Err("it is not valid yet"),
            _ => {}
        }
        let username =
            text(&settings.username).ok_or("the claim named by auth.jwt.username is missing or not a text")?.to_owned();
        let groups = settings.groups.as_ref().and_then(|name| claims.get(name));
        let groups = groups.map_or(Some(Vec::new()), parse_groups).ok_or("its groups are not a list of texts")?;
        let issued = number("iat").flatten().unwrap_or_default() * 1e6;
        let acl = claims.get(&settings.acl).filter(|acl| !acl.is_null());
        let acl = acl.map(LoginAcl::parse).transpose()?;
        let (expires_at, issued_at) = (Some(until as u64), Some(issued as u64));
        Ok((username, ExternalLogin { groups, expires_at, issued_at, acl, ..ExternalLogin::default() }))
    }
}

/// Accepts a list of names, or a single name.
pub(in crate::auth) fn parse_groups(value: &Value) -> Option<Vec<String>> {
    match value {
        Value::String(one) => Some(vec![one.clone()]),
        Value::Array(all) if all.len() <= MAX_GROUPS => all.iter().map(|one| one.as_str().map(str::to_owned)).collect(),
        _ => None,
    }
}
