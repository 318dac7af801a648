//! Prints new secrets as CSV or as one JSON document, while they arrive: they are stored nowhere else.

use std::io::Write;

use proto::admin::IdentityChanged;
use proto::lists::Value;
use serde::Serialize;

use crate::args::{Format, GlobalArgs};
use crate::csv;
use crate::failure::Failure;
use crate::text::escaped;

const COLUMNS: [&str; 3] = ["name", "secret", "credential"];

#[derive(Serialize)]
struct User<'a> {
    name: &'a str,
    secret: &'a str,
    credential: &'a str,
}

pub(super) struct SecretsPrinter<'a> {
    out: &'a mut dyn Write,
    is_json: bool,
    pub(super) count: usize,
}

impl<'a> SecretsPrinter<'a> {
    /// Finds out whether the output can be written, before there are secrets to lose.
    pub(super) fn begin(out: &'a mut dyn Write, global: &GlobalArgs, existing: &[&str]) -> Result<Self, Failure> {
        let is_json = global.output == Format::Json;
        if is_json {
            write!(out, "{{\"existing\":{},\n\"users\":[", escaped(&serde_json::to_string(existing)?))?;
        } else if !global.no_headers {
            csv::line(out, COLUMNS.map(Value::from).into_iter())?;
        }
        out.flush()?;
        Ok(Self { out, is_json, count: 0 })
    }

    /// Ignores rows without a secret.
    pub(super) fn push(&mut self, rows: &[IdentityChanged]) -> Result<(), Failure> {
        for row in rows.iter().filter(|row| !row.secret.is_empty()) {
            let user = User { name: &row.name, secret: &row.secret, credential: &row.credential };
            if self.is_json {
                let begin = if self.count == 0 { "\n" } else { ",\n" };
                write!(self.out, "{begin}{}", escaped(&serde_json::to_string(&user)?))?;
            } else {
                csv::line(self.out, [user.name, user.secret, user.credential].map(Value::from).into_iter())?;
            }
            self.count += 1;
        }
        Ok(self.out.flush()?)
    }

    /// Completes the document.
    pub(super) fn end(&mut self) -> Result<(), Failure> {
        if self.is_json {
            writeln!(self.out, "\n]}}")?;
        }
        Ok(self.out.flush()?)
    }
}
