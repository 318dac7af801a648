//! CSV according to RFC 4180: lines end with CR LF, and cells with a comma or a quote are quoted.

use std::io::Write;

use proto::lists::Value;

use crate::failure::Failure;
use files::words::printable;

/// Writes one line. Missing values become empty cells, and times have the format of RFC 3339.
pub(crate) fn line<'a>(out: &mut dyn Write, cells: impl Iterator<Item = Value<'a>>) -> Result<(), Failure> {
    let mut line = String::new();
    for (number, cell) in cells.enumerate() {
        if number > 0 {
            line.push(',');
        }
        match &cell {
            // A dash stands for a missing value in tables. With another separator, the first cell is the whole line.
            Value::Text(text) if text == "-" && number > 0 => line.push('-'),
            Value::Text(text) => push(&mut line, text, Content::Text),
            Value::Renamed { old, .. } => push(&mut line, old, Content::Text),
            Value::Numbers(_) => push(&mut line, &cell.text(), Content::Text),
            Value::Seconds(seconds) => line.push_str(&seconds.to_string()),
            Value::Absent(_) | Value::LeftOut => {}
            Value::Number(_) | Value::Flag(_) | Value::Time(_) => line.push_str(&cell.text()),
        }
    }
    line.push_str("\r\n");
    Ok(out.write_all(line.as_bytes())?)
}

/// Spreadsheets treat a cell that begins with one of these as a formula, and clients choose their own ids. Some East
/// Asian editions also accept the wide forms.
const FORMULA_SIGNS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
/// A spreadsheet may split a line at any of these, or at a space. Quotes do not stop it, because they count only at the
/// start of what it takes for a cell. Tabs and line ends are escaped.
const SEPARATORS: [char; 3] = [',', ';', '|'];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Text,
    /// Negative numbers stay numbers.
    Data,
}

/// Like [`line()`] for the data of devices.
pub(crate) fn data_line(out: &mut dyn Write, cells: &[impl AsRef<str>]) -> Result<(), Failure> {
    let mut line = String::new();
    for (number, cell) in cells.iter().map(AsRef::as_ref).enumerate() {
        line.extend((number > 0).then_some(','));
        if is_number_or_dash(cell) { line.push_str(cell) } else { push(&mut line, cell, Content::Data) }
    }
    Ok(write!(out, "{line}\r\n")?)
}

/// Whether a reader of [`data_line`] gets exactly this text.
pub(crate) fn is_unchanged(text: &str) -> bool {
    is_number_or_dash(text) || without_formulas(&printable(text), Content::Data) == text
}

fn is_number_or_dash(text: &str) -> bool {
    text == "-" || text.parse::<f64>().is_ok_and(|number| number.is_finite() && text.starts_with('-'))
}

fn push(line: &mut String, text: &str, content: Content) {
    // Escape invisible characters as in tables. These include line ends, so that each row stays one line.
    let text = without_formulas(&printable(text), content);
    if text.contains([',', '"']) {
        line.extend(["\"", &text.replace('"', "\"\""), "\""]);
    } else {
        line.push_str(&text);
    }
}

/// Puts an apostrophe before each sign that could begin a cell. If the text has an apostrophe there or at its start, it
/// gets another one, so that removing one always restores the text.
fn without_formulas(text: &str, content: Content) -> String {
    let mut safe = String::with_capacity(text.len());
    // What began the cell that may be starting here. Spreadsheets can skip spaces and quotes at the start of a cell.
    let mut separator = Some(',');
    for (at, c) in text.char_indices() {
        if let Some(separator) = separator
            && (at == 0 && c == '\'' || begins_formula(&text[at..], separator, safe.ends_with(' '), content))
        {
            safe.push('\'');
        }
        safe.push(c);
        separator = match c {
            '"' => separator,
            _ if c.is_whitespace() => separator.or(Some(' ')),
            _ => SEPARATORS.contains(&c).then_some(c),
        };
    }
    safe
}

fn begins_formula(text: &str, separator: char, follows_space: bool, content: Content) -> bool {
    let text = text.trim_start_matches('\'');
    let Some(rest) = text.strip_prefix(FORMULA_SIGNS) else { return false };
    // As in `a = 1`, where the sign would be a whole cell.
    let is_alone = separator == ' ' && rest.starts_with(' ');
    let is_number = is_whole_number(rest, separator) && (!follows_space || is_whole_number(rest, ' '));
    !(is_alone || content == Content::Data && text.starts_with('-') && is_number)
}

/// Whether the cell ends after a number, or goes on with a bracket that no formula can have there, as in `[1,-2]`.
fn is_whole_number(text: &str, separator: char) -> bool {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let rest = if separator == ' ' { rest.strip_prefix(SEPARATORS).unwrap_or(rest) } else { rest };
    text.starts_with(|c: char| c.is_ascii_digit()) && rest.starts_with([']', '}', separator])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(cells: &[Value<'_>]) -> String {
        let mut out = Vec::new();
        assert!(line(&mut out, cells.iter().cloned()).is_ok());
        String::from_utf8(out).unwrap_or_default()
    }

    #[test]
    fn line_follows_rfc_4180() {
        let cells = ["a", "b,c", "say \"hi\"", "", "é"].map(Value::from);
        assert_eq!(written(&cells), "a,\"b,c\",\"say \"\"hi\"\"\",,é\r\n");
        let cells = [Value::Number(7), Value::Flag(true), Value::Time(0), Value::Absent("never"), Value::Seconds(60)];
        assert_eq!(written(&cells), "7,true,1970-01-01T00:00:00.000Z,,60\r\n");
    }

    #[test]
    fn formulas_are_escaped() {
        let cells = ["=1+1", "+/temp", "-x", "@a", "'=1", "a=1", " =2", "=\"a\",1"].map(Value::from);
        assert_eq!(written(&cells), "'=1+1,'+/temp,'-x,'@a,''=1,a=1, '=2,\"'=\"\"a\"\",1\"\r\n");
    }

    #[test]
    fn no_separator_uncovers_a_formula() {
        const PARTS: [&str; 10] = ["a", ",", ";", "|", "\t", " ", "\"", "=2", "-2+2", "@a"];
        for number in 0..10_000_usize {
            let text = [1, 10, 100, 1000].map(|digit| PARTS[number / digit % 10]).concat();
            let mut lines = written(&[text.as_str(); 2].map(Value::from)).into_bytes();
            assert!(data_line(&mut lines, &[&text; 2]).is_ok());
            let lines = String::from_utf8_lossy(&lines);
            // Splitting without regard to quotes finds every cell that any reader can find.
            let cells = lines.split([',', ';', '|', '\t', ' ', '\n']);
            assert!(cells.map(|it| it.trim_start_matches('"')).all(|it| !it.starts_with(FORMULA_SIGNS)), "{lines}");
        }
        assert_eq!(written(&["-", "-", "a;'=1"].map(Value::from)), "'-,-,a;''=1\r\n");
    }

    #[test]
    fn ordinary_data_is_unchanged() {
        for text in ["-1.5", "a-b;c", "a/+/b", "x = 'y' - 1", "YQ==", r#"{"a": -1.5, "b": [1,-2,-3], "c":-4}"#] {
            assert!(is_unchanged(text), "{text}");
        }
        for text in ["1;-2+A1", "1;-2,3+A1", "1; -2 +A1", "1, -2,3+A1", "1;＝A1"] {
            assert!(!is_unchanged(text), "{text}");
        }
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(written(&[Value::from("\u{1b}[2J\r\nx\t=1")]), "\\u{1b}[2J\\u{d}\\u{a}x\\u{9}=1\r\n");
    }
}
