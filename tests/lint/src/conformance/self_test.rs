//! Tests the conformance lint itself: it must find every kind of error in a table, and accept a correct table.

use std::fs;

use tempfile::TempDir;

use super::statements::{Section, Specification, section};
use super::table::{StatementCounts, counts, problems};

const SPECIFICATION: Specification = Specification {
    name: "a specification",
    table: "nowhere",
    sections: &[section("1.2.3", 2), Section { number: "1.2.4", highest: 3, gaps: &[2] }],
};

const VALID_TABLE: &str = "
# A table

| id | who | asks | proof |
|---|---|---|---|
| MQTT-1.2.3-1 | server | One thing. | `tests/a.rs::it_holds`<br>`mqtt/codec/data/b.rs::a frame` |
| MQTT-1.2.3-2 | client | Another. | - what a client sends |
| MQTT-1.2.4-1 | other | A third. | - we are no bridge |
| MQTT-1.2.4-3 | both | A fourth. | shortfall: not yet |
";

/// The problems of `GOOD` with `from` replaced by `to`.
fn problems_with(from: &str, to: &str) -> Vec<String> {
    assert!(VALID_TABLE.contains(from), "nothing to break: {from}");
    let root = TempDir::new().unwrap();
    fs::create_dir_all(root.path().join("tests")).unwrap();
    fs::create_dir_all(root.path().join("mqtt/codec/data")).unwrap();
    let tests = "
#[tokio::test]
async fn it_holds() {}
#[test]
#[ignore = \"slow\"]
fn it_is_ignored() {}
fn it_is_a_helper() {}
proptest! {
    // It may look so.
    #[test]
    // Between.
    fn it_is_a_property(x in 0..1) {}
}
";
    fs::write(root.path().join("tests/a.rs"), tests).unwrap();
    let corpus = "(V3, \"1.2\", \"a frame\", \"30 <>\", Truncated),
        (V3, \"1.2\", \"twice\", \"30 <>\", Truncated),
        (V3, \"1.3\", \"twice\", \"31 <>\", Truncated),";
    fs::write(root.path().join("mqtt/codec/data/b.rs"), corpus).unwrap();
    problems(&SPECIFICATION, &VALID_TABLE.replace(from, to), root.path())
}

#[test]
fn valid_table_passes() {
    assert_eq!(problems_with("it_holds", "it_holds"), Vec::<String>::new());
    assert_eq!(problems_with("it_holds", "it_is_a_property"), Vec::<String>::new());
    assert_eq!(problems_with("shortfall: not", "`tests/a.rs::it_holds`<br>shortfall: not"), Vec::<String>::new());
}

#[test]
fn rows_are_counted_by_their_kind() {
    let half = VALID_TABLE.replace("a frame` |", "a frame`<br>shortfall: not everywhere |");
    assert_eq!(counts(&half), StatementCounts { statements: 4, tested: 0, client_only: 1, other: 1, known_gaps: 2 });
    assert_eq!(
        counts(VALID_TABLE),
        StatementCounts { statements: 4, tested: 1, client_only: 1, other: 1, known_gaps: 1 }
    );
}

#[test]
fn missing_duplicate_and_unknown_rows_are_reported() {
    let missing = "| MQTT-1.2.3-2 | client | Another. | - what a client sends |\n";
    assert_eq!(problems_with(missing, ""), ["MQTT-1.2.3-2: has no row"]);
    assert_eq!(problems_with(missing, &missing.repeat(2)), ["MQTT-1.2.3-2: has 2 rows"]);
    assert_eq!(
        problems_with("MQTT-1.2.4-3", "MQTT-1.2.4-2"),
        ["MQTT-1.2.4-3: has no row", "MQTT-1.2.4-2: is no statement of a specification"]
    );
}

#[test]
fn invalid_test_reference_is_reported() {
    for (name, problem) in [
        ("tests/a.rs::it_hold", "`it_hold` is no function in `tests/a.rs`"),
        ("tests/a.rs::it_is_ignored", "`it_is_ignored` is ignored in `tests/a.rs`"),
        ("tests/a.rs::it_is_a_helper", "`it_is_a_helper` is no test in `tests/a.rs`"),
        ("tests/c.rs::it_holds", "there is no file `tests/c.rs`"),
        ("it_holds", "`it_holds` is not `file::test`"),
        ("mqtt/codec/data/b.rs::frame", "`frame` is no row in `mqtt/codec/data/b.rs`"),
        ("mqtt/codec/data/b.rs::twice", "`twice` is more than one row in `mqtt/codec/data/b.rs`"),
    ] {
        assert_eq!(problems_with("tests/a.rs::it_holds", name), [format!("MQTT-1.2.3-1: {problem}")]);
    }
}

#[test]
fn incomplete_row_is_reported() {
    let fourth = "both | A fourth. | shortfall: not yet |";
    assert_eq!(problems_with(fourth, "both | A fourth. | - it is hard |"), ["MQTT-1.2.4-3: has no proof"]);
    assert_eq!(problems_with(fourth, "server | A fourth. | |"), ["MQTT-1.2.4-3: has no proof"]);
    assert_eq!(problems_with(fourth, "both |  | shortfall: not yet |"), ["MQTT-1.2.4-3: does not say what it asks"]);
    assert_eq!(problems_with(fourth, "both | A | fourth. | - |"), ["MQTT-1.2.4-3: has 5 cells, not 4"]);
    assert_eq!(problems_with("- we are no bridge", "-"), ["MQTT-1.2.4-1: has neither a proof nor a reason"]);
    assert_eq!(
        problems_with("client |", "clients |"),
        ["MQTT-1.2.3-2: concerns `clients`: neither server, client, both nor other"]
    );
}
