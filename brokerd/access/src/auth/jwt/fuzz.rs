//! The fuzz target for tokens and key sets. It panics if a guarantee is broken.
#![allow(clippy::unwrap_used)]

use aws_lc_rs::hmac;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use brokerd_config as config;
use serde_json::Value;

use super::keys::{KeySet, SignatureStatus};
use super::token::Token;

const NOW: f64 = 1_000.0;

/// The lines of the input are a header, claims, a key set and a signature. The whole input is also tried as a token.
pub fn jwt(data: &[u8]) {
    let mut lines = data.splitn(4, |byte| *byte == b'\n');
    let [header, claims, set, signature] = [(); 4].map(|()| lines.next().unwrap_or_default());
    let secret = "x".repeat(64);
    let ours = KeySet::from_secrets(std::slice::from_ref(&secret)).unwrap();
    let is_right = |keys: &KeySet, it: &Token<'_>| {
        keys.verify(&it.algorithm, it.key_id.as_deref(), it.message, &it.signature) == SignatureStatus::Valid
    };
    let message = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims));
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), message.as_bytes());
    let [forged, signed] = [signature, tag.as_ref()].map(|it| format!("{message}.{}", BASE64.encode(it)));
    for token in [data, forged.as_bytes()].into_iter().filter_map(Token::parse) {
        assert!(!is_right(&ours, &token) || forged == signed, "a forged token is accepted");
        let is_accepted = KeySet::parse(set).is_ok_and(|keys| is_right(&keys, &token));
        assert!(!is_accepted || !matches!(&*token.algorithm, "none" | "HS256"), "a public key serves as a secret");
    }
    let Some(token) = Token::parse(signed.as_bytes()) else { return };
    assert_eq!(is_right(&ours, &token), token.algorithm == "HS256");
    if let Ok((Some(username), login)) = token.claims().and_then(|claims| claims.login(&settings(), &[], NOW, false)) {
        let given: Value = serde_json::from_slice(claims).unwrap();
        assert!(given["iss"] == "i" && given["sub"] == *username && given["exp"].as_f64().unwrap() > NOW);
        assert!(given["aud"] == "a" || given["aud"].as_array().unwrap().contains(&"a".into()));
        assert_eq!(login.acl.is_none(), given["acl"].is_null(), "restrictions are ignored");
    }
}

fn settings() -> config::Jwt {
    let [issuer, audience, username, groups, acl] = ["i", "a", "sub", "groups", "acl"].map(String::from);
    config::Jwt {
        keys: None,
        secret_file: None,
        issuer,
        audience,
        username,
        groups: Some(groups),
        acl,
        tls_ca: "".into(),
    }
}
