use std::collections::BTreeMap;
use std::io::Write;

use clap::Subcommand;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{Cleaned, ListQuestion, Nothing};
use proto::lists::RETAINED;
use serde::Serialize;
use sparkplug::Decoded;

use crate::api::{Api, QueryScope};
use crate::args::Format;
use crate::failure::Failure;
use crate::lists::{self, ListOptions, ListQuery};
use crate::output::{json, print_key_values};
use crate::session::CommandContext;
use crate::table::{self, Layout};
use crate::{payload, sparkplug_views};
use files::words::{pluralize, printable};

/// List, show and remove retained messages
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl retainer info
  brokerctl retainer topics 'plant/+/temp'
  brokerctl retainer show plant/7/temp
  brokerctl retainer clean 'plant/#'")]
pub(crate) enum Retainer {
    /// Show the count, size and limits of retained messages per node
    #[command(after_help = "Example:
  brokerctl -o json retainer info")]
    Info,
    /// List the topics of retained messages
    ///
    /// Two numbers select a page, as in `emqx_ctl`: the first row (starting at 1) and the number of
    /// rows. All nodes hold the same retained messages, so only the node selected by --endpoint or
    /// --node is queried.
    #[command(after_help = lists::help(&RETAINED, "Examples:
  brokerctl retainer topics --limit 0
  brokerctl retainer topics 1 10
  brokerctl -o json retainer topics 'plant/+/temp'"), alias = "list")]
    Topics {
        /// List only topics that match this filter [default: all], or start a page at this row
        #[arg(value_name = "FILTER|START")]
        topic_filter: Option<String>,
        /// Rows per page; given after START
        #[arg(value_name = "SIZE", value_parser = clap::value_parser!(u64).range(1..))]
        size: Option<u64>,
        #[command(flatten)]
        selection: ListOptions,
    },
    /// Show the retained message of a topic
    ///
    /// JSON is formatted, Sparkplug B is decoded, and other binary data is shown in hexadecimal. The
    /// exit code is 4 if the topic has no retained message. This needs the role operator.
    #[command(after_help = "Examples:
  brokerctl retainer show plant/7/temp
  brokerctl retainer show firmware/latest --raw >firmware.bin")]
    Show {
        /// Topic, without wildcards
        topic: String,
        /// Print only the payload, unchanged
        #[arg(long)]
        raw: bool,
    },
    /// Remove retained messages from every node and its store
    ///
    /// The exit code is 4 if a topic without wildcards has no retained message.
    #[command(after_help = "Examples:
  brokerctl retainer clean 'plant/#'
  brokerctl retainer clean")]
    Clean {
        /// Remove only messages whose topic matches this filter [default: all]
        filter: Option<String>,
    },
}

impl Retainer {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        match self {
            Self::Info => info(session).await,
            Self::Topics { topic_filter, size, selection } => {
                let mut wanted = ListQuery { is_replicated: true, ..ListQuery::all(&RETAINED, Question::Retained) };
                match (topic_filter, size) {
                    (Some(start), Some(size)) => {
                        let start = start.parse().ok().filter(|start: &u64| *start > 0);
                        let why = "a page has two numbers, the first at least 1, as in `retainer topics 1 10`";
                        wanted.page = Some(start.ok_or_else(|| Failure::Usage(why.into()))? - 1);
                        session.global.limit = Some(size);
                    }
                    (only, _) => wanted.only = only,
                }
                lists::list(session, wanted, &selection).await
            }
            Self::Show { topic, raw } => show(session, topic, raw).await,
            Self::Clean { filter } => clean(session, filter).await,
        }
    }
}

#[derive(Debug, Serialize)]
struct InfoRow {
    node: String,
    messages: u64,
    bytes: u64,
    max_messages: u64,
    max_bytes: u64,
    refused: u64,
}

async fn info(session: &mut CommandContext<'_>) -> Result<(), Failure> {
    let gathered = session.ask_cluster(Question::Retainer(Nothing {})).await?;
    let mut rows = Vec::new();
    for (node, answer) in &gathered.answers {
        let Answer::Retainer(of) = answer else { return Err(Failure::unexpected()) };
        rows.push(InfoRow {
            node: node.clone(),
            messages: of.messages,
            bytes: of.bytes,
            max_messages: of.max_messages,
            max_bytes: of.max_bytes,
            refused: of.refused,
        });
    }
    render_info(&rows, session.global.output, session.layout(), session.out)?;
    gathered.ensure_complete()
}

fn render_info(rows: &[InfoRow], format: Format, layout: Layout, out: &mut dyn Write) -> Result<(), Failure> {
    if format == Format::Json {
        return json(out, &rows);
    }
    let columns = &["NODE", "MESSAGES", "BYTES", "MAX_MESSAGES", "MAX_BYTES", "REFUSED"];
    let mut table = table::Writer::new(out, columns, layout);
    for row in rows {
        let numbers = [row.messages, row.bytes, row.max_messages, row.max_bytes, row.refused];
        table.push(std::iter::once(row.node.clone()).chain(numbers.map(|number| number.to_string())).collect())?;
    }
    table.flush()
}

async fn show(session: &mut CommandContext<'_>, topic: String, is_raw: bool) -> Result<(), Failure> {
    if !mqtt::topic::valid_name(&topic) {
        return Err(Failure::Usage(format!("`{topic}` is not a topic: list filters with `brokerctl retainer topics`")));
    }
    let mut api = Api::connect(&session.global).await?;
    let mut gathered = api.ask_all(QueryScope::Local, Question::RetainedMessage(topic.clone())).await?;
    let message = match gathered.answers.pop() {
        Some((_, Answer::RetainedMessage(message))) if !message.is_missing => message,
        _ => return Err(gathered.not_found(not_retained(&topic))),
    };
    let size = message.payload.len();
    if is_raw && session.is_terminal {
        return Err(Failure::Usage("a payload can control a terminal: redirect the output, or leave out --raw".into()));
    } else if is_raw {
        return Ok(session.out.write_all(&message.payload)?);
    }
    let decoded = sparkplug_views::of_retained(api, &topic, &message.payload).await;
    if session.global.output == Format::Json {
        let (name, payload) = payload::json_field(&message.payload, false);
        let (qos, at) = (message.qos, message.at);
        let mut document = serde_json::json!({ "topic": topic, "qos": qos, "at": at, "size": size, name: payload });
        decoded.iter().for_each(|decoded| decoded.add_to(&mut document));
        return json(session.out, &document);
    }
    let at = crate::time::rfc3339(message.at);
    print_key_values(
        session.out,
        [("topic", topic), ("qos", message.qos.to_string()), ("at", at), ("size", size.to_string())],
    )?;
    match decoded {
        Some(Decoded::View(view)) if !view.metrics.is_empty() => {
            writeln!(session.out)?;
            return sparkplug_views::print_metrics(&view, session.layout(), session.out);
        }
        Some(other) => writeln!(session.out, "\n{}", printable(&other.line()))?,
        None => {}
    }
    Ok(writeln!(session.out, "\n{}", payload::lines(&message.payload).join("\n"))?)
}

fn not_retained(topic: &str) -> String {
    format!("no message is retained for `{topic}`: see `brokerctl retainer topics`")
}

#[derive(Debug, Default, Serialize)]
struct CleanedDocument {
    removed: u64,
    nodes: BTreeMap<String, u64>,
}

async fn clean(session: &mut CommandContext<'_>, filter: Option<String>) -> Result<(), Failure> {
    // The other nodes would copy the deletions within moments.
    session.refuse_node_flag("`retainer clean` always applies to all nodes: leave out --node")?;
    let topic = filter.clone().filter(|filter| mqtt::topic::valid_name(filter));
    let list = ListQuestion { only: filter, ..ListQuestion::default() };
    let gathered = session.ask_cluster(Question::RetainerClean(list)).await?;
    let mut document = CleanedDocument::default();
    let mut trouble = Vec::new();
    for (node, answer) in &gathered.answers {
        let Answer::Cleaned(Cleaned { messages, error }) = answer else { return Err(Failure::unexpected()) };
        *document.nodes.entry(node.clone()).or_default() += messages;
        if !error.is_empty() {
            trouble.push(format!("`{node}`: {error}"));
        }
    }
    // Each node deletes its own copy of the same messages.
    document.removed = document.nodes.values().copied().max().unwrap_or_default();
    if let Some(topic) = topic.filter(|_| document.removed == 0 && trouble.is_empty()) {
        return Err(gathered.not_found(not_retained(&topic)));
    }
    session.print(&document, &format!("removed {}", pluralize(document.removed, "retained message")))?;
    gathered.print_down_nodes(session.err)?;
    if !trouble.is_empty() {
        return Err(Failure::Failed(trouble.join("; ")));
    }
    gathered.ensure_complete()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    #[test]
    fn info_is_a_line_for_each_node() {
        let of = |node: &str| InfoRow {
            node: node.into(),
            messages: 3,
            bytes: 700,
            max_messages: 1_000_000,
            max_bytes: 1_073_741_824,
            refused: 0,
        };
        let mut out = Vec::new();
        render_info(&[of("n1"), of("n2")], Format::Table, Layout::FULL, &mut out).unwrap();
        let expected = "\
NODE  MESSAGES  BYTES  MAX_MESSAGES  MAX_BYTES   REFUSED
n1    3         700    1000000       1073741824  0
n2    3         700    1000000       1073741824  0
";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }
}
