//! The keys of `[auth.jwt]` that say which claims a token needs.

use super::external_auth::read_text;
use super::mountpoint::Variable;
use super::reader::Reader;

const KEYS: [&str; 4] =
    ["auth.jwt.optional_claims", "auth.jwt.verify_claims", "auth.jwt.tenant", "auth.jwt.verify_iat"];
const OPTIONAL_HINT: &str = "a list of iss, aud, exp and sub, as in [\"iss\", \"aud\"]";
const VERIFY_HINT: &str = "a list of CLAIM=VALUE, as in [\"stage=prod\", \"device=${clientid}\"]";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JwtClaims {
    /// The claims that a token may lack. `sub` stands for the claim with the user name.
    pub optional: Vec<&'static str>,
    /// Claims, and the value that each must have.
    pub verified: Vec<(String, ClaimValue)>,
    /// The claim that must name the client's tenant.
    pub tenant: Option<String>,
    /// Whether a token is refused before the time in its `iat`.
    pub verifies_iat: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimValue {
    Text(String),
    /// The user name in the CONNECT.
    Username,
    ClientId,
}

fn parse_verified(text: &str) -> Option<(String, ClaimValue)> {
    let (claim, value) = text.split_once('=').filter(|(claim, value)| !claim.is_empty() && !value.is_empty())?;
    let value = match value {
        _ if value == Variable::Username.to_string() => ClaimValue::Username,
        _ if value == Variable::ClientId.to_string() => ClaimValue::ClientId,
        _ if value.contains("${") => return None,
        _ => ClaimValue::Text(value.to_owned()),
    };
    Some((claim.to_owned(), value))
}

pub(super) fn read(r: &mut Reader, has_jwt: bool) -> JwtClaims {
    let [optional, verified, tenant, iat] = KEYS;
    let claims = JwtClaims {
        optional: r
            .list(optional, OPTIONAL_HINT, |text| ["iss", "aud", "exp", "sub"].into_iter().find(|it| *it == text)),
        verified: r.list(verified, VERIFY_HINT, parse_verified),
        tenant: read_text(r, tenant),
        verifies_iat: r.boolean(iat, false),
    };
    let is_configured = has_jwt || r.is_set("auth.jwt.keys") || r.is_set("auth.jwt.secret_file");
    for key in KEYS {
        if r.is_set(key) && !is_configured {
            r.refuse(key, "has no effect without auth.jwt.keys: set it to the file or URL of the token keys");
        }
    }
    claims
}
