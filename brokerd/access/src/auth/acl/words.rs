//! Splits a rule into words at spaces. A word with spaces is in double quotes, with `\"` and `\\` as escapes. Quotes,
//! brackets and separators of other notations are rejected. Taken literally, such a rule would match nothing, and a
//! `deny` would deny nothing.

/// Characters that surround or follow a word in other notations.
const FOREIGN_DELIMITERS: [char; 17] =
    ['\'', '`', '´', '‘', '’', '‚', '‛', '“', '”', '„', '«', '»', '[', ']', '(', ')', ';'];

const FIRST_FILTER_INDEX: usize = 3;
const NAME_INDEX: usize = 2;

pub(in crate::auth) fn split_words(line: &str) -> Result<Vec<String>, String> {
    let mut words: Vec<String> = Vec::new();
    let mut rest = line.trim_start();
    while !rest.is_empty() {
        let (word, after) = match rest.strip_prefix('"') {
            Some(quoted) => unquote(quoted)?,
            None => {
                let (word, after) = rest.split_at(rest.find(char::is_whitespace).unwrap_or(rest.len()));
                if words.len() >= FIRST_FILTER_INDEX && begins_comment(word, after.trim_start()) {
                    let why = "put the comment on its own line: within a rule, `#` is the filter for all topics";
                    return Err(format!("`{word}`: {why}"));
                }
                check_unquoted(word)?;
                if words.len() == NAME_INDEX
                    && is_pattern(word)
                    && matches!(words[NAME_INDEX - 1].as_str(), "client" | "user")
                {
                    let why = "rules name a single client or user, not a pattern: if this is a name, put it in double \
                               quotes";
                    return Err(format!("`{word}`: {why}"));
                }
                (word.to_owned(), after)
            }
        };
        if after.starts_with(',') {
            return Err(separator_hint(","));
        }
        if !(after.is_empty() || after.starts_with(char::is_whitespace)) {
            return Err("a quote is in the middle of a word".into());
        }
        if let Some(what) = files::hidden(&word) {
            return Err(format!("{what} is in `{}`: retype it", word.escape_debug()));
        }
        words.push(word);
        rest = after.trim_start();
    }
    Ok(words)
}

fn is_pattern(name: &str) -> bool {
    name.split('/').any(|level| matches!(level, "+" | "#"))
}

/// After the filter `#`, only filters that begin with `$` add anything. Other words are therefore a comment.
fn begins_comment(word: &str, after: &str) -> bool {
    let is_mark = matches!(word, "#" | "//" | "--");
    (is_mark && !after.is_empty() && !after.starts_with(['$', '"'])) || (word.starts_with('#') && word.len() > 1)
}

fn separator_hint(mark: &str) -> String {
    format!(
        "separate names and filters by spaces only: remove `{mark}`, or put the name or filter that contains it in \
         double quotes"
    )
}

fn check_unquoted(word: &str) -> Result<(), String> {
    if word.contains('"') {
        return Err("a quote is in the middle of a word".into());
    }
    if word.contains('*') {
        let why = "`*` is not a wildcard: use `+` for one topic level, `#` for all further levels, and `all` for \
                   everybody; put a literal `*` in double quotes";
        return Err(format!("`{word}`: {why}"));
    }
    let mark = if word.contains(',') { Some(',') } else { None };
    let at_an_end =
        || word.chars().next().into_iter().chain(word.chars().last()).find(|c| FOREIGN_DELIMITERS.contains(c));
    match mark.or_else(at_an_end) {
        Some(mark) => Err(format!("`{word}`: {}", separator_hint(mark.encode_utf8(&mut [0; 4])))),
        None => Ok(()),
    }
}

pub(in crate::auth) fn quoted(word: &str) -> String {
    format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Reads up to the closing quote. Also returns the text after it.
fn unquote(text: &str) -> Result<(String, &str), String> {
    let mut word = String::new();
    let mut chars = text.char_indices();
    while let Some((at, char)) = chars.next() {
        match char {
            '"' => return Ok((word, &text[at + 1..])),
            '\\' => match chars.next() {
                Some((_, escaped @ ('"' | '\\'))) => word.push(escaped),
                _ => return Err("within quotes, `\\` must be followed by `\"` or `\\`".into()),
            },
            _ => word.push(char),
        }
    }
    Err("the closing quote is missing".into())
}
