//! Reads EMQX's dialect of HOCON. Refuses what it does not understand. Errors never contain text of the file.

use std::path::{Path, PathBuf};

use super::super::lines::read_text;
use super::super::paths::Paths;
use super::super::report::{Location, Remark};
use super::node::{Node, Value};

const MAX_DEPTH: usize = 32;
const TOO_DEEP: &str = "too many levels";
const MAX_INCLUDES: usize = 256;
/// These two apply to all files together. A thousand rules with their actions have about 50,000 keys and values.
pub(super) const MAX_BYTES: usize = 16 << 20;
const MAX_KEYS_AND_VALUES: usize = 200_000;
/// Limits the values that substitutions copy. A few lines could otherwise exhaust the memory.
const MAX_SUBSTITUTED_VALUES: usize = 20_000;

/// The settings of several files. Later files take precedence.
pub(super) struct Document<'p> {
    root: Node,
    paths: &'p Paths,
    /// Where `include` looks after the directory of its own file.
    include_dir: PathBuf,
    includes: usize,
    bytes: usize,
    keys_and_values: usize,
    copies: usize,
    /// The keys of each substitution, with the value that it got.
    substitutions: Vec<(Vec<String>, Node)>,
    /// Included files that cannot be read.
    pub(super) missing: Vec<Remark>,
}

impl<'p> Document<'p> {
    pub(super) fn new(top: &Location, paths: &'p Paths, include_dir: PathBuf) -> Self {
        let root = Node::empty(top);
        let (includes, bytes, keys_and_values, copies) = Default::default();
        Self {
            root,
            paths,
            include_dir,
            includes,
            bytes,
            keys_and_values,
            copies,
            substitutions: Vec::new(),
            missing: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, text: &str, file: &Path) -> Result<(), Remark> {
        Reader { rest: text, line: 1, file, depth: 0, document: self }.parse_file(None)
    }

    /// Reads a text that consists of one value.
    pub(super) fn value(&mut self, text: &str, place: &Location) -> Option<Node> {
        let mut reader =
            Reader { rest: text, line: place.line, file: Path::new(&place.file), depth: 0, document: self };
        let node = reader.value(false).ok()?;
        reader.skip(true);
        reader.rest.is_empty().then_some(node)
    }

    /// A substitution got the value that its setting had at that line. EMQX takes the last value.
    pub(super) fn finish(self) -> Result<Node, Remark> {
        for (keys, copy) in &self.substitutions {
            if !self.lookup(keys).is_some_and(|last| last.same_value_as(copy)) {
                return Err(Remark::at(&copy.place, "the substituted setting changes later: write the value instead"));
            }
        }
        Ok(self.root)
    }

    fn lookup(&self, keys: &[String]) -> Option<&Node> {
        keys.iter().try_fold(&self.root, |node, key| node.field(key))
    }
}

struct Reader<'t, 'd, 'p> {
    rest: &'t str,
    line: usize,
    file: &'t Path,
    depth: usize,
    document: &'d mut Document<'p>,
}

impl<'t> Reader<'t, '_, '_> {
    fn location(&self) -> Location {
        Location { file: self.file.display().to_string(), line: self.line }
    }

    fn error(&self, why: &str) -> Remark {
        Remark::at(&self.location(), why)
    }

    fn count(&mut self, parts: usize) -> Result<(), Remark> {
        self.document.keys_and_values += parts;
        if self.document.keys_and_values > MAX_KEYS_AND_VALUES {
            return Err(
                self.error(&format!("the settings have more than {MAX_KEYS_AND_VALUES} keys and values: remove some"))
            );
        }
        Ok(())
    }

    fn advance(&mut self, bytes: usize) -> &'t str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.line += taken.matches('\n').count();
        self.rest = rest;
        taken
    }

    fn advance_while(&mut self, fits: impl Fn(char) -> bool) -> &'t str {
        self.advance(self.rest.find(|c| !fits(c)).unwrap_or(self.rest.len()))
    }

    fn eat(&mut self, mark: &str) -> bool {
        let is_there = self.rest.starts_with(mark);
        if is_there {
            self.advance(mark.len());
        }
        is_there
    }

    /// Skips spaces and comments, and also line ends and commas if `all`.
    fn skip(&mut self, all: bool) {
        loop {
            self.advance_while(|c| c.is_whitespace() && (all || c != '\n') || (all && c == ','));
            if !(self.rest.starts_with('#') || self.rest.starts_with("//")) {
                return;
            }
            self.advance_while(|c| c != '\n');
        }
    }

    /// Adds the fields of a file to `object`, or else to the root.
    fn parse_file(&mut self, object: Option<&mut Node>) -> Result<(), Remark> {
        self.document.bytes += self.rest.len();
        if self.document.bytes > MAX_BYTES {
            return Err(self.error(&format!("the settings are larger than {} MiB: remove some", MAX_BYTES >> 20)));
        }
        self.skip(true);
        let has_braces = self.eat("{");
        self.parse_fields(has_braces, object)?;
        self.skip(true);
        if self.rest.is_empty() { Ok(()) } else { Err(self.error("unexpected text after the last brace")) }
    }

    fn parse_fields(&mut self, has_braces: bool, mut object: Option<&mut Node>) -> Result<(), Remark> {
        loop {
            self.skip(true);
            if has_braces && self.eat("}") {
                return Ok(());
            }
            if self.rest.is_empty() {
                return if has_braces { Err(self.error("a closing brace is missing")) } else { Ok(()) };
            }
            let place = self.location();
            let keys = self.keys()?;
            self.count(keys.len())?;
            self.skip(true);
            if self.eat("=") || self.eat(":") || self.rest.starts_with('{') {
                self.skip(true);
                self.depth += keys.len();
                let field = Node::new(place.clone(), self.value(false)?.value).nested_under(&keys);
                self.depth -= keys.len();
                let merged = object.as_deref_mut().unwrap_or(&mut self.document.root).merge(field);
                merged.map_err(|why| Remark::at(&place, why))?;
            } else if keys == ["include"] {
                self.include(object.as_deref_mut())?;
            } else {
                return Err(Remark::at(&place, "expected `KEY = VALUE`"));
            }
        }
    }

    fn include(&mut self, object: Option<&mut Node>) -> Result<(), Remark> {
        let is_required = self.eat("required(");
        let is_plain = |c: char| c.is_alphanumeric() || "._-".contains(c);
        let name = if self.rest.starts_with('"') { self.quoted()? } else { self.advance_while(is_plain).to_owned() };
        if name.is_empty() || is_required != self.eat(")") || self.rest.starts_with(['(', '/']) {
            return Err(self.error("expected `include \"FILE\"`"));
        }
        self.document.includes += 1;
        if self.document.includes > MAX_INCLUDES || self.depth > MAX_DEPTH {
            return Err(self.error("too many files are included. Does a file include itself?"));
        }
        let paths = self.document.paths;
        let (beside, other) = (paths.find_beside(self.file, &name), self.document.include_dir.join(&name));
        let file = if !beside.exists() && !name.starts_with('/') && other.exists() { other } else { beside };
        match read_text(&file) {
            Ok(text) => {
                let depth = self.depth + 1;
                Reader { rest: &text, line: 1, file: &file, depth, document: self.document }.parse_file(object)
            }
            Err(why) => {
                let missing = self.error(&format!("`include`: {} {why}. It may contain restrictions", file.display()));
                self.document.missing.push(missing);
                Ok(())
            }
        }
    }

    fn keys(&mut self) -> Result<Vec<String>, Remark> {
        let mut keys = Vec::new();
        loop {
            let key = if self.rest.starts_with('"') {
                self.quoted()?
            } else {
                self.advance_while(|c| c.is_alphanumeric() || "_-@$/%|".contains(c)).to_owned()
            };
            if key.is_empty() {
                return Err(self.error("expected a key"));
            }
            if keys.len() > MAX_DEPTH {
                return Err(self.error(TOO_DEEP));
            }
            keys.push(key);
            if !self.eat(".") {
                return Ok(keys);
            }
        }
    }

    /// Whether the next field begins here. EMQX needs no separator between fields.
    fn is_at_key(&mut self) -> bool {
        let start = (self.rest, self.line);
        let is_key = !self.rest.starts_with("${")
            && self.keys().is_ok()
            && self.rest.trim_start_matches([' ', '\t']).starts_with(['=', ':', '{']);
        (self.rest, self.line) = start;
        is_key
    }

    /// Joins the parts of a value. They end with their line.
    fn value(&mut self, is_in_list: bool) -> Result<Node, Remark> {
        if self.depth > MAX_DEPTH {
            return Err(self.error(TOO_DEEP));
        }
        let mut node = self.value_part()?;
        loop {
            self.skip(false);
            let is_complete = if is_in_list { node.text().is_none() } else { self.is_at_key() };
            if is_complete || self.rest.is_empty() || self.rest.starts_with(['\n', ',', '}', ']']) {
                return Ok(node);
            }
            let part = self.value_part()?;
            match (&mut node.value, part.value) {
                (Value::Text(text), Value::Text(more)) => *text += &more,
                (Value::List(items), Value::List(more)) => items.extend(more),
                (Value::Object(_), more @ Value::Object(_)) => {
                    node.merge(Node::new(part.place, more)).map_err(|why| self.error(why))?;
                }
                _ => return Err(self.error("the value consists of parts that do not fit together")),
            }
        }
    }

    fn value_part(&mut self) -> Result<Node, Remark> {
        self.count(1)?;
        let mut node = Node::empty(&self.location());
        if self.eat("{") {
            self.parse_fields(true, Some(&mut node))?;
        } else if self.eat("[") {
            node.value = Value::List(self.list()?);
        } else if self.eat("${") {
            node.value = self.substitute()?;
        } else if self.rest.starts_with('"') {
            node.value = Value::Text(self.quoted()?);
        } else {
            let ends = |(at, c): &(usize, char)| {
                c.is_whitespace()
                    || ",{}[]#\"=".contains(*c)
                    || ["//", "${"].iter().any(|it| self.rest[*at..].starts_with(it))
            };
            let end = self.rest.char_indices().find(ends).map_or(self.rest.len(), |(at, _)| at);
            node.value = match self.advance(end) {
                text if text.is_empty() || self.rest.trim_start_matches([' ', '\t']).starts_with('=') => {
                    return Err(self.error("the value is missing"));
                }
                "null" => Value::Null,
                text => Value::Text(text.to_owned()),
            };
        }
        Ok(node)
    }

    fn list(&mut self) -> Result<Vec<Node>, Remark> {
        let mut items = Vec::new();
        self.depth += 1;
        loop {
            self.skip(true);
            if self.eat("]") {
                self.depth -= 1;
                return Ok(items);
            }
            items.push(self.value(true)?);
        }
    }

    fn substitute(&mut self) -> Result<Value, Remark> {
        self.eat("?");
        let keys = self.keys()?;
        let found = if self.eat("}") { self.document.lookup(&keys) } else { None };
        let why = "the substitution names no setting of an earlier section: write the value instead";
        let copy = Node::new(self.location(), found.ok_or_else(|| self.error(why))?.value.clone());
        self.document.copies += copy.size() + copy.text().map_or(0, str::len) / 64;
        if self.document.copies > MAX_SUBSTITUTED_VALUES {
            return Err(self.error("the substitutions copy too many values"));
        }
        if self.depth + copy.depth() > MAX_DEPTH {
            return Err(self.error(TOO_DEEP));
        }
        self.document.substitutions.push((keys, copy.clone()));
        Ok(copy.value)
    }

    fn quoted(&mut self) -> Result<String, Remark> {
        let open = self.error("a closing quote is missing");
        if self.eat("\"\"\"") {
            let end = self.rest.find("\"\"\"").ok_or(open)?;
            let text = self.advance(end);
            // `"""~` begins an indented text, and `~"""` ends it.
            let text = text.strip_prefix("~\n").map_or_else(|| text.to_owned(), unindented);
            return Ok(format!("{text}{}", &self.advance_while(|c| c == '"')[3..]));
        }
        let (mut text, mut chars) = (String::new(), self.rest.char_indices().skip(1));
        while let Some((at, c)) = chars.next() {
            match c {
                '"' => {
                    self.advance(at + 1);
                    return Ok(text);
                }
                '\n' => break,
                '\\' => match chars.next().map_or('\n', |(_, c)| c) {
                    '\n' => break,
                    'n' => text.push('\n'),
                    'r' => text.push('\r'),
                    't' => text.push('\t'),
                    c @ ('"' | '\\') => text.push(c),
                    c => text.extend(['\\', c]),
                },
                c => text.push(c),
            }
        }
        Err(open)
    }
}

/// Removes the indentation that all lines share, which would otherwise be part of a template.
fn unindented(text: &str) -> String {
    let lines = || text.trim_end_matches('~').lines();
    let indent = |line: &str| line.len() - line.trim_start_matches(' ').len();
    let shared = lines().filter(|line| !line.trim().is_empty()).map(indent).min().unwrap_or(0);
    lines().map(|line| &line[shared.min(indent(line))..]).collect::<Vec<_>>().join("\n").trim().to_owned()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::super::super::paths::Mappings;
    use super::*;

    fn parse(files: &[&str]) -> Result<Node, Remark> {
        let paths = Paths::new(Path::new("f"), Mappings::default(), "/opt/emqx/etc");
        let mut document = Document::new(&Location::default(), &paths, PathBuf::new());
        files.iter().try_for_each(|text| document.add(text, Path::new("f")))?;
        document.finish()
    }

    fn show(node: &Node) -> String {
        let fields = node.children().into_iter().map(|(key, node)| format!("{key}:{}", show(node)));
        match &node.value {
            Value::Text(text) => text.clone(),
            Value::Null => "-".into(),
            Value::List(_) => format!("[{}]", fields.collect::<Vec<_>>().join(" ")),
            Value::Object(_) => format!("{{{}}}", fields.collect::<Vec<_>>().join(" ")),
        }
    }

    #[test]
    fn syntax_matches_emqx() {
        for (files, expected) in [
            (&["a.b = 1 // x\na { c: \"//\" } # y"][..], "{a:{b:1 c://}}"),
            (&["a = true// x"], "{a:true}"),
            (&["a = 1 b = x c { d = 2 } e: \"f\" \"g\" = 3"], "{a:1 b:x c:{d:2} e:f g:3}"),
            (&["{ \"a\"\n{ b = [x, y\n z] } }"], "{a:{b:[1:x 2:y 3:z]}}"),
            (&["a = [{x = 1}, {x = 2}]", "a.2.y = 3, a.3 {x = 4}"], "{a:[1:{x:1} 2:{x:2 y:3} 3:{x:4}]}"),
            (&["a = [{x = 1}]", "a = [{y = 2}]"], "{a:[1:{y:2}]}"),
            (&["a = [{x = 1}]", "a {}"], "{a:[1:{x:1}]}"),
            (&["a = [{x = 1}]", "a {y = 2}"], "{a:{y:2}}"),
            (&["a.x = 1", "a = null, a.y = 2"], "{a:{y:2}}"),
            (&["a {x = 1}", "b = ${a} {y = ${a.x}\"s\"}"], "{a:{x:1} b:{x:1 y:1s}}"),
            (&["a = \"\"\"q\"q\"\"\"\"\nb = \"\\d\\\"\", c = \"\""], "{a:q\"q\" b:\\d\" c:}"),
            (&["a = \"\"\"~\n  x\n~\"\"\""], "{a:x}"),
            (&["a = \"\"\"~\n  x\n   y\n  z~\"\"\""], "{a:x\n y\nz}"),
        ] {
            assert_eq!(show(&parse(files).unwrap()), expected, "{files:?}");
        }
    }

    #[test]
    fn numbered_elements_are_in_numeric_order() {
        let text: String = (1..=11).map(|number| format!("a.{number} = {number}\n")).collect();
        let node = parse(&[&text, "b.2 = x"]).unwrap();
        assert_eq!(node.get("a").unwrap().string_list().unwrap()[8..], ["9", "10", "11"]);
        assert_eq!(node.get("a.11").unwrap().place.line, 11);
        assert!(node.get("b").unwrap().items().is_none());
    }

    #[test]
    fn errors_have_a_line() {
        for (text, line) in [
            ("a = 1\ninclude url(\"x\")", 2),
            ("a {\nb = 1\n", 3),
            ("a = \"b\nc = \"d\"", 1),
            ("\na = \"b\" [c]", 2),
            ("}", 1),
            ("a = ${B}", 1),
            ("a = ${?B}", 1),
            ("a = 1\nb = ${a}\na = 2", 2),
            ("a = [1]\na.3 = 1", 2),
            ("a = [1]\na.0 = 1", 2),
            ("a =\nb = 1", 2),
            ("a =", 1),
            ("a += 1", 1),
        ] {
            assert_eq!(parse(&[text]).unwrap_err().place.line, line, "{text}");
        }
        let doubling: String = (1..60).map(|it| format!("a{it} = [${{a{0}}}, ${{a{0}}}]\n", it - 1)).collect();
        for text in ["a={".repeat(9999), "a=".to_owned() + &"[".repeat(9999), "a.".repeat(9999) + "a=1", doubling] {
            assert!(parse(&["a0 = 1", &text]).is_err());
        }
    }

    #[test]
    fn depth_and_size_of_hocon_are_limited() {
        let deepening: String = (1..9).map(|it| format!("a{it}.b.c.d.e.f.g = ${{a{}}}\n", it - 1)).collect();
        for (text, why) in [
            (deepening, TOO_DEEP),
            (format!("a = [{}]", "1,".repeat(MAX_KEYS_AND_VALUES)), "keys and values"),
            ("#".repeat(MAX_BYTES), "larger than"),
        ] {
            assert!(parse(&["a0 = 1", &text]).unwrap_err().reason.contains(why), "{why}");
        }
    }
}
