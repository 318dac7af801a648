//! Puts each variable of a file on one line. `docker compose config` folds long values, and `env` prints line breaks as
//! they are.

use std::collections::BTreeMap;

use super::environment::{PREFIX, is_output_of_env};
use super::yaml::is_yaml;

/// The other lines of a variable become empty, so that all line numbers stay.
pub(super) fn unfold(text: &str) -> String {
    if is_output_of_env(text) {
        rewrite_entries(text, env_entry_length, env_on_one_line)
    } else if is_yaml(text) {
        rewrite_entries(text, yaml_entry_length, yaml_on_one_line)
    } else {
        text.to_owned()
    }
}

fn rewrite_entries(text: &str, length: fn(&[&str]) -> usize, on_one_line: fn(&[&str]) -> Option<String>) -> String {
    let lines: Vec<&str> = text.lines().collect();
    let mut unfolded = Vec::with_capacity(lines.len());
    while unfolded.len() < lines.len() {
        let rest = &lines[unfolded.len()..];
        let entry = &rest[..length(rest)];
        let end = unfolded.len() + entry.len();
        match on_one_line(entry) {
            Some(line) => unfolded.push(line),
            None => unfolded.extend(entry.iter().map(|line| (*line).to_owned())),
        }
        unfolded.resize(end, String::new());
    }
    unfolded.join("\n")
}

/// A line such as `enabled=true` more likely belongs to a query than it is a variable.
fn env_entry_length(lines: &[&str]) -> usize {
    let begins_variable = |line: &str| {
        let Some((name, _)) = line.strip_prefix("export ").unwrap_or(line).split_once('=') else { return false };
        let is_upper_case = name.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_');
        is_upper_case && !name.is_empty() || name.starts_with(PREFIX) || name.ends_with("_proxy")
    };
    1 + lines[1..].iter().take_while(|line| !begins_variable(line)).count()
}

/// `env` quotes nothing, so ` #` begins no comment. `None` leaves the entry as it is.
fn env_on_one_line(entry: &[&str]) -> Option<String> {
    let last = entry.iter().rposition(|line| !line.trim().is_empty() && !line.starts_with('#'))?;
    let text = entry[..=last].join("\n");
    let (name, value) = text.strip_prefix("export ").unwrap_or(&text).split_once('=')?;
    let is_quoted = last == 0 && value.starts_with(['"', '\'']);
    (name.starts_with(PREFIX) && !is_quoted).then(|| format!("{name}={}", serde_json::Value::from(value)))
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start_matches(' ').len()
}

fn may_begin_variable(line: &str) -> bool {
    let line = line.trim();
    let content = line.strip_prefix('-').unwrap_or(line).trim_start();
    let opens_element = line.starts_with('-') && (content.is_empty() || content.starts_with(['|', '>']));
    opens_element || content.trim_start_matches(['"', '\'']).starts_with(PREFIX)
}

/// The first line, and those that are indented below it.
fn yaml_entry_length(lines: &[&str]) -> usize {
    if !may_begin_variable(lines[0]) {
        return 1;
    }
    let is_inside = |line: &&&str| line.trim().is_empty() || indent(line) > indent(lines[0]);
    let inside = lines[1..].iter().take_while(is_inside).count();
    lines[..=inside].iter().rposition(|line| !line.trim().is_empty()).map_or(1, |last| last + 1)
}

/// `None` if the entry has one line, or is no variable of EMQX.
fn yaml_on_one_line(entry: &[&str]) -> Option<String> {
    let [first, _, ..] = entry else { return None };
    let yaml = entry.join("\n") + "\n";
    let (dash, name, value) = if first.trim_start().starts_with('-') {
        let [element] = serde_saphyr::from_str::<[String; 1]>(&yaml).ok()?;
        let (name, value) = element.split_once('=')?;
        ("- ", name.to_owned(), value.to_owned())
    } else {
        let (name, value) = serde_saphyr::from_str::<BTreeMap<String, String>>(&yaml).ok()?.pop_first()?;
        ("", name, value)
    };
    let value = serde_json::Value::from(value.trim_end_matches('\n'));
    name.starts_with(PREFIX).then(|| format!("{}{dash}{name}: {value}", " ".repeat(indent(first))))
}

#[test]
fn folded_values_keep_their_first_line() {
    for (folded, expected) in [
        ("  EMQX_A: '[{a = 1,\n    b = \"2\"}]'", "  EMQX_A: \"[{a = 1, b = \\\"2\\\"}]\"\n"),
        ("  EMQX_A: |\n    x # y\n\n    z", "  EMQX_A: \"x # y\\n\\nz\"\n\n\n"),
        ("  - EMQX_A=x\n    y", "  - EMQX_A: \"x y\"\n"),
        ("  - >-\n    EMQX_A=x\n    y", "  - EMQX_A: \"x y\"\n\n"),
        ("  - >-\n    OTHER=x", "  - >-\n    OTHER=x"),
        ("  EMQX_A:\n    b: c", "  EMQX_A:\n    b: c"),
    ] {
        assert_eq!(unfold(&format!("a:\n{folded}\nb: 1")), format!("a:\n{expected}\nb: 1"));
    }
}

#[test]
fn output_of_env_keeps_its_values_whole() {
    let output =
        "PATH=/\nHOSTNAME=a\nEMQX_A=x #> y\nEMQX_B=SELECT\nAND a = 1 AND\nenabled=true\n\nno_proxy=b\nEMQX_C='c'";
    let expected = "PATH=/\nHOSTNAME=a\nEMQX_A=\"x #> y\"\nEMQX_B=\"SELECT\\nAND a = 1 AND\\nenabled=true\"\n\n\n\nno_proxy=b\nEMQX_C='c'";
    assert_eq!(unfold(output), expected);
}
