//! The rows of a list, page by page as the nodes send them.

use std::pin::Pin;

use proto::admin::Select;
use proto::admin::node_answer::Answer;
use proto::lists::Rows;

use crate::api::{AnswerStream, Api};
use crate::failure::Failure;

pub(crate) type Completion<'a> = Pin<Box<dyn Future<Output = Result<(), Failure>> + 'a>>;
/// Asks a node for the fields that the released rows of a list lack.
pub(crate) type CompleteRowsFn<R> = for<'a> fn(&'a mut Api, &'a str, &'a mut [R], Option<&'a Select>) -> Completion<'a>;

pub(super) struct Pages<R> {
    pub(super) answers: AnswerStream,
    pub(super) api: Api,
    pub(super) select: Option<Select>,
    pub(super) complete: Option<CompleteRowsFn<R>>,
}

pub(super) struct Page<R> {
    pub(super) node: String,
    pub(super) rows: Vec<R>,
    pub(super) total: u64,
    /// Whether the node says that the requested item exists, even without rows.
    pub(super) is_found: bool,
}

impl<R: Rows> Pages<R> {
    pub(super) async fn next(&mut self) -> Result<Option<Page<R>>, Failure> {
        let Some((node, answer)) = self.answers.next().await? else { return Ok(None) };
        let is_found = matches!(&answer.answer, Some(Answer::Subscriptions(subscriptions)) if subscriptions.found);
        let mut rows = answer.answer.map(R::of).unwrap_or_default();
        if let Some(complete) = self.complete {
            complete(&mut self.api, &node, &mut rows, self.select.as_ref()).await?;
        }
        Ok(Some(Page { node, rows, total: answer.total, is_found }))
    }
}
