//! Puts each variable of a YAML file on one line. `docker compose config` folds long values.

use std::collections::BTreeMap;

use super::environment::PREFIX;
use super::yaml::is_yaml;

/// The other lines of a variable become empty, so that all line numbers stay.
pub(super) fn unfold(text: &str) -> String {
    if !is_yaml(text) {
        return text.to_owned();
    }
    let lines: Vec<&str> = text.lines().collect();
    let mut unfolded = Vec::with_capacity(lines.len());
    while let Some(first) = lines.get(unfolded.len()) {
        let rest = &lines[unfolded.len()..];
        let entry = &rest[..if may_begin_variable(first) { entry_length(rest) } else { 1 }];
        let end = unfolded.len() + entry.len();
        match on_one_line(entry) {
            Some(line) => unfolded.push(line),
            None => unfolded.extend(entry.iter().map(|line| (*line).to_owned())),
        }
        unfolded.resize(end, String::new());
    }
    unfolded.join("\n")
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
fn entry_length(lines: &[&str]) -> usize {
    let is_inside = |line: &&&str| line.trim().is_empty() || indent(line) > indent(lines[0]);
    let inside = lines[1..].iter().take_while(is_inside).count();
    lines[..=inside].iter().rposition(|line| !line.trim().is_empty()).map_or(1, |last| last + 1)
}

/// `None` if the entry has one line, or is no variable of EMQX.
fn on_one_line(entry: &[&str]) -> Option<String> {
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
