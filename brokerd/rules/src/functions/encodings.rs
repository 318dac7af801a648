//! JSON, base64, hex, digests and UUIDs.

use aws_lc_rs::digest::{Algorithm, SHA1_FOR_LEGACY_USE_ONLY, SHA256};
use base64::Engine;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use md5::{Digest, Md5};

use super::{Call, Function, plain_function};
use crate::error::{Failure, Result};
use crate::json;
use crate::value::Value;

pub(super) const ALL: &[Function] = &[
    plain_function("json_encode", 1..=1, |call| {
        let mut out = Vec::new();
        json::write(call.value(0), &mut out, call.budget).map(|()| Value::copy_text(out))
    }),
    plain_function("json_decode", 1..=1, |call| {
        call.fields.parse(call.value(0).as_text()?, call.budget).map_err(json::ParseError::failure)
    }),
    plain_function("base64_encode", 1..=3, |call| {
        let text = base64(call)?.encode(&**call.text(0)?);
        call.text_result(text)
    }),
    plain_function("base64_decode", 1..=3, |call| {
        let text: Vec<u8> =
            call.text_for_byte_scan(0)?.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
        call.text_result(base64(call)?.decode(text).map_err(|_| Failure::new("the text is not base64"))?)
    }),
    plain_function("bin2hexstr", 1..=2, |call| {
        let text = [prefix(call)?, &hex(call.text_for_byte_scan(0)?).to_ascii_uppercase()].concat();
        call.text_result(text)
    }),
    plain_function("hexstr2bin", 1..=2, from_hex),
    plain_function("md5", 1..=1, |call| {
        let data = digest_input(call)?;
        call.budget.charge_scan(data.len()).map(|()| Value::copy_text(hex(&Md5::digest(data))))
    }),
    plain_function("sha", 1..=1, |call| sha(call, &SHA1_FOR_LEGACY_USE_ONLY)),
    plain_function("sha256", 1..=1, |call| sha(call, &SHA256)),
    plain_function("uuid_v4", 0..=0, |call| Ok(Value::copy_text(uuid(call)?))),
    plain_function("uuid_v4_no_hyphen", 0..=0, |call| Ok(Value::copy_text(uuid(call)?.replace('-', "")))),
];

fn base64(call: &Call<'_, '_>) -> Result<GeneralPurpose> {
    let options = (1..call.arguments.len()).map(|at| call.keyword_argument(at, &["no_padding", "urlsafe"]));
    let options = options.collect::<Result<Vec<_>>>()?;
    let config = GeneralPurposeConfig::new()
        .with_encode_padding(!options.contains(&"no_padding"))
        .with_decode_padding_mode(DecodePaddingMode::Indifferent);
    Ok(GeneralPurpose::new(if options.contains(&"urlsafe") { &URL_SAFE } else { &STANDARD }, config))
}

fn hex(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).map(|digit| b"0123456789abcdef"[usize::from(digit)]).collect()
}

fn prefix<'c>(call: &mut Call<'c, '_>) -> Result<&'c [u8]> {
    if call.has_argument(1) { call.text(1).map(|text| &**text) } else { Ok(&[]) }
}

/// An odd number of digits gets a leading zero.
fn from_hex<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let digits = call.text_for_byte_scan(0)?.strip_prefix(prefix(call)?);
    let byte =
        |pair: &[u8]| pair.iter().try_fold(0, |all, digit| Some(all << 4 | char::from(*digit).to_digit(16)? as u8));
    let bytes: Option<Vec<u8>> = digits.and_then(|digits| digits.rchunks(2).rev().map(byte).collect());
    call.text_result(bytes.ok_or_else(|| Failure::new("the text is not hexadecimal"))?)
}

fn digest_input<'c>(call: &mut Call<'c, '_>) -> Result<&'c [u8]> {
    call.budget.step(4)?;
    call.text_for_byte_scan(0).map(|text| &**text)
}

fn sha<'a>(call: &mut Call<'_, 'a>, algorithm: &'static Algorithm) -> Result<Value<'a>> {
    digest_input(call).map(|data| Value::copy_text(hex(aws_lc_rs::digest::digest(algorithm, data).as_ref())))
}

fn uuid(call: &mut Call<'_, '_>) -> Result<String> {
    const VERSION_AND_VARIANT: (u128, u128) = (0xf << 76 | 0x3 << 62, 0x4 << 76 | 0x2 << 62);
    Ok(bridge::uuid(call.random()? & !VERSION_AND_VARIANT.0 | VERSION_AND_VARIANT.1))
}
