//! Compressed payloads, as Ignition and Eclipse Tahu send them: the `body` has the real payload.

use std::borrow::Cow;
use std::io::Read;

use flate2::read::{GzDecoder, ZlibDecoder};

use crate::error::Error;
use crate::messages::Metric;
use crate::scan;

pub(crate) const MAX_UNPACKED_BYTES: usize = 4 << 20;
const UUID: &[u8] = b"SPBV1.0_COMPRESSED";
const UUID_FIELD: u64 = 4;

/// The real payload of a compressed one, or else the payload itself.
///
/// # Errors
/// The compressed data is damaged, has an unknown algorithm, or unpacks to more than 4 MiB.
pub fn unpack(payload: &[u8]) -> Result<Cow<'_, [u8]>, Error> {
    if !is_compressed(payload) {
        return Ok(Cow::Borrowed(payload));
    }
    let envelope = scan::decode_unpacked(payload)?;
    let body = envelope.body.as_deref().ok_or_else(|| Error::invalid("it is compressed, but its body is missing"))?;
    let algorithm = envelope.metrics.iter().find(|metric| metric.name() == "algorithm");
    let unpacked = match algorithm.map_or("DEFLATE", Metric::string_value) {
        name if name.eq_ignore_ascii_case("GZIP") => read_limited(GzDecoder::new(body)),
        name if name.eq_ignore_ascii_case("DEFLATE") => read_limited(ZlibDecoder::new(body)),
        name => Err(Error::invalid(format!("its compression is {name:?}: use GZIP or DEFLATE"))),
    }?;
    if is_compressed(&unpacked) {
        return Err(Error::invalid("it is compressed twice"));
    }
    Ok(Cow::Owned(unpacked))
}

fn is_compressed(payload: &[u8]) -> bool {
    scan::fields(payload).any(|field| field == (UUID_FIELD, UUID))
}

fn read_limited(decoder: impl Read) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    let read = decoder.take(MAX_UNPACKED_BYTES as u64 + 1).read_to_end(&mut bytes);
    read.map_err(|error| Error::invalid(format!("its compressed body is damaged: {error}")))?;
    if bytes.len() > MAX_UNPACKED_BYTES { Err(Error::UnpacksTooLarge) } else { Ok(bytes) }
}
