//! Tables that are printed while their rows arrive. Holds only one chunk of rows.

use std::io::Write;

use comfy_table::presets::NOTHING;
use comfy_table::{ColumnConstraint, ContentArrangement, Table, Width};
use proto::lists::Value;
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use crate::csv;
use crate::failure::Failure;
use files::words::printable;

const CHUNK_ROWS: usize = 1000;
/// Maximum number of characters shown in a cell. A client id may have 65,535, and would make every other line as long.
const MAX_CELL: usize = 250;
const SPACING: usize = 2;
const MIN_WIDTH: usize = 8;

/// How to print tables.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    pub(crate) has_header: bool,
    /// The maximum width. `None` prints everything in full, as scripts need it.
    pub(crate) width: Option<usize>,
    pub(crate) is_csv: bool,
}

#[cfg(test)]
impl Layout {
    pub(crate) const FULL: Self = Self { has_header: true, width: None, is_csv: false };
}

/// Prints a table. Columns are as wide as their widest cell so far.
pub(crate) struct Writer<'a> {
    out: &'a mut dyn Write,
    columns: Vec<String>,
    header_is_due: bool,
    is_csv: bool,
    width: Option<usize>,
    /// The columns that remain if not all of them fit.
    essential: Vec<String>,
    /// The visible columns, chosen with the first rows.
    shown: Option<Vec<usize>>,
    widths: Vec<usize>,
    min_widths: Vec<usize>,
    rows: Vec<Vec<String>>,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(out: &'a mut dyn Write, columns: &[&str], Layout { has_header, width, is_csv }: Layout) -> Self {
        let names: Vec<String> = columns.iter().map(|name| (*name).to_owned()).collect();
        Self {
            out,
            columns: names.clone(),
            header_is_due: has_header,
            is_csv,
            width,
            essential: names,
            shown: None,
            widths: vec![0; columns.len()],
            min_widths: columns.iter().map(|name| name.len().max(MIN_WIDTH)).collect(),
            rows: Vec::new(),
        }
    }

    /// Keeps only these columns if not all fit.
    pub(crate) fn with_essential_columns(self, columns: &[&str]) -> Self {
        Self { essential: columns.iter().map(|name| name.to_uppercase()).collect(), ..self }
    }

    pub(crate) fn with_min_width(mut self, column: &str, width: usize) -> Self {
        if let Some(at) = self.columns.iter().position(|name| name == column) {
            self.min_widths[at] = width;
        }
        self
    }

    pub(crate) fn push(&mut self, mut cells: Vec<String>) -> Result<(), Failure> {
        if self.is_csv {
            self.write_csv_header()?;
            return csv::line(self.out, cells.iter().map(|cell| Value::from(cell.as_str())));
        }
        for cell in &mut cells {
            sanitize(cell);
        }
        self.rows.push(cells);
        if self.rows.len() >= CHUNK_ROWS {
            self.flush()?;
        }
        Ok(())
    }

    /// Prints a whole table.
    pub(crate) fn print(mut self, rows: impl IntoIterator<Item = Vec<String>>) -> Result<(), Failure> {
        rows.into_iter().try_for_each(|cells| self.push(cells))?;
        self.flush()
    }

    fn write_csv_header(&mut self) -> Result<(), Failure> {
        if !std::mem::take(&mut self.header_is_due) {
            return Ok(());
        }
        let names: Vec<String> = self.columns.iter().map(|name| name.to_lowercase().replace(' ', "_")).collect();
        csv::line(self.out, names.iter().map(|name| Value::from(name.as_str())))
    }

    /// Prints the collected rows. Without any, only CSV has a header, so that programs find the columns.
    pub(crate) fn flush(&mut self) -> Result<(), Failure> {
        if self.is_csv {
            return self.write_csv_header();
        }
        if self.rows.is_empty() {
            return Ok(());
        }
        let mut rows = std::mem::take(&mut self.rows);
        if std::mem::take(&mut self.header_is_due) {
            rows.insert(0, self.columns.clone());
        }
        for row in &rows {
            for (width, cell) in self.widths.iter_mut().zip(row) {
                *width = width_of(cell).max(*width);
            }
            for (least, cell) in self.min_widths.iter_mut().zip(row).filter(|(_, cell)| is_number_or_time(cell)) {
                *least = cell.len().max(*least);
            }
        }
        self.fit_to_width();
        let shown = self.shown.clone().unwrap_or_else(|| (0..self.widths.len()).collect());
        let mut table = Table::new();
        table.load_style(NOTHING).force_no_tty().set_content_arrangement(ContentArrangement::Disabled);
        for row in &mut rows {
            let cells = shown.iter().filter_map(|at| {
                let (cell, width) = (std::mem::take(row.get_mut(*at)?), self.widths[*at]);
                Some(if width_of(&cell) > width { shortened(&cell, width) } else { cell })
            });
            table.add_row(cells.collect::<Vec<_>>());
        }
        // The two spaces between columns are padding, which counts towards the width.
        let width = |at: &usize| u16::try_from(self.widths[*at] + SPACING).unwrap_or(u16::MAX);
        table.set_constraints(shown.iter().map(|at| ColumnConstraint::LowerBoundary(Width::Fixed(width(at)))));
        for column in table.column_iter_mut() {
            column.set_padding((0, u16::try_from(SPACING).unwrap_or_default()));
        }
        writeln!(self.out, "{}", table.trim_fmt())?;
        Ok(self.out.flush()?)
    }

    /// Omits columns if not all fit, then narrows the widest ones.
    fn fit_to_width(&mut self) {
        let Some(room) = self.width else { return };
        let (columns, least, widths) = (&self.columns, &self.min_widths, &mut self.widths);
        let total =
            |shown: &[usize], widths: &[usize]| shown.iter().map(|at| widths[*at] + SPACING).sum::<usize>() - SPACING;
        let shown = self.shown.get_or_insert_with(|| {
            let mut shown: Vec<usize> = (0..columns.len()).collect();
            if total(&shown, widths) > room {
                shown.retain(|at| self.essential.contains(&columns[*at]));
            }
            let narrowest: Vec<usize> = widths.iter().zip(least).map(|(width, least)| *width.min(least)).collect();
            while shown.len() > 1 && total(&shown, &narrowest) > room {
                shown.pop();
            }
            shown
        });
        while total(shown, widths) > room {
            let can_give = |at: &usize| widths[*at] > least[*at];
            let Some(widest) = shown.iter().copied().filter(can_give).max_by_key(|at| widths[*at]) else { return };
            widths[widest] -= 1;
        }
    }
}

/// Such cells are never truncated: a part of one is useless, or looks like another value.
fn is_number_or_time(cell: &str) -> bool {
    let has_only = |others: &[u8]| cell.bytes().all(|byte| byte.is_ascii_digit() || others.contains(&byte));
    (cell.len() <= 20 && has_only(b"")) || (cell.len() == 24 && cell.ends_with('Z') && has_only(b"-T:.Z"))
}

fn width_of(cell: &str) -> usize {
    if cell.is_ascii() { cell.len() } else { cell.width() }
}

fn sanitize(cell: &mut String) {
    if let std::borrow::Cow::Owned(safe) = printable(cell) {
        *cell = safe;
    }
    if cell.len() > MAX_CELL
        && let Some((end, _)) = cell.char_indices().nth(MAX_CELL)
    {
        cell.replace_range(end.., "...");
    }
}

/// Replaces the middle of a text with an ellipsis, because names often differ at their end. A sentence loses its end
/// instead.
fn shortened(text: &str, width: usize) -> String {
    let is_sentence = text.split(' ').nth(3).is_some();
    let head = if is_sentence { width.saturating_sub(1) } else { width / 2 };
    let tail = width.saturating_sub(1) - head;
    let taken = |room: usize, chars: &mut dyn Iterator<Item = char>| -> String {
        let mut used = 0;
        let fits = |c: &char| {
            used += c.width().unwrap_or(0);
            used <= room
        };
        chars.take_while(fits).collect()
    };
    let end: String = taken(tail, &mut text.chars().rev());
    format!("{}…{}", taken(head, &mut text.chars()), end.chars().rev().collect::<String>())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    #[test]
    fn later_chunks_keep_the_columns_of_the_first() {
        let mut out = Vec::new();
        let mut writer = Writer::new(&mut out, &["CLIENTID", "NODE"], Layout::FULL);
        writer.push(vec!["a-long-client-id".into(), "n1".into()]).unwrap();
        writer.flush().unwrap();
        writer.push(vec!["b\n".into(), "n2".into()]).unwrap();
        writer.flush().unwrap();
        let text = String::from_utf8(out).unwrap();
        assert_eq!(text, "CLIENTID          NODE\na-long-client-id  n1\nb\\u{a}            n2\n");
    }

    #[test]
    fn csv_has_whole_cells_and_always_a_header() {
        let (mut out, long) = (Vec::new(), "x".repeat(2 * MAX_CELL));
        let layout = Layout { is_csv: true, width: Some(20), ..Layout::FULL };
        Writer::new(&mut out, &["CLIENT ID"], layout).flush().unwrap();
        let mut writer = Writer::new(&mut out, &["A", "B"], layout);
        writer.push(vec!["=1,2".into(), long.clone()]).unwrap();
        writer.flush().unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), format!("client_id\r\na,b\r\n\"'=1,2\",{long}\r\n"));
    }

    #[test]
    fn times_and_numbers_are_never_cut() {
        let table = |width| {
            let (mut out, layout) = (Vec::new(), Layout { has_header: false, width: Some(width), is_csv: false });
            let mut writer = Writer::new(&mut out, &["AT", "BYTES", "WHAT"], layout);
            writer
                .push(["2000-03-01T00:00:00.000Z", "123456789012", "a long description"].map(Into::into).into())
                .unwrap();
            writer.flush().unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(table(49), "2000-03-01T00:00:00.000Z  123456789012  a lo…tion\n");
        assert_eq!(table(40), "2000-03-01T00:00:00.000Z  123456789012\n", "the last column gives way");
    }

    #[test]
    fn huge_client_id_is_truncated() {
        let mut cell = "é".repeat(65_535);
        sanitize(&mut cell);
        assert_eq!(cell, format!("{}...", "é".repeat(250)));
    }

    #[test]
    fn empty_table_prints_nothing() {
        let mut out = Vec::new();
        Writer::new(&mut out, &["CLIENTID"], Layout::FULL).flush().unwrap();
        assert!(out.is_empty());
    }

    #[test]
    fn narrow_table_drops_columns_then_truncates() {
        let table = |width, id: &str| {
            let mut out = Vec::new();
            let layout = Layout { width: Some(width), ..Layout::FULL };
            let mut writer = Writer::new(&mut out, &["CLIENTID", "USERNAME", "NODE"], layout)
                .with_essential_columns(&["CLIENTID", "NODE"]);
            writer.push(vec![id.into(), "ann".into(), "n1".into()]).unwrap();
            writer.flush().unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(table(24, "pump"), "CLIENTID  USERNAME  NODE\npump      ann       n1\n");
        assert_eq!(table(23, "pump"), "CLIENTID  NODE\npump      n1\n");
        assert_eq!(table(20, "sensor-of-hall-17"), "CLIENTID        NODE\nsensor-…all-17  n1\n");
        assert_eq!(table(20, "水水水水水水水水"), "CLIENTID        NODE\n水水水…水水水   n1\n");
    }

    #[test]
    fn names_lose_their_middle_and_sentences_their_end() {
        assert_eq!(shortened("plant-7-pump-0042", 11), "plant…-0042");
        assert_eq!(shortened("the bridge cloud is down", 11), "the bridge…");
    }
}
