//! The receipt of a bridge as seven Subscription Identifiers, and the publisher of a dead letter as its second property.

use std::borrow::Cow;

use mqtt::codec::{Property, properties};
use mqtt::{Message, Metadata, Qos, Receipt, Tags};

use super::message;
use crate::{Body, Entry};

/// Data bits in each identifier. The bit above them is always set, because 0 is not a valid Subscription Identifier.
const BITS_PER_ID: u32 = 27;
const ID_DATA_MASK: u128 = (1 << BITS_PER_ID) - 1;
const IDS_FOR_UUID: u32 = 5;
const IDS_FOR_TIME_AND_QOS: u32 = 2;
/// The version and the variant of a UUID of version 8.
const UUID_MASK: u128 = 0xf << 76 | 0b11 << 62;
const UUID_BITS: u128 = 8 << 76 | 0b10 << 62;
/// The first property of a dead letter.
const DEAD_LETTER: &str = "brokerd-rejected";

pub(super) fn downgrade(entry: &Entry) -> Cow<'_, Entry> {
    if let Some(receipt) = entry.tags.receipt() {
        return Cow::Owned(Entry { tags: Tags::Subscriptions(to_identifiers(receipt)), ..entry.clone() });
    }
    match &entry.body {
        // 0.5.0 takes a message for a dead letter only if that property is the first. It does without the publisher.
        Body::Inline(letter) if letter.has_metadata() && split_dead_letter(letter).is_some() => {
            Cow::Owned(Entry { body: Body::Inline(letter.with_metadata(Metadata::default()).into()), ..entry.clone() })
        }
        _ => Cow::Borrowed(entry),
    }
}

pub(super) fn upgrade(mut entry: Entry) -> Entry {
    if let Some(receipt) = to_receipt(entry.tags.subscription_ids()) {
        entry.tags = Tags::Receipt(receipt.into());
    } else if let Body::Inline(letter) = &entry.body
        && letter.has_control_character()
        && let Some((first, rest)) = split_dead_letter(letter)
        && let Some((value, others)) = message::split_value(rest)
    {
        let Metadata { publisher, tenant, .. } = message::parse(value);
        entry.body = Body::Inline(letter.with(Metadata::of(publisher, tenant), &[first, others].concat()).into());
    }
    entry
}

/// The first property of a dead letter, and the others.
fn split_dead_letter(message: &Message) -> Option<(&[u8], &[u8])> {
    let Property::User(DEAD_LETTER, facts) = properties(message.properties()).next()? else { return None };
    message.properties().split_at_checked(5 + DEAD_LETTER.len() + facts.len())
}

fn to_identifiers(receipt: Receipt) -> Box<[u32]> {
    let part = |value: u128, at: u32| 1 << BITS_PER_ID | (value >> (at * BITS_PER_ID) & ID_DATA_MASK) as u32;
    let rest = u128::from(receipt.at) << 2 | receipt.qos as u128;
    (0..IDS_FOR_UUID).map(|at| part(receipt.id, at)).chain((0..IDS_FOR_TIME_AND_QOS).map(|at| part(rest, at))).collect()
}

/// `None` for the identifiers of a client.
fn to_receipt(identifiers: &[u32]) -> Option<Receipt> {
    let (id, rest) = identifiers.split_at_checked(IDS_FOR_UUID as usize)?;
    let joined = |parts: &[u32]| {
        parts.iter().rev().fold(0, |value, part| value << BITS_PER_ID | u128::from(*part) & ID_DATA_MASK)
    };
    let rest = joined(rest);
    let receipt =
        Receipt { id: joined(id), at: u64::try_from(rest >> 2).ok()?, qos: Qos::from_bits((rest & 3) as u8)? };
    (receipt.id & UUID_MASK == UUID_BITS && *to_identifiers(receipt) == *identifiers).then_some(receipt)
}
