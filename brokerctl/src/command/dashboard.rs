//! `brokerctl dashboard`: a login link for users who may administer the node anyway.

use clap::Args;
use proto::admin::Nothing;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;

use crate::api::{Api, QueryScope};
use crate::failure::Failure;
use crate::session::CommandContext;

/// Print a link that opens the dashboard without a password
///
/// The link is single-use and expires after a minute. It logs in the first person who opens it, as
/// an administrator. The node serves the dashboard only if `http.listen` is set. After you set
/// that key, run `conf reload`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  brokerctl dashboard
  xdg-open \"$(brokerctl dashboard)\"")]
pub(crate) struct Dashboard {}

impl Dashboard {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let mut api = Api::connect(&session.global).await?;
        let mut gathered = api.ask_all(QueryScope::Local, Question::Dashboard(Nothing {})).await?;
        let Some((_, answer)) = gathered.answers.pop() else { return gathered.ensure_complete() };
        let Answer::Dashboard(url) = answer else { return Err(Failure::unexpected()) };
        session.print(&serde_json::json!({ "url": url }), &url)
    }
}
