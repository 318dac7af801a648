//! Topic names and filters as text: their syntax (section 4.7), shared subscriptions, and a simple definition of
//! matching. The trie stores filters, and its tests compare it with `matches`.

use std::borrow::Cow;
use std::sync::Arc;

/// The longest UTF-8 string that MQTT can carry (section 1.5.4).
pub const MAX_TEXT: usize = 65_535;

const SHARE: &str = "$share/";
const QUEUE: &str = "$queue/";
const EXCLUSIVE: &str = "$exclusive/";
const DELAYED: &str = "$delayed/";

/// Whether clients may publish to `name`: not empty, no wildcard, no NUL, at most 65,535 bytes [MQTT-3.3.2-2, 4.7.3].
#[must_use]
pub fn valid_name(name: &str) -> bool {
    let scan = scan(name.as_bytes());
    !name.is_empty() && name.len() <= MAX_TEXT && !scan.nul && !scan.wildcard
}

/// Whether clients may subscribe to `filter`. `#` must be alone in the last level, and `+` alone in its level
/// [MQTT-4.7.1-1, 4.7.1-2]. A group and a filter must follow `$share/` [MQTT-4.8.2-1, 4.8.2-2].
#[must_use]
pub fn valid_filter(filter: &str) -> bool {
    if filter.len() > MAX_TEXT {
        return false;
    }
    if filter.starts_with(SHARE) { parse_share(filter).is_some() } else { valid_plain_filter(filter) }
}

fn valid_plain_filter(filter: &str) -> bool {
    let scan = scan(filter.as_bytes());
    if filter.is_empty() || scan.nul {
        return false;
    }
    if !scan.wildcard {
        return true;
    }
    let mut levels = filter.split('/').peekable();
    while let Some(level) = levels.next() {
        let well_placed = match level {
            "#" => levels.peek().is_none(),
            "+" => true,
            _ => !level.contains(['#', '+']),
        };
        if !well_placed {
            return false;
        }
    }
    true
}

/// Splits a valid `$share/group/filter` into group and filter. Returns `None` for any other filter.
#[must_use]
pub fn parse_share(filter: &str) -> Option<(&str, &str)> {
    let (group, inner) = filter.strip_prefix(SHARE)?.split_once('/')?;
    let group_scan = scan(group.as_bytes());
    let valid = !group.is_empty() && !group_scan.wildcard && !group_scan.nul && valid_plain_filter(inner);
    valid.then_some((group, inner))
}

/// Whether `filter` begins with `$queue/`, even if it is malformed.
#[must_use]
pub(crate) fn is_queue(filter: &str) -> bool {
    filter.starts_with(QUEUE)
}

/// Converts a valid `$queue/filter` to `$share/$queue/filter`, which is its meaning in EMQX. Returns any other filter
/// unchanged. Sessions keep the long form, so that the router and stores need to know only `$share/`.
#[must_use]
pub fn expand_queue(filter: &str) -> Cow<'_, str> {
    let is_valid = |inner: &str| !is_shared(inner) && !is_queue(inner) && valid_plain_filter(inner);
    if filter.strip_prefix(QUEUE).is_some_and(is_valid) && SHARE.len() + filter.len() <= MAX_TEXT {
        return Cow::Owned(format!("{SHARE}{filter}"));
    }
    Cow::Borrowed(filter)
}

/// The reverse of [`expand_queue`], for display.
#[must_use]
pub fn abbreviate_queue(filter: &str) -> &str {
    filter.strip_prefix(SHARE).filter(|rest| is_queue(rest)).unwrap_or(filter)
}

/// Like [`abbreviate_queue`], but shares any other filter instead of copying it.
#[must_use]
pub fn abbreviated(filter: &Arc<str>) -> Arc<str> {
    let short = abbreviate_queue(filter);
    if short.len() == filter.len() { filter.clone() } else { short.into() }
}

/// Like [`parse_share`], for a filter as a client writes it. `$queue/filter` has the group `$queue`.
#[must_use]
pub fn parse_share_or_queue(filter: &str) -> Option<(&str, &str)> {
    match filter.strip_prefix(QUEUE) {
        Some(inner) => valid_plain_filter(inner).then_some((QUEUE.trim_end_matches('/'), inner)),
        None => parse_share(filter),
    }
}

/// Whether `filter` begins with `$exclusive/`, even if it is malformed.
#[must_use]
pub fn is_exclusive(filter: &str) -> bool {
    filter.starts_with(EXCLUSIVE)
}

/// Returns the filter in a valid `$exclusive/filter`. Returns `None` for any other filter, and if the inner filter is
/// itself shared or exclusive.
#[must_use]
pub fn parse_exclusive(filter: &str) -> Option<&str> {
    let inner = filter.strip_prefix(EXCLUSIVE)?;
    (!is_shared(inner) && !is_exclusive(inner) && valid_plain_filter(inner)).then_some(inner)
}

/// Puts `$exclusive/` in front of a filter.
#[must_use]
pub fn exclusive(filter: &str) -> String {
    format!("{EXCLUSIVE}{filter}")
}

/// Whether `name` begins with `$delayed/`, even if it is malformed.
#[must_use]
pub fn is_delayed(name: &str) -> bool {
    name.starts_with(DELAYED)
}

/// Splits a valid `$delayed/number/topic` into number and topic. Returns `None` for any other name, and if the inner
/// topic is itself delayed.
#[must_use]
pub fn parse_delayed(name: &str) -> Option<(u64, &str)> {
    let (number, inner) = name.strip_prefix(DELAYED)?.split_once('/')?;
    let is_number = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
    let valid = is_number && valid_name(inner) && !is_delayed(inner);
    Some((number.parse().ok().filter(|_| valid)?, inner))
}

/// Whether a valid filter belongs to a shared subscription.
#[must_use]
pub fn is_shared(filter: &str) -> bool {
    filter.starts_with(SHARE)
}

/// The number of levels in a name or filter, including empty ones.
#[must_use]
pub fn levels(text: &str) -> usize {
    scan(text.as_bytes()).separators + 1
}

/// Whether `filter`, without `$share/group/`, matches `topic`. Compares level by level, as a reference for the tests of
/// the trie.
#[must_use]
pub fn matches(filter: &str, topic: &str) -> bool {
    // [MQTT-4.7.2-1]: a wildcard in the first level does not match a topic that begins with `$`.
    if topic.starts_with('$') && filter.starts_with(['#', '+']) {
        return false;
    }
    let mut names = topic.split('/');
    for wanted in filter.split('/') {
        match (wanted, names.next()) {
            // 4.7.1.2: `a/#` also matches its parent `a`.
            ("#", _) => return true,
            ("+", Some(_)) => {}
            (_, Some(name)) if wanted == name => {}
            _ => return false,
        }
    }
    names.next().is_none()
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TopicScan {
    pub(crate) nul: bool,
    /// Whether the text contains `+` or `#`.
    pub(crate) wildcard: bool,
    pub(crate) separators: usize,
}

/// Reads eight bytes at a time, because topics are short and every PUBLISH needs a scan.
pub(crate) fn scan(bytes: &[u8]) -> TopicScan {
    let (words, rest) = bytes.as_chunks::<8>();
    let mut found = WordScan::default();
    for &word in words {
        found.add(u64::from_le_bytes(word));
    }
    if !rest.is_empty() {
        // Pad with a byte that `scan` does not search for. Shifting is cheaper than a copy of variable length.
        let (padding, bits) = (repeat_byte(b'a'), 8 * rest.len());
        found.add(match bytes.last_chunk() {
            Some(&last) => u64::from_le_bytes(last) >> (64 - bits) | padding << bits,
            None => rest.iter().fold(padding, |word, &byte| word << 8 | u64::from(byte)),
        });
    }
    TopicScan { nul: found.nul != 0, wildcard: found.wildcard != 0, separators: found.separators as usize }
}

#[derive(Default)]
struct WordScan {
    nul: u64,
    wildcard: u64,
    separators: u32,
}

impl WordScan {
    fn add(&mut self, word: u64) {
        self.nul |= zero_bytes(word);
        // `#` and `+` differ only in bit 3. No other byte becomes `+` when this bit is set.
        self.wildcard |= zero_bytes((word | repeat_byte(0x08)) ^ repeat_byte(b'+'));
        // The product has the sum of all bytes in its highest one. Plain x86-64 has no instruction that counts bits.
        self.separators += ((zero_bytes(word ^ repeat_byte(b'/')) >> 7).wrapping_mul(repeat_byte(1)) >> 56) as u32;
    }
}

const fn repeat_byte(byte: u8) -> u64 {
    u64::from_le_bytes([byte; 8])
}

/// Sets 0x80 in each zero byte of `word`, and nothing elsewhere. No carry crosses a byte.
const fn zero_bytes(word: u64) -> u64 {
    let low = repeat_byte(0x7F);
    !(((word & low) + low) | word | low)
}

#[cfg(test)]
mod tests;
