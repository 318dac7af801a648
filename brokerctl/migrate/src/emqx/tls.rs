//! The `ssl` section of a connector or a backend.

use std::path::Path;

use files::pem;
use rustls::pki_types::ServerName;

use super::super::bridges::SYSTEM_CA_FILE;
use super::super::paths::Paths;
use super::super::section::{Section, Setting};
use super::connection::{Translated, text};
use super::node::Node;
use super::sources::resolve;

/// Ignoring these settings does not make brokerd accept a certificate that EMQX would refuse.
const HARMLESS_SETTINGS: [&str; 9] = [
    "cacerts",
    "depth",
    "hibernate_after",
    "log_level",
    "middlebox_comp_mode",
    "partial_chain",
    "reuse_sessions",
    "secure_renegotiate",
    "user_lookup_fun",
];

/// The TLS features that the section supports, besides certificate files.
#[derive(Clone, Copy, Default)]
pub(super) struct Options {
    pub(super) has_server_name: bool,
    pub(super) can_skip_verification: bool,
}

pub(super) fn is_enabled(connector: &Node) -> bool {
    connector.has_text_at("ssl.enable", "true")
}

pub(super) fn verifies_peer(connector: &Node) -> bool {
    is_enabled(connector) && connector.has_text_at("ssl.verify", "verify_peer")
}

/// Reads the files, as brokerd does at its start. `is_on` tells whether the address has TLS. Returns what is lost.
pub(super) fn translate(
    connector: &Node,
    is_on: bool,
    options: Options,
    paths: &Paths,
    section: &mut Section,
) -> Translated<Option<&'static str>> {
    if !is_on || !is_enabled(connector) {
        connector.ignore("ssl");
    }
    if !is_on {
        return Ok(None);
    }
    let ssl = connector.get("ssl").filter(|_| is_enabled(connector));
    let file = |key| ssl.and_then(|ssl| text(ssl, key)).map(|file| resolve(file, paths));
    let unusable = |key: &'static str| {
        move |why: String| format!("the file in `ssl.{key}` {why}. Correct that, or use --map-path")
    };
    let (ca, certificate, key) = (file("cacertfile"), file("certfile"), file("keyfile"));
    // Without verification, EMQX does not need the CA. With a CA, brokerd would verify PostgreSQL's certificate.
    let ca =
        ca.filter(|ca| verifies_peer(connector) || !options.can_skip_verification && pem::certificates(ca).is_ok());
    match ca {
        Some(ca) => {
            pem::certificates(&ca).map_err(unusable("cacertfile"))?;
            section.keys.push(("tls_ca", Setting::Path(ca)));
        }
        None => drop(
            pem::certificates(Path::new(SYSTEM_CA_FILE))
                .map_err(|why| format!("{SYSTEM_CA_FILE} {why}: set `ssl.cacertfile`"))?,
        ),
    }
    match (certificate, key) {
        (Some(certificate), Some(key)) => {
            let chain = pem::certificates(&certificate).map_err(unusable("certfile"))?;
            pem::certified(chain, &key).map_err(unusable("keyfile"))?;
            section.keys.extend([("tls_certificate", Setting::Path(certificate)), ("tls_key", Setting::Path(key))]);
        }
        (None, None) => {}
        _ => return Err("a client certificate needs both `ssl.certfile` and `ssl.keyfile`: set the other".into()),
    }
    ssl.map_or(Ok(()), |ssl| translate_handshake(ssl, options, section))?;
    let why = "EMQX accepts any certificate here, but brokerd verifies it. For a private CA, set `tls_ca`";
    Ok((!verifies_peer(connector) && !options.can_skip_verification).then_some(why))
}

fn translate_handshake(ssl: &Node, options: Options, section: &mut Section) -> Translated<()> {
    let words = |key| ssl.get(key).and_then(Node::string_list).filter(|words| !words.is_empty());
    if words("ciphers").is_some() {
        return Err("the ciphers of brokerd are fixed: remove `ssl.ciphers`".into());
    }
    if words("versions").is_some_and(|versions| !versions.contains(&"tlsv1.2")) {
        return Err("brokerd offers both TLS 1.2 and 1.3: add tlsv1.2 to `ssl.versions`".into());
    }
    HARMLESS_SETTINGS.iter().chain(&["ciphers", "verify", "versions"]).for_each(|key| ssl.ignore(key));
    if ssl.read_one_of("server_name_indication", &["auto", "disable"]).is_none()
        && let Some(name) = ssl.read("server_name_indication", |it| {
            (options.has_server_name && ServerName::try_from(it).is_ok()).then_some(it)
        })
    {
        section.set_text("tls_server_name", name);
    }
    Ok(())
}
