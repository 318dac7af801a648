//! Turns the placeholders of an operator's query into parameters, so that no value becomes part of its text.

use ::rules::{NamedTemplate, Syntax};

/// The lexical context at a position in an SQL text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SqlContext {
    Code,
    /// The quote, and the offset of the first byte after it.
    Quotes(char, usize),
    LineComment,
    Comment,
}

/// Returns the query in the syntax of the server, and the placeholder for each parameter.
pub(super) fn sql_query(text: &str, is_mysql: bool, names: &[&str]) -> Result<(String, Vec<String>), String> {
    let template = NamedTemplate::parse(text, Syntax::Raw, names)?;
    let texts: Vec<&str> = template.parts().map(|(before, _)| before).chain([template.end()]).collect();
    let (mut query, mut parameters, mut rest) = (String::new(), Vec::new(), texts[0]);
    for ((_, name), after) in template.parts().zip(&texts[1..]) {
        query += rest;
        rest = match context_at_end(&query, is_mysql) {
            SqlContext::Code => after,
            // People write '${username}', as they would write a value.
            SqlContext::Quotes(quote, begin)
                if begin == query.len()
                    && !query[..begin - 1].ends_with(quote)
                    && let Some(rest) = after.strip_prefix(quote).filter(|rest| !rest.starts_with(quote)) =>
            {
                query.pop();
                rest
            }
            _ => {
                return Err(format!(
                    "`${{{name}}}` is inside a longer text or a comment, but it is sent as a parameter: remove it, or \
                     write CONCAT('text', ${{{name}}})"
                ));
            }
        };
        parameters.push(name.to_owned());
        query += &if is_mysql { "?".to_owned() } else { format!("${}", parameters.len()) };
    }
    Ok((query + rest, parameters))
}

fn context_at_end(sql: &str, is_mysql: bool) -> SqlContext {
    let (mut within, mut chars) = (SqlContext::Code, sql.char_indices());
    while let Some((at, c)) = chars.next() {
        within = match (within, c) {
            (SqlContext::Code, '\'' | '"' | '`') => SqlContext::Quotes(c, at + 1),
            (SqlContext::Code, _) if sql[at..].starts_with("--") => SqlContext::LineComment,
            (SqlContext::Code, _) if sql[at..].starts_with("/*") => SqlContext::Comment,
            (SqlContext::Quotes(..), '\\') if is_mysql => chars.next().map_or(within, |_| within),
            (SqlContext::Quotes(quote, _), _) if c == quote => SqlContext::Code,
            (SqlContext::LineComment, '\n') => SqlContext::Code,
            (SqlContext::Comment, '/') if sql[..at].ends_with('*') => SqlContext::Code,
            _ => within,
        };
    }
    within
}

/// Splits the command into words before any value is filled in.
pub(super) fn redis_command(text: &str, is_login: bool, names: &[&str]) -> Result<Vec<NamedTemplate>, String> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let command = words.first().map(|word| word.to_ascii_uppercase()).unwrap_or_default();
    match (is_login, &*command, words.len()) {
        (true, "HGET", 3) | (true, "HMGET", 3..) | (false, "HGETALL", 2) => {}
        (true, ..) => return Err("expected HMGET or HGET, as in HMGET mqtt_user:${username} password_hash salt".into()),
        (false, ..) => return Err("expected HGETALL and a key, as in HGETALL mqtt_acl:${username}".into()),
    }
    if words[2..].iter().any(|field| field.contains("${")) {
        return Err("a field cannot contain a placeholder: put it into the key".into());
    }
    // Quotes around a whole word are not part of it, as in redis-cli.
    let unquoted = |word: &'_ str| {
        let inner = ['"', '\''].iter().find_map(|quote| word.strip_prefix(*quote)?.strip_suffix(*quote));
        NamedTemplate::parse(inner.unwrap_or(word), Syntax::Raw, names)
    };
    words.into_iter().map(unquoted).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn placeholders_become_parameters() {
        let text =
            "SELECT 'it''s' /* ' */ FROM u -- \"\nWHERE a = ${username} OR b = '${clientid}' OR c = \"${username}\"";
        let (query, parameters) = sql_query(text, false, &["username", "clientid"]).unwrap();
        assert!(query.ends_with("\nWHERE a = $1 OR b = $2 OR c = $3"), "{query}");
        assert_eq!(parameters, ["username", "clientid", "username"]);
        assert_eq!(sql_query(r"SELECT '\'', '${username}'", true, &["username"]).unwrap().0, r"SELECT '\'', ?");
    }

    #[test]
    fn placeholder_in_string_literal_is_refused() {
        for text in ["'a${username}'", "'${username}%'", "'a''${username}'", "'${username}''a'", "-- ${username}"] {
            assert!(sql_query(text, false, &["username"]).unwrap_err().contains("CONCAT"), "{text}");
        }
    }

    #[test]
    fn redis_only_reads_a_hash() {
        let words = |text, is_login| redis_command(text, is_login, &["username"]).map(|words| words.len()).ok();
        assert_eq!(words("hmget u:${username} password salt", true), Some(4));
        assert_eq!(words("HGETALL u:${username}", false), Some(2));
        for text in ["", "DEL ${username} a", "HGETALL ${username}", "HGET u ${username}"] {
            assert_eq!(words(text, true), None, "{text}");
        }
    }
}
