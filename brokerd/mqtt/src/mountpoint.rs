//! A mountpoint is a prefix of whole levels before all topics of a client. It follows `$delayed/N/`, `$share/GROUP/`,
//! `$queue/` and `$exclusive/`, because these say how to treat the topic behind them.

use crate::topic;

/// Splits a filter where its mountpoint belongs. `None` for a malformed one that every session refuses.
fn split_filter(filter: &str) -> Option<(&str, &str)> {
    if !(topic::is_shared(filter) || topic::is_queue(filter) || topic::is_exclusive(filter)) {
        return Some(("", filter));
    }
    let inner =
        topic::parse_share_or_queue(filter).map(|(_, inner)| inner).or_else(|| topic::parse_exclusive(filter))?;
    Some(filter.split_at(filter.len() - inner.len()))
}

/// Returns a client's topic with its mountpoint, in `buffer`. The result can exceed [`topic::MAX_TEXT`]. The empty topic
/// of an alias and a malformed `$delayed/` stay as they are, and reach nobody.
#[inline(always)]
pub fn mount_topic<'a>(mountpoint: &str, name: &'a str, buffer: &'a mut String) -> &'a str {
    buffer.clear();
    let mut inner = name;
    if name.is_empty() || name.starts_with('$') && topic::is_delayed(name) {
        let Some((_, delayed)) = topic::parse_delayed(name) else { return name };
        buffer.push_str(&name[..name.len() - delayed.len()]);
        inner = delayed;
    }
    buffer.push_str(mountpoint);
    buffer.push_str(inner);
    buffer
}

/// Like [`mount_topic`], for a filter.
#[must_use]
pub fn mount_filter(mountpoint: &str, filter: &str) -> String {
    split_filter(filter).map_or_else(|| filter.to_owned(), |(kind, inner)| [kind, mountpoint, inner].concat())
}

/// Undoes [`mount_filter`]. `None` if the filter is outside the mountpoint.
#[must_use]
pub fn unmount_filter<'a>(mountpoint: &str, filter: &'a str, buffer: &'a mut String) -> Option<&'a str> {
    let (kind, inner) = split_filter(filter)?;
    let own = inner.strip_prefix(mountpoint)?;
    if kind.is_empty() {
        return Some(own);
    }
    *buffer = [kind, own].concat();
    Some(buffer)
}

/// Whether the client wrote a wildcard as the first level of this mounted filter. It then matches topics that the
/// client's own filter would not: see [`is_hidden_from_wildcards`].
#[must_use]
pub fn begins_with_wildcard(mountpoint: &str, filter: &str) -> bool {
    split_filter(filter)
        .and_then(|(_, inner)| inner.strip_prefix(mountpoint))
        .is_some_and(|it| it.starts_with(['+', '#']))
}

/// Whether a matching topic begins with `$` for the client [MQTT-4.7.2-1], or is the mountpoint itself.
#[must_use]
pub fn is_hidden_from_wildcards(mountpoint: &str, name: &[u8]) -> bool {
    name.get(mountpoint.len()).is_none_or(|first| *first == b'$')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mountpoint_follows_the_prefixes_of_the_broker() {
        for (own, mounted) in [
            ("a", "m/a"),
            ("/", "m//"),
            ("$SYS/x", "m/$SYS/x"),
            ("$share/g/a", "m/$share/g/a"),
            ("$delayed/5/a", "$delayed/5/m/a"),
            ("$delayed/5/$delayed/5/a", "$delayed/5/$delayed/5/a"),
            ("", ""),
        ] {
            assert_eq!(mount_topic("m/", own, &mut "old".to_owned()), mounted);
        }
        for (own, mounted, is_wild) in [
            ("#", "m/#", true),
            ("$SYS/#", "m/$SYS/#", false),
            ("$share/g/+/a", "$share/g/m/+/a", true),
            ("$share/g/$share/h/a", "$share/g/m/$share/h/a", false),
            ("$queue/a/#", "$queue/m/a/#", false),
            ("$exclusive/a", "$exclusive/m/a", false),
        ] {
            assert_eq!(mount_filter("m/", own), mounted);
            assert_eq!(unmount_filter("m/", mounted, &mut String::new()), Some(own));
            assert_eq!(unmount_filter("n/", mounted, &mut String::new()), None);
            assert_eq!(begins_with_wildcard("m/", mounted), is_wild);
        }
    }

    #[test]
    fn filters_that_stay_unmounted_are_refused() {
        let all = crate::session::Capabilities { exclusive: true, ..<_>::default() };
        for filter in ["$queue/", "$exclusive/", "$exclusive/$share/g/a", "$exclusive/$exclusive/a"] {
            assert_eq!(mount_filter("m/", filter), filter);
            assert!(all.check_filter(&topic::expand_queue(filter), 0).is_err(), "{filter}");
        }
    }

    #[test]
    fn wildcards_skip_dollar_topics_and_the_mountpoint() {
        let hidden =
            ["m", "m/", "m/$x", "m/a", "m//", "m/a/$x"].map(|it| is_hidden_from_wildcards("m/", it.as_bytes()));
        assert_eq!(hidden, [true, true, true, false, false, false]);
    }
}
