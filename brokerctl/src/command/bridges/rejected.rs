//! `brokerctl bridges rejected`: the dead-letter queue of a bridge.

use clap::Subcommand;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::rejected_order::What;
use proto::admin::{RejectedMessages, RejectedOrder};

use super::message::{self, Printer};
use crate::api::{Api, QueryScope};
use crate::args::topic_filter;
use crate::failure::Failure;
use crate::lists;
use crate::session::CommandContext;
use files::words::printable;

/// List, show, retry or drop the messages in a bridge's dead-letter queue
///
/// A message that the other side rejects moves to the dead-letter queue, so that later messages
/// can pass. Without a command, the messages are listed.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  brokerctl bridges rejected cloud
  brokerctl bridges rejected cloud retry --all
  brokerctl bridges rejected cloud drop --topic 'test/#' --yes")]
pub(crate) struct Rejected {
    /// Name of the bridge
    name: String,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// List the rejected messages, oldest first
    ///
    /// A narrow terminal shows only id, topic and reason. `show` prints the rest.
    #[command(after_help = "Examples:
  brokerctl bridges rejected cloud list --topic 'sensors/#'
  brokerctl -o json bridges rejected cloud list")]
    List {
        /// List only messages whose topic matches this filter
        #[arg(long, value_name = "FILTER", value_parser = topic_filter)]
        topic: Option<String>,
    },
    /// Show a rejected message with its reason and payload
    ///
    /// A payload that is not UTF-8 is printed as `payload_base64`. Only the first MiB is shown.
    #[command(after_help = "Example:
  brokerctl bridges rejected cloud show 0198c5f2-7b1e-8c40-9d2a-5e6f70819a2b")]
    Show {
        /// Id of the message, from `list`
        #[arg(value_parser = parse_uuid)]
        id: String,
    },
    /// Send rejected messages again
    ///
    /// The command does not wait for the result. A message leaves the dead-letter queue when the
    /// other side accepts it, and stays if it is rejected again.
    #[command(after_help = "Examples:
  brokerctl bridges rejected cloud retry 0198c5f2-7b1e-8c40-9d2a-5e6f70819a2b
  brokerctl bridges rejected cloud retry --topic 'sensors/#'
  brokerctl bridges rejected cloud retry --all")]
    #[command(override_usage = "brokerctl bridges rejected <NAME> retry <ID...|--all|--topic <FILTER>>")]
    Retry(MessageSelection),
    /// Delete rejected messages permanently
    #[command(after_help = "Examples:
  brokerctl bridges rejected cloud drop 0198c5f2-7b1e-8c40-9d2a-5e6f70819a2b
  brokerctl bridges rejected cloud drop --all --yes")]
    #[command(override_usage = "brokerctl bridges rejected <NAME> drop <ID...|--all|--topic <FILTER>>")]
    Drop {
        #[command(flatten)]
        messages: MessageSelection,
        /// Confirm --all or --topic
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
struct MessageSelection {
    /// Ids of the messages, from `list`
    #[arg(value_name = "ID", value_parser = parse_uuid)]
    ids: Vec<String>,
    /// Select all messages
    #[arg(long)]
    all: bool,
    /// Select the messages whose topic matches this filter
    #[arg(long, value_name = "FILTER", value_parser = topic_filter)]
    topic: Option<String>,
}

impl MessageSelection {
    fn into_order(self, name: String, what: What) -> RejectedOrder {
        let Self { mut ids, all, topic } = self;
        // The node counts a message once, so a repeated id would look like a missing one.
        ids.sort_unstable();
        ids.dedup();
        let is_all = all || topic.is_some();
        RejectedOrder { name, what: what.into(), ids, is_all, topic: topic.unwrap_or_default(), after: 0 }
    }
}

fn parse_uuid(text: &str) -> Result<String, &'static str> {
    let is_hex = text.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit());
    let is_uuid = is_hex && text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    is_uuid.then(|| text.to_ascii_lowercase()).ok_or("not a UUID: copy the whole id from the list")
}

impl Rejected {
    pub(super) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let name = self.name;
        match self.action.unwrap_or(Action::List { topic: None }) {
            Action::List { topic } => {
                let topic = topic.unwrap_or_default();
                list(session, RejectedOrder { name, what: What::List.into(), topic, ..RejectedOrder::default() }).await
            }
            Action::Show { id } => {
                let ids = vec![id];
                show(session, RejectedOrder { name, what: What::Show.into(), ids, ..RejectedOrder::default() }).await
            }
            Action::Retry(messages) => retry_or_drop(session, messages.into_order(name, What::Retry)).await,
            Action::Drop { messages, yes: false } if messages.ids.is_empty() => {
                let which = if messages.all { "all" } else { "all matching" };
                Err(Failure::Usage(format!(
                    "this deletes {which} rejected messages of the bridge `{name}` permanently: add --yes"
                )))
            }
            Action::Drop { messages, .. } => retry_or_drop(session, messages.into_order(name, What::Drop)).await,
        }
    }

    pub(super) const fn has_rows(&self) -> bool {
        matches!(self.action, None | Some(Action::List { .. }))
    }
}

/// Returns the answer of each node that runs the bridge. During a failover, there may be two.
async fn fetch_pages(api: &mut Api, order: &RejectedOrder) -> Result<Vec<(String, RejectedMessages)>, Failure> {
    let mut gathered =
        api.ask_all_with_new_timeout(QueryScope::Cluster, Question::BridgeRejected(order.clone())).await?;
    let mut found = Vec::new();
    for (node, answer) in std::mem::take(&mut gathered.answers) {
        found.extend(page_from_answer(answer, &order.name)?.map(|page| (node, page)));
    }
    if found.is_empty() { Err(gathered.not_found(not_running(&order.name))) } else { Ok(found) }
}

/// `None` if the node does not run the bridge.
fn page_from_answer(answer: Answer, name: &str) -> Result<Option<RejectedMessages>, Failure> {
    match answer {
        Answer::BridgeRejected(page) if !page.is_found => Ok(None),
        Answer::BridgeRejected(page) if page.why.is_empty() => Ok(Some(page)),
        Answer::BridgeRejected(page) => Err(Failure::Failed(format!("the bridge `{name}`: {}", page.why))),
        _ => Err(Failure::unexpected()),
    }
}

async fn list(session: &mut CommandContext<'_>, order: RejectedOrder) -> Result<(), Failure> {
    let mut api = Api::connect(&session.global).await?;
    let first_pages = fetch_pages(&mut api, &order).await?;
    let limit = lists::limit(session);
    let mut printer = Printer::new(session)?;
    let listed = print_pages(&mut api, &order, first_pages, limit, &mut printer).await;
    // After a failure too, so that the output remains one document.
    let printed = printer.finish()?;
    session.out.flush()?;
    match listed? {
        StopReason::Limit => writeln!(session.err, "There are more: --limit 0 lists all")?,
        StopReason::EndOfQueue if printed > 0 => {}
        StopReason::EndOfQueue if order.topic.is_empty() => writeln!(session.err, "No rejected messages.")?,
        StopReason::EndOfQueue => writeln!(session.err, "Nothing matches.")?,
    }
    Ok(())
}

enum StopReason {
    EndOfQueue,
    Limit,
}

/// A `limit` of 0 prints all messages.
async fn print_pages(
    api: &mut Api,
    order: &RejectedOrder,
    first_pages: Vec<(String, RejectedMessages)>,
    limit: u64,
    printer: &mut Printer<'_>,
) -> Result<StopReason, Failure> {
    for (node, mut page) in first_pages {
        loop {
            for row in &page.rows {
                if limit > 0 && printer.count() == limit {
                    return Ok(StopReason::Limit);
                }
                printer.push(&node, row)?;
            }
            if page.next == 0 {
                break;
            }
            let question = Question::BridgeRejected(RejectedOrder { after: page.next, ..order.clone() });
            let moved = || Failure::Failed(format!("the bridge `{}` has left node `{node}`: list again", order.name));
            page = page_from_answer(api.ask_one(&node, question).await?, &order.name)?.ok_or_else(moved)?;
        }
    }
    Ok(StopReason::EndOfQueue)
}

async fn show(session: &mut CommandContext<'_>, order: RejectedOrder) -> Result<(), Failure> {
    let pages = fetch_pages(&mut Api::connect(&session.global).await?, &order).await?;
    let found = pages.iter().find_map(|(node, page)| Some((node, page.rows.first()?)));
    let (node, row) = found.ok_or_else(|| not_in_queue(&order, 1))?;
    message::show(session, node, row)
}

async fn retry_or_drop(session: &mut CommandContext<'_>, order: RejectedOrder) -> Result<(), Failure> {
    let pages = fetch_pages(&mut Api::connect(&session.global).await?, &order).await?;
    let count: u64 = pages.iter().map(|(_, page)| page.count).sum();
    let unknown = (order.ids.len() as u64).saturating_sub(count);
    if count > 0 || unknown == 0 {
        let verb = if order.what() == What::Drop { "dropped" } else { "retrying" };
        let (name, noun) = (&order.name, if count == 1 { "message" } else { "messages" });
        let line = format!("{verb} {count} rejected {noun} of the bridge {}", printable(name));
        session.print(&serde_json::json!({ "name": name, verb: count }), &line)?;
    }
    if unknown > 0 { Err(not_in_queue(&order, unknown)) } else { Ok(()) }
}

fn not_in_queue(order: &RejectedOrder, count: u64) -> Failure {
    let what = match &order.ids[..] {
        [id] => format!("the message `{id}` is"),
        ids => format!("{count} of the {} messages {}", ids.len(), if count == 1 { "is" } else { "are" }),
    };
    Failure::NotFound(format!("{what} not in the dead-letter queue: see `brokerctl bridges rejected {}`", order.name))
}

pub(super) fn not_running(name: &str) -> String {
    format!("no node runs the bridge `{name}`: see `brokerctl bridges list`")
}
