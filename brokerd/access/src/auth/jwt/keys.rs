//! The keys that sign tokens (RFC 7517), and the verification of signatures (RFC 7518). A key is used only for
//! algorithms of its own kind, whatever a token says.

use aws_lc_rs::hmac;
use aws_lc_rs::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use serde_json::Value;

/// Each key of a set may be tried for one token.
const MAX_KEYS: usize = 32;
/// In bytes. Shorter secrets can be guessed (RFC 7518, 3.2).
const MIN_SECRET_LEN: usize = 32;
/// Begins a line whose secret is not text. Some programs have text secrets that begin with `base64:`.
const BASE64_MARK: &str = "decode-base64:";

pub(super) const ALGORITHMS: [&str; 13] = [
    "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA", "Ed25519", "HS256", "HS384",
    "HS512",
];

struct Key {
    /// `kid`
    id: Option<String>,
    /// `alg`, if the key is for one algorithm only.
    algorithm: Option<String>,
    material: Material,
}

enum Material {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
    Secret(Vec<u8>),
}

#[derive(Default)]
pub(super) struct KeySet(Vec<Key>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SignatureStatus {
    Valid,
    Invalid,
    /// The signing key is not in this set. It may be a newer one.
    UnknownKey,
}

impl KeySet {
    /// Parses a key set. Keys of other kinds and for other uses are ignored (RFC 7517, 5).
    pub(super) fn parse(set: &[u8]) -> Result<Self, String> {
        let set: Value = serde_json::from_slice(set).map_err(|error| format!("is not JSON: {error}"))?;
        let listed = set["keys"].as_array().ok_or("is not a JSON Web Key Set: expected {\"keys\": [...]}")?;
        if listed.len() > MAX_KEYS {
            return Err(format!("has {} keys; at most {MAX_KEYS} are allowed", listed.len()));
        }
        let keys: Vec<Key> = listed.iter().filter_map(Key::parse).collect();
        if keys.is_empty() {
            return Err("has no usable signature key: use RSA of at least 2048 bits, P-256, P-384 or Ed25519".into());
        }
        Ok(Self(keys))
    }

    /// Secrets that this node shares with the issuer.
    pub(super) fn from_secrets(secrets: &[String]) -> Result<Self, String> {
        let decode = |line: &String| match line.strip_prefix(BASE64_MARK) {
            Some(text) => {
                BASE64_STANDARD.decode(text).map_err(|_| format!("the text after `{BASE64_MARK}` is not base64"))
            }
            None => Ok(line.clone().into_bytes()),
        };
        let secrets = secrets.iter().map(decode).collect::<Result<Vec<_>, _>>()?;
        if secrets.is_empty() || secrets.len() > MAX_KEYS || secrets.iter().any(|it| it.len() < MIN_SECRET_LEN) {
            return Err(format!("each line must hold a secret of at least {MIN_SECRET_LEN} bytes"));
        }
        let key = |secret| Key { id: None, algorithm: None, material: Material::Secret(secret) };
        Ok(Self(secrets.into_iter().map(key).collect()))
    }

    /// Verifies a signature. The key that the token names, `id`, is tried first. The name is only a hint (RFC 7515,
    /// 4.1.4): many sets do not name their keys, so the others are tried too.
    pub(super) fn verify(
        &self,
        algorithm: &str,
        id: Option<&str>,
        message: &[u8],
        signature: &[u8],
    ) -> SignatureStatus {
        let is_named = |key: &&Key| id.is_some() && key.id.as_deref() == id;
        let is_for_it = |key: &&Key| key.algorithm.as_deref().is_none_or(|only| only == algorithm);
        let keys = || self.0.iter().filter(is_for_it);
        let mut is_known = false;
        for key in keys().filter(is_named).chain(keys().filter(|key| !is_named(key))) {
            match key.material.verify(algorithm, message, signature) {
                Some(true) => return SignatureStatus::Valid,
                Some(false) => is_known |= is_named(&key),
                None => {}
            }
        }
        if is_known { SignatureStatus::Invalid } else { SignatureStatus::UnknownKey }
    }
}

impl Key {
    fn parse(key: &Value) -> Option<Self> {
        let text = |name: &str| key[name].as_str();
        let bytes = |name: &str| BASE64_URL_SAFE_NO_PAD.decode(text(name)?).ok();
        // ring expects a point as the byte 4 and both coordinates (SEC 1, 2.3.3).
        let point = |length: usize| {
            let (x, y) = (bytes("x")?, bytes("y")?);
            (x.len() == length && y.len() == length).then(|| [&[4], &x[..], &y[..]].concat())
        };
        let is_for_signatures = text("use").is_none_or(|purpose| purpose == "sig")
            && key["key_ops"].as_array().is_none_or(|all| all.iter().any(|one| one == "verify"));
        let material = match (text("kty")?, text("crv")) {
            ("RSA", _) => {
                let without_zeros =
                    |bytes: Vec<u8>| bytes.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<_>>();
                let (n, e) = (without_zeros(bytes("n")?), without_zeros(bytes("e")?));
                (n.len() >= 256).then_some(Material::Rsa(RsaPublicKeyComponents { n, e }))?
            }
            ("EC", Some("P-256")) => Material::P256(point(32)?),
            ("EC", Some("P-384")) => Material::P384(point(48)?),
            ("OKP", Some("Ed25519")) => Material::Ed25519(bytes("x").filter(|x| x.len() == 32)?),
            _ => return None,
        };
        let owned = |name: &str| text(name).map(str::to_owned);
        is_for_signatures.then(|| Self { id: owned("kid"), algorithm: owned("alg"), material })
    }
}

impl Material {
    /// `None` if the key does not fit the algorithm.
    fn verify(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> Option<bool> {
        let by_rsa = |parameters: &RsaParameters| match self {
            Self::Rsa(key) => Some(key.verify(parameters, message, signature).is_ok()),
            _ => None,
        };
        let by = |algorithm: &'static dyn VerificationAlgorithm, key: &Vec<u8>| {
            Some(UnparsedPublicKey::new(algorithm, key).verify(message, signature).is_ok())
        };
        let by_hmac = |algorithm, secret: &[u8]| {
            Some(hmac::verify(&hmac::Key::new(algorithm, secret), message, signature).is_ok())
        };
        match (algorithm, self) {
            ("RS256", _) => by_rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            ("RS384", _) => by_rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            ("RS512", _) => by_rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            ("PS256", _) => by_rsa(&signature::RSA_PSS_2048_8192_SHA256),
            ("PS384", _) => by_rsa(&signature::RSA_PSS_2048_8192_SHA384),
            ("PS512", _) => by_rsa(&signature::RSA_PSS_2048_8192_SHA512),
            ("ES256", Self::P256(key)) => by(&signature::ECDSA_P256_SHA256_FIXED, key),
            ("ES384", Self::P384(key)) => by(&signature::ECDSA_P384_SHA384_FIXED, key),
            ("EdDSA" | "Ed25519", Self::Ed25519(key)) => by(&signature::ED25519, key),
            ("HS256", Self::Secret(secret)) => by_hmac(hmac::HMAC_SHA256, secret),
            ("HS384", Self::Secret(secret)) => by_hmac(hmac::HMAC_SHA384, secret),
            ("HS512", Self::Secret(secret)) => by_hmac(hmac::HMAC_SHA512, secret),
            _ => None,
        }
    }
}
