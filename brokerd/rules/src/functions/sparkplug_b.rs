//! Sparkplug B. The values pass through JSON, whose reader and writer charge the budget.

use std::borrow::Cow;

use sparkplug::{Birth, Error, View};

use super::{Call, Function, plain_function};
use crate::budget::BYTES_PER_STEP;
use crate::error::{Failure, Result};
use crate::json;
use crate::value::{Text, Value};

/// For each metric, property or cell.
const STEPS_PER_ELEMENT: usize = 4;
/// A failure may come after the largest payload has been unpacked.
const FAILED_UNPACKING_BYTES: usize = 8 << 20;

pub(super) const ALL: &[Function] = &[
    plain_function("spb_decode", 1..=1, |call| decode(call, sparkplug::to_json)),
    plain_function("spb_metrics", 1..=1, |call| decode(call, metrics)),
    plain_function("spb_encode", 1..=1, encode),
    // Their names before EMQX 5.10.1.
    plain_function("sparkplug_decode", 1..=1, |call| decode(call, sparkplug::to_json)),
    plain_function("sparkplug_encode", 1..=1, encode),
];

/// Takes a payload, its birth and a limit in bytes, and returns JSON.
type Decoder = fn(&[u8], Option<&Birth>, usize) -> Result<Vec<u8>, Error>;

impl Function {
    pub(crate) fn needs_births(&self) -> bool {
        matches!(self.name, "spb_decode" | "sparkplug_decode" | "spb_metrics")
    }
}

fn failure(error: Error) -> Failure {
    Failure::new(error.to_string())
}

fn metrics(payload: &[u8], birth: Option<&Birth>, max_size: usize) -> Result<Vec<u8>, Error> {
    let view = View::new(payload, birth, max_size)?;
    serde_json::to_vec(&view.metrics).ok().filter(|_| !view.truncated).ok_or(Error::TooLarge)
}

fn decode<'a>(call: &mut Call<'_, 'a>, decoder: Decoder) -> Result<Value<'a>> {
    let payload = &**call.text_for_byte_scan(0)?;
    // The birth says nothing about other bytes than those of this message.
    let is_own = call.fields.input.payload() == Some(payload);
    let birth = call.fields.details.birth.filter(|_| is_own);
    if is_own {
        call.budget.enlarge();
    }
    let unpacked = sparkplug::unpack(payload)
        .or_else(|error| call.budget.charge_read(FAILED_UNPACKING_BYTES).and(Err(failure(error))))?;
    if let Cow::Owned(bytes) = &unpacked {
        call.budget.charge_scan(bytes.len())?;
    }
    let payload = &*unpacked;
    call.budget.step(STEPS_PER_ELEMENT * sparkplug::count_elements(payload).map_err(failure)?)?;
    let max_size = call.budget.steps_left() * BYTES_PER_STEP / 4;
    // A failure may come after most of the work, and FOREACH could repeat it.
    let json = decoder(payload, birth, max_size)
        .or_else(|error| call.budget.charge_read(max_size).and(Err(failure(error))))?;
    call.budget.allocate(json.len())?;
    call.budget.charge_scan(json.len())?;
    json::parse(&Text::Shared(json.into()), call.budget).map_err(json::ParseError::failure)
}

fn encode<'a>(call: &mut Call<'_, 'a>) -> Result<Value<'a>> {
    let mut json = Vec::new();
    json::write_object(call.value(0).as_object()?, &mut json, call.budget)?;
    call.budget.charge_scan(json.len())?;
    call.budget.step(STEPS_PER_ELEMENT * json.iter().filter(|byte| **byte == b'{').count())?;
    call.text_result(sparkplug::from_json(&json).map_err(failure)?)
}
