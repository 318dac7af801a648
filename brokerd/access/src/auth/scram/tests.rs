#![allow(clippy::unwrap_used)]

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::{hmac, pbkdf2};
use proptest::prelude::*;

use super::keys::Keys;
use super::{BASE64_STANDARD, Engine, messages};

const CLIENT_FIRST: &str = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
const SERVER_FIRST: &str = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
const CLIENT_FINAL: &str =
    "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
const SERVER_SIGNATURE: &str = "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";

fn hash_text(password: &str, salt: &[u8], rounds: u32) -> String {
    let mut salted = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, rounds.try_into().unwrap(), salt, password.as_bytes(), &mut salted);
    let key = |name: &[u8]| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &salted), name);
    let stored = digest(&SHA256, key(b"Client Key").as_ref());
    let [salt, stored, server] =
        [salt, stored.as_ref(), key(b"Server Key").as_ref()].map(|part| BASE64_STANDARD.encode(part));
    format!("SCRAM-SHA-256${rounds}:{salt}${stored}:{server}")
}

#[test]
fn rfc_example_verifies_only_its_password() {
    let salt = BASE64_STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
    let first = messages::parse_first(CLIENT_FIRST.as_bytes()).unwrap();
    assert_eq!((&*first.header, &*first.name, &*first.nonce), ("n,,", "user", "rOprNGfwEbeRWgbNEkqO"));
    let last = messages::parse_final(CLIENT_FINAL.as_bytes()).unwrap();
    assert_eq!(last.header, first.header.as_bytes());
    let message = format!("{},{SERVER_FIRST},{}", first.bare, last.signed);
    let answer = |password: &str| {
        let keys = Keys::parse(&hash_text(password, &salt, 4096)).unwrap().unwrap();
        assert_eq!(Keys::from_bytes(&keys.to_bytes()).as_ref(), Some(&keys));
        keys.verify_proof(message.as_bytes(), &last.proof).map(|answer| BASE64_STANDARD.encode(answer))
    };
    assert_eq!(answer("pencil").as_deref(), Some(SERVER_SIGNATURE));
    assert_eq!(answer("pencils"), None);
    assert_eq!(Keys::decoy(4096, salt).verify_proof(message.as_bytes(), &last.proof), None);
}

#[test]
fn client_first_message_follows_the_rfc() {
    let name = |text: &str| messages::parse_first(text.as_bytes()).map(|first| first.name);
    assert_eq!(name("y,,n=a=2Cb=3Dc,r=x").as_deref(), Some("a,b=c"));
    assert_eq!(name("n,a=ann,n=ann,r=x,more=1").as_deref(), Some("ann"));
    for wrong in [
        "",
        "n",
        "n,,",
        "p=tls-exporter,,n=ann,r=x",
        "n,a=bob,n=ann,r=x",
        "n,,m=1,n=ann,r=x",
        "n,,n=,r=x",
        "n,,n=a=2cb,r=x",
        "n,,n=a=,r=x",
        "n,,n=acme\0ann,r=x",
        "n,,n=ann,r=",
        "n,,n=ann,r=a b",
        "x,,n=ann,r=x",
    ] {
        assert_eq!(name(wrong), None, "{wrong:?}");
    }
}

#[test]
fn broken_scram_hash_is_refused() {
    assert!(Keys::parse("$argon2id$v=19$m=8,t=1,p=1$a$b").is_none());
    let whole = hash_text("pencil", b"fifteen bytes..", 15_000);
    assert!(Keys::parse(&whole).unwrap().is_ok());
    for at in 14..whole.len() {
        let told = Keys::parse(&whole[..at]).unwrap();
        assert!(told.is_err() || at >= whole.len() - 1, "{}", &whole[..at]); // padding is optional
    }
}

proptest! {
    #[test]
    fn parsers_never_panic(text in "([nypra=,]|c=biws|=2C|=3D|\\PC){0,40}", bytes: Vec<u8>) {
        for data in [text.as_bytes(), &bytes] {
            let _ = (messages::parse_first(data), messages::parse_final(data), Keys::from_bytes(data));
        }
        let _ = Keys::parse(&format!("SCRAM-SHA-256${text}"));
    }
}
