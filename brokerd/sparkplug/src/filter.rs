//! Finds the births whose certificates a subscription would receive.

use crate::topic::NAMESPACE;

const CERTIFICATE_FILTERS: [&[&str]; 2] = [
    &["$sparkplug", "certificates", NAMESPACE, "+", "NBIRTH", "+"],
    &["$sparkplug", "certificates", NAMESPACE, "+", "DBIRTH", "+", "+"],
];

/// Filters for the original topics of the certificates that `filter` matches, unless it matches those topics too.
///
/// A `+` stands for `$sparkplug` only after levels that `is_mountpoint` accepts.
#[must_use]
pub fn original_filters(filter: &str, is_mountpoint: impl Fn(&[&str]) -> bool) -> Vec<String> {
    let mut originals = Vec::new();
    if !filter.contains(['$', '+']) {
        return originals;
    }
    let levels: Vec<&str> = filter.split('/').collect();
    // A certificate has at most seven levels after its prefix, and `#` can follow them.
    for at in levels.len().saturating_sub(8)..levels.len() {
        let (prefix, rest) = levels.split_at(at);
        if rest[0] == "$sparkplug" || rest[0] == "+" && at > 0 && is_mountpoint(prefix) {
            for common in CERTIFICATE_FILTERS.iter().filter_map(|pattern| intersect(rest, pattern)) {
                let original = &common[2..];
                if intersect(rest, original).is_none_or(|matched| matched != original) {
                    originals.push([prefix, original].concat().join("/"));
                }
            }
        }
    }
    originals
}

/// The filter for the topics that both match. `pattern` has no `#`.
fn intersect<'a>(filter: &[&'a str], pattern: &[&'a str]) -> Option<Vec<&'a str>> {
    let fixed = match filter {
        [fixed @ .., "#"] if fixed.len() <= pattern.len() => fixed,
        _ if filter.len() == pattern.len() => filter,
        _ => return None,
    };
    let narrower = |(at, wanted): (usize, &&'a str)| match fixed.get(at) {
        None | Some(&"+") => Some(*wanted),
        Some(level) => (level == wanted || *wanted == "+").then_some(*level),
    };
    pattern.iter().enumerate().map(narrower).collect()
}
