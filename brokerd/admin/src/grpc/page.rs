//! Limits and positions of pages.

use prost::Message;
use proto::admin::{ListQuestion, PageCursor};

/// Limit for the rows of a page, whatever was requested.
pub(super) const MAX_PAGE_ROWS: usize = 2000;
/// Limit for the encoded bytes of a page. A single longer row is allowed.
pub(super) const MAX_PAGE_BYTES: usize = 256 * 1024;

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
