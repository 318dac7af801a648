//! Prints rejected messages. Their text is untrusted: devices choose topics and payloads, the remote side the reasons.

use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use proto::admin::RejectedMessage;
use proto::lists::Value;
use serde::ser::{Serialize, Serializer};

use crate::args::Format;
use crate::failure::Failure;
use crate::output::{json, print_key_values};
use crate::session::CommandContext;
use crate::text::escaped;
use crate::{csv, table};

const UUID_LENGTH: usize = 36;
const TABLE: [&str; 7] = ["ID", "DIRECTION", "REJECTED_AT", "SIZE", "RETRYING", "TOPIC", "REASON"];
const NARROW_TABLE: [&str; 3] = ["ID", "TOPIC", "REASON"];

/// Names and values, in the order of JSON and CSV.
struct Fields<'a>(Vec<(&'static str, Value<'a>)>);

impl<'a> Fields<'a> {
    fn new(node: &'a str, row: &'a RejectedMessage) -> Self {
        Self(vec![
            ("id", (&row.id).into()),
            ("node", node.into()),
            ("direction", (&row.direction).into()),
            ("topic", (&row.topic).into()),
            ("qos", row.qos.into()),
            ("retain", row.retain.into()),
            ("size", row.size.into()),
            ("at", Value::Time(row.at)),
            ("rejected_at", Value::Time(row.rejected_at)),
            ("retrying", row.is_retrying.into()),
            ("reason", (&row.reason).into()),
        ])
    }

    fn cell(&self, header: &str) -> String {
        let field = self.0.iter().find(|(name, _)| name.eq_ignore_ascii_case(header));
        field.map(|(_, value)| value.text().into_owned()).unwrap_or_default()
    }
}

impl Serialize for Fields<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let as_json = |value: &Value<'_>| match value {
            Value::Number(number) | Value::Time(number) => serde_json::Value::from(*number),
            Value::Flag(flag) => (*flag).into(),
            other => other.text().into(),
        };
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, as_json(value))))
    }
}

/// Prints one message with its payload.
pub(super) fn show(session: &mut CommandContext<'_>, node: &str, row: &RejectedMessage) -> Result<(), Failure> {
    let mut fields = Fields::new(node, row);
    fields.0.push(("truncated", (row.size > row.payload.len() as u64).into()));
    fields.0.push(match std::str::from_utf8(&row.payload) {
        Ok(text) => ("payload", text.into()),
        Err(_) => ("payload_base64", Value::Text(STANDARD.encode(&row.payload).into())),
    });
    match session.global.output {
        Format::Json => json(session.out, &fields),
        Format::Table => {
            print_key_values(session.out, fields.0.iter().map(|(name, value)| (*name, value.text().into_owned())))
        }
    }
}

/// Prints a list while its pages arrive.
pub(super) struct Printer<'a> {
    output: Output<'a>,
    count: u64,
}

enum Output<'a> {
    Table(table::Writer<'a>),
    Json(&'a mut dyn Write),
    Csv(&'a mut dyn Write),
}

impl<'a> Printer<'a> {
    pub(super) fn new(session: &'a mut CommandContext<'_>) -> Result<Self, Failure> {
        let output = if session.global.csv {
            if !session.global.no_headers {
                let empty = RejectedMessage::default();
                csv::line(session.out, Fields::new("", &empty).0.into_iter().map(|(name, _)| name.into()))?;
            }
            Output::Csv(&mut *session.out)
        } else if session.global.output == Format::Json {
            Output::Json(&mut *session.out)
        } else {
            // The other commands need the whole id.
            Output::Table(session.table(&TABLE).with_essential_columns(&NARROW_TABLE).with_min_width("ID", UUID_LENGTH))
        };
        Ok(Self { output, count: 0 })
    }

    pub(super) const fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn push(&mut self, node: &str, row: &RejectedMessage) -> Result<(), Failure> {
        let fields = Fields::new(node, row);
        self.count += 1;
        match &mut self.output {
            Output::Table(table) => table.push(TABLE.iter().map(|header| fields.cell(header)).collect()),
            Output::Json(out) => {
                let before = if self.count == 1 { '[' } else { ',' };
                Ok(write!(out, "{before}\n{}", escaped(&serde_json::to_string(&fields)?))?)
            }
            Output::Csv(out) => csv::line(*out, fields.0.into_iter().map(|(_, value)| value)),
        }
    }

    /// Returns the number of rows.
    pub(super) fn finish(self) -> Result<u64, Failure> {
        match self.output {
            Output::Table(mut table) => table.flush()?,
            Output::Json(out) => out.write_all(if self.count == 0 { b"[]\n" } else { b"\n]\n" })?,
            Output::Csv(_) => {}
        }
        Ok(self.count)
    }
}
