#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::path::Path;
use std::process::{Command, Output};

use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair,
};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::auth::external_auth::ExternalLogin;

const NOW: f64 = 1_000_000.0;

fn settings() -> config::Jwt {
    config::Jwt {
        keys: None,
        secret_file: None,
        issuer: "https://id".into(),
        audience: "mqtt".into(),
        username: "sub".into(),
        groups: Some("roles".into()),
        acl: "acl".into(),
        tls_ca: PathBuf::new(),
    }
}

fn token(header: &Value, claims: &Value, sign: impl FnOnce(&[u8]) -> Vec<u8>) -> String {
    let message = format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims.to_string()));
    let signature = BASE64.encode(sign(message.as_bytes()));
    format!("{message}.{signature}")
}

fn verify(keys: &KeySet, token: &str) -> SignatureStatus {
    let token = Token::parse(token.as_bytes()).expect("a token");
    keys.verify(&token.algorithm, token.key_id.as_deref(), token.message, &token.signature)
}

fn key_set(keys: &[Value]) -> KeySet {
    KeySet::parse(json!({ "keys": keys }).to_string().as_bytes()).unwrap()
}

fn ec_key(kind: &str, public: &[u8]) -> Value {
    let (x, y) = public[1..].split_at(public.len() / 2);
    json!({ "kty": "EC", "crv": kind, "kid": kind, "x": BASE64.encode(x), "y": BASE64.encode(y) })
}

fn openssl(directory: &Path, arguments: &str) -> Output {
    let made = Command::new("openssl").args(arguments.split(' ')).current_dir(directory).output().unwrap();
    assert!(made.status.success(), "{arguments}: {}", String::from_utf8_lossy(&made.stderr));
    made
}

fn rsa_key(directory: &Path) -> (Value, impl Fn(&str, &[u8]) -> Vec<u8>) {
    openssl(directory, "genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -out key.pem");
    let modulus = openssl(directory, "rsa -in key.pem -noout -modulus").stdout;
    let modulus = String::from_utf8(modulus).unwrap().trim().trim_start_matches("Modulus=").to_owned();
    let n: Vec<u8> =
        (0..modulus.len()).step_by(2).map(|at| u8::from_str_radix(&modulus[at..at + 2], 16).unwrap()).collect();
    let key = json!({ "kty": "RSA", "kid": "rsa", "use": "sig", "n": BASE64.encode(n), "e": "AQAB" });
    let directory = directory.to_owned();
    let sign = move |options: &str, message: &[u8]| {
        std::fs::write(directory.join("message"), message).unwrap();
        openssl(&directory, &format!("dgst {options} -sign key.pem -out signature message"));
        std::fs::read(directory.join("signature")).unwrap()
    };
    (key, sign)
}

#[test]
fn jwt_signature_needs_matching_algorithm() {
    let directory = tempfile::tempdir().unwrap();
    let random = SystemRandom::new();
    let pair = |algorithm| {
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        EcdsaKeyPair::from_pkcs8(algorithm, pkcs8.as_ref()).unwrap()
    };
    let (p256, p384) = (pair(&ECDSA_P256_SHA256_FIXED_SIGNING), pair(&ECDSA_P384_SHA384_FIXED_SIGNING));
    let ed25519 = Ed25519KeyPair::from_pkcs8(Ed25519KeyPair::generate_pkcs8(&random).unwrap().as_ref()).unwrap();
    let (rsa, sign_by_rsa) = rsa_key(directory.path());
    let okp = json!({ "kty": "OKP", "crv": "Ed25519", "kid": "ed", "x": BASE64.encode(ed25519.public_key().as_ref()) });
    let unknown = json!({ "kty": "oct", "kid": "rsa", "k": "c2VjcmV0" });
    let keys = key_set(&[
        rsa,
        ec_key("P-256", p256.public_key().as_ref()),
        ec_key("P-384", p384.public_key().as_ref()),
        okp,
        unknown,
    ]);
    let by_ec = |pair: &EcdsaKeyPair, message: &[u8]| pair.sign(&random, message).unwrap().as_ref().to_vec();
    let pss = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest";
    let sign = |algorithm: &str, message: &[u8]| match algorithm {
        "RS256" | "RS384" | "RS512" => sign_by_rsa(&format!("-sha{}", &algorithm[2..]), message),
        "PS256" | "PS384" | "PS512" => sign_by_rsa(&format!("-sha{} {pss}", &algorithm[2..]), message),
        "ES256" => by_ec(&p256, message),
        "ES384" => by_ec(&p384, message),
        _ => ed25519.sign(message).as_ref().to_vec(),
    };
    let all = ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"];
    let names = ["rsa", "rsa", "rsa", "rsa", "rsa", "rsa", "P-256", "P-384", "ed"];
    for (algorithm, key) in all.into_iter().zip(names) {
        let made = token(&json!({ "alg": algorithm, "kid": key }), &json!({ "sub": "a" }), |it| sign(algorithm, it));
        assert_eq!(verify(&keys, &made), SignatureStatus::Valid, "{algorithm}");
        let nameless = token(&json!({ "alg": algorithm }), &json!({ "sub": "a" }), |it| sign(algorithm, it));
        assert_eq!(verify(&keys, &nameless), SignatureStatus::Valid, "{algorithm} without kid");
        let (head, signature) = made.rsplit_once('.').unwrap();
        let other = format!(
            "{}.{signature}",
            head.replace(&BASE64.encode("{\"sub\":\"a\"}"), &BASE64.encode("{\"sub\":\"b\"}"))
        );
        assert_eq!(verify(&keys, &other), SignatureStatus::Invalid, "{algorithm}: another's claims");
        for another in all.into_iter().chain(["none", "HS256", ""]).filter(|it| *it != algorithm) {
            let made = token(&json!({ "alg": another, "kid": key }), &json!({}), |it| sign(algorithm, it));
            assert_ne!(verify(&keys, &made), SignatureStatus::Valid, "{algorithm} as {another}");
        }
    }
    let renamed = token(&json!({ "alg": "ES256", "kid": "next" }), &json!({}), |it| by_ec(&p256, it));
    assert_eq!(verify(&keys, &renamed), SignatureStatus::Valid, "a name is a hint");
    let next = pair(&ECDSA_P256_SHA256_FIXED_SIGNING);
    let by_next = |kid: &str| token(&json!({ "alg": "ES256", "kid": kid }), &json!({}), |it| by_ec(&next, it));
    assert_eq!(verify(&keys, &by_next("next")), SignatureStatus::UnknownKey, "it may be a later key");
    assert_eq!(verify(&keys, &by_next("P-256")), SignatureStatus::Invalid);
    let mut nameless = ec_key("P-256", next.public_key().as_ref());
    nameless.as_object_mut().unwrap().remove("kid");
    let mut of_other = nameless.clone();
    of_other["alg"] = "ES384".into();
    assert_eq!(verify(&key_set(&[nameless]), &by_next("next")), SignatureStatus::Valid);
    assert_eq!(
        verify(&key_set(&[of_other]), &by_next("next")),
        SignatureStatus::UnknownKey,
        "a key for another algorithm"
    );
}

#[test]
fn hs256_accepts_only_shared_secrets() {
    let secret = "0123456789abcdef0123456789abcdef".to_owned();
    let keys = KeySet::from_secrets(std::slice::from_ref(&secret)).unwrap();
    let by = |secret: &[u8]| {
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
        token(&json!({ "alg": "HS256", "kid": "any" }), &json!({}), |it| hmac::sign(&key, it).as_ref().to_vec())
    };
    assert_eq!(
        (verify(&keys, &by(secret.as_bytes())), verify(&keys, &by(b"other"))),
        (SignatureStatus::Valid, SignatureStatus::UnknownKey)
    );
    assert!(KeySet::from_secrets(&["short".to_owned()]).is_err() && KeySet::from_secrets(&[]).is_err());
    assert!(KeySet::parse(br#"{"keys":[{"kty":"oct","k":"c2VjcmV0"}]}"#).is_err(), "a secret in a set of public keys");
    assert!(KeySet::parse(b"{}").is_err() && KeySet::parse(b"<html>").is_err());
}

#[test]
fn missing_or_mistyped_claims_are_refused() {
    let good =
        json!({ "iss": "https://id", "aud": ["mqtt", "web"], "exp": NOW + 60.0, "sub": "ann", "roles": ["a", "b"] });
    let claims = |claims: &Value| {
        let text = token(&json!({ "alg": "ES256" }), claims, |_| Vec::new());
        Token::parse(text.as_bytes()).unwrap().claims().and_then(|claims| claims.login(&settings(), &[], NOW, false))
    };
    let groups = ["a", "b"].map(str::to_owned).to_vec();
    let login = ExternalLogin { groups, expires_at: Some(1_000_060), issued_at: Some(0), ..ExternalLogin::default() };
    assert_eq!(claims(&good), Ok((Some("ann".into()), login)));
    for (issued, micros) in [(json!(NOW), 1_000_000_000_000), (json!(7.5), 7_500_000), (json!("7"), 0), (json!(-7), 0)]
    {
        let mut claimed = good.clone();
        claimed["iat"] = issued;
        assert_eq!(claims(&claimed).unwrap().1.issued_at, Some(micros), "{claimed}");
    }
    for (name, value) in [
        ("iss", json!("https://other")),
        ("iss", Value::Null),
        ("aud", json!("other")),
        ("aud", json!(["other"])),
        ("aud", Value::Null),
        ("exp", json!("1000060")), // CVE-2026-25537
        ("exp", json!(NOW)),
        ("exp", Value::Null),
        ("nbf", json!(NOW + 120.0)),
        ("nbf", json!("0")),
        ("sub", json!(7)),
        ("roles", json!({ "a": 1 })),
        ("roles", json!([1])),
        ("acl", json!("a/#")),
    ] {
        let mut claimed = good.clone();
        claimed[name] = value.clone();
        assert!(claims(&claimed).is_err(), "{name} = {value}");
        if value.is_null() {
            claimed.as_object_mut().unwrap().remove(name);
            assert!(claims(&claimed).is_err(), "without {name}");
        }
    }
}

proptest! {
    #[test]
    fn token_parser_never_panics(header in "\\PC{0,40}", claims in "\\PC{0,40}", rest in "[-_a-zA-Z0-9.=]{0,20}") {
        let parts = [header.as_str(), &claims].map(|part| BASE64.encode(part)).join(".");
        for password in [format!("{parts}.{rest}"), rest, header] {
            if let Some(token) = Token::parse(password.as_bytes()) {
                let _ = token.claims().and_then(|claims| claims.login(&settings(), &[], NOW, false));
            }
        }
    }
}

#[tokio::test]
async fn unknown_jwt_key_reloads_keys_rarely() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("keys");
    let random = SystemRandom::new();
    let pairs = [0, 1, 2]
        .map(|_| Ed25519KeyPair::from_pkcs8(Ed25519KeyPair::generate_pkcs8(&random).unwrap().as_ref()).unwrap());
    let write = |known: &[usize]| {
        let key = |at: &usize| {
            let x = BASE64.encode(pairs[*at].public_key().as_ref());
            json!({ "kty": "OKP", "crv": "Ed25519", "kid": at.to_string(), "x": x })
        };
        std::fs::write(&path, json!({ "keys": known.iter().map(key).collect::<Vec<_>>() }).to_string()).unwrap();
    };
    let made = |at: usize| {
        token(&json!({ "alg": "EdDSA", "kid": at.to_string() }), &json!({}), |it| pairs[at].sign(it).as_ref().to_vec())
    };
    write(&[0]);
    let jwt = Jwt::load(&config::Jwt { keys: Some(config::Keys::File(path.clone())), ..settings() }).unwrap();
    let judge = async |at: usize| jwt.verify(&Token::parse(made(at).as_bytes()).unwrap()).await;
    assert_eq!(judge(0).await, Ok(()));
    write(&[0, 1]);
    assert_eq!(judge(1).await, Ok(()));
    write(&[0, 1, 2]);
    assert_eq!(judge(2).await, Err(Denied::BadUserNameOrPassword), "they were read a moment ago");
    jwt.install(jwt.read_files().unwrap());
    assert_eq!(judge(2).await, Ok(()));
    std::fs::remove_file(&path).unwrap();
    assert_eq!((judge(0).await, jwt.read_files().is_err()), (Ok(()), true), "what is known serves on");
}
