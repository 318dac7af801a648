//! Prints recorded messages page by page.

use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use proto::admin::{QueryHistoryPage, QueryRecorded};
use serde_json::{Value, json};

use crate::args::Format;
use crate::failure::Failure;
use crate::payload;
use crate::table::{Layout, Writer};
use crate::text::{escaped, printable};
use crate::time::rfc3339;

const CSV_COLUMNS: &[&str] =
    &["at", "topic", "clientid", "username", "qos", "retain", "size", "payload", "payload_base64"];
/// A cell of a table shows less than this.
const CELL_BYTES: usize = 2048;

pub(super) enum Rows<'a> {
    Table(Writer<'a>),
    Csv(Writer<'a>),
    Json { out: &'a mut dyn Write, is_first: bool },
}

impl<'a> Rows<'a> {
    pub(super) fn new(out: &'a mut dyn Write, format: Format, layout: Layout) -> Self {
        match format {
            Format::Json => Self::Json { out, is_first: true },
            Format::Table if layout.is_csv => Self::Csv(Writer::new(out, CSV_COLUMNS, layout)),
            Format::Table => Self::Table(Writer::new(out, &["TIME", "TOPIC", "PUBLISHER", "PAYLOAD"], layout)),
        }
    }

    pub(super) fn print(&mut self, page: &QueryHistoryPage) -> Result<(), Failure> {
        for row in &page.rows {
            match self {
                Self::Table(table) => table.push(table_cells(row))?,
                Self::Csv(table) => table.push(csv_cells(row))?,
                Self::Json { out, is_first } => {
                    out.write_all(if std::mem::take(is_first) { b"[\n" } else { b",\n" })?;
                    out.write_all(escaped(&object(row).to_string()).as_bytes())?;
                }
            }
        }
        match self {
            Self::Table(table) | Self::Csv(table) => table.flush(),
            Self::Json { out, .. } => Ok(out.flush()?),
        }
    }

    pub(super) fn finish(self) -> Result<(), Failure> {
        let Self::Json { out, is_first } = self else { return Ok(()) };
        Ok(out.write_all(if is_first { b"[]\n" } else { b"\n]\n" })?)
    }
}

fn table_cells(row: &QueryRecorded) -> Vec<String> {
    let start = &row.payload[..row.payload.len().min(CELL_BYTES)];
    let publisher = row.client_id.as_deref().unwrap_or("-").to_owned();
    vec![rfc3339(row.at), row.topic.clone(), publisher, payload::line(start, (start.len() as u64) < row.size)]
}

/// CSV escapes invisible characters, so such a text is also given in base64.
fn csv_cells(row: &QueryRecorded) -> Vec<String> {
    let text = std::str::from_utf8(&row.payload).ok();
    let is_exact = text.is_some_and(|text| printable(text) == text);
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
    ]
}

fn object(row: &QueryRecorded) -> Value {
    let (name, payload) = payload::json_field(&row.payload, (row.payload.len() as u64) < row.size);
    json!({
        "at": row.at,
        "topic": row.topic,
        "clientid": row.client_id,
        "username": row.username,
        "qos": row.qos,
        "retain": row.retain,
        "size": row.size,
        name: payload,
    })
}
