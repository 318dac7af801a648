//! The regular expressions of `client-matching` and `user-matching`.

use std::sync::Arc;

use hashbrown::HashMap;
use regex::bytes::{Regex, RegexBuilder};

/// A check may try each of them.
const MAX_REGEXES: usize = 256;
const MAX_COMPILED_BYTES: usize = 256 << 10;

/// It reads bytes, so that `(?-u).` can match one byte, as in EMQX.
#[derive(Clone, Debug)]
pub(super) struct NameRegex(Arc<Regex>);

impl NameRegex {
    pub(super) fn as_str(&self) -> &str {
        self.0.as_str()
    }

    pub(super) fn is_match(&self, name: &str) -> bool {
        self.0.is_match(name.as_bytes())
    }
}

impl PartialEq for NameRegex {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for NameRegex {}

/// The expressions of one file. Rules with the same text share one.
#[derive(Default)]
pub(super) struct NameRegexes(HashMap<Box<str>, NameRegex>);

impl NameRegexes {
    pub(super) fn compile(&mut self, text: &str) -> Result<NameRegex, String> {
        if let Some(known) = self.0.get(text) {
            return Ok(known.clone());
        }
        if self.0.len() == MAX_REGEXES {
            return Err(format!(
                "the file has more than {MAX_REGEXES} different regular expressions: combine some with `|`"
            ));
        }
        let built = RegexBuilder::new(text).size_limit(MAX_COMPILED_BYTES).dfa_size_limit(MAX_COMPILED_BYTES).build();
        let regex = built.map_err(|error| {
            let error = error.to_string();
            let why = error.lines().last().unwrap_or_default().trim_start_matches("error: ");
            format!("`{text}` is not a usable regular expression: {why}")
        })?;
        let regex = NameRegex(Arc::new(regex));
        self.0.insert(text.into(), regex.clone());
        Ok(regex)
    }
}
