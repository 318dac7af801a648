//! Takes a statement for PostgreSQL apart, without understanding its expressions.

/// The characters outside quotes, with their positions and the number of open brackets around them.
pub(super) fn unquoted_chars(text: &str) -> impl Iterator<Item = (usize, char, usize)> {
    let (mut quote, mut depth) = (None, 0_usize);
    text.char_indices().filter_map(move |(at, c)| {
        match (quote, c) {
            (Some(open), _) => quote = Some(open).filter(|open| *open != c),
            (None, '\'' | '"') => quote = Some(c),
            (None, '(' | '[' | '{') => {
                depth += 1;
                return Some((at, c, depth - 1));
            }
            (None, _) => {
                depth = depth.saturating_sub(matches!(c, ')' | ']' | '}').into());
                return Some((at, c, depth));
            }
        }
        None
    })
}

/// The texts before, inside and after the first pair of parentheses.
pub(super) fn split_at_parentheses(text: &str) -> Option<(&str, &str, &str)> {
    let find = |wanted| unquoted_chars(text).find(|(_, c, depth)| (*c, *depth) == (wanted, 0)).map(|(at, ..)| at);
    let (open, close) = (find('(')?, find(')')?);
    Some((text[..open].trim(), text.get(open + 1..close)?, text[close + 1..].trim()))
}

/// The items of a list with commas.
pub(super) fn split_at_commas(text: &str) -> Vec<&str> {
    let commas = unquoted_chars(text).filter(|(_, c, depth)| (*c, *depth) == (',', 0)).map(|(at, ..)| at);
    let mut begin = 0;
    commas.chain([text.len()]).map(|end| text[std::mem::replace(&mut begin, end + 1)..end].trim()).collect()
}

/// The text after these keywords.
pub(super) fn strip_keywords<'t>(text: &'t str, keywords: &[&str]) -> Option<&'t str> {
    keywords.iter().try_fold(text.trim_start(), |text, keyword| {
        let (word, rest) = text.split_at_checked(keyword.len())?;
        let is_whole = !rest.starts_with(|c: char| c.is_alphanumeric() || c == '_');
        (word.eq_ignore_ascii_case(keyword) && is_whole).then(|| rest.trim_start())
    })
}
