//! Reads the addresses and credentials of other servers, for bridges and for backends.

use super::super::bridges::parse_address;
use super::super::lines::read_text;
use super::super::paths::Paths;
use super::super::section::Section;
use super::super::toml_text::toml_list;
use super::node::Node;
use super::sources::resolve;

const MAX_CREDENTIAL: usize = 4000;

/// Headers that are known to be public. Any other header may contain a secret.
pub(super) const PUBLIC_HEADERS: [&str; 5] =
    ["accept", "accept-encoding", "cache-control", "content-type", "user-agent"];
/// EMQX's defaults have these. brokerd keeps its connections open without them.
pub(super) const CONNECTION_HEADERS: [&str; 2] = ["connection", "keep-alive"];
pub(super) const RESERVED_HEADERS: [&str; 4] = ["content-length", "host", "transfer-encoding", "upgrade"];
/// Below brokerd's limit for `headers_file`.
const MAX_HEADERS: usize = 60_000;

/// The error gives the reason why a setting has no translation, and the remedy. It never contains a secret.
pub(super) type Translated<T> = Result<T, String>;

/// Consumes a text. An empty one counts as missing.
pub(super) fn text<'n>(node: &'n Node, key: &str) -> Option<&'n str> {
    node.read(key, Some).filter(|it| !it.is_empty())
}

pub(super) fn required_text<'n>(node: &'n Node, key: &str) -> Translated<&'n str> {
    text(node, key).ok_or_else(|| format!("`{key}` is missing: set it, or name the file that has it too"))
}

pub(super) fn check_single_line<'t>(text: &'t str, key: &str) -> Translated<&'t str> {
    if text.len() > MAX_CREDENTIAL || text.contains(char::is_control) {
        return Err(format!("`{key}` has a control character or more than {MAX_CREDENTIAL} bytes: change it"));
    }
    Ok(text)
}

/// Returns `HOST:PORT`.
pub(super) fn host_and_port(text: &str, usual_port: u16) -> Translated<String> {
    if text.contains("${") {
        return Err("the host has a placeholder, but a bridge has a fixed host: write an action for each host".into());
    }
    if text.contains('@') {
        return Err("the address has a user name: move it into `username`, or into an Authorization header".into());
    }
    let has_port = text.contains(':') && !text.ends_with(']');
    parse_address(&if has_port { text.to_owned() } else { format!("{text}:{usual_port}") })
        .ok_or_else(|| "the address of the server is not valid: write HOST:PORT".into())
}

/// Returns the scheme, the host with its port, and the path with its query.
pub(super) fn split_url(url: &str) -> Translated<(&'static str, &str, &str)> {
    let (scheme, rest, port) = match url.split_once("://") {
        Some(("http", rest)) => ("http", rest, 80),
        Some(("https", rest)) => ("https", rest, 443),
        _ => return Err("`url` is not valid: begin it with http:// or https://".into()),
    };
    let (host, base) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    host_and_port(host, port)?;
    if host.matches(':').count() > 1 && !host.starts_with('[') || host.contains(['[', ']']) && !is_bracketed(host) {
        return Err("the host in `url` is not valid: write an IPv6 address in brackets".into());
    }
    Ok((scheme, host, base))
}

fn is_bracketed(host: &str) -> bool {
    let parts = host.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    parts.is_some_and(|(ip, port)| {
        ip.parse::<std::net::Ipv6Addr>().is_ok() && (port.is_empty() || port.starts_with(':') && !port.contains(']'))
    })
}

/// EMQX reads a secret that begins with `file://` from that file.
pub(super) fn secret(node: &Node, key: &str, paths: &Paths) -> Translated<Option<String>> {
    let Some(value) = text(node, key) else { return Ok(None) };
    let unreadable = |why| format!("the file in `{key}` {why}: copy it to this machine, or use --map-path");
    let secret = match value.strip_prefix("file://") {
        Some(file) => read_text(&resolve(file, paths)).map_err(unreadable)?.trim_end().to_owned(),
        None => value.to_owned(),
    };
    check_single_line(&secret, key)?;
    Ok(Some(secret).filter(|it| !it.is_empty()))
}

/// The text for a password file.
pub(super) fn password(node: &Node, paths: &Paths) -> Translated<Option<String>> {
    let password = secret(node, "password", paths)?;
    if password.as_deref().is_some_and(|it| !fits_secret_file(it)) {
        return Err("a password file cannot hold `password`, because of its spaces or quotes: change it".into());
    }
    Ok(password)
}

/// Writes the public header lines into the section, and the secret ones into a file.
pub(super) fn set_headers(section: &mut Section, public: &[String], secret: &[String]) -> Translated<()> {
    if !public.is_empty() {
        section.set("headers", toml_list(public));
    }
    let secret = secret.join("\n");
    if secret.len() > MAX_HEADERS {
        return Err(format!("the headers have more than {MAX_HEADERS} bytes: shorten them"));
    }
    section.set_secret("headers_file", "headers", Some(secret).filter(|it| !it.is_empty()));
    Ok(())
}

pub(super) fn fits_secret_file(secret: &str) -> bool {
    files::secrets(secret).is_ok_and(|read| read == [secret])
}
