use super::random::{Random, cases};
use super::*;
use crate::budget::Budget;
use crate::pattern::Pattern;

#[test]
fn pcre_syntax_is_supported() {
    assert_values(
        r#"[regex_match(unescape('7\n'), '^\d$'), regex_match(unescape('7\n\n'), '^\d$')] => [true, false]
        [regex_match(unescape('7\n'), '\d\Z'), regex_match(unescape('7\n'), '\d\z')] => [true, false]
        regex_extract(unescape('a7\n'), '(\d$)|(x)') => ["7"]
        [regex_replace(unescape('a\n'), '$', '!'), regex_replace(unescape('a\nb\n'), '(?m).$', '-')] => ["a!\n!", "-\n-\n"]
        [regex_replace('<$>', '\<[$]\>', 'x'), regex_replace('baac', 'a*', '-')] => ["x", "-b--c-"]
        [regex_match('a.b', '^\Qa.\Eb'), regex_match('axb', '\Qa.b'), regex_match('aa', '^a?+$')] => [true, false, false]
        regex_match(unescape(' \r\n\r\x1b\b'), '^\h\R\v\e[\b]$') => true
        regex_extract('b', '(a)?(b)(c)?') => ["", "b"]"#,
    );
}

fn random_pattern(random: &mut Random, depth: usize) -> String {
    if depth == 0 {
        return random.pick(&["a", "b", "ab", ".", "[^a]", r"\w", r"\s", r"\b", "^", r"\z", ""]).into();
    }
    let (one, other) = (random_pattern(random, depth - 1), random_pattern(random, depth - 1));
    match random.below(4) {
        0 => format!("({one}|{other})"),
        1 => format!("({one}){}{other}", random.pick(&["*", "+", "?", "*?", "{1,3}"])),
        _ => one + &other,
    }
}

#[test]
fn searches_agree_with_the_crate_regex() {
    let mut random = Random::new();
    for case in 0..cases() / 10 {
        let written = random_pattern(&mut random, 1 + case % 3);
        let theirs = regex::bytes::RegexBuilder::new(&written).unicode(false).build().unwrap();
        let ours = Pattern::compile(&written).unwrap();
        for padding in [0, 0, 1100] {
            let end: String = (0..random.below(12)).map(|_| random.pick(&["a", "b", " ", "\n"])).collect();
            let (text, budget) = (("-".repeat(padding) + &end).into_bytes(), &mut Budget::new(Limits::default()));
            assert_eq!(
                ours.search(&text, budget).unwrap().has_match(budget),
                Ok(theirs.is_match(&text)),
                "{written} {end:?}"
            );
            let (mut search, mut from) = (ours.search(&text, budget).unwrap(), 0);
            for _ in 0..3 {
                let (found, wanted) = (search.next(budget).unwrap(), theirs.captures_at(&text, from));
                assert_eq!(found.is_some(), wanted.is_some(), "{written} {end:?}");
                for (number, group) in wanted.iter().flat_map(|groups| groups.iter()).enumerate() {
                    assert_eq!(search.group(number), group.map(|it| it.range()), "{written} {end:?}");
                }
                let Some(found) = found.filter(|found| !found.is_empty()) else { break };
                from = found.end;
            }
        }
    }
}

#[test]
fn only_expensive_searches_of_a_long_text_fail() {
    let mut random = Random::new();
    let log =
        (0..150_000).map(|_| random.pick(&["valve ", "open ", "error ", "ok "])).collect::<String>() + "code=42\n";
    let value = |call: &str| rows(&format!("SELECT {call} AS r"), "", &log).map(|rows| rows[0]["r"].clone());
    assert_eq!(value(r"regex_match(payload, '(?i)error.*\b(fatal|panic)')"), Ok(false.into()));
    assert_eq!(value(r"regex_extract(payload, '(\w+)=(\d+)$')"), Ok(json!(["code", "42"])));
    assert_eq!(value(r"bytesize(regex_replace(payload, '\d+', ''))"), Ok((log.len() - 2).into()));
    for call in [r"regex_match(payload, 'e.{0,300}\d{5}')", "regex_replace(substr(payload, 0, 20000), '.*X|.', '')"] {
        assert!(value(call).unwrap_err().contains("100000 steps"), "{call}");
    }
}
