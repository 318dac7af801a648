//! Log lines as JSON objects, for log collectors: `timestamp`, `level`, `target`, `message`, and further fields.

use std::fmt::{self, Write};

use serde_json::{Map, Value};
use tracing::Event;
use tracing::field::{Field, Visit};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

use super::modules::to_log_names;

struct Fields(Map<String, Value>);

impl Fields {
    fn put(&mut self, field: &Field, value: impl Into<Value>) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    /// Escapes hidden characters, so that text from clients cannot control a terminal. JSON itself escapes only the
    /// control characters of ASCII. Hidden characters occur only within strings.
    fn into_line(self) -> String {
        let mut line = String::new();
        for c in Value::Object(self.0).to_string().chars() {
            if files::is_hidden(c) {
                let _ = write!(line, "\\u{:04x}", u32::from(c));
            } else {
                line.push(c);
            }
        }
        line.push('\n');
        line
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.put(field, format!("{value:?}"));
    }
    fn record_str(&mut self, field: &Field, value: &str) {
        self.put(field, value);
    }
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.put(field, value);
    }
    fn record_i64(&mut self, field: &Field, value: i64) {
        self.put(field, value);
    }
    fn record_f64(&mut self, field: &Field, value: f64) {
        self.put(field, value);
    }
    fn record_bool(&mut self, field: &Field, value: bool) {
        self.put(field, value);
    }
}

fn base_fields(level: &str, target: &str) -> Fields {
    let mut time = String::new();
    let _ = SystemTime.format_time(&mut Writer::new(&mut time));
    let own = [("timestamp", time.as_str()), ("level", level), ("target", target)];
    Fields(own.into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect())
}

pub(super) fn format_event(mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
    let about = event.metadata();
    let mut fields = base_fields(about.level().as_str(), &to_log_names(about.target()));
    event.record(&mut fields);
    writer.write_str(&fields.into_line())
}

/// A line that is not an event, such as the reason why the process ends.
pub(super) fn error_line(text: &str) -> String {
    let mut fields = base_fields("ERROR", "brokerd");
    fields.0.insert("message".into(), text.trim_end().into());
    fields.into_line()
}
