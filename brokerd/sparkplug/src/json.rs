//! Converts between a payload and JSON with the field names of protobuf.

use prost::Message;

use crate::birth::Birth;
use crate::error::Error;
use crate::messages::Payload;
use crate::scan;

/// Decodes a payload. A metric with only an alias gets its name from `birth`.
///
/// # Errors
/// The payload is damaged or exceeds a limit, or the added names exceed `max_name_bytes`.
pub fn to_json(payload: &[u8], birth: Option<&Birth>, mut max_name_bytes: usize) -> Result<Vec<u8>, Error> {
    let mut payload = scan::decode(payload)?;
    for metric in payload.metrics.iter_mut().filter(|metric| metric.name().is_empty()) {
        if let Some(declared) = birth.and_then(|birth| birth.find(metric)) {
            max_name_bytes = max_name_bytes.checked_sub(declared.name.len()).ok_or(Error::TooLarge)?;
            metric.name = Some(declared.name.clone());
        }
    }
    serde_json::to_vec(&payload).map_err(Error::invalid)
}

/// Encodes what [`to_json`] returns.
///
/// # Errors
/// A key is unknown, a value does not fit its field, or the payload exceeds a limit.
pub fn from_json(json: &[u8]) -> Result<Vec<u8>, Error> {
    check_structure(json)?;
    let payload = serde_json::from_slice::<Payload>(json).map_err(Error::invalid)?.encode_to_vec();
    scan::count_elements(&payload).map(|_| payload)
}

/// Limits the objects before they are allocated. Also refuses an array in place of a payload or a metric, whose elements
/// serde would assign to the fields in turn.
fn check_structure(json: &[u8]) -> Result<(), Error> {
    let (mut objects, mut is_quoted, mut previous) = (0, false, b' ');
    let mut bytes = json.iter();
    while let Some(&byte) = bytes.next() {
        match byte {
            b'\\' => drop(bytes.next()),
            b'"' => is_quoted = !is_quoted,
            _ if is_quoted || byte.is_ascii_whitespace() => continue,
            b'{' => objects += 1,
            b'[' if previous != b':' => return Err(Error::invalid("expected an object, but got an array")),
            _ => {}
        }
        previous = byte;
    }
    if objects > scan::MAX_ELEMENTS + 1 { Err(Error::TooManyElements) } else { Ok(()) }
}

/// Bytes are text in base64.
pub(crate) mod bytes {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<S: Serializer>(bytes: &Option<Vec<u8>>, out: S) -> Result<S::Ok, S::Error> {
        bytes.as_ref().map(|bytes| STANDARD.encode(bytes)).serialize(out)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(json: D) -> Result<Option<Vec<u8>>, D::Error> {
        let decode = |text| STANDARD.decode(text).map_err(|_| D::Error::custom("bytes must be text in base64"));
        Option::<String>::deserialize(json)?.map(decode).transpose()
    }
}

/// JSON has no number for NaN and the infinities, so they are text.
pub(crate) mod float {
    use std::fmt::LowerExp;
    use std::str::FromStr;

    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use serde_json::Value;

    pub(crate) trait Float: Copy + Into<f64> + LowerExp + FromStr {}

    impl Float for f32 {}
    impl Float for f64 {}

    pub(crate) fn value<F: Float>(number: F) -> Value {
        match number.into() {
            f64::INFINITY => "Infinity".into(),
            f64::NEG_INFINITY => "-Infinity".into(),
            wide if wide.is_nan() => "NaN".into(),
            wide if size_of::<F>() == 8 => wide.into(),
            // Widening alone would turn 21.1 into 21.100000381469727.
            wide => format!("{number:e}").parse().unwrap_or(wide).into(),
        }
    }

    pub(crate) fn serialize<F: Float, S: Serializer>(number: &Option<F>, out: S) -> Result<S::Ok, S::Error> {
        number.map(value).serialize(out)
    }

    pub(crate) fn deserialize<'de, F: Float, D: Deserializer<'de>>(json: D) -> Result<Option<F>, D::Error> {
        let number = match Value::deserialize(json)? {
            Value::Null => return Ok(None),
            Value::Number(number) => number.to_string().parse().ok().filter(|it: &F| (*it).into().is_finite()),
            Value::String(text) if !text.contains(char::is_numeric) => text.parse().ok(),
            _ => None,
        };
        number.map(Some).ok_or_else(|| D::Error::custom("expected a float in range, or NaN, Infinity or -Infinity"))
    }
}
