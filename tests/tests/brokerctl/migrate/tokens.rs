//! EMQX's JWT authenticator, the authenticators of single listeners, and the hashes of other programs.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;

use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RsaKeyPair};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use tempfile::TempDir;
use tests::ctl::CtlOutput;
use tests::packet::Connect;
use tests::ports;
use tests::raw::Raw;
use tests::wait;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::{
    DENIED, check_config, directory, has_open_listeners, lost_settings, may_publish, migrate_emqx, one_listener, shell,
    start, written_config,
};

const SECRET: &str = "hunter2-hunter2-hunter2-hunter2-hunter2";
const DATABASE: &str = "{mechanism = password_based, backend = built_in_database}";

fn hmac_jwt(settings: &str) -> String {
    format!("{{mechanism = jwt, use_jwks = false, algorithm = hmac-based, secret = \"{SECRET}\", {settings}}}")
}

fn token(algorithm: &str, claims: &Value, sign: impl FnOnce(&[u8]) -> Vec<u8>) -> String {
    let part = |value: &Value| BASE64_URL_SAFE_NO_PAD.encode(value.to_string());
    let message = format!("{}.{}", part(&json!({"alg": algorithm})), part(claims));
    format!("{message}.{}", BASE64_URL_SAFE_NO_PAD.encode(sign(message.as_bytes())))
}

fn signer(algorithm: hmac::Algorithm, secret: &[u8]) -> impl FnOnce(&[u8]) -> Vec<u8> {
    move |message| hmac::sign(&hmac::Key::new(algorithm, secret), message).as_ref().to_vec()
}

fn hs256(claims: &Value) -> String {
    token("HS256", claims, signer(hmac::HMAC_SHA256, SECRET.as_bytes()))
}

async fn login(address: SocketAddr, name: &str, password: &str) -> Option<Raw> {
    let (client, answer) = Raw::try_connect(address, &Connect::v5("c1").login(name, password)).await;
    (answer.code == 0).then_some(client)
}

async fn migrate(config: &str, rules: &str) -> (TempDir, CtlOutput) {
    let dir = directory(&[("emqx.conf", &format!("authorization.no_match = deny\n{config}")), ("acl.conf", rules)]);
    let migrated = migrate_emqx(dir.path(), &["emqx.conf"], true).await;
    let written = std::fs::read_to_string(dir.path().join("new/brokerd.toml")).unwrap();
    assert!(!format!("{migrated:?}{written}").contains("hunter2"), "{migrated:?}");
    (dir, migrated)
}

#[tokio::test]
async fn tokens_keep_their_claims_and_permissions() {
    let address = ports::free();
    let claims = "verify_claims {name = \"${username}\", device = \"${clientid}\", iss = shop}, acl_claim_name = may";
    let config = format!("{}authentication = [{}]", one_listener(address), hmac_jwt(claims));
    let (dir, migrated) = migrate(&config, r#"{allow, all, publish, ["by/${username}"]}."#).await;
    assert!(migrated.code == 0 && migrated.stdout.contains("optional_claims`: aud, exp"), "{migrated:?}");
    let mode = std::fs::metadata(dir.path().join("new/auth-jwt.secret")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let _brokerd = start(dir.path()).await;

    let rules = json!([{"permission": "allow", "action": "publish", "topic": "extra"}]);
    let good = json!({"name": "ann", "device": "c1", "iss": "shop", "may": rules});
    let mut client = login(address, "ann", &hs256(&good)).await.unwrap();
    for (topic, is_allowed) in [("by/ann", true), ("extra", true), ("by/bob", false)] {
        assert_eq!(may_publish(&mut client, topic).await, is_allowed, "{topic}");
    }
    assert!(login(address, "bob", &hs256(&good)).await.is_none());
    for (claim, value) in [("device", json!("c2")), ("iss", json!("other")), ("exp", json!(1))] {
        let mut claims = good.clone();
        claims[claim] = value;
        assert!(login(address, "ann", &hs256(&claims)).await.is_none(), "{claim}");
    }
    assert_ne!(Raw::try_connect(address, &Connect::v5("c1")).await.1.code, 0);
}

#[tokio::test]
async fn token_allows_no_more_than_in_emqx() {
    let address = ports::free();
    let config = format!("{}authentication = [{}]", one_listener(address), hmac_jwt("verify_claims.site = \"7\""));
    let (dir, _) = migrate(&config, "").await;
    let _brokerd = start(dir.path()).await;
    let soon = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 59;
    for claims in [json!({"site": "7", "nbf": soon}), json!({"site": 7}), json!({"site": "7", "acl": null})] {
        assert!(login(address, "ann", &hs256(&claims)).await.is_none(), "{claims}");
    }
    let spaced = json!([{"permission": "allow", "action": "all", "topic": "a", "qos": "0, 1"}]);
    assert!(login(address, "ann", &hs256(&json!({"site": "7", "acl": spaced}))).await.is_none());
    let topics = ["short/%c", "long/${clientid}"];
    for acl in [json!({"pub": topics}), json!([{"permission": "allow", "action": "publish", "topics": topics}])] {
        let mut client = login(address, "ann", &hs256(&json!({"site": "7", "acl": acl}))).await.unwrap();
        assert!(!may_publish(&mut client, "short/c1").await, "{acl}");
        assert!(may_publish(&mut client, "long/c1").await, "{acl}");
    }
    let rule = |permission, topic| json!({"permission": permission, "action": "publish", "topic": topic});
    let claims = json!({"site": "7", "acl": [rule("deny", "short/%c"), rule("allow", "#")]});
    let mut client = login(address, "ann", &hs256(&claims)).await.unwrap();
    assert_eq!([may_publish(&mut client, "short/%c").await, may_publish(&mut client, "other").await], [false, true]);
}

#[tokio::test]
async fn shared_subscription_needs_a_rule_for_its_topic() {
    let address = ports::free();
    let (dir, _) = migrate(&format!("{}authentication = [{}]", one_listener(address), hmac_jwt("")), "").await;
    let _brokerd = start(dir.path()).await;
    let topics = ["$share/g/a", "eq $share/g/b", "$queue/c", "d"];
    for acl in [json!({"sub": topics}), json!([{"permission": "allow", "action": "subscribe", "topics": topics}])] {
        let mut client = login(address, "ann", &hs256(&json!({"acl": acl}))).await.unwrap();
        for (filter, code) in [("$share/g/a", DENIED), ("$share/g/b", DENIED), ("$queue/c", DENIED), ("$share/g/d", 0)]
        {
            assert_eq!(client.subscribe(filter, 0).await, code, "{filter} with {acl}");
        }
    }
}

#[tokio::test]
async fn audience_is_a_text_unless_emqx_accepts_lists() {
    let address = ports::free();
    let config = format!("{}authentication = [{}]", one_listener(address), hmac_jwt("verify_claims.aud = mqtt"));
    let (dir, _) = migrate(&config, "").await;
    let _brokerd = start(dir.path()).await;
    assert!(login(address, "ann", &hs256(&json!({"aud": "mqtt"}))).await.is_some());
    for claims in [json!({"aud": ["mqtt"]}), json!({"aud": "other"}), json!({})] {
        assert!(login(address, "ann", &hs256(&claims)).await.is_none(), "{claims}");
    }
}

#[tokio::test]
async fn binary_secret_works_with_each_digest() {
    let (address, secret) = (ports::free(), [0xff, b'\n', 0, 7].repeat(8));
    let settings = format!("secret = \"{}\", secret_base64_encoded = true", BASE64_STANDARD.encode(&secret));
    let config = format!("{}authentication = [{}]", one_listener(address), hmac_jwt(&settings));
    let (dir, migrated) = migrate(&config, "{allow, all}.").await;
    assert_eq!(migrated.code, 0, "{migrated:?}");
    let _brokerd = start(dir.path()).await;
    for (name, algorithm) in [("HS256", hmac::HMAC_SHA256), ("HS384", hmac::HMAC_SHA384), ("HS512", hmac::HMAC_SHA512)]
    {
        assert!(login(address, name, &token(name, &json!({}), signer(algorithm, &secret))).await.is_some(), "{name}");
        assert!(login(address, name, &token(name, &json!({}), signer(algorithm, b"x"))).await.is_none(), "{name}");
    }
}

/// Everybody who reads the file could sign tokens with such a text.
#[tokio::test]
async fn name_of_a_variable_is_no_secret() {
    let name = "mqtt_broker_jwt_signing_secret_key";
    let upper = name.to_uppercase();
    for (secret, is_accepted) in [
        (format!("${name}"), false),
        (format!("prefix-${upper}"), false),
        (format!("$({name})"), false),
        (format!("{{{{ {name} }}}}"), false),
        (format!("__{upper}__"), false),
        (format!("{name}$x7(%"), true),
    ] {
        let jwt = hmac_jwt(&format!("secret = \"{secret}\""));
        let (dir, migrated) = migrate(&format!("authentication = [{jwt}]"), "{allow, all}.").await;
        assert_eq!(super::has_open_listeners(dir.path()), is_accepted, "{secret}: {migrated:?}");
    }
}

/// Signs with a private key in PKCS #8.
fn sign(algorithm: &str, key: &[u8], message: &[u8]) -> Vec<u8> {
    let random = SystemRandom::new();
    let by_curve =
        |curve| EcdsaKeyPair::from_pkcs8(curve, key).unwrap().sign(&random, message).unwrap().as_ref().to_vec();
    match algorithm {
        "ES256" => by_curve(&signature::ECDSA_P256_SHA256_FIXED_SIGNING),
        "ES384" => by_curve(&signature::ECDSA_P384_SHA384_FIXED_SIGNING),
        "EdDSA" => Ed25519KeyPair::from_pkcs8_maybe_unchecked(key).unwrap().sign(message).as_ref().to_vec(),
        _ => {
            let (key, mut signed) = (RsaKeyPair::from_pkcs8(key).unwrap(), vec![0; 256]);
            key.sign(&signature::RSA_PKCS1_SHA256, &random, message, &mut signed).unwrap();
            signed
        }
    }
}

#[tokio::test]
async fn public_keys_in_pem_verify_tokens() {
    for (algorithm, kind) in [
        ("RS256", "RSA -pkeyopt rsa_keygen_bits:2048"),
        ("ES256", "EC -pkeyopt ec_paramgen_curve:P-256"),
        ("ES384", "EC -pkeyopt ec_paramgen_curve:P-384"),
        ("EdDSA", "ED25519"),
    ] {
        let (address, keys) = (ports::free(), directory(&[]));
        let make = format!(
            "openssl genpkey -algorithm {kind} -out key && openssl pkcs8 -topk8 -nocrypt -in key -outform DER -out der \
             && openssl pkey -in key -pubout && openssl req -x509 -key key -subj /CN=a -out certificate"
        );
        let (pem, key) = (shell(keys.path(), &make).await.stdout, std::fs::read(keys.path().join("der")).unwrap());
        let public_key = match algorithm {
            "ES384" => format!("{:?}", keys.path().join("certificate")),
            _ => format!("\"\"\"\n  {}\"\"\"", pem.replace('\n', "\n  ")),
        };
        let jwt = format!("{{mechanism = jwt, algorithm = public-key, public_key = {public_key}}}");
        let (dir, migrated) = migrate(&format!("{}authentication = [{jwt}]", one_listener(address)), "").await;
        assert_eq!(migrated.code, 0, "{algorithm}: {migrated:?}");
        let _brokerd = start(dir.path()).await;
        let good = token(algorithm, &json!({}), |message| sign(algorithm, &key, message));
        let forged = token(algorithm, &json!({}), |_| sign(algorithm, &key, b"other"));
        assert!(login(address, "a", &good).await.is_some() && login(address, "a", &forged).await.is_none());
    }
}

#[tokio::test]
async fn keys_come_from_the_same_endpoint() {
    let (address, service, key) = (
        ports::free(),
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
        Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap(),
    );
    let endpoint = format!(
        "endpoint = \"http://{}/keys\", refresh_interval = 30, ssl.enable = false",
        service.local_addr().unwrap()
    );
    let config =
        format!("{}authentication = [{{mechanism = jwt, use_jwks = true, {endpoint}}}]", one_listener(address));
    let (dir, migrated) = migrate(&config, "").await;
    assert_eq!(migrated.code, 0, "{migrated:?}");
    assert!(written_config(dir.path()).contains("refresh_interval = \"30s\""));
    let connect = async {
        let _brokerd = start(dir.path()).await;
        login(address, "a", &token("EdDSA", &json!({}), |it| key.sign(it).as_ref().to_vec())).await.is_some()
    };
    let serve = async {
        let set =
            json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": BASE64_URL_SAFE_NO_PAD.encode(key.public_key())}]});
        let mut stream = BufReader::new(wait::within_max_wait("a request", service.accept()).await.unwrap().0);
        let (mut head, set) = (String::new(), set.to_string());
        while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await.unwrap() > 0 {}
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{set}", set.len());
        stream.write_all(response.as_bytes()).await.unwrap();
        head.starts_with("GET /keys ")
    };
    assert_eq!(tokio::join!(connect, serve), (true, true));
}

#[tokio::test]
async fn token_must_have_the_user_name_that_rules_depend_on() {
    for (before, rules, is_compared) in [
        ("", "{allow, all}.", false),
        ("", r#"{allow, {user, "ann"}}."#, false),
        (DATABASE, r#"{allow, {user, "ann"}}."#, true),
        ("", r#"{deny, {user, "bob"}}. {allow, all}."#, true),
        ("", r#"{allow, all, all, ["${username}"]}."#, true),
    ] {
        let address = ports::free();
        let config = format!("{}authentication = [{before} {}]", one_listener(address), hmac_jwt(""));
        let (dir, migrated) = migrate(&config, rules).await;
        assert_eq!(lost_settings(&migrated).concat().contains("claim `sub`"), is_compared, "{migrated:?}");
        let _brokerd = start(dir.path()).await;
        let of_ann = hs256(&json!({"sub": "ann"}));
        assert!(login(address, "ann", &of_ann).await.is_some(), "{rules}");
        assert_eq!(login(address, "bob", &of_ann).await.is_none(), is_compared, "{rules}");
    }
}

#[tokio::test]
async fn unusable_token_settings_close_the_listeners() {
    let jwks = "{mechanism = jwt, use_jwks = true, endpoint = \"http://keys.invalid/\"}".to_owned();
    for (jwt, reason) in [
        (hmac_jwt("secret = hunter2"), "can be guessed"),
        (hmac_jwt("secret = \"${hunter2_hunter2_hunter2_hunter2_hunter2}\""), "looks like a variable"),
        (hmac_jwt("secret_base64_encoded = true"), "not valid base64"),
        (hmac_jwt("from = username"), "only from the password"),
        (hmac_jwt("verify_claims.a = \"hunter2-${clientid}\""), "`verify_claims`"),
        (hmac_jwt("verify_claims = hunter2"), "`verify_claims`"),
        (hmac_jwt("precondition = hunter2"), "`precondition`"),
        (hmac_jwt("algorithm = public-key, public_key = \"-----hunter2\""), "PUBLIC KEY"),
        (jwks, "plain HTTP"),
    ] {
        let (dir, migrated) = migrate(&format!("authentication = [{jwt}]"), "{allow, all}.").await;
        assert!(!has_open_listeners(dir.path()) && lost_settings(&migrated)[0].contains(reason), "{migrated:?}");
        check_config(dir.path()).await;
    }
}

#[tokio::test]
async fn each_listener_asks_its_own_authenticators() {
    let [users, tokens, both, public] = [(); 4].map(|()| ports::free());
    let (jwt, other_jwt) = (hmac_jwt(""), hmac_jwt("verify_claims.a = b"));
    let config = format!(
        "{}authentication = [{DATABASE}]\nlisteners.tcp {{\n a {{bind = \"{tokens}\", authentication = [{jwt}]}}\n\
         b {{bind = \"{both}\", authentication = [{jwt}, {DATABASE}]}}\n c {{bind = \"{public}\", enable_authn = false}}\n\
         d {{bind = \"127.0.0.1:1\", authentication = [{other_jwt}]}}\n\
         e {{bind = \"127.0.0.1:2\", authentication = [{DATABASE}]}}\n}}",
        one_listener(users)
    );
    let (dir, migrated) = migrate(&config, "").await;
    assert_eq!(migrated.json["listeners"], json!({"open": 4, "all": 6}), "{migrated:?}");
    let _brokerd = start(dir.path()).await;
    shell(dir.path(), "printf 'user_id,password\\nann,word\\n' >u && brokerctl -o json users import u").await.ok();
    let token = hs256(&json!({}));
    // The second built-in database of EMQX has other users.
    for (address, accepts) in [(users, [true, false]), (tokens, [false, true]), (both, [false, true])] {
        let accepted = [login(address, "ann", "word").await.is_some(), login(address, "x", &token).await.is_some()];
        assert_eq!(accepted, accepts, "{}", written_config(dir.path()));
    }
    assert!(login(public, "x", &token).await.is_none(), "the `acl` of a token has no effect there in EMQX");
    Raw::connect(public, &Connect::v5("c2")).await;
}

/// Python's hashlib made these hashes of the password `right`.
const HASHES: [(&str, &str); 3] = [
    ("go", "PBKDF2$sha512$100$saltsalt$z/wBTu5hYqqJiOYGiBJF8lRR4EmjaXZfBi6Mv8AxXgg="),
    ("django", "pbkdf2_sha256$100$saltsalt$EcRqwGOBGHYpTXz9HPAr5H+/9dC4I8TOuUTPyZrPSWw="),
    ("old", "pbkdf2_sha1$100$saltsalt$gKU52eoBR1KU6v8IoSmdDNtEgrE="),
];

#[tokio::test]
async fn hashes_of_go_auth_and_django_log_in() {
    let lines = |separator| HASHES.map(|(name, hash)| format!("{name}{separator}{hash}\n")).concat();
    let table = format!("user_id,password_hash\n{}", lines(','));
    for (users, is_imported) in [(lines(':'), false), (lines(':'), true), (table, true)] {
        let address = ports::free();
        let (dir, _) = migrate(&format!("{}authentication = [{DATABASE}]", one_listener(address)), "").await;
        let file = dir.path().join("users");
        std::fs::write(&file, &users).unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
        if !is_imported {
            let config = written_config(dir.path()).replace("[\"identities\"]", "[\"file\"]");
            let config = config.replace("identities = true", &format!("password_file = {file:?}"));
            std::fs::write(dir.path().join("new/brokerd.toml"), config).unwrap();
        }
        let _brokerd = start(dir.path()).await;
        if is_imported {
            shell(dir.path(), "brokerctl -o json users import users").await.ok();
        }
        for (name, hash) in HASHES {
            assert!(login(address, name, hash).await.is_none(), "{name}\n{users}");
            assert!(login(address, name, "right").await.is_some(), "{name}\n{users}");
        }
    }
}

#[tokio::test]
async fn client_must_have_the_id_that_its_token_assigns() {
    let address = ports::free();
    let config = format!("{}authentication = [{}]", one_listener(address), hmac_jwt(""));
    let (dir, _) = migrate(&config, r#"{allow, all, all, ["${clientid}"]}."#).await;
    let _brokerd = start(dir.path()).await;
    for (id, is_accepted) in [("c1", true), ("c2", false)] {
        assert_eq!(login(address, "a", &hs256(&json!({"clientid_override": id}))).await.is_some(), is_accepted, "{id}");
    }
}

#[tokio::test]
async fn only_mountpoints_of_token_listeners_need_the_user_name() {
    let jwt = hmac_jwt("");
    for (global, own, mounted, is_compared) in [
        (DATABASE, &*jwt, "default", false),
        (DATABASE, &jwt, "own", true),
        (&jwt, DATABASE, "default", true),
        (&jwt, DATABASE, "own", false),
    ] {
        let [default, other] = [(); 2].map(|()| ports::free());
        let config = format!(
            "{}authentication = [{global}]\nlisteners.tcp.own {{bind = \"{other}\", authentication = [{own}]}}\n\
             listeners.tcp.{mounted}.mountpoint = \"u/${{username}}/\"",
            one_listener(default)
        );
        let (dir, _) = migrate(&config, "{allow, all}.").await;
        let _brokerd = start(dir.path()).await;
        let address = if global == jwt { default } else { other };
        // Each login has its own client id, because one user cannot take over the session of another.
        for (id, name, claims, is_accepted) in [
            ("c1", "ann", json!({"sub": "ann"}), true),
            ("c2", "bob", json!({"sub": "ann"}), !is_compared),
            ("c3", "bob", json!({}), !is_compared),
        ] {
            let (_, answer) = Raw::try_connect(address, &Connect::v5(id).login(name, &hs256(&claims))).await;
            assert_eq!(answer.code == 0, is_accepted, "{id} {config}");
        }
    }
}

#[tokio::test]
async fn token_from_the_future_needs_a_release_that_accepts_it() {
    for (version, is_accepted) in [("5", false), ("5.7.2", false), ("5.8", true)] {
        let address = ports::free();
        let config = format!("{}authentication = [{}]", one_listener(address), hmac_jwt("enable = true"));
        let dir = directory(&[("emqx.conf", &config), ("acl.conf", "{allow, all}.")]);
        let command = format!("brokerctl -o json migrate emqx emqx.conf --complete --to new --emqx-version {version}");
        shell(dir.path(), &command).await.ok();
        let _brokerd = start(dir.path()).await;
        for (claims, expected) in [(json!({}), true), (json!({"iat": 1}), true), (json!({"iat": 1e11}), is_accepted)] {
            assert_eq!(login(address, "ann", &hs256(&claims)).await.is_some(), expected, "{version}: {claims}");
        }
    }
}
