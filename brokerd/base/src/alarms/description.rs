//! The text of an alarm: a short statement, its numbers, and the remedy.

use std::fmt;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Description {
    /// What is wrong, as one sentence without a full stop.
    pub statement: String,
    /// Each name includes the unit, as in `queued_messages`.
    pub fields: Vec<(&'static str, u64)>,
    /// What to do, in full sentences.
    pub remedy: String,
}

impl Description {
    pub fn new(statement: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { statement: statement.into(), fields: Vec::new(), remedy: remedy.into() }
    }

    /// Splits an error message of the form "what is wrong: what to do".
    #[must_use]
    pub fn of_error(message: &str) -> Self {
        let Some((statement, remedy)) = message.rsplit_once(": ") else { return message.to_owned().into() };
        let mut letters = remedy.chars();
        let first: String = letters.next().into_iter().flat_map(char::to_uppercase).collect();
        Self::new(statement, format!("{first}{}.", letters.as_str()))
    }

    #[must_use]
    pub fn field(mut self, name: &'static str, value: impl TryInto<u64>) -> Self {
        self.fields.push((name, value.try_into().unwrap_or(u64::MAX)));
        self
    }

    /// The fields as `name=value name=value`.
    #[must_use]
    pub(crate) fn fields_text(&self) -> String {
        self.fields.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    }
}

impl From<String> for Description {
    fn from(statement: String) -> Self {
        Self::new(statement, "")
    }
}

/// All parts in one line, for programs that know only the field `what`.
impl fmt::Display for Description {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.statement)?;
        if !self.fields.is_empty() {
            write!(f, " ({})", self.fields_text())?;
        }
        if !self.remedy.is_empty() {
            write!(f, ". {}", self.remedy)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_has_statement_fields_and_remedy() {
        let full = Description::new("the queue is full", "Raise the limit.").field("messages", 7).field("bytes", 90);
        assert_eq!(full.to_string(), "the queue is full (messages=7 bytes=90). Raise the limit.");
        assert_eq!(Description::from("it is down".to_owned()).to_string(), "it is down");
    }

    #[test]
    fn remedy_of_an_error_follows_its_last_colon() {
        let expected = Description::new("`key`: the certificate of `a: b` has expired", "Renew it.");
        assert_eq!(Description::of_error("`key`: the certificate of `a: b` has expired: renew it"), expected);
    }
}
