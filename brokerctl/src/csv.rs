//! CSV according to RFC 4180: lines end with CR LF, and cells with a comma or a quote are quoted.

use std::io::Write;

use proto::lists::Value;

use crate::failure::Failure;
use crate::text::printable;

/// Writes one line. Missing values become empty cells, and times have the format of RFC 3339.
pub(crate) fn line<'a>(out: &mut dyn Write, cells: impl Iterator<Item = Value<'a>>) -> Result<(), Failure> {
    let mut line = String::new();
    for (number, cell) in cells.enumerate() {
        if number > 0 {
            line.push(',');
        }
        match &cell {
            Value::Text(text) => push(&mut line, text),
            Value::Renamed { old, .. } => push(&mut line, old),
            Value::Numbers(_) => push(&mut line, &cell.text()),
            Value::Seconds(seconds) => line.push_str(&seconds.to_string()),
            Value::Absent(_) | Value::LeftOut => {}
            Value::Number(_) | Value::Flag(_) | Value::Time(_) => line.push_str(&cell.text()),
        }
    }
    line.push_str("\r\n");
    Ok(out.write_all(line.as_bytes())?)
}

/// Spreadsheets treat cells that begin with one of these as formulas, and clients choose their own ids. A leading
/// apostrophe keeps the cell a text. Text that begins with an apostrophe gets another one, so that removing the first
/// always restores the text. Some spreadsheets ignore spaces before these characters.
const FORMULA_PREFIXES: [char; 5] = ['=', '+', '-', '@', '\''];

/// Like [`line()`] for the data of devices. A negative number stays a number.
pub(crate) fn data_line(out: &mut dyn Write, cells: &[impl AsRef<str>]) -> Result<(), Failure> {
    let mut line = String::new();
    for (number, cell) in cells.iter().map(AsRef::as_ref).enumerate() {
        line.extend((number > 0).then_some(','));
        if is_negative_number(cell) { line.push_str(cell) } else { push(&mut line, cell) }
    }
    Ok(write!(out, "{line}\r\n")?)
}

/// Whether a reader of [`data_line`] gets exactly this text.
pub(crate) fn is_unchanged(text: &str) -> bool {
    is_negative_number(text) || !may_be_formula(text) && printable(text) == text
}

fn is_negative_number(text: &str) -> bool {
    text.starts_with('-') && text.parse::<f64>().is_ok_and(f64::is_finite)
}

/// A dash alone stands for a missing value in tables, and is no formula.
fn may_be_formula(text: &str) -> bool {
    text.trim_start().starts_with(FORMULA_PREFIXES) && text != "-"
}

fn push(line: &mut String, text: &str) {
    // Escape invisible characters as in tables. These include line ends, so that each row stays one line.
    let text = printable(text);
    let mark = if may_be_formula(&text) { "'" } else { "" };
    if text.contains([',', '"']) {
        line.extend(["\"", mark, &text.replace('"', "\"\""), "\""]);
    } else {
        line.extend([mark, &text]);
    }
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
        assert_eq!(written(&cells), "'=1+1,'+/temp,'-x,'@a,''=1,a=1,' =2,\"'=\"\"a\"\",1\"\r\n");
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(written(&[Value::from("\u{1b}[2J\r\nx\t=1")]), "\\u{1b}[2J\\u{d}\\u{a}x\\u{9}=1\r\n");
    }
}
