//! The documents of a YAML file, with their lines and tags. Aliases and `<<` are resolved, within limits.
//!
//! A scalar keeps its text, because Compose and Helm have their own ideas of its type.

use std::collections::{BTreeMap, BTreeSet};

use granit_parser::{Event, Parser, ScalarStyle, StrInput};

const MAX_BYTES: usize = 4 << 20;
const MAX_DEPTH: usize = 64;
/// Includes the copies that aliases make. A few lines could otherwise exhaust the memory.
const MAX_VALUES: usize = 200_000;
/// A text of this length counts as one more value.
const BYTES_PER_VALUE: usize = 64;
const MERGE_KEY: &str = "<<";

#[derive(Clone, Debug)]
pub(super) struct Yaml {
    /// For the value of a key, the line of the key.
    pub(super) line: usize,
    /// As written, such as `!reset`.
    pub(super) tag: Option<String>,
    pub(super) content: Content,
}

#[derive(Clone, Debug)]
pub(super) enum Content {
    Null,
    /// Has no quotes, so that it may be a number or a Boolean.
    Plain(String),
    Quoted(String),
    List(Vec<Yaml>),
    /// In the order of the file.
    Mapping(Vec<(String, Yaml)>),
}

/// Never has a value of the file, which may be a secret.
#[derive(Debug)]
pub(super) struct Invalid {
    pub(super) line: usize,
    pub(super) why: String,
}

impl Yaml {
    /// Leaves out empty documents.
    pub(super) fn parse(text: &str) -> Result<Vec<Self>, Invalid> {
        if text.len() > MAX_BYTES {
            return Err(Invalid { line: 1, why: format!("it is larger than {} MiB", MAX_BYTES >> 20) });
        }
        let mut reader = Reader { parser: Parser::new_from_str(text), anchors: BTreeMap::new(), values: 0 };
        let mut documents = reader.values_until_end(0)?;
        documents.retain(|document| !matches!(document.content, Content::Null));
        Ok(documents)
    }

    pub(super) fn text(&self) -> Option<&str> {
        match &self.content {
            Content::Plain(text) | Content::Quoted(text) => Some(text),
            _ => None,
        }
    }

    /// Empty unless this is a list.
    pub(super) fn items(&self) -> &[Self] {
        if let Content::List(items) = &self.content { items } else { &[] }
    }

    /// Empty unless this is a mapping.
    pub(super) fn entries(&self) -> &[(String, Self)] {
        if let Content::Mapping(entries) = &self.content { entries } else { &[] }
    }

    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        self.entries().iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    pub(super) fn text_of(&self, key: &str) -> Option<&str> {
        self.get(key)?.text()
    }

    pub(super) const fn is_mapping(&self) -> bool {
        matches!(self.content, Content::Mapping(_))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.text().is_none_or(str::is_empty) && self.items().is_empty() && self.entries().is_empty()
    }

    /// This value and all below it, each with its key. An element of a list has an empty key.
    pub(super) fn descendants(&self) -> impl Iterator<Item = (&str, &Self)> {
        let mut pending = vec![("", self)];
        std::iter::from_fn(move || {
            let (key, value) = pending.pop()?;
            pending.extend(value.items().iter().rev().map(|item| ("", item)));
            pending.extend(value.entries().iter().rev().map(|(key, value)| (&**key, value)));
            Some((key, value))
        })
    }

    fn size(&self) -> usize {
        let size = |(key, value): (&str, &Self)| {
            let bytes = key.len() + value.text().map_or(0, str::len) + value.tag.as_ref().map_or(0, String::len);
            1 + bytes / BYTES_PER_VALUE
        };
        self.descendants().map(size).sum()
    }

    fn depth(&self) -> usize {
        let children = self.items().iter().chain(self.entries().iter().map(|(_, value)| value));
        children.map(|child| child.depth() + 1).max().unwrap_or(0)
    }
}

struct Reader<'t> {
    parser: Parser<'t, StrInput<'t>>,
    anchors: BTreeMap<usize, Yaml>,
    values: usize,
}

impl Reader<'_> {
    /// The values up to the end of the current list or mapping, or of the file.
    fn values_until_end(&mut self, depth: usize) -> Result<Vec<Yaml>, Invalid> {
        let mut values = Vec::new();
        while let Some(next) = self.parser.next() {
            let (event, span) = next.map_err(|error| Invalid { line: error.marker().line(), why: error.info() })?;
            let line = span.start.line();
            match event {
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => break,
                _ if event.is_node() => values.push(self.value(&event, line, depth)?),
                _ => {}
            }
        }
        Ok(values)
    }

    fn value(&mut self, event: &Event<'_>, line: usize, depth: usize) -> Result<Yaml, Invalid> {
        if let Some(anchor) = event.alias_id() {
            let why = || "an alias is inside its own anchor".to_owned();
            let copy = self.anchors.get(&anchor).ok_or_else(|| Invalid { line, why: why() })?.clone();
            self.count(copy.size(), depth + copy.depth(), line)?;
            return Ok(copy);
        }
        self.count(1, depth, line)?;
        let tag = event.tag().map(|tag| tag.original());
        let content = match event.scalar() {
            Some((text, _)) if event.tag().is_some_and(|tag| tag.is_yaml_core_schema_tag("str")) => {
                Content::Quoted(text.to_owned())
            }
            Some(("" | "~" | "null" | "Null" | "NULL", ScalarStyle::Plain { .. })) => Content::Null,
            Some((text, ScalarStyle::Plain { .. })) => Content::Plain(text.to_owned()),
            Some((text, _)) => Content::Quoted(text.to_owned()),
            None if matches!(event, Event::MappingStart { .. }) => mapping(self.values_until_end(depth + 1)?)?,
            None => Content::List(self.values_until_end(depth + 1)?),
        };
        let value = Yaml { line, tag, content };
        if let Some(anchor) = event.anchor_id() {
            self.count(value.size(), depth, line)?;
            self.anchors.insert(anchor, value.clone());
        }
        Ok(value)
    }

    fn count(&mut self, values: usize, depth: usize, line: usize) -> Result<(), Invalid> {
        self.values += values;
        let why = if depth > MAX_DEPTH {
            format!("it is nested more than {MAX_DEPTH} levels deep")
        } else if self.values > MAX_VALUES {
            format!("it has more than {MAX_VALUES} values, including those that aliases repeat")
        } else {
            return Ok(());
        };
        Err(Invalid { line, why })
    }
}

/// `parts` has keys and values in turn. A mapping's own keys precede those of `<<`, where the first source wins.
fn mapping(parts: Vec<Yaml>) -> Result<Content, Invalid> {
    let (mut entries, mut merged, mut keys) = (Vec::new(), Vec::new(), BTreeSet::new());
    let mut parts = parts.into_iter();
    while let Some((key, value)) = parts.next().zip(parts.next()) {
        let invalid = |why: &str| Invalid { line: key.line, why: why.to_owned() };
        match (&key.content, value.content) {
            (Content::Plain(name), Content::List(sources)) if name == MERGE_KEY => merged.extend(sources),
            (Content::Plain(name), content) if name == MERGE_KEY => merged.push(Yaml { content, ..value }),
            (Content::Plain(name) | Content::Quoted(name), content) if keys.insert(name.clone()) => {
                entries.push((name.clone(), Yaml { line: key.line, tag: value.tag, content }));
            }
            (Content::Plain(_) | Content::Quoted(_), _) => return Err(invalid("this key appears twice")),
            _ => return Err(invalid("a key is not a text")),
        }
    }
    for source in merged {
        let Content::Mapping(others) = source.content else {
            return Err(Invalid { line: source.line, why: format!("`{MERGE_KEY}` needs a mapping") });
        };
        entries.extend(others.into_iter().filter(|(name, _)| keys.insert(name.clone())));
    }
    Ok(Content::Mapping(entries))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn own_keys_precede_merged_ones() {
        let documents = Yaml::parse("a: &a {x: 1, y: 1}\nb: &b {y: 2, z: 5.10}\nc:\n  <<: [*a, *b]\n  x: 3").unwrap();
        let entries = documents[0].get("c").unwrap().entries().iter();
        let found = Vec::from_iter(entries.map(|(key, value)| (&**key, value.text().unwrap(), value.line)));
        assert_eq!(found, [("x", "3", 5), ("y", "1", 1), ("z", "5.10", 2)]);
    }

    #[test]
    fn depth_and_size_of_yaml_are_limited() {
        let chain = |copies: usize| {
            let link = |at: usize| format!("a{at}: &a{at} [{}]\n", format!("*a{}, ", at - 1).repeat(copies));
            "a0: &a0 x\n".to_owned() + &(1..100).map(link).collect::<String>()
        };
        for (text, why) in [
            (chain(9), "aliases repeat"),
            (chain(1), "levels deep"),
            (format!("a: &a {}\nb: [{}]", "x".repeat(1 << 20), "*a, ".repeat(99)), "aliases repeat"),
            ("a: &a [*a]".to_owned(), "its own anchor"),
            ("- ".repeat(100), "levels deep"),
            ("#".repeat(MAX_BYTES + 1), "larger than"),
        ] {
            assert!(Yaml::parse(&text).unwrap_err().why.contains(why), "{why}");
        }
    }
}
