//! What Compose does to a value of its file: `$$` becomes `$`, and `$NAME` or `${NAME}` takes a variable of the shell
//! that runs Compose. The migration cannot know these variables.

use std::collections::BTreeMap;

use serde_json::Value;

use super::yaml::{Content, Yaml};

enum Part<'t> {
    Text(&'t str),
    Variable { written: &'t str, name: &'t str, default: Option<&'t str> },
}

fn parts(mut rest: &str) -> impl Iterator<Item = Part<'_>> {
    std::iter::from_fn(move || {
        let (part, length) = first_part(Some(rest).filter(|rest| !rest.is_empty())?);
        rest = &rest[length..];
        Some(part)
    })
}

/// Also returns the length of the part.
fn first_part(text: &str) -> (Part<'_>, usize) {
    let Some(after) = text.strip_prefix('$') else {
        let end = text.find('$').unwrap_or(text.len());
        return (Part::Text(&text[..end]), end);
    };
    if let Some(inner) = after.strip_prefix('{') {
        let mut depth = 1;
        let closes = |c| {
            depth += i32::from(c == '{') - i32::from(c == '}');
            depth == 0
        };
        let inner = &inner[..inner.find(closes).unwrap_or(inner.len())];
        let (name, operator) = inner.split_at(name_length(inner));
        let written = &text[..text.len().min(inner.len() + "${}".len())];
        let default = operator.trim_start_matches(':').strip_prefix('-');
        (Part::Variable { written, name, default }, written.len())
    } else if after.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') {
        let name = &after[..name_length(after)];
        (Part::Variable { written: &text[..=name.len()], name, default: None }, name.len() + 1)
    } else {
        (Part::Text("$"), 1 + usize::from(after.starts_with('$')))
    }
}

fn name_length(text: &str) -> usize {
    text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len())
}

/// The text that the container gets. `None` if it depends on a variable.
pub(super) fn literal(text: &str) -> Option<String> {
    parts(text).map(|part| if let Part::Text(text) = part { Some(text) } else { None }).collect()
}

/// The names of the variables in a text. A shell writes them in the same way.
pub(super) fn variable_names(text: &str) -> impl Iterator<Item = &str> {
    parts(text).filter_map(|part| if let Part::Variable { name, .. } = part { Some(name) } else { None })
}

/// Replaces a variable such as `${PORT:-1883}` with its default, and any other with `?`.
pub(super) fn with_defaults(text: &str) -> String {
    let known = |part| match part {
        Part::Text(text) => text,
        Part::Variable { default, .. } => default.filter(|it| !it.contains('$')).unwrap_or("?"),
    };
    parts(text).map(known).collect()
}

/// A value as the container gets it. Variables stay in their texts, but `dot_env` replaces their defaults.
pub(super) fn to_json(yaml: &Yaml, dot_env: &BTreeMap<String, String>) -> Value {
    let with_dot_env = |part| match part {
        Part::Text(text) => text.to_owned(),
        Part::Variable { written, name, default } => match default.and(dot_env.get(name)) {
            Some(value) => format!("${{{name}:-{value}}}"),
            None => written.to_owned(),
        },
    };
    match &yaml.content {
        Content::Null => Value::Null,
        Content::Plain(text) | Content::Quoted(text) => parts(text).map(with_dot_env).collect::<String>().into(),
        Content::List(items) => items.iter().map(|item| to_json(item, dot_env)).collect(),
        Content::Mapping(entries) => {
            entries.iter().map(|(key, value)| (key.clone(), to_json(value, dot_env))).collect()
        }
    }
}

#[test]
fn dollar_signs_are_read_as_compose_does() {
    for (written, passed, guessed) in [
        ("$${a}/$$SYS/$$$$", Some("${a}/$SYS/$$"), "${a}/$SYS/$$"),
        ("^a$ $1 $é $", Some("^a$ $1 $é $"), "^a$ $1 $é $"),
        ("$SYS/#", None, "?/#"),
        ("$$${a}", None, "$?"),
        ("${A:-1}:${B-2}:${C:?set it}", None, "1:2:?"),
        ("${A:-${B:-1}}:2", None, "?:2"),
        ("${é", None, "?"),
    ] {
        assert_eq!((literal(written).as_deref(), &*with_defaults(written)), (passed, guessed), "{written}");
    }
}
