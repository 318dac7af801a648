//! A checker quotes the passage of the manual that allows an excuse, as in `delivery.md: "..."`. This test fails when the
//! manual loses such a passage, so that the excuse goes too.

use std::fs::read_to_string;

const CHECKERS: [&str; 3] = ["tests/sim/src", "tests/src/stories", "tests/src/load_checker"];

/// The words of a page, without emphasis and the targets of links.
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
fn manual_has_every_passage_that_a_checker_quotes() {
    for checker in CHECKERS {
        let mut count = 0;
        for file in crate::files(&crate::root().join(checker), "rs") {
            let source = read_to_string(&file).unwrap();
            for excuse in source.split("//! Excused").skip(1) {
                assert!(!quotes(excuse).is_empty(), "{}: an excuse quotes no passage of the manual", file.display());
            }
            for (page, quote) in quotes(&source) {
                let text = plain_text(&read_to_string(crate::root().join(&page)).unwrap());
                assert!(text.contains(&quote), "{}: {page} does not say: {quote}", file.display());
                count += 1;
            }
        }
        assert!(count > 0, "{checker} quotes nothing");
    }
}
