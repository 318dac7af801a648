//! The datatypes of metrics. They say how to read the unsigned integers and the bytes of protobuf.

use serde_json::Value;

use crate::error::Error;
use crate::json::float;

/// In the order of their numbers, from 1.
#[rustfmt::skip]
const NAMES: [&str; 34] = [
    "Int8", "Int16", "Int32", "Int64", "UInt8", "UInt16", "UInt32", "UInt64", "Float", "Double", "Boolean", "String",
    "DateTime", "Text", "UUID", "DataSet", "Bytes", "File", "Template", "PropertySet", "PropertySetList",
    "Int8Array", "Int16Array", "Int32Array", "Int64Array", "UInt8Array", "UInt16Array", "UInt32Array", "UInt64Array",
    "FloatArray", "DoubleArray", "BooleanArray", "StringArray", "DateTimeArray",
];

pub(crate) fn name(datatype: u32) -> Option<&'static str> {
    NAMES.get((datatype as usize).checked_sub(1)?).copied()
}

/// Libraries write -1 as an Int8 with 8, 32 or 64 bits set. A number beyond its datatype stays as it is.
pub(crate) fn integer(raw: u64, datatype: Option<&str>) -> Value {
    let bits = match datatype {
        Some("Int8") => 8,
        Some("Int16") => 16,
        Some("Int32") => 32,
        Some("Int64") => 64,
        _ => return raw.into(),
    };
    let width = [bits, bits.max(32)].into_iter().find(|width| raw.leading_zeros() >= 64 - width).unwrap_or(64);
    ((raw << (64 - width)).cast_signed() >> (64 - width)).into()
}

type Elements<'a> = Box<dyn Iterator<Item = Value> + 'a>;

/// The elements of an array, or `None` for another datatype. They are built one by one, because a bit becomes 32 bytes.
pub(crate) fn array<'a>(bytes: &'a [u8], datatype: &str) -> Option<Result<Elements<'a>, Error>> {
    let elements = match datatype {
        "Int8Array" => numbers(bytes, i8::from_le_bytes),
        "Int16Array" => numbers(bytes, i16::from_le_bytes),
        "Int32Array" => numbers(bytes, i32::from_le_bytes),
        "Int64Array" => numbers(bytes, i64::from_le_bytes),
        "UInt8Array" => numbers(bytes, u8::from_le_bytes),
        "UInt16Array" => numbers(bytes, u16::from_le_bytes),
        "UInt32Array" => numbers(bytes, u32::from_le_bytes),
        "UInt64Array" | "DateTimeArray" => numbers(bytes, u64::from_le_bytes),
        "FloatArray" => numbers(bytes, |it| float::value(f32::from_le_bytes(it))),
        "DoubleArray" => numbers(bytes, |it| float::value(f64::from_le_bytes(it))),
        "BooleanArray" => booleans(bytes),
        "StringArray" => strings(bytes),
        _ => return None,
    };
    Some(
        elements.ok_or_else(|| Error::invalid(format_args!("the {} bytes of a metric are no {datatype}", bytes.len()))),
    )
}

fn numbers<const N: usize, T: Into<Value> + 'static>(bytes: &[u8], read: fn([u8; N]) -> T) -> Option<Elements<'_>> {
    let (chunks, []) = bytes.as_chunks() else { return None };
    Some(Box::new(chunks.iter().map(move |chunk| read(*chunk).into())))
}

/// A count, and then the bits, with the highest of each byte first.
fn booleans(bytes: &[u8]) -> Option<Elements<'_>> {
    let (count, bits) = bytes.split_first_chunk()?;
    let count = u32::from_le_bytes(*count) as usize;
    let bits = bits.get(..count.div_ceil(8))?;
    Some(Box::new((0..count).map(|at| (bits[at / 8] & 0x80 >> (at % 8) != 0).into())))
}

fn strings(bytes: &[u8]) -> Option<Elements<'_>> {
    Some(Box::new(std::str::from_utf8(bytes).ok()?.split_terminator('\0').map(Value::from)))
}
