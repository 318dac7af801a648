use std::fmt::Write;

pub const LOG_TARGET: &str = "brokerd::trace";

const MAX_PAYLOAD_BYTES: usize = 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// May be from a client, and contain anything.
    Text(String),
    Number(u64),
    Flag(bool),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// Milliseconds since 1970.
    pub at: u64,
    /// For example `received`, `sent` or `routed`.
    pub event: &'static str,
    pub fields: Vec<(&'static str, Value)>,
}

impl Line {
    pub(super) fn size(&self) -> usize {
        let text = |value: &Value| if let Value::Text(text) = value { text.len() } else { 0 };
        size_of::<Self>() + self.fields.iter().map(|(_, value)| 40 + text(value)).sum::<usize>()
    }
}

#[derive(Debug)]
pub struct Fields {
    list: Vec<(&'static str, Value)>,
    has_payload: bool,
}

impl Fields {
    pub(super) const fn new(has_payload: bool) -> Self {
        Self { list: Vec::new(), has_payload }
    }

    pub(super) fn into_list(self) -> Vec<(&'static str, Value)> {
        self.list
    }

    pub fn text(&mut self, name: &'static str, text: impl Into<String>) {
        self.list.push((name, Value::Text(text.into())));
    }

    pub fn text_if(&mut self, name: &'static str, text: Option<&str>) {
        if let Some(text) = text {
            self.text(name, text);
        }
    }

    pub fn number(&mut self, name: &'static str, number: impl Into<u64>) {
        self.list.push((name, Value::Number(number.into())));
    }

    pub fn number_if(&mut self, name: &'static str, number: Option<impl Into<u64>>) {
        if let Some(number) = number {
            self.number(name, number);
        }
    }

    /// Adds a flag only if it is set.
    pub fn flag(&mut self, name: &'static str, is_so: bool) {
        if is_so {
            self.list.push((name, Value::Flag(true)));
        }
    }

    /// Adds the size of a payload. If payloads are wanted, adds its beginning too, as text or else in hexadecimal.
    pub fn payload(&mut self, payload: &[u8]) {
        self.number("size", payload.len() as u64);
        if !self.has_payload {
            return;
        }
        let shown = &payload[..payload.len().min(MAX_PAYLOAD_BYTES)];
        let text = match std::str::from_utf8(shown) {
            Ok(text) => Some(text),
            // The cut is within a character.
            Err(error) if error.error_len().is_none() && shown.len() < payload.len() => {
                std::str::from_utf8(&shown[..error.valid_up_to()]).ok()
            }
            Err(_) => None,
        };
        match text {
            Some(text) => self.text("payload", text),
            None => {
                self.text("payload_hex", shown.iter().fold(String::new(), |hex, byte| hex + &format!("{byte:02x}")))
            }
        }
        self.flag("payload_cut", shown.len() < payload.len());
    }

    /// Writes the fields to the log of the node. Text is quoted, so that it cannot look like other fields.
    pub(super) fn log(&self, event: &str) {
        let (mut said, mut client) = (event.to_owned(), None);
        for (name, value) in &self.list {
            let _ = match value {
                Value::Text(text) if *name == "client" => {
                    client = Some(text.as_str());
                    Ok(())
                }
                Value::Text(text) => write!(said, " {name}={text:?}"),
                Value::Number(number) => write!(said, " {name}={number}"),
                Value::Flag(_) => write!(said, " {name}"),
            };
        }
        tracing::info!(target: LOG_TARGET, client, "{said}");
    }
}
