//! Users and rules in PostgreSQL, MySQL and Redis.

use super::super::connection::{Translated, check_single_line, host_and_port, password, required_text, text};
use super::super::node::Node;
use super::super::tls;
use super::super::values::number;
use super::draft::{BackendDraft, BackendRole, Kind};
use super::name_column::with_name_column;
use super::template::split_at_placeholders;

const HASH_ALGORITHM_KEY: &str = "password_hash_algorithm";
const CLIENT_ID_COLUMN: &str = "clientid_override";

pub(super) fn translate_sql(draft: &mut BackendDraft<'_>) -> Translated<()> {
    let (node, is_mysql) = (draft.node, draft.kind == Kind::Mysql);
    let query = required_text(node, "query")?.trim();
    if has_placeholder_in_text(query) {
        return Err("`query` has a placeholder inside a longer quoted text: join the parts with CONCAT()".into());
    }
    if is_mysql && draft.purpose == BackendRole::Login {
        let why = "with MySQL, brokerd needs the stored user name: let `query` return it as the column `username`";
        let completed = with_name_column(query).ok_or(why)?;
        if completed != query {
            draft.notes.push(
                "`query` now also returns the column `username`. brokerd refuses a client that spells its name in \
                 another way, although MySQL ignores case",
            );
        }
        set_query(draft, "query", &completed)?;
    } else {
        set_query(draft, "query", query)?;
    }
    let address = address(node, if is_mysql { 3306 } else { 5432 })?;
    draft.section.set_text("address", &address);
    let user = if is_mysql { text(node, "username").unwrap_or("root") } else { required_text(node, "username")? };
    for (from, to, name) in [("database", "database", required_text(node, "database")?), ("username", "user", user)] {
        if name.len() > 63 || name.contains("${") || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!("`{from}` is not a fixed name of at most 63 ASCII characters: change it"));
        }
        draft.section.set_text(to, name);
    }
    draft.section.set_text("tls", if tls::is_enabled(node) { "on" } else { "off" });
    if is_mysql && node.has_text_at("disable_prepared_statements", "true") {
        draft
            .lost
            .push("`disable_prepared_statements`: if a proxy needs this, let brokerd connect to the database itself");
    }
    set_connection(draft, &address)
}

pub(super) fn translate_redis(draft: &mut BackendDraft<'_>) -> Translated<()> {
    let node = draft.node;
    if text(node, "redis_type").is_some_and(|it| it != "single") {
        return Err("brokerd asks a single Redis server, without Sentinel or Cluster: name one in `server`".into());
    }
    node.read_one_of("compatibility_mode", &["disabled"]);
    let command = redis_command(required_text(node, "cmd")?, draft.purpose)?;
    set_query(draft, "cmd", &command)?;
    let (address, scheme) = (address(node, 6379)?, if tls::is_enabled(node) { "rediss" } else { "redis" });
    draft.section.set_text("address", &format!("{scheme}://{address}"));
    if let Some(database) = node.read("database", number(0..=65_535)) {
        draft.section.set("database", database);
    }
    if let Some(user) = text(node, "username") {
        draft.section.set_text("user", check_single_line(user, "username")?);
    }
    set_connection(draft, &address)
}

fn address(node: &Node, usual_port: u16) -> Translated<String> {
    let address = required_text(node, "server")?.trim();
    host_and_port(address, usual_port).map_err(|_| "`server` is not a fixed address: write HOST:PORT".into())
}

fn set_connection(draft: &mut BackendDraft<'_>, address: &str) -> Translated<()> {
    draft.section.set_secret("password_file", "password", password(draft.node, draft.paths)?);
    draft.set_timeout("query_timeout", "5s");
    if let Some(size) = draft.node.read("pool_size", number(1..=10_000)) {
        draft.section.set("connections", size);
    }
    draft.set_tls(tls::is_enabled(draft.node), address)
}

fn set_query(draft: &mut BackendDraft<'_>, key: &str, query: &str) -> Translated<()> {
    draft.record_placeholders(query, key)?;
    draft.set_template("query", query)?;
    if draft.purpose == BackendRole::Topics {
        return Ok(());
    }
    if query.to_ascii_lowercase().contains(CLIENT_ID_COLUMN) {
        draft.lost.push(
            "`clientid_override`: brokerd does not replace client ids. Clients must connect with the id that this \
             query returns, or they are refused (`auth.enforce_clientid_override`)",
        );
    }
    let unknown = || format!("brokerd does not have this `{HASH_ALGORITHM_KEY}`: store the passwords with another one");
    let format = hash_format(draft.node).ok_or_else(unknown)?;
    if format == "plain"
        && query.contains("salt")
        && !draft.node.has_text_at(&format!("{HASH_ALGORITHM_KEY}.salt_position"), "disable")
    {
        draft.lost.push("brokerd adds no salt to a plain password, so it refuses the users that have a salt");
    }
    draft.node.ignore(HASH_ALGORITHM_KEY);
    draft.has_hexadecimal_hashes = !matches!(&*format, "auto" | "plain");
    draft.section.set_text("password_hash", &format);
    Ok(())
}

/// The value for `password_hash`.
fn hash_format(node: &Node) -> Option<String> {
    let text =
        |key, default| node.get(HASH_ALGORITHM_KEY).and_then(|it| it.field(key)).map_or(Some(default), Node::text);
    let digest = |name| match name {
        "sha" => Some("sha1"),
        "md5" | "sha256" | "sha512" => Some(name),
        _ => None,
    };
    // EMQX's default applies only if the whole setting is missing.
    match text("name", if node.get(HASH_ALGORITHM_KEY).is_none() { "sha256" } else { "" })? {
        "bcrypt" => Some("auto".to_owned()),
        "plain" => Some("plain".to_owned()),
        "pbkdf2" => {
            let function = digest(text("mac_fun", "")?).filter(|it| *it != "md5")?;
            Some(format!("pbkdf2:{function}:{}", text("iterations", "").and_then(number(1..=1_000_000))?))
        }
        name => match text("salt_position", "prefix")? {
            "disable" => digest(name).map(str::to_owned),
            position @ ("prefix" | "suffix") => Some(format!("{}:{position}", digest(name)?)),
            _ => None,
        },
    }
}

/// Whether a placeholder is only a part of a quoted text, as in `'dev-${clientid}'`. It cannot be a parameter there.
fn has_placeholder_in_text(query: &str) -> bool {
    let mut texts = ['\'', '"'].into_iter().flat_map(|quote| query.split(quote).skip(1).step_by(2));
    texts.any(|quoted| quoted.contains("${") && split_at_placeholders(quoted).next() != Some(("", quoted)))
}

/// Checks a command for Redis, and removes the quotes around its words.
fn redis_command(text: &str, purpose: BackendRole) -> Translated<String> {
    let words: Vec<&str> = text
        .split_whitespace()
        .map(|word| ['"', '\''].iter().find_map(|it| word.strip_prefix(*it)?.strip_suffix(*it)).unwrap_or(word))
        .collect();
    if words.iter().any(|word| word.is_empty() || word.contains(['"', '\'', '\\'])) {
        return Err("a word in `cmd` has a space, a quote or a backslash: use a key without them".into());
    }
    let (name, arguments) = words.split_first().map_or((String::new(), &[][..]), |it| (it.0.to_uppercase(), it.1));
    let is_hash = |field: &&str| matches!(*field, "password" | "password_hash");
    let is_field = |field: &&str| is_hash(field) || matches!(*field, "salt" | "is_superuser" | CLIENT_ID_COLUMN);
    match (purpose, &*name, arguments) {
        (BackendRole::Login, "HGET", [_, field]) if is_hash(field) => {}
        (BackendRole::Login, "HMGET", [_, fields @ ..])
            if fields.iter().any(is_hash) && fields.iter().all(is_field) => {}
        (BackendRole::Login, ..) => {
            return Err("`cmd` is not valid: write HMGET KEY password_hash salt is_superuser".into());
        }
        (BackendRole::Topics, "HGETALL", [_]) => {}
        (BackendRole::Topics, ..) => return Err("`cmd` is not valid: write HGETALL KEY".into()),
    }
    Ok(format!("{name} {}", arguments.join(" ")))
}
