//! Tests the script `tests/report`, which decides whether a run with a skipped test passes.

use std::process::Command;

/// Returns whether the script succeeded, and the last line of its output.
fn run_report(ci: &str, name: &str, content: &str) -> (bool, String) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join(name);
    std::fs::write(&file, content).unwrap();
    let output = Command::new(crate::root().join("tests/report")).arg(file).env("CI", ci).output().unwrap();
    (output.status.success(), String::from_utf8(output.stdout).unwrap().lines().last().unwrap().to_owned())
}

#[test]
fn skipped_test_is_counted_and_fails_in_ci() {
    let tests = "<all><testcase/><testcase name='b'><system-out>SKIPPED: no IPv6</system-out></testcase></all>";
    assert_eq!(run_report("", "a.xml", tests), (true, "1 passed, 0 failed, 1 skipped: no IPv6".into()));
    assert_eq!(run_report("true", "a.xml", tests), (false, "1 passed, 1 failed, 0 skipped".into()));
    assert!(!run_report("", "a.xml", "<all><testcase><failure/></testcase></all>").0);
}

#[test]
fn only_listed_script_may_be_skipped_in_ci() {
    assert!(run_report("true", "a.log", "SKIPPED: advisories: offline\n").0);
    assert!(!run_report("true", "a.log", "SKIPPED: helm: missing\n").0);
}
