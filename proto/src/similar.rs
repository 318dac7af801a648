//! Decides whether a word may be a typo of another one. Every "did you mean" of brokerd and brokerctl uses it.

/// Longer text is no typo, and the time of the comparison grows with its length.
const MAX_LENGTH: usize = 100;

/// The known word that is most similar to `typed`, if any is similar.
pub fn nearest<'k>(typed: &str, known: impl IntoIterator<Item = &'k str>) -> Option<&'k str> {
    known.into_iter().filter_map(|known| Some((distance(typed, known)?, known))).min().map(|(_, known)| known)
}

/// The number of edits between similar words. `None` if the words are not similar.
#[must_use]
pub fn distance(typed: &str, known: &str) -> Option<usize> {
    if typed.len() > MAX_LENGTH {
        return None;
    }
    let (typed, known) = (typed.to_lowercase(), known.to_lowercase());
    let (of_typed, of_known) = (parts(&typed), parts(&known));
    // Common parts do not make words similar: `max_foo` is no typo of `max_qos`.
    let own = |of: &[&str], other: &[&str]| of.iter().copied().filter(|part| !other.contains(part)).collect::<String>();
    let (own_typed, own_known) = (own(&of_typed, &of_known), own(&of_known, &of_typed));
    let has_same_parts = match (own_typed.is_empty(), own_known.is_empty()) {
        (true, true) => true,
        // Most of the longer word must be there: `size` alone does not mean `max_packet_size`.
        (true, false) => of_typed.len() * 2 >= of_known.len(),
        (false, true) => of_known.len() * 2 > of_typed.len(),
        (false, false) => false,
    };
    let is_similar = has_same_parts || is_typo(&own_typed, &own_known);
    (is_similar && !typed.is_empty()).then(|| strsim::osa_distance(&typed, &known))
}

fn parts(word: &str) -> Vec<&str> {
    word.split(['_', '-']).filter(|part| !part.is_empty()).collect()
}

/// Whether few letters are wrong, or `typed` is an abbreviation.
fn is_typo(typed: &str, known: &str) -> bool {
    let allowed = match typed.len().max(known.len()) {
        0..3 => 0,
        3..8 => 1,
        _ => 2,
    };
    strsim::osa_distance(typed, known) <= allowed || (typed.len() >= 3 && known.starts_with(typed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typos_and_abbreviations_are_similar() {
        for (typed, known) in [
            ("sensros", "sensors"),
            ("bnd", "bind"),
            ("Status", "status"),
            ("cert", "certificate"),
            ("maxinflight", "max_inflight"),
            ("max-inflight", "max_inflight"),
            ("max_size", "max_packet_size"),
            ("password", "password_file"),
            ("subscripton", "subscriptions"),
        ] {
            assert!(distance(typed, known).is_some(), "{typed} and {known}");
        }
        assert_eq!(nearest("list", ["listeners", "lists", "last_will"]), Some("lists"));
    }

    #[test]
    fn unrelated_words_are_not_similar() {
        for (typed, known) in [
            ("headers", "address"),
            ("body", "topic"),
            ("max_foo", "max_qos"),
            ("size", "max_packet_size"),
            ("retry_interval", "gossip_interval"),
            ("restart", "retainer"),
            ("", "a"),
        ] {
            assert_eq!(distance(typed, known), None, "{typed} and {known}");
        }
    }
}
