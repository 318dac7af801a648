//! Reads `NAME=VALUE`, as `env` prints it, and as shells, systemd and the `--env-file` of Docker read it.

use std::path::Path;

use super::super::report::Remark;
use super::interpolation::variable_names;
use super::variables::{
    OTHER_SOURCE, PREFIX, SAVE_VARIABLES, Variable, VariableValue, Variables, has_name, is_name, names_other_source,
};

const MAX_VARIABLES: usize = 10_000;
/// EMQX replaces this variable in its settings too.
const ETC_DIR: &str = "EMQX_ETC_DIR";
const REPLACED: &str = "a shell may replace a part of this value. If EMQX gets it as it is, put it in single quotes. \
                        Otherwise give the output of `docker exec emqx env` in --env";

/// `docker exec` always sets these two. A script may set them too.
pub(super) fn is_output_of_env(text: &str) -> bool {
    let has = |start: &str| text.lines().any(|line| line.starts_with(start));
    has("HOSTNAME=") && has("PATH=/") && !text.starts_with("#!")
}

pub(super) fn read(text: &str, file: &Path) -> Result<Variables, Remark> {
    let mut found = Variables::new(file);
    let is_printed = is_output_of_env(text);
    // EMQX's start script runs emqx.env.
    let is_script = text.starts_with("#!") || file.ends_with("emqx.env");
    let entries = if is_printed { printed_entries(text) } else { files::lines(text).collect() };
    for (line, entry) in entries {
        let printed = if is_printed { parse_printed(entry) } else { None };
        if let Some((name, value)) = printed.or_else(|| parse_assignment(entry, is_script)) {
            if found.list.len() == MAX_VARIABLES {
                let why = format!("the file has more than {MAX_VARIABLES} variables: keep those of one node");
                return Err(Remark::at(&found.place(line), why));
            }
            found.list.push(Variable { name, value, line });
        } else if has_name(entry) {
            let why = "expected `EMQX_NAME=VALUE`. Give the output of `docker exec emqx env` or `kubectl exec POD -- env` \
                       in --env instead";
            return Err(Remark::at(&found.place(line), why));
        } else if names_other_source(entry) {
            found.add_gap(line, OTHER_SOURCE, SAVE_VARIABLES);
        }
    }
    Ok(found)
}

/// Each variable with the number of its first line. `env` prints the line breaks in a value as they are.
fn printed_entries(text: &str) -> Vec<(usize, &str)> {
    // The line, the start and the end of each entry.
    let mut entries = Vec::<(usize, usize, usize)>::new();
    let mut start = 0;
    for (number, line) in (1..).zip(text.split('\n')) {
        let end = start + line.len();
        match entries.last_mut() {
            _ if line.trim().is_empty() || line.starts_with('#') => {}
            Some((.., last_end)) if !begins_variable(line) => *last_end = end,
            _ => entries.push((number, start, end)),
        }
        start = end + 1;
    }
    entries.into_iter().map(|(number, start, end)| (number, &text[start..end])).collect()
}

/// A line such as `enabled=true` more likely belongs to a query than it is a variable.
fn begins_variable(line: &str) -> bool {
    let Some((name, _)) = line.strip_prefix("export ").unwrap_or(line).split_once('=') else { return false };
    let is_upper_case = name.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_');
    is_upper_case && !name.is_empty() || name.starts_with(PREFIX) || name.ends_with("_proxy")
}

/// `env` quotes nothing, so ` #` begins no comment. `None` for a line that the operator has added from a script.
fn parse_printed(entry: &str) -> Option<(String, VariableValue)> {
    let (name, value) = entry.split_once('=')?;
    let is_quoted = !value.contains('\n') && value.starts_with('\'');
    (is_name(name) && !is_quoted).then(|| (name.to_owned(), Ok(value.to_owned())))
}

fn parse_assignment(line: &str, is_script: bool) -> Option<(String, VariableValue)> {
    let is_script = is_script || line.starts_with("export ") || line.starts_with("ENV ");
    let line =
        ["export ", "- ", "Environment=", "ENV "].iter().find_map(|it| line.strip_prefix(it)).unwrap_or(line).trim();
    let is_literal = line.starts_with('\'');
    let line = if line.starts_with(['"', '\'']) { unquoted(line)? } else { line.to_owned() };
    let (name, written) = line.split_once('=').map(|(name, value)| (name.trim(), value.trim()))?;
    let value = unquoted(written).filter(|_| is_name(name) && !has_second_variable(written))?;
    let is_replaced = !is_literal && !written.starts_with('\'') && may_be_replaced(&value, is_script);
    Some((name.to_owned(), if is_replaced { Err(REPLACED) } else { Ok(value) }))
}

/// Outside of a script, only `${CAPITALS}` counts, because EMQX has no such placeholder.
fn may_be_replaced(value: &str, is_script: bool) -> bool {
    if is_script {
        return variable_names(value).any(|name| name != ETC_DIR)
            || ["$$", "$(", "`"].iter().any(|it| value.contains(it));
    }
    value
        .split("${")
        .skip(1)
        .any(|rest| rest.starts_with(|c: char| c.is_ascii_uppercase()) && !rest.starts_with(ETC_DIR))
}

/// A name in the error message of `${NAME:?MESSAGE}` does not count.
fn has_second_variable(value: &str) -> bool {
    let mut outside_of_braces = value.split('}').filter_map(|part| part.split("${").next());
    outside_of_braces.any(|part| part.contains(&format!(" {PREFIX}")))
}

/// Removes one pair of quotes, and a comment.
pub(super) fn unquoted(text: &str) -> Option<String> {
    let (value, rest) = if let Some(inner) = text.strip_prefix('\'') {
        inner.split_once('\'').map(|(value, rest)| (value.to_owned(), rest))?
    } else if text.starts_with('"') {
        let mut values = serde_json::Deserializer::from_str(text).into_iter::<String>();
        (values.next()?.ok()?, text.get(values.byte_offset()..)?)
    } else {
        (text.split(" #").next()?.trim_end().to_owned(), "")
    };
    (matches!(rest.trim(), "" | ",") || rest.trim().starts_with('#')).then_some(value)
}

#[test]
fn assignments_are_read_in_each_form() {
    for line in [
        "EMQX_A__B=[\"x\"]",
        "export EMQX_A__B='[\"x\"]' # why",
        "- EMQX_A__B=[\"x\"] # why",
        "- 'EMQX_A__B=[\"x\"]'",
        "\"EMQX_A__B=[\\\"x\\\"]\",",
        "Environment=\"EMQX_A__B=[\\\"x\\\"]\"",
    ] {
        assert_eq!(parse_assignment(line, false), Some(("EMQX_A__B".into(), Ok("[\"x\"]".into()))), "{line}");
    }
    for line in ["EMQX_A=${A:?Set EMQX_A in .env}", "export EMQX_A=\"a/${clientid}\"", "export EMQX_A=$(cat a)"] {
        assert_eq!(parse_assignment(line, false), Some(("EMQX_A".into(), Err(REPLACED))), "{line}");
    }
    for line in ["EMQX_A=${A} EMQX_B=2", "EMQX_A__B='[", "EMQX_A__B", "EMQX_A=1 EMQX_B=2"] {
        assert_eq!(parse_assignment(line, false), None, "{line}");
    }
}

#[test]
fn output_of_env_keeps_its_values_whole() {
    let output =
        "PATH=/\nHOSTNAME=a\nEMQX_A=$$ #> ${Y}\nEMQX_B=SELECT\nAND a = 1 AND\nenabled=true\n\nno_proxy=b\nEMQX_C='c'";
    let found = read(output, Path::new("")).map(|found| found.list).unwrap_or_default();
    let found = Vec::from_iter(found.iter().map(|it| (it.line, it.value.as_deref().ok())));
    assert_eq!(found, [(3, Some("$$ #> ${Y}")), (4, Some("SELECT\nAND a = 1 AND\nenabled=true")), (9, Some("c"))]);
}
