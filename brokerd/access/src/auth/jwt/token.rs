//! A token (RFC 7519, in the form of RFC 7515): its parts and its claims. Verify the signature before you read a claim.

use std::borrow::Cow;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use brokerd_config::{ClaimValue, Jwt, JwtClaims};
use serde_json::{Map, Value};

use crate::auth::Credentials;
use crate::auth::external_auth::{CLIENTID_OVERRIDE, ExternalLogin};
use crate::auth::login_acl::LoginAcl;
use crate::auth::scope::{Attributes, scalar_text};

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

    /// Verify the signature first.
    pub(super) fn claims(&self) -> Result<Claims, &'static str> {
        serde_json::from_slice(&self.claims).map(Claims).map_err(|_| "its claims are not JSON")
    }
}

pub(super) struct Claims(Map<String, Value>);

impl Claims {
    /// A claim that is a text, a number or a boolean.
    pub(super) fn scalar(&self, name: &str) -> Option<Cow<'_, str>> {
        scalar_text(self.get(name)?)
    }

    /// If no claim has this name, its dots lead into objects.
    fn get(&self, name: &str) -> Option<&Value> {
        let nested = || {
            let (first, rest) = name.split_once('.')?;
            rest.split('.').try_fold(self.0.get(first)?, |object, key| object.get(key))
        };
        self.0.get(name).or_else(nested)
    }

    /// A token without the claim belongs to no tenant.
    pub(super) fn names_tenant(&self, claim: &str, tenant: &str) -> bool {
        self.scalar(claim).map_or(tenant.is_empty() && self.get(claim).is_none(), |named| named == tenant)
    }

    /// Checks `auth.jwt.verify_claims`. With `is_strict`, only a text at the top level counts.
    pub(super) fn verify(&self, wanted: &JwtClaims, client: &Credentials, is_strict: bool) -> Result<(), &'static str> {
        let holds = |(name, value): &(String, ClaimValue)| {
            let expected = match value {
                ClaimValue::Text(text) => Some(&**text),
                ClaimValue::Username => client.username.as_deref(),
                ClaimValue::ClientId => Some(&*client.client_id),
            };
            let found =
                if is_strict { self.0.get(name).and_then(Value::as_str).map(Cow::from) } else { self.scalar(name) };
            expected.is_some() && found.as_deref() == expected
        };
        if wanted.verified.iter().all(holds) {
            Ok(())
        } else {
            Err("a claim of auth.jwt.verify_claims is missing or differs")
        }
    }

    /// Checks `auth.jwt.verify_iat`.
    pub(super) fn verify_iat(&self, now: f64, is_strict: bool) -> Result<(), &'static str> {
        match self.0.get("iat").map(Value::as_f64) {
            Some(None) => Err("its `iat` is not a number (auth.jwt.verify_iat)"),
            Some(Some(issued)) if issued > now + clock_skew(is_strict) => {
                Err("its `iat` is in the future (auth.jwt.verify_iat): check the clock of its issuer")
            }
            _ => Ok(()),
        }
    }

    /// The user name and the login. `optional` are the claims that may be missing. An error is the reason to reject the
    /// token.
    pub(super) fn login(
        &self,
        settings: &Jwt,
        optional: &[&str],
        now: f64,
        is_strict: bool,
    ) -> Result<(Option<String>, ExternalLogin), &'static str> {
        let claims = &self.0;
        let text = |name: &str| claims.get(name).and_then(Value::as_str);
        let number = |name: &str| claims.get(name).map(Value::as_f64);
        let is_waived = |name: &str, claim: &str| optional.contains(&name) && !claims.contains_key(claim);
        let is_unchecked =
            |name: &str, wanted: &str| is_waived(name, name) || optional.contains(&name) && wanted.is_empty();
        if text("iss") != Some(&*settings.issuer) && !is_unchecked("iss", &settings.issuer) {
            return Err("its issuer is not auth.jwt.issuer");
        }
        let is_for_us = match claims.get("aud") {
            Some(Value::String(one)) => *one == settings.audience,
            Some(Value::Array(all)) => all.iter().any(|one| one.as_str() == Some(&*settings.audience)),
            _ => false,
        };
        if !is_for_us && !is_unchecked("aud", &settings.audience) {
            return Err("its audience is not auth.jwt.audience");
        }
        let until = number("exp").flatten();
        if until.is_none() && !is_waived("exp", "exp") {
            return Err("its `exp` is missing or not a number");
        }
        if until.is_some_and(|until| until <= now) {
            return Err("it has expired");
        }
        match number("nbf") {
            Some(None) => return Err("its `nbf` is not a number"),
            Some(Some(from)) if from > now + clock_skew(is_strict) => return Err("it is not valid yet"),
            _ => {}
        }
        let username = text(&settings.username).map(str::to_owned);
        if username.is_none() && !is_waived("sub", &settings.username) {
            return Err("the claim named by auth.jwt.username is missing or not a text");
        }
        let groups = settings.groups.as_ref().and_then(|name| claims.get(name));
        let groups = groups.map_or(Some(Vec::new()), parse_groups).ok_or("its groups are not a list of texts")?;
        let issued = number("iat").flatten().unwrap_or_default() * 1e6;
        let acl = claims.get(&settings.acl).filter(|acl| is_strict || !acl.is_null());
        let acl = acl.map(|acl| LoginAcl::parse(acl, is_strict)).transpose()?;
        let (expires_at, issued_at) = (until.map(|until| until as u64), Some(issued as u64));
        let client_id = self.scalar(CLIENTID_OVERRIDE).filter(|id| !id.is_empty()).map(Into::into);
        let attributes = Attributes::from_json(claims.get("client_attrs"));
        Ok((
            username,
            ExternalLogin { groups, expires_at, issued_at, acl, client_id, attributes, ..ExternalLogin::default() },
        ))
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

const fn clock_skew(is_strict: bool) -> f64 {
    if is_strict { 0.0 } else { MAX_CLOCK_SKEW }
}
