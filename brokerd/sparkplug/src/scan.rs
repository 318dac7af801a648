//! Checks the structure of a payload before anything is allocated for it. Two bytes on the wire can become a metric of 200
//! bytes, and prost has no limit for that.

use prost::Message;

use crate::compression::unpack;
use crate::error::Error;
use crate::messages::Payload;

/// Messages within messages. A template takes two levels. The JSON then stays within the 64 levels that rules allow.
pub(crate) const MAX_DEPTH: usize = 32;
pub(crate) const MAX_ELEMENTS: usize = 100_000;

#[derive(Clone, Copy)]
enum Shape {
    Payload,
    Metric,
    PropertySet,
    PropertySetList,
    PropertyValue,
    DataSet,
    Row,
    Cell,
    Template,
    Parameter,
    /// A message that contains no other.
    Flat,
}

impl Shape {
    const fn of_field(self, tag: u64) -> Option<Self> {
        Some(match (self, tag) {
            (Self::Payload | Self::Template, 2) => Self::Metric,
            (Self::Metric | Self::PropertyValue, 9) | (Self::PropertySetList, 1) => Self::PropertySet,
            (Self::Metric, 17) => Self::DataSet,
            (Self::Metric, 18) => Self::Template,
            (Self::PropertySet, 2) => Self::PropertyValue,
            (Self::PropertyValue, 10) => Self::PropertySetList,
            (Self::DataSet, 4) => Self::Row,
            (Self::Row, 1) => Self::Cell,
            (Self::Template, 3) => Self::Parameter,
            (Self::Metric, 8 | 19) | (Self::PropertyValue, 11) | (Self::Cell, 7) | (Self::Parameter, 9) => Self::Flat,
            _ => return None,
        })
    }

    const fn is_value(self, tag: u64) -> bool {
        matches!(
            (self, tag),
            (Self::Metric, 10..=19) | (Self::PropertyValue, 3..=11) | (Self::Cell, 1..=7) | (Self::Parameter, 3..=9)
        )
    }
}

enum Damage {
    Cut,
    NoProtobuf,
}

impl From<Damage> for Error {
    fn from(damage: Damage) -> Self {
        Self::invalid(match damage {
            Damage::Cut => "it ends in the middle of a field",
            Damage::NoProtobuf => "it is not protobuf",
        })
    }
}

fn take_varint(rest: &mut &[u8]) -> Result<u64, Damage> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = rest.split_off_first().ok_or(Damage::Cut)?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(number);
        }
    }
    Err(Damage::NoProtobuf)
}

/// Returns the number of the next field, and its bytes unless it is a varint.
fn take_field<'a>(rest: &mut &'a [u8]) -> Result<(u64, &'a [u8]), Damage> {
    let key = take_varint(rest)?;
    let length = match key & 7 {
        0 => take_varint(rest).map(|_| 0)?,
        1 => 8,
        2 => usize::try_from(take_varint(rest)?).map_err(|_| Damage::Cut)?,
        5 => 4,
        _ => return Err(Damage::NoProtobuf),
    };
    Ok((key >> 3, rest.split_off(..length).ok_or(Damage::Cut)?))
}

fn scan(mut rest: &[u8], shape: Shape, depth: usize, elements: &mut usize) -> Result<(), Error> {
    if depth > MAX_DEPTH {
        return Err(Error::TooDeep);
    }
    let mut has_value = false;
    while !rest.is_empty() {
        let (tag, bytes) = take_field(&mut rest)?;
        if shape.is_value(tag) && std::mem::replace(&mut has_value, true) {
            return Err(Error::invalid("a metric, property or cell has two values"));
        }
        let added = match (shape.of_field(tag), shape, tag) {
            (Some(inner), ..) => scan(bytes, inner, depth + 1, elements).map(|()| 1)?,
            (_, Shape::PropertySet, 1) | (_, Shape::DataSet, 2) => 1,
            (_, Shape::DataSet, 3) => bytes.len().max(1), // the types may be packed
            _ => 0,
        };
        *elements += added;
        if *elements > MAX_ELEMENTS {
            return Err(Error::TooManyElements);
        }
    }
    Ok(())
}

/// The number of metrics, properties, cells and the like. With the length, it determines the cost of decoding.
///
/// # Errors
/// The payload is damaged, or exceeds a limit.
pub fn count_elements(payload: &[u8]) -> Result<usize, Error> {
    let mut elements = 0;
    scan(payload, Shape::Payload, 0, &mut elements).map(|()| elements)
}

/// The numbers and bytes of a message's own fields, up to the first damaged one.
pub(crate) fn fields(mut rest: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    std::iter::from_fn(move || take_field(&mut rest).ok())
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Payload, Error> {
    decode_unpacked(&unpack(bytes)?)
}

pub(crate) fn decode_unpacked(bytes: &[u8]) -> Result<Payload, Error> {
    count_elements(bytes)?;
    let payload = Payload::decode(bytes).map_err(Error::invalid)?;
    // Protobuf skips unknown fields, so a text such as `hi` would pass for a payload without metrics.
    if !bytes.is_empty() && payload.metrics.is_empty() && payload.encoded_len() == 0 {
        return Err(Error::invalid("it has none of the fields of Sparkplug"));
    }
    Ok(payload)
}

/// Removes the incomplete last field from the beginning of a payload.
pub(crate) fn whole_fields(start: &[u8]) -> &[u8] {
    let mut rest = start;
    loop {
        let whole = &start[..start.len() - rest.len()];
        match take_field(&mut rest) {
            Ok(_) => {}
            Err(Damage::Cut) => return whole,
            Err(Damage::NoProtobuf) => return start,
        }
    }
}
