//! Each exception in `tests/guarantees` quotes the passage of the manual that permits it, as in `delivery.md: "..."`.
//! This test fails when such a passage is removed, so that the exception is removed too.

use std::fs::read_to_string;

const CHECKERS: [&str; 3] = ["tests/sim/src", "tests/src/stories", "tests/src/load_checker"];

/// The text of a Markdown page, without emphasis and link targets.
fn plain_text(page: &str) -> String {
    let mut parts = page.split("](");
    let first = parts.next().unwrap_or_default().to_owned();
    let text = parts.fold(first, |text, part| text + part.split_once(')').map_or(part, |(_, rest)| rest));
    text.replace(['[', '*'], "").split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The name of the page and the text of each quote.
fn quotes(source: &str) -> Vec<(String, String)> {
    let text = source.split_whitespace().filter(|word| !word.starts_with("//")).collect::<Vec<_>>().join(" ");
    let quote = |(at, marker): (usize, &str)| {
        let page = text[..at].rsplit(' ').next().unwrap();
        (format!("docs/{page}.md"), text[at + marker.len()..].split('"').next().unwrap().to_owned())
    };
    text.match_indices(".md: \"").map(quote).collect()
}

#[test]
fn every_exception_quotes_the_manual_and_is_used() {
    let read = |path: &str| read_to_string(crate::root().join(path)).unwrap();
    let files = CHECKERS.iter().flat_map(|checker| crate::files(&crate::root().join(checker), "rs"));
    let checkers: String = files.map(|file| read_to_string(file).unwrap()).collect();
    assert_eq!(quotes(&checkers), [], "quotes belong in tests/guarantees");
    let source = read("tests/guarantees/src/lib.rs");
    let (variants, _) = source.split_once("pub enum Exception {").unwrap().1.split_once("\n}").unwrap();
    for lines in variants.trim().lines().collect::<Vec<_>>().split_inclusive(|line| !line.contains("///")) {
        let (name, quotes) = (lines[lines.len() - 1].trim_matches([' ', ',']), quotes(&lines.join("\n")));
        assert!(!quotes.is_empty(), "{name} quotes no passage of the manual");
        assert!(checkers.contains(&format!("Exception::{name}")), "no checker uses {name}");
        for (page, quote) in quotes {
            assert!(plain_text(&read(&page)).contains(&quote), "{name}: {page} does not say: {quote}");
        }
    }
}
