mod list;
mod replay;
mod rows;

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{Nothing, QueryHistory, QueryHistoryPage, QueryHistorySearch};
use proto::time::{parse_moment, parse_period_end};

use self::rows::Rows;
use super::tenants::hints::print_id_hint;
use crate::api::Api;
use crate::args::{moment, topic_filter};
use crate::failure::Failure;
use crate::output::paragraph;
use crate::session::CommandContext;
use crate::time::{millis, rfc3339, since_epoch};
use files::words::pluralize;

const TERMINAL_ROWS: u64 = 100;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Show the messages that devices have sent
///
/// `brokerctl histories add` begins to record messages. With FILTER, this command prints
/// them, newest first, and says since when the history is complete. That needs the operator role.
/// Ctrl-C cancels a search. Without FILTER, the command lists the histories. To search the
/// topic `replay`, put it last, after `--`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("selection").multiple(true), args_conflicts_with_subcommands = true, after_help = "Examples:
  brokerctl history
  brokerctl history 'sensors/7/#' --since 1h
  brokerctl history --client pump-7 --since 70m --until 50m
  brokerctl -o csv history 'sensors/#' --since 2030-01-31T18:00Z --oldest-first")]
pub(crate) struct History {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// The topics to show, such as 'sensors/7/#'
    #[arg(value_parser = topic_filter, group = "selection")]
    filter: Option<String>,
    /// Show no earlier messages: a duration before now, such as 1h, or a time, such as 2030-01-31T18:00Z
    #[arg(long, value_name = "TIME", value_parser = moment, requires = "selection")]
    since: Option<String>,
    /// Show no later messages; written like --since. A day includes all its hours
    #[arg(long, value_name = "TIME", value_parser = moment, requires = "selection")]
    until: Option<String>,
    /// Show only the messages of this publisher, on all topics unless FILTER is given
    #[arg(long, alias = "clientid", value_name = "CLIENTID", group = "selection")]
    client: Option<String>,
    /// Begin with the oldest message
    #[arg(long, requires = "selection")]
    oldest_first: bool,
    /// Search only this history, even if it has stopped recording these topics
    #[arg(long, value_name = "NAME", requires = "selection")]
    history: Option<String>,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    Replay(replay::Replay),
}

pub(super) async fn list_histories(session: &mut CommandContext<'_>) -> Result<(), Failure> {
    let mut api = Api::connect(&session.global).await?;
    let Answer::Histories(all) = api.query(None, Question::Histories(Nothing {})).await? else {
        return Err(Failure::unexpected());
    };
    list::print(session, &all.rows)
}

impl History {
    pub(crate) const fn has_rows(&self) -> bool {
        self.verb.is_none()
    }

    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        session.refuse_node_flag("a history has the messages of all nodes: leave out --node")?;
        if let Some(Verb::Replay(replay)) = self.verb {
            return replay.run(session).await;
        }
        // Other nouns have this verb. With any option, `list` is a topic.
        let has_options = [&self.since, &self.until, &self.client, &self.history].iter().any(|it| it.is_some());
        let filter = self.filter.or_else(|| self.client.is_some().then(|| "#".to_owned()));
        let Some(filter) = filter.filter(|it| it != "list" || has_options || self.oldest_first) else {
            return list_histories(session).await;
        };
        let mut search = QueryHistorySearch {
            filter,
            client_id: self.client,
            newest_first: !self.oldest_first,
            ..QueryHistorySearch::default()
        };
        [search.since, search.until, search.history] =
            [self.since, self.until, self.history].map(Option::unwrap_or_default);
        let now = millis(since_epoch());
        let since = parse_moment(&search.since, now).unwrap_or(0);
        if parse_period_end(&search.until, now).is_ok_and(|until| until < since) {
            return Err(Failure::Usage("--until is earlier than --since: exchange them".into()));
        }
        let histories = print_messages(session, search).await?;
        histories.iter().try_for_each(|history| paragraph(session.err, &completeness(history, since)))
    }
}

/// Returns the histories as they were at the last page, because they may have dropped messages during the search.
async fn print_messages(
    session: &mut CommandContext<'_>,
    mut search: QueryHistorySearch,
) -> Result<Vec<QueryHistory>, Failure> {
    let limit = session.global.limit.or(session.is_terminal.then_some(TERMINAL_ROWS));
    let limit = limit.filter(|rows| *rows > 0).unwrap_or(u64::MAX);
    let (mut api, layout) = (Api::connect(&session.global).await?, session.layout());
    let mut rows = Rows::new(session.out, session.global.output, layout);
    let (mut printed, mut unreadable, mut cut, mut reported_at) = (0, 0, 0, Instant::now());
    let last = loop {
        search.limit = u32::try_from(limit - printed).unwrap_or(0);
        let Answer::History(page) = api.query(None, Question::History(search.clone())).await? else {
            return Err(Failure::unexpected());
        };
        rows.print(&page)?;
        cut += page.rows.iter().filter(|row| (row.payload.len() as u64) < row.size).count();
        (printed, unreadable) = (printed + page.rows.len() as u64, unreadable + page.unreadable);
        if page.next.is_empty() || printed >= limit {
            break page;
        }
        if reported_at.elapsed() >= PROGRESS_INTERVAL && std::io::stderr().is_terminal() {
            writeln!(session.err, "Searching: {} left. Ctrl-C cancels.", pluralize(page.remaining, "message"))?;
            reported_at = Instant::now();
        }
        search.cursor = page.next;
    };
    rows.finish()?;
    if cut > 0 {
        writeln!(session.err, "The output has only the first 2 MiB of {}.", pluralize(cut, "payload"))?;
    }
    summarize(session.err, &last, printed, unreadable)?;
    if printed == 0 {
        explain_empty_result(session, &search).await?;
    }
    Ok(last.histories)
}

async fn explain_empty_result(session: &mut CommandContext<'_>, search: &QueryHistorySearch) -> Result<(), Failure> {
    if search.filter.contains('*') {
        writeln!(session.err, "In a topic filter, `*` is no wildcard: use `+` or `#`.")?;
    }
    match &search.client_id {
        Some(id) if id.contains('*') => {
            Ok(writeln!(session.err, "--client takes one whole client id, without wildcards.")?)
        }
        Some(id) => print_id_hint(session, id).await,
        None => Ok(()),
    }
}

fn summarize(err: &mut dyn Write, last: &QueryHistoryPage, printed: u64, unreadable: u64) -> Result<(), Failure> {
    if printed == 0 {
        writeln!(err, "No messages.")?;
    } else if !last.next.is_empty() {
        writeln!(err, "The search stopped after {}. `--limit 0` prints all.", pluralize(printed, "message"))?;
    }
    if unreadable > 0 {
        let lost = pluralize(unreadable, "message");
        return Err(Failure::Failed(format!("the store lacks {lost} of this period: it was full, down or damaged")));
    }
    Ok(())
}

fn completeness(history: &QueryHistory, since: u64) -> String {
    let mut text = format!("The history {} is complete since {}.", history.name, rfc3339(history.complete_since));
    if history.filters.is_empty() {
        text += " It has stopped recording.";
    }
    if history.resumed_at > history.complete_since.max(since) {
        let at = rfc3339(history.resumed_at);
        text += &format!(" It may lack QoS 0 messages from the restart or failover that ended at {at}.");
    }
    text
}
