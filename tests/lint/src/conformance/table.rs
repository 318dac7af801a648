//! Reads a conformance table, and compares it with the list of statements and the source code of the named tests. Does
//! not run the tests.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use super::statements::Specification;

/// The number of statements by status.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct StatementCounts {
    pub(crate) statements: usize,
    pub(crate) tested: usize,
    pub(crate) client_only: usize,
    pub(crate) other: usize,
    pub(crate) known_gaps: usize,
}

/// Checks `text`, the table of `specification`, against the sources in `root`. Returns one message per error.
pub(crate) fn problems(specification: &Specification, text: &str, root: &Path) -> Vec<String> {
    let rows = parse_rows(text);
    let mut problems = id_problems(specification, &rows);
    for row in &rows {
        let found = row_problems(row, root);
        problems.extend(found.into_iter().map(|problem| format!("{}: {problem}", row.id)));
    }
    problems
}

pub(crate) fn counts(text: &str) -> StatementCounts {
    let mut counts = StatementCounts::default();
    for row in parse_rows(text) {
        counts.statements += 1;
        match (parse_proof(row.proof), row.applies_to) {
            (TestEvidence { has_gap: true, .. }, _) => counts.known_gaps += 1,
            (TestEvidence { tests, .. }, _) if !tests.is_empty() => counts.tested += 1,
            (_, "client") => counts.client_only += 1,
            _ => counts.other += 1,
        }
    }
    counts
}

struct Row<'a> {
    id: &'a str,
    applies_to: &'a str,
    requirement: &'a str,
    proof: &'a str,
    cell_count: usize,
}

struct TestEvidence<'a> {
    /// Each as `file::name`.
    tests: Vec<&'a str>,
    /// Whether the statement is known to be violated, at least in some cases.
    has_gap: bool,
}

fn parse_rows(text: &str) -> Vec<Row<'_>> {
    text.lines().filter(|line| line.starts_with("| MQTT-")).map(parse_row).collect()
}

fn parse_row(line: &str) -> Row<'_> {
    let cells: Vec<&str> = line.trim().trim_matches('|').split('|').map(str::trim).collect();
    let cell = |at: usize| cells.get(at).copied().unwrap_or_default();
    Row { id: cell(0), applies_to: cell(1), requirement: cell(2), proof: cell(3), cell_count: cells.len() }
}

fn parse_proof(cell: &str) -> TestEvidence<'_> {
    let is_text = |part: &&str| part.is_empty() || part.starts_with("- ") || *part == "-";
    let (shortfalls, others): (Vec<&str>, Vec<&str>) =
        cell.split("<br>").map(str::trim).partition(|part| part.starts_with("shortfall: "));
    let tests = others.into_iter().filter(|part| !is_text(part)).map(|part| part.trim_matches('`').trim()).collect();
    TestEvidence { tests, has_gap: !shortfalls.is_empty() }
}

fn id_problems(specification: &Specification, rows: &[Row<'_>]) -> Vec<String> {
    let mut times: BTreeMap<&str, usize> = BTreeMap::new();
    for row in rows {
        *times.entry(row.id).or_default() += 1;
    }
    let ids = specification.ids();
    let mut problems = Vec::new();
    for id in &ids {
        match times.remove(id.as_str()) {
            None => problems.push(format!("{id}: has no row")),
            Some(1) => {}
            Some(times) => problems.push(format!("{id}: has {times} rows")),
        }
    }
    let unknown = times.into_keys().map(|id| format!("{id}: is no statement of {}", specification.name));
    problems.extend(unknown);
    problems
}

fn row_problems(row: &Row<'_>, root: &Path) -> Vec<String> {
    if row.cell_count != 4 {
        return vec![format!("has {} cells, not 4", row.cell_count)];
    }
    let mut problems = Vec::new();
    if !["server", "client", "both", "other"].contains(&row.applies_to) {
        problems.push(format!("concerns `{}`: neither server, client, both nor other", row.applies_to));
    }
    if row.requirement.is_empty() {
        problems.push("does not say what it asks".to_owned());
    }
    let proof = parse_proof(row.proof);
    problems.extend(proof.tests.iter().filter_map(|name| reference_problem(name, root)));
    if proof.tests.is_empty() && !proof.has_gap {
        if row.applies_to == "server" || row.applies_to == "both" {
            problems.push("has no proof".to_owned());
        } else if row.proof.trim_start_matches('-').trim().is_empty() {
            problems.push("has neither a proof nor a reason".to_owned());
        }
    }
    problems
}

/// Why `name` (`file::test`) is not a valid test reference, or `None` if it is valid.
pub(crate) fn reference_problem(name: &str, root: &Path) -> Option<String> {
    let Some((file, name)) = name.split_once("::") else {
        return Some(format!("`{name}` is not `file::test`"));
    };
    let Ok(source) = fs::read_to_string(root.join(file)) else {
        return Some(format!("there is no file `{file}`"));
    };
    let why = if file.contains("/codec/data/") { corpus_problem(&source, name) } else { test_problem(&source, name) };
    why.map(|why| format!("`{name}` {why} in `{file}`"))
}

/// Each row of the codec's corpus is one line, and its second string is its name.
fn corpus_problem(source: &str, name: &str) -> Option<&'static str> {
    let row = format!("\", \"{name}\", \"");
    match source.matches(&row).count() {
        0 => Some("is no row"),
        1 => None,
        _ => Some("is more than one row"),
    }
}

/// The attributes of a function are the lines above it that begin with `#[`. There may be comments between them.
fn test_problem(source: &str, name: &str) -> Option<&'static str> {
    let lines: Vec<&str> = source.lines().map(str::trim).collect();
    let declares = |line: &str| {
        let line = line.strip_prefix("async ").unwrap_or(line);
        line.strip_prefix("fn ").and_then(|rest| rest.strip_prefix(name)).is_some_and(|rest| rest.starts_with('('))
    };
    let Some(at) = lines.iter().position(|line| declares(line)) else {
        return Some("is no function");
    };
    let above = lines[..at].iter().rev().take_while(|line| line.starts_with("#[") || line.starts_with("//"));
    let attributes: Vec<&str> = above.copied().filter(|line| line.starts_with("#[")).collect();
    if attributes.iter().any(|line| line.starts_with("#[ignore")) {
        return Some("is ignored");
    }
    let is_test = |line: &&str| line.starts_with("#[test]") || line.starts_with("#[tokio::test");
    if attributes.iter().any(is_test) { None } else { Some("is no test") }
}
