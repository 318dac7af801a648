use std::borrow::Cow;

use crate::admin;
use crate::time::rfc3339;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Text, which may come from untrusted clients.
    Text,
    Number,
    Flag,
    /// Milliseconds since 1970.
    Time,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    Text(Cow<'a, str>),
    Number(u64),
    Seconds(u64),
    Flag(bool),
    Time(u64),
    /// A renamed value. JSON and CSV keep the old word for scripts, and tables show the new one.
    Renamed {
        old: &'static str,
        shown: &'static str,
    },
    /// An object in JSON, and `name=value name=value` in text.
    Numbers(&'a [admin::Number]),
    /// A missing value. Tables show this word.
    Absent(&'static str),
    /// A missing value. JSON omits the field.
    LeftOut,
}

impl Value<'_> {
    pub fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Text(text) => Cow::Borrowed(text),
            Self::Number(number) => Cow::Owned(number.to_string()),
            Self::Seconds(seconds) => Cow::Owned(format!("{seconds} s")),
            Self::Flag(flag) => Cow::Borrowed(if *flag { "true" } else { "false" }),
            Self::Time(millis) => Cow::Owned(rfc3339(*millis)),
            Self::Numbers(numbers) => Cow::Owned(
                numbers.iter().map(|one| format!("{}={}", one.name, one.value)).collect::<Vec<_>>().join(" "),
            ),
            Self::Renamed { shown: word, .. } | Self::Absent(word) => Cow::Borrowed(word),
            Self::LeftOut => Cow::Borrowed("-"),
        }
    }

    /// The value for numeric comparisons.
    pub(super) fn number(&self) -> Option<u64> {
        match self {
            Self::Number(number) | Self::Seconds(number) | Self::Time(number) => Some(*number),
            Self::Flag(flag) => Some((*flag).into()),
            Self::Text(_) | Self::Renamed { .. } | Self::Numbers(_) | Self::Absent(_) | Self::LeftOut => None,
        }
    }
}

impl<'a> From<&'a str> for Value<'a> {
    fn from(text: &'a str) -> Self {
        Self::Text(Cow::Borrowed(text))
    }
}

impl<'a> From<&'a String> for Value<'a> {
    fn from(text: &'a String) -> Self {
        Self::Text(Cow::Borrowed(text))
    }
}

impl From<u64> for Value<'_> {
    fn from(number: u64) -> Self {
        Self::Number(number)
    }
}

impl From<u32> for Value<'_> {
    fn from(number: u32) -> Self {
        Self::Number(number.into())
    }
}

impl From<bool> for Value<'_> {
    fn from(flag: bool) -> Self {
        Self::Flag(flag)
    }
}
