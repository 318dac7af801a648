//! Suggests a known key for an unknown key.

use proto::similar;

/// A known key that differs only by typos, or that is the same key in another section.
pub(super) fn closest_key<'k>(typed: &str, known: impl Iterator<Item = &'k str> + Clone) -> Option<&'k str> {
    let nearest = known.clone().filter_map(|known| Some((distance(typed, known)?, known))).min();
    let moved = || known.filter(|known| is_in_wrong_section(typed, known)).min_by_key(|known| known.len());
    nearest.map(|(_, known)| known).or_else(moved)
}

/// Lists the known keys in the section of an unknown one.
pub(super) fn siblings<'k>(typed: &str, known: impl Iterator<Item = &'k str>) -> Option<String> {
    let (section, _) = typed.rsplit_once('.')?;
    let names = known.filter_map(|key| key.rsplit_once('.')).filter(|(of, _)| *of == section);
    let names: Vec<&str> = names.map(|(_, name)| name).collect();
    (!names.is_empty()).then(|| format!(": its section has {}", names.join(", ")))
}

/// Compares level by level, because a long common section would make any two keys look alike.
fn distance(typed: &str, known: &str) -> Option<usize> {
    let (typed, known) = (typed.split('.'), known.split('.'));
    if typed.clone().count() != known.clone().count() {
        return None;
    }
    typed.zip(known).map(|(typed, known)| if typed == known { Some(0) } else { similar::distance(typed, known) }).sum()
}

/// Whether only the section is wrong. A single word such as `filter` means different things in different sections.
fn is_in_wrong_section(typed: &str, known: &str) -> bool {
    let is_within = |short: &str, long: &str| {
        let mut levels = long.split('.');
        short.split('.').all(|level| levels.any(|other| other == level))
    };
    let (Some(name), Some(known_name)) = (typed.rsplit('.').next(), known.rsplit('.').next()) else { return false };
    let is_distinctive = name.contains('_') && typed.split('.').count() == 2;
    name == known_name && (is_distinctive || is_within(typed, known) || (known != name && is_within(known, typed)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: [&str; 7] = [
        "bridges.out.address",
        "bridges.out.topic",
        "cluster.seeds",
        "listeners.tcp.default.bind",
        "log.filter",
        "mqtt.max_qos",
        "persistence.queue_depth",
    ];

    #[test]
    fn only_similar_keys_are_suggested() {
        for (typed, expected) in [
            ("bridges.out.adress", Some("bridges.out.address")),
            ("bridge.out.topics", Some("bridges.out.topic")),
            ("seeds", Some("cluster.seeds")),
            ("listeners.tcp.bind", Some("listeners.tcp.default.bind")),
            ("log.cluster.seeds", Some("cluster.seeds")),
            ("mqtt.queue_depth", Some("persistence.queue_depth")),
            ("bridges.out.headers", None),
            ("bridges.out.filter", None),
            ("listeners.tcp.default.port", None),
            ("mqtt.max_foo", None),
        ] {
            assert_eq!(closest_key(typed, KNOWN.into_iter()), expected, "{typed}");
        }
    }

    #[test]
    fn sibling_keys_are_listed() {
        let listed = siblings("bridges.out.headers", KNOWN.into_iter());
        assert_eq!(listed.as_deref(), Some(": its section has address, topic"));
        assert_eq!(siblings("other.headers", KNOWN.into_iter()), None);
    }
}
