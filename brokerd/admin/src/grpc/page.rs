//! Limits and positions of pages.

use prost::Message;
use proto::admin::{ListQuestion, PageCursor};

/// Limit for the rows of a page, whatever was requested.
pub(super) const MAX_PAGE_ROWS: usize = 2000;
/// Limit for the encoded bytes of a page. A single longer row is allowed.
pub(super) const MAX_PAGE_BYTES: usize = 256 * 1024;
/// Encoded size of a topic or filter, without its text.
const TOPIC_OVERHEAD: usize = 6;
pub(super) const INVALID_CURSOR: &str = "invalid cursor for this node";

#[derive(Debug)]
pub(super) struct PageRequest {
    pub(super) cursor: PageCursor,
    pub(super) rows: usize,
}

impl PageRequest {
    /// Reads a request. `None` if its cursor is invalid.
    pub(super) fn parse(question: &ListQuestion) -> Option<Self> {
        let cursor = PageCursor::decode(question.cursor.as_slice()).ok()?;
        let rows = usize::try_from(question.limit).unwrap_or(MAX_PAGE_ROWS).clamp(1, MAX_PAGE_ROWS);
        Some(Self { cursor, rows })
    }
}

/// The cursor of the page that follows a name. Empty if there is no such page.
pub(super) fn cursor_after(name: Option<String>) -> Vec<u8> {
    PageCursor { after: name, within: None }.encode_to_vec()
}

/// The first topics or filters, as many as fit into a page.
pub(super) fn fitting_topics<'a>(topics: impl Iterator<Item = &'a str>) -> Vec<String> {
    let (mut bytes, mut rows) = (0, Vec::new());
    for topic in topics {
        bytes += topic.len() + TOPIC_OVERHEAD;
        if bytes > MAX_PAGE_BYTES && !rows.is_empty() {
            break;
        }
        rows.push(topic.to_owned());
    }
    rows
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    #[test]
    fn invalid_cursor_is_refused() {
        let question = |cursor: &[u8]| ListQuestion { cursor: cursor.to_vec(), ..ListQuestion::default() };
        assert!(PageRequest::parse(&question(b"\xff\xff\xff")).is_none());
        assert!(PageRequest::parse(&question(b"\x0a\x02\xff\xff")).is_none(), "a name is text");
    }
}
