//! MySQL finds `ann` for `ANN` too, which would escape the rules and bans of `ann`. So brokerd needs the stored name in
//! the column `username` of a login.

use std::sync::LazyLock;

use regex::Regex;

const PLACEHOLDER: &str = "${username}";

/// `SELECT COLUMNS FROM ... COLUMN = ${username}`
static USUAL_QUERY: LazyLock<Option<Regex>> = LazyLock::new(|| {
    Regex::new(r#"(?is)^select\s+(.+?)\s+from\s(?:.*\b(?:where|and)\s+([\w.`]+)\s*=\s*['"]?\$\{username\})?"#).ok()
});

/// The query, with that column if it needs one. `None` if the column that has the name is not evident.
pub(super) fn with_name_column(query: &str) -> Option<String> {
    if !query.contains(PLACEHOLDER) {
        return Some(query.to_owned());
    }
    let parts = USUAL_QUERY.as_ref()?.captures(query)?;
    let columns = parts.get(1)?;
    let compared = parts.get(2).map(|column| column.as_str());
    let has_name = |column: &str| is_user_name(column) || column.trim() == "*" && compared.is_some_and(is_user_name);
    if columns.as_str().split(',').any(has_name) {
        return Some(query.to_owned());
    }
    let words = query.split(|c: char| !c.is_alphanumeric() && c != '_').map(str::to_ascii_lowercase);
    let is_simple = words.filter(|word| matches!(&**word, "from" | "group" | "or" | "select")).count() == 2;
    let compared = compared.filter(|_| is_simple)?;
    let (start, rest) = query.split_at(columns.end());
    Some(format!("{start}, {compared} AS username{rest}"))
}

fn is_user_name(column: &str) -> bool {
    column.trim().rsplit([' ', '\n', '\t', '.']).next().is_some_and(|name| name.trim_matches('`') == "username")
}

#[test]
fn column_is_added_only_where_it_is_evident() {
    for query in [
        "SELECT password_hash FROM t WHERE id = ${clientid}",
        "SELECT * FROM t WHERE username = ${username}",
        "SELECT password_hash, t.mail AS `username` FROM t WHERE lower(mail) = ${username}",
    ] {
        assert_eq!(with_name_column(query).as_deref(), Some(query));
    }
    let added = with_name_column("select password_hash, salt\nfrom t where active and t.login='${username}' LIMIT 1");
    let expected =
        "select password_hash, salt, t.login AS username\nfrom t where active and t.login='${username}' LIMIT 1";
    assert_eq!(added.as_deref(), Some(expected));
    for query in [
        "SELECT password_hash FROM t WHERE mail = ${username} OR login = ${username}",
        "SELECT password_hash FROM t WHERE id = (SELECT id FROM u WHERE login = ${username})",
        "SELECT password_hash FROM t WHERE lower(login) = ${username}",
        "CALL login(${username})",
    ] {
        assert_eq!(with_name_column(query), None, "{query}");
    }
}
