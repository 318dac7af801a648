//! Checks that the conformance tables list every normative statement, and that their tests exist and are not ignored.

mod self_test;
mod statements;
mod table;
mod v3_1_1;
mod v5_0;

use std::fs;

use statements::Specification;
use table::{counts, problems, reference_problem};

use crate::root;

const SPECIFICATIONS: &[Specification] = &[v3_1_1::V3_1_1, v5_0::V5_0];

/// The overview page, which counts the statements of each table by status.
const INDEX: &str = "docs/conformance.md";

fn read_document(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

#[test]
fn conformance_tables_are_complete() {
    for specification in SPECIFICATIONS {
        let problems = problems(specification, &read_document(specification.table), root());
        assert!(problems.is_empty(), "{}:\n{}", specification.table, problems.join("\n"));
    }
}

#[test]
fn index_counts_match_tables() {
    let index = read_document(INDEX);
    for specification in SPECIFICATIONS {
        let counts = counts(&read_document(specification.table));
        let row = format!(
            "| {} | {} | {} | {} | {} | {} |",
            specification.name, counts.statements, counts.tested, counts.client_only, counts.other, counts.known_gaps
        );
        assert!(index.contains(&row), "{INDEX} does not have: {row}");
    }
}

#[test]
fn tests_listed_in_index_exist() {
    let index = read_document(INDEX);
    let names: Vec<&str> = index.split('`').filter(|span| span.contains(".rs::")).collect();
    let problems: Vec<String> = names.iter().filter_map(|name| reference_problem(name, root())).collect();
    assert!(!names.is_empty() && problems.is_empty(), "{INDEX}:\n{}", problems.join("\n"));
}
