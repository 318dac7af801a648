//! Numbers that `i64` and `f64` would change, such as the 20 digits of a SIM card, or a price of `1.10`.

use std::cmp::Ordering;
use std::rc::Rc;

use crate::error::Result;
use crate::operators::overflow;
use crate::value::{Text, Value};

#[derive(Debug)]
pub(crate) struct ExactNumber<'a> {
    /// The number as written in JSON.
    pub(crate) digits: Text<'a>,
    /// Always finite.
    pub(crate) nearest: f64,
    /// Set for an integer beyond 64 bits.
    pub(crate) is_integer: bool,
}

impl<'a> Value<'a> {
    pub(crate) fn exact(digits: Text<'a>, nearest: f64) -> Self {
        let is_integer = nearest != 0.0 && digits.iter().all(|byte| matches!(byte, b'-' | b'0'..=b'9'));
        Self::Exact(Rc::new(ExactNumber { digits, nearest, is_integer }))
    }

    pub(crate) fn from_i128(number: i128) -> Self {
        let exact = |_| Self::exact(Text::Shared(number.to_string().as_bytes().into()), number as f64);
        i64::try_from(number).map_or_else(exact, Self::Int)
    }

    /// Reads a text such as `-5` or `21.5`.
    pub(crate) fn parse_number(text: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok()?;
        let is_float = |number: &f64| number.is_finite();
        text.parse().ok().map(Self::from_i128).or_else(|| text.parse().ok().filter(is_float).map(Self::Float))
    }

    pub(crate) const fn is_number(&self) -> bool {
        matches!(self, Self::Int(_) | Self::Float(_) | Self::Exact(_))
    }

    pub(crate) fn is_integer(&self) -> bool {
        matches!(self, Self::Int(_)) || matches!(self, Self::Exact(number) if number.is_integer)
    }

    pub(crate) fn is_float(&self) -> bool {
        self.is_number() && !self.is_integer()
    }

    pub(crate) fn as_i128(&self) -> Result<i128> {
        match self {
            Self::Exact(number) if number.is_integer => {
                crate::value::utf8(&number.digits)?.parse().map_err(|_| overflow())
            }
            _ => self.as_int().map(i128::from),
        }
    }
}

/// Two integers are compared exactly.
pub(crate) fn order(left: &Value<'_>, right: &Value<'_>) -> Ordering {
    match (left, right) {
        (Value::Int(left), Value::Int(right)) => left.cmp(right),
        (Value::Exact(left), Value::Int(_)) if left.is_integer => left.nearest.total_cmp(&0.0),
        (Value::Int(_), Value::Exact(_)) => order(right, left).reverse(),
        (Value::Exact(left), Value::Exact(right))
            if left.is_integer && right.is_integer && left.nearest == right.nearest =>
        {
            let by_size = (left.digits.len(), &*left.digits).cmp(&(right.digits.len(), &*right.digits));
            if left.nearest < 0.0 { by_size.reverse() } else { by_size }
        }
        _ => left.as_float().ok().partial_cmp(&right.as_float().ok()).unwrap_or(Ordering::Equal),
    }
}

/// Whether a float is certain to be written with these digits again. Most are, and need no allocation.
pub(crate) fn round_trips_as_float(digits: &[u8]) -> bool {
    let digits = digits.strip_prefix(b"-").unwrap_or(digits);
    (3..=16).contains(&digits.len())
        && digits.iter().all(|byte| matches!(byte, b'.' | b'0'..=b'9'))
        && (!digits.ends_with(b"0") || digits.ends_with(b".0"))
        && !digits.starts_with(b"0.0000")
}

/// Follows `serde_json` through a text to find the original digits of a number, which it does not expose. Its feature
/// `arbitrary_precision` would affect all JSON in the program.
pub(crate) struct DigitScanner<'t> {
    rest: &'t [u8],
    /// The numbers in `rest` that come before the next wanted one.
    skipped: usize,
}

impl<'t> DigitScanner<'t> {
    pub(crate) const fn new(json: &'t [u8]) -> Self {
        Self { rest: json, skipped: 0 }
    }

    pub(crate) const fn skip(&mut self) {
        self.skipped += 1;
    }

    pub(crate) fn take(&mut self) -> &'t [u8] {
        let (text, mut at, mut is_quoted) = (self.rest, 0, false);
        while let Some(byte) = text.get(at) {
            let start = at;
            at += 1;
            match byte {
                b'\\' => at += 1,
                b'"' => is_quoted = !is_quoted,
                b'-' | b'0'..=b'9' if !is_quoted => {
                    at += text[at..]
                        .iter()
                        .take_while(|it| matches!(it, b'0'..=b'9' | b'.' | b'e' | b'E' | b'+' | b'-'))
                        .count();
                    if self.skipped == 0 {
                        self.rest = &text[at..];
                        return &text[start..at];
                    }
                    self.skipped -= 1;
                }
                _ => {}
            }
        }
        &[]
    }
}
