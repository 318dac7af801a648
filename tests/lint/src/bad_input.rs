//! Checks that the tests named in `docs/contributing/bad-input.md` exist.

const DOCUMENT: &str = include_str!("../../../docs/contributing/bad-input.md");

fn test_cells(section: &str) -> impl Iterator<Item = &'static str> {
    let (_, text) = DOCUMENT.split_once(section).unwrap_or_else(|| panic!("no section `{section}`"));
    let text = text.split_once("\n## ").map_or(text, |(this, _)| this);
    let rows = text.lines().filter(|line| line.starts_with("| "));
    rows.filter_map(|row| row.trim_end_matches([' ', '|']).rsplit_once(" | ").map(|(_, cell)| cell))
}

fn test_names(section: &str) -> Vec<&'static str> {
    test_cells(section).flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect()
}

#[test]
fn listed_wire_and_session_tests_exist() {
    let files =
        ["brokerctl", "brokerd", "proto", "tests"].map(|top| crate::files(&crate::root().join(top), "rs")).concat();
    let all: String = files.iter().map(|path| std::fs::read_to_string(path).unwrap()).collect();
    let named = test_names("\n## Wire and sessions\n");
    assert!(named.len() > 40, "{} names were found", named.len());
    let missing: Vec<_> = named.iter().filter(|name| !all.contains(&format!("fn {name}("))).collect();
    assert!(missing.is_empty(), "no such tests: {missing:#?}");
}

#[test]
fn listed_config_and_file_tests_exist() {
    let root = crate::root();
    let (mut count, mut missing) = (0, vec![]);
    for part in test_cells("\n## Configuration and files\n").flat_map(|cell| cell.split("; ")) {
        let Some((path, names)) = part.strip_prefix('`').and_then(|part| part.split_once("` ")) else { continue };
        let text = std::fs::read_to_string(root.join(path)).unwrap_or_default();
        for name in names.split([',', ' ']).filter(|name| name.matches('_').count() > 1) {
            count += 1;
            missing.extend((!text.contains(&format!("fn {name}("))).then(|| format!("{path}: {name}")));
        }
    }
    assert!(count > 30 && missing.is_empty(), "of {count} there are no such tests: {missing:#?}");
}
