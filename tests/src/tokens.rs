//! Tokens (JWT) of an issuer that shares a secret with the node.

use std::os::unix::fs::PermissionsExt;
use std::time::{SystemTime, UNIX_EPOCH};

use aws_lc_rs::hmac;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use serde_json::{Map, Value, json};
use tempfile::TempDir;

use crate::node::NodeOptions;

const SECRET: &str = "a secret of both sides that has 32 bytes and more";

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[derive(Debug)]
pub struct Tokens(TempDir);

impl Default for Tokens {
    fn default() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("secret");
        std::fs::write(&path, SECRET).expect("the file is written");
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).expect("the file is ours");
        Self(directory)
    }
}

impl Tokens {
    /// Makes a node accept these tokens, and enables its built-in user database.
    #[must_use]
    pub fn configure(&self, options: NodeOptions) -> NodeOptions {
        let options = options.set("auth.identities", "true").set("auth.sources", "jwt,identities");
        let options = options.set("auth.jwt.issuer", "https://id");
        options.set("auth.jwt.audience", "mqtt").set("auth.jwt.secret_file", &self.secret_file())
    }

    /// The section of a configuration file that accepts these tokens.
    #[must_use]
    pub fn config_section(&self) -> String {
        format!("[auth.jwt]\nissuer = 'https://id'\naudience = 'mqtt'\nsecret_file = '{}'\n", self.secret_file())
    }

    fn secret_file(&self) -> String {
        self.0.path().join("secret").display().to_string()
    }

    /// A token that is valid for an hour, issued this many seconds from now. `None` omits the `iat` claim.
    #[must_use]
    pub fn issue(&self, user: &str, issued: Option<i64>) -> String {
        self.issue_with(user, &json!({ "iat": issued.map(|issued| now().saturating_add_signed(issued)) }))
    }

    /// A token with these claims besides the usual ones. `null` removes a claim.
    #[must_use]
    pub fn issue_with(&self, user: &str, more: &Value) -> String {
        let usual = json!({ "iss": "https://id", "aud": "mqtt", "sub": user, "exp": now() + 3600 });
        let mut claims: Map<_, _> =
            [&usual, more].into_iter().filter_map(Value::as_object).flat_map(Map::clone).collect();
        claims.retain(|_, value| !value.is_null());
        let message = [json!({ "alg": "HS256" }), claims.into()].map(|part| BASE64.encode(part.to_string())).join(".");
        let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, SECRET.as_bytes()), message.as_bytes());
        format!("{message}.{}", BASE64.encode(signature))
    }
}
