//! Decodes SUBSCRIBE and UNSUBSCRIBE, and reads the filters in them. Decoding never copies a filter.

use super::property::{AllowedProperties, Property, PropertyReader};
use super::wire::{Reader, put_binary};
use super::{Limits, Violation};
use crate::packet::{Properties, Subscribe, Subscription, SubscriptionOptions, Unsubscribe};
use crate::{Qos, RetainHandling, Version, topic};

/// Section 3.8.
pub(crate) fn subscribe<'a>(version: Version, body: &'a [u8], limits: &Limits) -> Result<Subscribe<'a>, Violation> {
    let mut reader = Reader::new(body);
    let packet_id = reader.packet_id()?;
    let mut subscription_id = None;
    let mut properties = Properties::default();
    if version == Version::V5 {
        let mut section = PropertyReader::open(&mut reader, AllowedProperties::SUBSCRIBE, limits)?;
        properties = section.properties();
        while let Some(property) = section.next()? {
            if let Property::SubscriptionId(id) = property {
                subscription_id = Some(id);
            }
        }
    }
    let filters = reader.rest();
    if reader.is_empty() {
        return Err(Violation::NoFilter);
    }
    while !reader.is_empty() {
        let filter = reader.topic_filter(limits)?;
        let options = options(version, reader.byte()?)?;
        // [MQTT-3.8.3-4]
        if options.no_local && topic::parse_share_or_queue(filter).is_some() {
            return Err(Violation::NoLocalOnShared);
        }
    }
    Ok(Subscribe { packet_id, subscription_id, properties, filters })
}

/// Section 3.10.
pub(crate) fn unsubscribe<'a>(version: Version, body: &'a [u8], limits: &Limits) -> Result<Unsubscribe<'a>, Violation> {
    let mut reader = Reader::new(body);
    let packet_id = reader.packet_id()?;
    let mut properties = Properties::default();
    if version == Version::V5 {
        let section = PropertyReader::open(&mut reader, AllowedProperties::UNSUBSCRIBE, limits)?;
        properties = section.properties();
        section.check()?;
    }
    let filters = reader.rest();
    if reader.is_empty() {
        return Err(Violation::NoFilter);
    }
    while !reader.is_empty() {
        reader.topic_filter(limits)?;
    }
    Ok(Unsubscribe { packet_id, properties, filters })
}

/// Decodes the byte after a filter. 3.x has only the QoS (3.8.3), 5.0 has four options (3.8.3.1).
fn options(version: Version, byte: u8) -> Result<SubscriptionOptions, Violation> {
    let reserved = if version == Version::V5 { 0b1100_0000 } else { 0b1111_1100 };
    if byte & reserved != 0 {
        return Err(Violation::SubscriptionOptionsReserved);
    }
    Ok(SubscriptionOptions {
        qos: Qos::from_bits(byte & 0b11).ok_or(Violation::SubscriptionQosInvalid)?,
        no_local: byte & 0b100 != 0,
        retain_as_published: byte & 0b1000 != 0,
        retain_handling: RetainHandling::from_bits(byte >> 4).ok_or(Violation::RetainHandlingInvalid)?,
    })
}

impl<'a> Subscribe<'a> {
    /// The requested subscriptions, in the order of the packet. SUBACK answers in the same order.
    pub fn filters(&self) -> impl Iterator<Item = Subscription<'a>> + use<'a> {
        let mut reader = Reader::new(self.filters);
        // The decoder has checked the filters. An error is impossible, and would end the iteration.
        std::iter::from_fn(move || {
            let filter = reader.text().ok()?;
            // 3.x leaves the other options unset, so this also reads its packets.
            let options = options(Version::V5, reader.byte().ok()?).ok()?;
            Some(Subscription { filter, options })
        })
    }

    /// Returns this packet with other filters, which are written to `bytes`. `rename` returns a valid filter, or `None`
    /// to keep the old one.
    pub fn renamed<'b>(&self, rename: impl Fn(&str) -> Option<String>, bytes: &'b mut Vec<u8>) -> Subscribe<'b>
    where
        'a: 'b,
    {
        let mut reader = Reader::new(self.filters);
        while let (Ok(filter), Ok(options)) = (reader.text(), reader.byte()) {
            put_filter(bytes, filter, rename(filter));
            bytes.push(options);
        }
        Subscribe { filters: bytes, ..*self }
    }
}

fn put_filter(bytes: &mut Vec<u8>, filter: &str, renamed: Option<String>) {
    put_binary(bytes, renamed.as_deref().unwrap_or(filter).as_bytes());
}

impl<'a> Unsubscribe<'a> {
    /// Returns this packet with other filters, like [`Subscribe::renamed`].
    pub fn renamed<'b>(&self, rename: impl Fn(&str) -> Option<String>, bytes: &'b mut Vec<u8>) -> Unsubscribe<'b>
    where
        'a: 'b,
    {
        self.filters().for_each(|filter| put_filter(bytes, filter, rename(filter)));
        Unsubscribe { filters: bytes, ..*self }
    }

    /// The filters, in the order of the packet. UNSUBACK answers in the same order.
    pub fn filters(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let mut reader = Reader::new(self.filters);
        std::iter::from_fn(move || reader.text().ok())
    }
}
