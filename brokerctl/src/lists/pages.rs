//! The rows of a list, page by page as the nodes send them.

use proto::admin::node_answer::Answer;
use proto::lists::Rows;

use crate::api::AnswerStream;
use crate::failure::Failure;

pub(super) struct Pages {
    pub(super) answers: AnswerStream,
}

pub(super) struct Page<R> {
    pub(super) node: String,
    pub(super) rows: Vec<R>,
    pub(super) total: u64,
    /// Whether the node says that the requested item exists, even without rows.
    pub(super) is_found: bool,
}

impl Pages {
    pub(super) async fn next<R: Rows>(&mut self) -> Result<Option<Page<R>>, Failure> {
        let Some((node, answer)) = self.answers.next().await? else { return Ok(None) };
        let is_found = matches!(&answer.answer, Some(Answer::Subscriptions(subscriptions)) if subscriptions.found);
        let rows = answer.answer.map(R::of).unwrap_or_default();
        Ok(Some(Page { node, rows, total: answer.total, is_found }))
    }
}
