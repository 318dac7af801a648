//! Checks that each pitfall in `docs/contributing/cluster-traps.md` names a test, and that those tests exist.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

const TRAP_COUNT: usize = 18;

fn rows(text: &str) -> Vec<(usize, Vec<String>)> {
    let row = |line: &str| {
        let number = line.strip_prefix("| ")?.split(' ').next()?.parse().ok()?;
        let names = line.split('`').filter(|span| span.contains(".rs::")).map(ToOwned::to_owned).collect();
        Some((number, names))
    };
    let (_, traps) = text.split_once("\n## The traps").expect("a section on the traps");
    traps.split("\n## ").next().unwrap_or_default().lines().filter_map(row).collect()
}

fn assert_exists(root: &Path, test: &str) {
    let (path, name) = test.split_once("::").unwrap();
    let source = fs::read_to_string(root.join(path)).unwrap_or_else(|error| panic!("{path}: {error}"));
    assert!(source.contains(&format!("fn {name}(")), "{path} has no test {name}");
}

#[test]
fn every_cluster_trap_has_a_test() {
    let root = crate::root();
    let rows = rows(&fs::read_to_string(root.join("docs/contributing/cluster-traps.md")).unwrap());
    let numbers: BTreeSet<usize> = rows.iter().map(|(number, _)| *number).collect();
    assert_eq!(numbers, (1..=TRAP_COUNT).collect(), "a row for each trap");
    for (number, names) in rows {
        assert!(!names.is_empty(), "trap {number} names no test");
        names.iter().for_each(|name| assert_exists(root, name));
    }
}

/// Each row of a section names a test that exists, or says that the problem is open.
fn assert_rows_have_tests(section: &str, least: usize) {
    let root = crate::root();
    let text = fs::read_to_string(root.join("docs/contributing/cluster-traps.md")).unwrap();
    let (_, section) = text.split_once(&format!("\n## {section}\n")).expect("a section on them");
    let rows = section.split("\n## ").next().unwrap_or_default().lines().filter(|line| line.starts_with("| "));
    let rows: Vec<&str> = rows.skip(1).collect();
    assert!(rows.len() >= least, "{} rows", rows.len());
    for row in rows {
        let names: Vec<&str> = row.split('`').filter(|span| span.contains(".rs::")).collect();
        assert!(!names.is_empty() || row.contains("**open**"), "no test: {row}");
        for name in names {
            let at = if name.starts_with("brokerd/") { root.to_owned() } else { root.join("tests/tests") };
            assert_exists(&at, name);
        }
    }
}

#[test]
fn tests_listed_for_user_complaints_exist() {
    assert_rows_have_tests("Complaints about other clusters", 15);
}

#[test]
fn tests_listed_for_replication_rules_exist() {
    assert_rows_have_tests("The rules of copies", 15);
}
