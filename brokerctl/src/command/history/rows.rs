//! Prints recorded messages page by page.

use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use proto::admin::{QueryHistoryPage, QueryRecorded};
use serde_json::{Value, json};
use sparkplug::{Decoded, RecordedBirths};

use crate::args::Format;
use crate::failure::Failure;
use crate::table::{Layout, Writer};
use crate::text::escaped;
use crate::time::rfc3339;
use crate::{csv, payload};

const CSV_COLUMNS: &[&str] =
    &["at", "topic", "clientid", "username", "qos", "retain", "size", "payload", "payload_base64", "sparkplug"];
/// A cell of a table shows less than this.
const CELL_BYTES: usize = 2048;

pub(super) enum Rows<'a> {
    Table(Writer<'a>),
    Csv { out: &'a mut dyn Write, header_is_due: bool },
    Json { out: &'a mut dyn Write, is_first: bool },
}

impl<'a> Rows<'a> {
    pub(super) fn new(out: &'a mut dyn Write, format: Format, layout: Layout) -> Self {
        match format {
            Format::Json => Self::Json { out, is_first: true },
            Format::Table if layout.is_csv => Self::Csv { out, header_is_due: layout.has_header },
            Format::Table => Self::Table(Writer::new(out, &["TIME", "TOPIC", "PUBLISHER", "PAYLOAD"], layout)),
        }
    }

    pub(super) fn print(&mut self, page: &QueryHistoryPage) -> Result<(), Failure> {
        if let Self::Csv { out, header_is_due } = self
            && std::mem::take(header_is_due)
        {
            csv::data_line(*out, CSV_COLUMNS)?;
        }
        let births = RecordedBirths::parse(&page.births);
        for row in &page.rows {
            let decoded = births.decode(&row.topic, &row.payload, row.size, row.birth);
            match self {
                Self::Table(table) => table.push(table_cells(row, decoded))?,
                Self::Csv { out, .. } => csv::data_line(*out, &csv_cells(row, decoded))?,
                Self::Json { out, is_first } => {
                    out.write_all(if std::mem::take(is_first) { b"[\n" } else { b",\n" })?;
                    out.write_all(escaped(&object(row, decoded).to_string()).as_bytes())?;
                }
            }
        }
        match self {
            Self::Table(table) => table.flush(),
            Self::Csv { out, .. } | Self::Json { out, .. } => Ok(out.flush()?),
        }
    }

    pub(super) fn finish(self) -> Result<(), Failure> {
        let Self::Json { out, is_first } = self else { return Ok(()) };
        Ok(out.write_all(if is_first { b"[]\n" } else { b"\n]\n" })?)
    }
}

fn table_cells(row: &QueryRecorded, decoded: Option<Decoded>) -> Vec<String> {
    let start = &row.payload[..row.payload.len().min(CELL_BYTES)];
    let publisher = row.client_id.as_deref().unwrap_or("-").to_owned();
    let payload = decoded.map_or_else(|| payload::line(start, (start.len() as u64) < row.size), |it| it.line());
    vec![rfc3339(row.at), row.topic.clone(), publisher, payload]
}

/// CSV escapes formulas and invisible characters, so such a text is also given in base64.
fn csv_cells(row: &QueryRecorded, decoded: Option<Decoded>) -> Vec<String> {
    let text = std::str::from_utf8(&row.payload).ok();
    let is_exact = text.is_some_and(csv::is_unchanged);
    vec![
        rfc3339(row.at),
        row.topic.clone(),
        row.client_id().to_owned(),
        row.username().to_owned(),
        row.qos.to_string(),
        row.retain.to_string(),
        row.size.to_string(),
        text.unwrap_or_default().to_owned(),
        if is_exact { String::new() } else { STANDARD.encode(&row.payload) },
        decoded.map(|it| it.line()).unwrap_or_default(),
    ]
}

fn object(row: &QueryRecorded, decoded: Option<Decoded>) -> Value {
    let (name, payload) = payload::json_field(&row.payload, (row.payload.len() as u64) < row.size);
    let mut object = json!({
        "at": row.at,
        "topic": row.topic,
        "clientid": row.client_id,
        "username": row.username,
        "qos": row.qos,
        "retain": row.retain,
        "size": row.size,
        name: payload,
    });
    decoded.inspect(|it| it.add_to(&mut object));
    object
}
