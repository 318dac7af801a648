//! The position of a search. Its caller keeps it, so a search needs no state on a node and survives a failover.

use std::fmt;
use std::ops::Range;

/// Stopped histories are searched alone, and a node has at most 16 sections. Nodes may differ in their sections.
pub(super) const MAX_PARTS: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cursor {
    /// Fixed by the first page, because `1h` would move.
    pub(super) since: u64,
    pub(super) until: u64,
    /// The positions that are left in each history. A topic comes from the first history that records it.
    pub(super) parts: Vec<(String, Range<u64>)>,
}

impl Cursor {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let fields: Vec<&str> = text.splitn(3 + 3 * MAX_PARTS, '~').collect();
        let [since, until, parts @ ..] = &fields[..] else { return None };
        let (parts @ [_, ..], []) = parts.as_chunks() else { return None };
        let part = |[name, from, to]: &[&str; 3]| Some(((*name).to_owned(), from.parse().ok()?..to.parse().ok()?));
        let parts = parts.iter().map(part).collect::<Option<_>>()?;
        Some(Self { since: since.parse().ok()?, until: until.parse().ok()?, parts })
    }

    pub(super) fn remaining(&self) -> u64 {
        self.parts.iter().map(|(_, left)| left.end.saturating_sub(left.start)).fold(0, u64::saturating_add)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}~{}", self.since, self.until)?;
        self.parts.iter().try_for_each(|(name, left)| write!(f, "~{name}~{}~{}", left.start, left.end))
    }
}

#[test]
fn only_whole_cursors_are_read() {
    let cursor = Cursor { since: 1, until: u64::MAX, parts: vec![("a.b".into(), 3..9), ("c".into(), 5..5)] };
    assert_eq!(cursor.remaining(), 6);
    assert_eq!(Cursor::parse(&cursor.to_string()), Some(cursor));
    for wrong in ["", "1~2", "1~2~a~3", "1~2~a~3~x", "1~2~a~3~4~", &format!("1~2{}", "~a~3~4".repeat(MAX_PARTS + 1))] {
        assert_eq!(Cursor::parse(wrong), None, "{wrong}");
    }
}
