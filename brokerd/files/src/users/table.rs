//! A table of users, as a spreadsheet saves it or a person types it. Messages never contain a value of a row, which may
//! be a password.

use serde_json::Value;

use super::UserFile;

/// Each field of EMQX's format with its usual synonyms. If a header has several of them, the earliest here counts.
const FIELDS: [&[&str]; 5] = [
    &["user_id", "userid", "username", "user_name", "user", "login", "name"],
    &["password", "passwd", "pass", "pwd"],
    &["password_hash", "hash"],
    &["salt"],
    &["is_superuser", "superuser"],
];
/// Columns that cannot restrict a user.
const IGNORED_COLUMNS: [&str; 8] = ["comment", "comments", "description", "name", "note", "notes", "remark", "remarks"];
/// Spreadsheets choose the delimiter by the language of the machine.
const DELIMITERS: [char; 3] = [',', ';', '\t'];
/// There may be titles above the header.
const MAX_TITLE_LINES: usize = 10;

/// The location of a row, and its values under EMQX's field names.
pub(super) type Row = (String, Vec<(String, Value)>);

pub(super) struct Table<'a> {
    /// From the header on.
    text: &'a str,
    /// The number of lines above the header.
    header_offset: u64,
    delimiter: char,
}

fn normalized(name: &str) -> String {
    name.trim().trim_matches('"').to_lowercase().replace([' ', '-'], "_")
}

/// Whether a text begins like a table, with or without a header. A password file has a colon first.
#[must_use]
pub fn has_columns(text: &str) -> bool {
    let first = crate::lines(text).next().map_or("", |(_, line)| line);
    first.split(':').next().is_some_and(|start| start.contains(DELIMITERS))
}

impl<'a> Table<'a> {
    /// `None` if no header has a column with user names.
    pub(super) fn find(text: &'a str) -> Option<Self> {
        let mut start = 0;
        for (line, header_offset) in text.split_inclusive('\n').take(MAX_TITLE_LINES).zip(0..) {
            let delimiter = DELIMITERS.into_iter().max_by_key(|mark| line.matches(*mark).count())?;
            let names: Vec<String> = line.split(delimiter).map(normalized).collect();
            if names.iter().any(|name| FIELDS[0].contains(&&**name))
                && names.iter().filter(|it| !it.is_empty()).count() > 1
            {
                return Some(Self { text: text.get(start..)?, header_offset, delimiter });
            }
            start += line.len();
        }
        None
    }

    /// Adds the notes and errors of the table to `found`.
    pub(super) fn rows(&self, found: &mut UserFile) -> Vec<Row> {
        let mut builder = csv::ReaderBuilder::new();
        let builder = builder.delimiter(self.delimiter as u8).has_headers(false).flexible(true);
        let mut records = builder.from_reader(self.text.as_bytes()).into_records().map_while(Result::ok);
        let header = records.next().unwrap_or_default();
        let fields = fields_of(&header);
        let has = |field: usize| fields.contains(&Some(FIELDS[field][0]));
        if !has(1) && !has(2) {
            found.errors.push(format!("line {}: has no column `password` or `password_hash`", self.header_offset + 1));
            return Vec::new();
        }
        // Otherwise a space belongs to the password.
        let is_spaced = header.iter().skip(1).all(|name| name.starts_with(' '));
        let (mut rows, mut is_filled) = (Vec::new(), vec![false; fields.len()]);
        for record in records.filter(|record| record.iter().any(|value| !value.trim().is_empty())) {
            let place = format!("line {}", self.line_of(&record));
            if !crate::is_well_quoted(self.text_starting_at(&record), &record, self.delimiter) {
                let why = "has a quote that does not end with its value: write \"a\"\"b\" for a\"b";
                found.errors.push(format!("{place}: {why}"));
                continue;
            }
            if record.len() != header.len() {
                found.errors.push(format!("{place}: has more or fewer columns than the header"));
                continue;
            }
            if is_spaced && record.iter().any(|value| value.starts_with(" \"")) {
                let why = "has a space before a quote: remove the spaces between the columns";
                found.errors.push(format!("{place}: {why}"));
                continue;
            }
            let mut values = Vec::new();
            for ((field, value), is_filled) in fields.iter().zip(&record).zip(&mut is_filled) {
                *is_filled |= !value.trim().is_empty();
                let value = match *field {
                    Some("password") if is_spaced => value.strip_prefix(' ').unwrap_or(value),
                    Some("password") => value,
                    _ => value.trim(),
                };
                if value.contains('\n') {
                    found.notes.push(format!("{place}: a value in quotes goes on in the next line"));
                }
                values.extend(field.map(|field| (field.to_owned(), value.into())));
            }
            rows.push((place, values));
        }
        let others = header.iter().enumerate().filter(|(at, _)| fields[*at].is_none() && is_filled[*at]);
        self.report_columns(others, found);
        rows
    }

    fn text_starting_at(&self, record: &csv::StringRecord) -> &'a str {
        let start = record.position().and_then(|position| usize::try_from(position.byte()).ok());
        start.and_then(|start| self.text.get(start..)).unwrap_or_default()
    }

    /// The parser counts the empty lines before a row as its beginning.
    fn line_of(&self, record: &csv::StringRecord) -> u64 {
        let Some(position) = record.position() else { return self.header_offset };
        let rest = self.text_starting_at(record).bytes();
        let empty = rest.take_while(|byte| b"\r\n".contains(byte)).filter(|byte| *byte == b'\n').count();
        self.header_offset + position.line() + empty as u64
    }

    /// An unknown column may restrict a user, as an expiry date or a namespace does.
    fn report_columns<'n>(&self, columns: impl Iterator<Item = (usize, &'n str)>, found: &mut UserFile) {
        let mut unknown = Vec::new();
        for (at, name) in columns {
            if IGNORED_COLUMNS.contains(&&*normalized(name)) {
                found.notes.push(format!("the column `{}` was ignored", name.trim()));
            } else {
                let name =
                    if name.trim().is_empty() { format!("number {}", at + 1) } else { format!("`{}`", name.trim()) };
                let why = "is unknown, and may restrict the users: delete it from the file";
                unknown.push(format!("line {}: the column {name} {why}", self.header_offset + 1));
            }
        }
        found.errors.splice(..0, unknown);
    }
}

/// The field of each column.
fn fields_of(header: &csv::StringRecord) -> Vec<Option<&'static str>> {
    let (names, mut fields) = (Vec::from_iter(header.iter().map(normalized)), vec![None; header.len()]);
    for synonyms in FIELDS {
        if let Some(at) = synonyms.iter().find_map(|synonym| names.iter().position(|name| name == synonym)) {
            fields[at] = Some(synonyms[0]);
        }
    }
    fields
}
