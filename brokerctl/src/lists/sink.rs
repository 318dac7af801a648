//! Prints rows as a table, JSON or CSV. Holds at most one chunk of a table.

use std::collections::BTreeMap;
use std::io::Write;

use proto::lists::{Column, List, Value};
use serde::ser::{Serialize, SerializeMap, Serializer};

use crate::args::Format;
use crate::csv;
use crate::failure::Failure;
use crate::output::{json, print_key_values};
use crate::session::CommandContext;
use crate::table::{self, Layout};
use crate::text::escaped;

pub(super) struct Sink<'a, R: 'static> {
    columns: Vec<&'static Column<R>>,
    output: Output<'a>,
}

enum Output<'a> {
    Table(table::Writer<'a>),
    Json { out: &'a mut dyn Write, is_first: bool },
    Csv { out: &'a mut dyn Write, header_is_due: bool },
}

impl<'a, R> Sink<'a, R> {
    /// `chosen` holds the requested columns, if any.
    pub(super) fn new(
        session: &'a mut CommandContext<'_>,
        list: &'static List<R>,
        chosen: &[&'static Column<R>],
    ) -> Result<Self, Failure> {
        let (layout, is_chosen) = (session.layout(), !chosen.is_empty());
        let is_table = session.global.output == Format::Table && !session.global.csv;
        let columns: Vec<_> = match (is_chosen, is_table) {
            (true, _) => chosen.to_vec(),
            (false, true) => columns_by_name(list, list.shown),
            (false, false) => list.columns.iter().collect(),
        };
        let out = &mut *session.out;
        let output = if is_table {
            let headers: Vec<String> = columns.iter().map(|column| column.name.to_uppercase()).collect();
            let headers: Vec<&str> = headers.iter().map(String::as_str).collect();
            // Requested columns are printed in full.
            let layout = Layout { width: layout.width.filter(|_| !is_chosen), ..layout };
            Output::Table(table::Writer::new(out, &headers, layout).with_essential_columns(list.narrow))
        } else if session.global.csv {
            Output::Csv { out, header_is_due: layout.has_header }
        } else {
            Output::Json { out, is_first: true }
        };
        Ok(Self { columns, output })
    }

    pub(super) fn push(&mut self, node: &str, row: &R) -> Result<(), Failure> {
        let columns = &self.columns;
        match &mut self.output {
            Output::Table(table) => {
                table.push(columns.iter().map(|column| column.read(row, node).text().into_owned()).collect())
            }
            Output::Json { out, is_first } => {
                out.write_all(if std::mem::take(is_first) { b"[\n" } else { b",\n" })?;
                Ok(out.write_all(escaped(&serde_json::to_string(&RowJson { columns, node, row })?).as_bytes())?)
            }
            Output::Csv { out, header_is_due } => {
                write_csv_header(*out, columns, std::mem::take(header_is_due))?;
                csv::line(*out, columns.iter().map(|column| column.read(row, node)))
            }
        }
    }

    pub(super) fn finish(self) -> Result<(), Failure> {
        match self.output {
            Output::Table(mut table) => table.flush(),
            Output::Json { out, is_first } => Ok(out.write_all(if is_first { b"[]\n" } else { b"\n]\n" })?),
            Output::Csv { out, header_is_due } => write_csv_header(out, &self.columns, header_is_due),
        }
    }
}

/// Also printed for an empty list, so that programs find the columns.
fn write_csv_header<R>(out: &mut dyn Write, columns: &[&'static Column<R>], is_due: bool) -> Result<(), Failure> {
    if is_due { csv::line(out, columns.iter().map(|column| Value::from(column.name))) } else { Ok(()) }
}

fn columns_by_name<R>(list: &'static List<R>, names: &[&str]) -> Vec<&'static Column<R>> {
    names.iter().filter_map(|name| list.columns.iter().find(|column| column.name == *name)).collect()
}

/// Prints one row with all columns.
pub(crate) fn show<R>(
    session: &mut CommandContext<'_>,
    list: &'static List<R>,
    node: &str,
    row: &R,
) -> Result<(), Failure> {
    if session.global.csv {
        let mut sink = Sink::new(session, list, &[])?;
        sink.push(node, row)?;
        return sink.finish();
    }
    let columns: Vec<_> = list.columns.iter().collect();
    if session.global.output == Format::Json {
        return json(session.out, &RowJson { columns: &columns, node, row });
    }
    let values = columns.iter().map(|column| (column.name, column.read(row, node)));
    let there = values.filter(|(_, value)| *value != Value::LeftOut);
    print_key_values(session.out, there.map(|(name, value)| (name, value.text().into_owned())))
}

pub(crate) struct RowJson<'a, R: 'static> {
    pub(crate) columns: &'a [&'static Column<R>],
    pub(crate) node: &'a str,
    pub(crate) row: &'a R,
}

impl<R> Serialize for RowJson<'_, R> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for column in self.columns {
            let name = column.name;
            match column.read(self.row, self.node) {
                Value::Text(text) => map.serialize_entry(name, &text)?,
                Value::Number(number) | Value::Seconds(number) | Value::Time(number) => {
                    map.serialize_entry(name, &number)?
                }
                Value::Renamed { old, .. } => map.serialize_entry(name, old)?,
                Value::Numbers(numbers) => {
                    let object: BTreeMap<_, _> = numbers.iter().map(|one| (&one.name, one.value)).collect();
                    map.serialize_entry(name, &object)?
                }
                Value::Flag(flag) => map.serialize_entry(name, &flag)?,
                Value::Absent(_) => map.serialize_entry(name, &())?,
                Value::LeftOut => {}
            }
        }
        map.end()
    }
}
