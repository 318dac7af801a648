//! Formats and parses times.

use serde::{Serialize, Serializer};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::answer::ApiError;
use crate::call::{Call, excerpt};

/// Milliseconds since 1970, formatted like EMQX. Avoids `Z`, which Python before 3.11 cannot parse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Timestamp(pub(super) u64);

impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let text = proto::time::rfc3339(self.0);
        serializer.serialize_str(&format!("{}+00:00", text.trim_end_matches('Z')))
    }
}

/// `None` for 0, which means unknown.
pub(super) fn nonzero(at: u64) -> Option<Timestamp> {
    (at > 0).then_some(Timestamp(at))
}

#[test]
fn time_has_numeric_offset() {
    assert_eq!(serde_json::to_value(Timestamp(1_684_736_435_155)).ok(), Some("2023-05-22T06:20:35.155+00:00".into()));
}

/// An inclusive range of times or durations, in milliseconds. Either end may be open.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct MillisRange(pub(super) Option<u64>, pub(super) Option<u64>);

impl MillisRange {
    pub(super) fn contains(self, at: u64) -> bool {
        self.0.is_none_or(|from| from <= at) && self.1.is_none_or(|until| at <= until)
    }
}

/// A parameter with a time in RFC 3339, or in milliseconds since 1970.
pub(super) fn parse_time_param(call: &Call, name: &str) -> Result<Option<u64>, ApiError> {
    let Some(text) = call.param(name)? else { return Ok(None) };
    let given = restore_plus(text);
    let at = given.parse().ok().or_else(|| parse(&given));
    at.map(Some).ok_or_else(|| {
        let why = "must be a time as in 2027-03-01T00:00:00+00:00, or milliseconds since 1970, not";
        ApiError::bad_param(format!("`{name}` {why} `{}`", excerpt(text)))
    })
}

/// In a query, an unquoted `+` before the zone arrives as a space.
pub(super) fn restore_plus(text: &str) -> String {
    let zone = text.len().checked_sub("+00:00".len()).filter(|at| text.get(*at..=*at) == Some(" "));
    zone.map_or_else(|| text.to_owned(), |at| format!("{}+{}", &text[..at], &text[at + 1..]))
}

/// Parses a time in RFC 3339 into milliseconds since 1970.
pub(super) fn parse(text: &str) -> Option<u64> {
    let at = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    u64::try_from(at.unix_timestamp_nanos().div_euclid(1_000_000)).ok()
}

#[test]
fn rfc3339_round_trips() {
    for at in [0, 951_782_400_000, 951_868_800_000, 1_684_736_435_155, 4_107_542_399_000] {
        assert_eq!(parse(&proto::time::rfc3339(at)), Some(at));
    }
    assert_eq!(parse("2027-03-01T02:00:00.12+02:00"), parse("2027-02-28t22:30:00.1209-01:30"));
    for wrong in [
        "",
        "2027-03-01",
        "2027-02-31T00:00:00Z",
        "2027-03-01T00:00:00",
        "2027-03-01T+1:00:00Z",
        "ü027-03-01T00:00:00Z",
    ] {
        assert_eq!(parse(wrong), None, "{wrong}");
    }
}
