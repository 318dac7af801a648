//! EMQX's JWT authenticator (`emqx_authn_jwt`).

use std::net::IpAddr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::super::lines::read_text;
use super::super::paths::Paths;
use super::super::report::{Location, Report};
use super::super::section::Section;
use super::super::toml_text::toml_list;
use super::connection::{Translated, fits_secret_file, required_text, split_url, text};
use super::node::Node;
use super::releases::Release;
use super::sources::resolve;
use super::values::{boolean, number};
use super::{public_key, tls};

pub(super) const NAME: &str = "jwt";
const USER_NAME: &str = "${username}";
/// brokerd refuses a shorter secret, because it can be guessed from one token.
const MIN_SECRET_LEN: usize = 32;
const MIN_REFRESH_SECONDS: u64 = 10;
/// brokerd decodes a line of `secret_file` that begins with this.
const BASE64_MARK: &str = "decode-base64:";

pub(super) struct Jwt {
    section: Section,
    place: Location,
    /// The claims that a token must have, with their values.
    verified: Vec<(String, String)>,
}

impl Jwt {
    pub(super) fn translate(node: &Node, paths: &Paths, report: &mut Report) -> Translated<Self> {
        if text(node, "from").is_some_and(|from| from != "password") {
            return Err("brokerd reads a token only from the password: send it there, and set `from = password`".into());
        }
        let (mut section, mut lost) = (Section::new("auth", NAME.to_owned()), None);
        let algorithm = node.read_one_of("algorithm", &["hmac-based", "public-key"]);
        match (node.read("use_jwks", boolean), algorithm) {
            (Some(true), _) => lost = set_endpoint(node, paths, &mut section, report)?,
            (_, Some("public-key")) => section.set_secret("keys", "json", Some(key_set(node, paths)?)),
            (_, Some(_)) => section.set_secret("secret_file", "secret", Some(secret_line(node)?)),
            (_, None) => return Err("it has no key: set `algorithm` to hmac-based or public-key, or `use_jwks`".into()),
        }
        if let Some(claim) = node.read("acl_claim_name", |name| is_plain(name).then_some(name)) {
            section.set_text("acl", claim);
        }
        let verified = verified_claims(node)?;
        node.read_one_of("on_missing_jwt", &["ignore", "deny"]);
        let stays_connected = node.read("disconnect_after_expire", boolean) == Some(false);
        node.check_consumed()?;
        lost.into_iter().for_each(|why| report.warn(&node.place, why));
        if stays_connected {
            let why = "`disconnect_after_expire`: brokerd always disconnects a client when its token expires";
            report.note(node.place_of("disconnect_after_expire"), why);
        }
        let why = "a token's `acl` grants permissions (`authz.trust_login`), but its `is_superuser` is ignored. brokerd \
                   refuses a token with a wrong signature, whereas EMQX asks the next authenticator";
        report.note(&node.place, why);
        Ok(Self { section, place: node.place.clone(), verified })
    }

    /// The claim that must be the user name of the CONNECT.
    pub(super) fn name_claim(&self) -> Option<&str> {
        self.verified.iter().find(|(_, value)| value == USER_NAME).map(|(claim, _)| &**claim)
    }

    /// brokerd takes the user name from a claim, and EMQX from the CONNECT. With `needs_same_name`, they must be equal.
    pub(super) fn finish(mut self, needs_same_name: bool, release: Release, report: &mut Report) -> Section {
        let mut optional = Vec::new();
        for (claim, key) in [("iss", "issuer"), ("aud", "audience")] {
            match self.verified.iter().position(|(name, value)| name == claim && !value.contains("${")) {
                // `audience` accepts a list, but `verify_claims` only a text.
                Some(_) if claim == "aud" && release < Release::AUDIENCE_LISTS => {
                    optional.push(claim);
                    let why = "a token with a list in `aud` is refused, as in EMQX before 6.0.2. If your EMQX is later, \
                               move the value from `auth.jwt.verify_claims` to `auth.jwt.audience`";
                    report.note(&self.place, why);
                }
                Some(at) => self.section.set_text(key, &self.verified.remove(at).1),
                None => optional.push(claim),
            }
        }
        if release < Release::ANY_ISSUE_TIME {
            self.section.set("verify_iat", true);
            let why = "a token whose `iat` is in the future is refused, as in EMQX before 5.8. If your EMQX is later, \
                       remove `auth.jwt.verify_iat`";
            report.note(&self.place, why);
        }
        optional.push("exp");
        match self.name_claim().map(str::to_owned) {
            Some(claim) => self.section.set_text("username", &claim),
            None if needs_same_name => {
                self.verified.push(("sub".into(), USER_NAME.into()));
                let why = "permissions or topics depend on the user name, which EMQX does not compare with the token. \
                           brokerd refuses a client whose user name is not the claim `sub`. For another claim, set it \
                           to \"${username}\" in `verify_claims`";
                report.warn(&self.place, why);
            }
            None => {
                optional.push("sub");
                let why = "brokerd takes the user name from the claim `sub`, which must be a text, and ignores the one \
                           in the CONNECT. `auth.jwt.username` names another claim";
                report.note(&self.place, why);
            }
        }
        self.section.set("optional_claims", toml_list(&optional));
        optional.retain(|claim| !self.verified.iter().any(|(name, _)| name == claim));
        let why = "as in EMQX, a token needs none of these claims. Remove those that your tokens have from \
                   `auth.jwt.optional_claims`";
        if !optional.is_empty() {
            report.note(&self.place, format!("{why}: {}", optional.join(", ")));
        }
        let verified: Vec<_> = self.verified.iter().map(|(claim, value)| format!("{claim}={value}")).collect();
        if !verified.is_empty() {
            self.section.set("verify_claims", toml_list(&verified));
        }
        self.section
    }
}

fn is_plain(text: &str) -> bool {
    (1..=1024).contains(&text.len()) && !text.contains(char::is_control)
}

/// EMQX accepts an object, or a list of names and values.
fn verified_claims(node: &Node) -> Translated<Vec<(String, String)>> {
    let Some(claims) = node.get("verify_claims").filter(|it| it.text().is_none()) else { return Ok(Vec::new()) };
    let pair = |(key, claim): (String, &Node)| {
        let (name, value) = match claims.is_object() {
            true => (key, claim.text()?),
            false => (claim.get("name")?.text()?.to_owned(), claim.get("value")?.text()?),
        };
        let is_known = matches!(value, USER_NAME | "${clientid}") || !value.contains("${");
        (is_known && is_plain(value) && is_plain(&name) && !name.contains('=')).then(|| (name, value.to_owned()))
    };
    claims.consume();
    let why = "a value in `verify_claims` must be a fixed text, `${username}` or `${clientid}`: change it";
    claims.children().into_iter().map(pair).collect::<Option<_>>().ok_or_else(|| why.into())
}

/// Whether a shell, Compose, Kubernetes or a template may have replaced the text. Everybody who reads the file could sign
/// tokens with the text itself.
fn is_placeholder(text: &str) -> bool {
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c));
    let encloses = |(open, close): (&str, &str)| text.split_once(open).is_some_and(|(_, rest)| rest.contains(close));
    let is_between = |(open, close): (&str, &str)| {
        text.strip_prefix(open).and_then(|rest| rest.strip_suffix(close)).is_some_and(is_name)
    };
    let is_variable =
        |rest: &str| rest.bytes().take_while(|byte| byte.is_ascii_uppercase() || *byte == b'_').count() > 3;
    text.contains("${")
        || text.split('$').skip(1).any(is_variable)
        || [("$(", ")"), ("{{", "}}"), ("<%", "%>"), ("#{", "}")].into_iter().any(encloses)
        || [("$", ""), ("%", "%"), ("__", "__"), ("@", "@"), ("<", ">")].into_iter().any(is_between)
}

fn secret_line(node: &Node) -> Translated<String> {
    let text = required_text(node, "secret")?;
    if is_placeholder(text) || text.starts_with("file://") {
        return Err(
            "`secret` looks like a variable or a file: write its value. If it is the value, give it in base64, with \
                    `secret_base64_encoded = true`"
                .into(),
        );
    }
    let secret = match node.read("secret_base64_encoded", boolean) {
        Some(true) => BASE64_STANDARD.decode(text.trim()).map_err(|_| "`secret` is not valid base64: correct it")?,
        _ => text.as_bytes().to_vec(),
    };
    if !(MIN_SECRET_LEN..=2048).contains(&secret.len()) {
        return Err(format!(
            "`secret` must have {MIN_SECRET_LEN} to 2048 bytes, because a shorter one can be guessed from one token: \
             give EMQX and the issuer a new one"
        ));
    }
    let line = std::str::from_utf8(&secret).ok().filter(|it| fits_secret_file(it) && !it.starts_with(BASE64_MARK));
    Ok(line.map_or_else(|| format!("{BASE64_MARK}{}", BASE64_STANDARD.encode(&secret)), str::to_owned))
}

/// `public_key` is a file, or the key itself.
fn key_set(node: &Node, paths: &Paths) -> Translated<String> {
    let text = required_text(node, "public_key")?;
    let unreadable = |why| format!("the file in `public_key` {why}: copy it to this machine, or use --map-path");
    let pem =
        if text.contains("-----") { text.to_owned() } else { read_text(&resolve(text, paths)).map_err(unreadable)? };
    let why = "`public_key` is not one PUBLIC KEY or CERTIFICATE in PEM: use RSA of at least 2048 bits, P-256, P-384 or \
               Ed25519";
    public_key::key_set(&pem).ok_or_else(|| why.into())
}

/// Returns what is lost.
fn set_endpoint(
    node: &Node,
    paths: &Paths,
    section: &mut Section,
    report: &mut Report,
) -> Translated<Option<&'static str>> {
    let url = required_text(node, "endpoint")?.trim();
    let is_valid = url.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#') && !url.contains("${");
    let (scheme, address, _) =
        split_url(url).ok().filter(|_| is_valid).ok_or("`endpoint` is not a fixed URL: write https://HOST/PATH")?;
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    if scheme == "http" && host != "localhost" && !host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback()) {
        return Err(
            "brokerd fetches no keys over plain HTTP, because replaced keys accept any token: give `endpoint` \
                    an https URL, or use `public_key`"
                .into(),
        );
    }
    section.set_text("keys", url);
    ["headers.Accept", "headers.accept", "pool_size"].iter().for_each(|key| node.ignore(key));
    if let Some(seconds) = node.read("refresh_interval", number(1..=u64::MAX)) {
        let kept = seconds.clamp(MIN_REFRESH_SECONDS, 86_400);
        section.set_text("refresh_interval", &format!("{kept}s"));
        if kept > seconds {
            let why = format!("`refresh_interval`: brokerd fetches the keys only every {kept} seconds");
            report.warn(node.place_of("refresh_interval"), why);
        }
    }
    node.read_one_of("ssl.enable", &["true", "false"]);
    node.read_one_of("ssl.server_name_indication", &[host]);
    let lost = tls::translate(node, scheme == "https", tls::Options::default(), paths, section)?;
    if section.keys.iter().any(|(key, _)| *key == "tls_certificate") {
        return Err("brokerd sends no client certificate to `endpoint`: use `public_key`".into());
    }
    Ok(lost)
}
