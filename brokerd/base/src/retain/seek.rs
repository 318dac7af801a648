//! Finds the topics of a filter in an ordered set, by jumping to the next topic that can match.

pub(super) struct FilterSeeker<'a> {
    filter: Vec<&'a [u8]>,
    target: Vec<u8>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict<'a> {
    Matches,
    /// Neither this topic nor any before the given one matches.
    Seek(&'a [u8]),
    /// Neither this topic nor any after it matches.
    NoMore,
}

impl<'a> FilterSeeker<'a> {
    pub(super) fn new(filter: &'a str) -> Self {
        Self { filter: filter.as_bytes().split(|byte| *byte == b'/').collect(), target: Vec::new() }
    }

    /// Checks the next topic. Topics must come in the order of `order::cmp_by_level`.
    pub(super) fn check(&mut self, topic: &[u8]) -> Verdict<'_> {
        if topic.starts_with(b"$") && matches!(self.filter.first(), Some(&(b"+" | b"#"))) {
            // [MQTT-4.7.2-1]; `%` is the byte after `$`.
            return self.seek_to(b"", b"%");
        }
        // `at` is where the next level begins. `sibling` is the end of the last level that a `+` stands for. If nothing
        // more can match below that level, its next sibling can.
        let (mut at, mut sibling) = (0, None);
        for i in 0..self.filter.len() {
            let wanted = self.filter[i];
            if wanted == b"#" {
                return Verdict::Matches;
            }
            let Some(rest) = topic.get(at..) else {
                return self.seek_below(topic, wanted);
            };
            let end = at + rest.iter().position(|byte| *byte == b'/').unwrap_or(rest.len());
            let level = &topic[at..end];
            if wanted == b"+" {
                sibling = Some(end);
            } else if level < wanted {
                return self.seek_to(&topic[..at], wanted);
            } else if level > wanted {
                return self.seek_past(topic, sibling);
            }
            at = end + 1;
        }
        if at > topic.len() { Verdict::Matches } else { self.seek_past(topic, sibling) }
    }

    /// The topic is too short, but topics below it may match.
    fn seek_below(&mut self, topic: &[u8], wanted: &[u8]) -> Verdict<'_> {
        self.seek_to(topic, b"/");
        if wanted != b"+" {
            self.target.extend_from_slice(wanted);
        }
        Verdict::Seek(&self.target)
    }

    /// Jumps past everything below a level: NUL is the first byte after `/`.
    fn seek_past(&mut self, topic: &[u8], end: Option<usize>) -> Verdict<'_> {
        match end {
            Some(end) => self.seek_to(&topic[..end], b"\0"),
            None => Verdict::NoMore,
        }
    }

    fn seek_to(&mut self, prefix: &[u8], rest: &[u8]) -> Verdict<'_> {
        self.target.clear();
        self.target.extend_from_slice(prefix);
        self.target.extend_from_slice(rest);
        Verdict::Seek(&self.target)
    }
}
