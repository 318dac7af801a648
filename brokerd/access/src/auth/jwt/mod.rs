//! Accepts JWTs as passwords. The issuer of a token states who the client is, and until when. Keys are reloaded
//! periodically, and when a token needs an unknown key, but at most once in 10 s. If a reload fails, the known keys
//! stay in use.

pub(super) mod fuzz;
mod keys;
#[cfg(test)]
mod tests;
pub(super) mod token;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::http_client::{self, HttpRequest, HttpService};
use brokerd_base::time::wall;
use brokerd_config as config;
use files::Others;
use hyper::http::response::Parts;
use keys::{KeySet, SignatureStatus};
use parking_lot::{Mutex, RwLock};
use rustls::ClientConfig;
use token::Token;
use tokio::time::Instant;

use super::external_auth::ExternalLogin;
use super::file::AccessError;
use super::identify::LoginResult;
use super::{Access, Applicant, Credentials, Denied};

const MIN_RELOAD_INTERVAL: Duration = Duration::from_secs(10);
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_KEY_SET_SIZE: usize = 64 << 10;

pub(super) struct Jwt {
    pub(super) settings: config::Jwt,
    tls: Option<Arc<ClientConfig>>,
    secrets: RwLock<Arc<KeySet>>,
    keys: RwLock<Arc<KeySet>>,
    /// When the keys were last read. The lock ensures one reload at a time.
    last_reload: tokio::sync::Mutex<Option<Instant>>,
    /// The error of the last reload; `None` if it succeeded.
    pub(super) last_error: Mutex<Option<String>>,
}

/// The contents of `auth.jwt.secret_file`, and of `auth.jwt.keys` if that is a file.
#[derive(Default)]
pub(super) struct KeyFiles {
    secrets: Option<KeySet>,
    keys: Option<KeySet>,
}

fn file_error(key: &'static str, path: &Path) -> impl FnOnce(String) -> AccessError {
    let path = path.to_owned();
    move |why| AccessError::File { key, path, why }
}

impl Jwt {
    /// Reads the configured files. A key service may be down at startup, so keys are fetched when the first client
    /// connects.
    pub(super) fn load(settings: &config::Jwt) -> Result<Self, AccessError> {
        let has_tls = matches!(&settings.keys, Some(config::Keys::Url(url)) if url.base.starts_with("https"));
        let tls = has_tls.then(|| http_client::trust(&settings.tls_ca, None)).transpose();
        let tls = tls.map_err(file_error("auth.jwt.tls_ca", &settings.tls_ca))?;
        let (secrets, keys) = (RwLock::default(), RwLock::default());
        let (last_reload, last_error) = (tokio::sync::Mutex::default(), Mutex::default());
        let jwt = Self { settings: settings.clone(), tls, secrets, keys, last_reload, last_error };
        jwt.install(jwt.read_files()?);
        Ok(jwt)
    }

    /// Reads the files, which take effect with [`Self::install`]. Blocks on the disk.
    pub(super) fn read_files(&self) -> Result<KeyFiles, AccessError> {
        let secrets = self.settings.secret_file.as_ref().map(|path| {
            let read = files::read_secrets(path, Others::Nothing).and_then(|secrets| KeySet::from_secrets(&secrets));
            read.map_err(file_error("auth.jwt.secret_file", path))
        });
        let keys = match &self.settings.keys {
            Some(config::Keys::File(path)) => Some(read_file(path).map_err(file_error("auth.jwt.keys", path))),
            _ => None,
        };
        Ok(KeyFiles { secrets: secrets.transpose()?, keys: keys.transpose()? })
    }

    pub(super) fn install(&self, KeyFiles { secrets, keys }: KeyFiles) {
        secrets.into_iter().for_each(|secrets| *self.secrets.write() = Arc::new(secrets));
        keys.into_iter().for_each(|keys| *self.keys.write() = Arc::new(keys));
    }

    /// Reloads the keys, unless the last attempt was a moment ago. `seen` is the set that did not verify the token.
    async fn reload_keys(&self, seen: &Arc<KeySet>) -> Result<(), ()> {
        let mut reading = self.last_reload.lock().await;
        if !Arc::ptr_eq(&self.keys.read(), seen) {
            return Ok(()); // another task has read them
        }
        if reading.is_some_and(|at| at.elapsed() < MIN_RELOAD_INTERVAL) {
            return if self.last_error.lock().is_none() { Ok(()) } else { Err(()) };
        }
        *reading = Some(Instant::now());
        let read = match &self.settings.keys {
            Some(config::Keys::File(path)) => {
                let path: PathBuf = path.clone();
                brokerd_base::blocking(move || read_file(&path)).await.map_err(|error| error.to_string()).flatten()
            }
            Some(config::Keys::Url(url)) => self.fetch(url).await,
            None => return Ok(()),
        };
        *self.last_error.lock() = read.as_ref().err().map(|why| config::printable(why));
        read.map(|keys| *self.keys.write() = Arc::new(keys)).map_err(drop)
    }

    pub(super) async fn refresh(&self) {
        let known = self.keys.read().clone();
        let _ = self.reload_keys(&known).await; // `reload_keys` records the error
    }

    /// Fetches the keys for `doctor`, without using them.
    pub(super) async fn probe(self: Arc<Self>, url: config::Url) -> Result<(), String> {
        self.fetch(&url).await.map(drop)
    }

    async fn fetch(&self, url: &config::Url) -> Result<KeySet, String> {
        let (base, tls, keys) = (url.base.clone(), self.tls.clone(), files::tls::Keys::TLS_CA);
        let service = HttpService { base, tls, keys, max_response: MAX_KEY_SET_SIZE, is_guarded: true };
        let request = HttpRequest { path: url.path.clone(), ..HttpRequest::default() };
        let answer = tokio::time::timeout(FETCH_TIMEOUT, service.send(request)).await;
        let answer = answer.map_err(|_| format!("no answer within {FETCH_TIMEOUT:?}"))?;
        let (Parts { status, .. }, body) = answer.map_err(|error| error.to_string())?.into_parts();
        if !status.is_success() {
            return Err(format!("it answered {status}"));
        }
        KeySet::parse(&body).map_err(|why| format!("its answer {why}"))
    }

    async fn verify(&self, token: &Token<'_>) -> Result<(), Denied> {
        let judge =
            |keys: &KeySet| keys.verify(&token.algorithm, token.key_id.as_deref(), token.message, &token.signature);
        if !keys::ALGORITHMS.contains(&&*token.algorithm) {
            return Err(Denied::BadUserNameOrPassword); // no key can verify it
        }
        if token.algorithm.starts_with("HS") {
            let is_right = judge(&self.secrets.read()) == SignatureStatus::Valid;
            return if is_right { Ok(()) } else { Err(Denied::BadUserNameOrPassword) };
        }
        let seen = self.keys.read().clone();
        let mut found = judge(&seen);
        if found == SignatureStatus::UnknownKey {
            self.reload_keys(&seen).await.map_err(|()| Denied::Unavailable)?;
            found = judge(&self.keys.read().clone());
        }
        if found == SignatureStatus::Valid { Ok(()) } else { Err(Denied::BadUserNameOrPassword) }
    }
}

fn read_file(path: &Path) -> Result<KeySet, String> {
    let text = files::read_text(path, MAX_KEY_SET_SIZE as u64, Others::Read)?;
    KeySet::parse(text.as_bytes())
}

impl Access {
    /// Identifies a client by the token in its password. The user name is ignored, because the token contains the name.
    pub(super) async fn try_jwt(&self, applicant: &Applicant, given: &Credentials) -> LoginResult {
        let token = given.password.as_ref().and_then(|password| Token::parse(password));
        let (Some(jwt), Some(token)) = (&applicant.policy.logins.jwt, token) else { return Ok(None) };
        jwt.verify(&token).await?;
        let (username, statement) = read_login(&token, &jwt.settings, applicant, given).map_err(Denied::BadWord)?;
        self.admit_external(applicant, username.as_deref(), statement)
    }
}

fn read_login(
    token: &Token<'_>,
    settings: &config::Jwt,
    applicant: &Applicant,
    given: &Credentials,
) -> Result<(Option<String>, ExternalLogin), &'static str> {
    let (claims, rules) = (token.claims()?, &applicant.policy.scopes);
    let wanted = &applicant.policy.auth().jwt_claims;
    let is_strict = applicant.policy.auth().strict;
    let now = wall().as_secs_f64();
    let (username, mut statement) = claims.login(settings, &wanted.optional, now, is_strict)?;
    if wanted.verifies_iat {
        claims.verify_iat(now, is_strict)?;
    }
    claims.verify(wanted, given, is_strict)?;
    rules.add_attributes(&mut statement.attributes, |source| match source {
        config::AttributeSource::Claim(name) => claims.scalar(name).map(Into::into),
        _ => None,
    });
    if let Some(claim) = &wanted.tenant {
        let name = applicant.policy.trusted_name(username.as_deref(), given.username.as_deref());
        let tenant = applicant.tenant(&applicant.attributes(name, statement.attributes.clone()));
        // `Applicant::admit` refuses a client without a valid tenant, and names the value.
        if tenant.is_ok_and(|tenant| !claims.names_tenant(claim, &tenant)) {
            return Err("the claim named by auth.jwt.tenant does not name the tenant of this client");
        }
    }
    Ok((username, statement))
}
