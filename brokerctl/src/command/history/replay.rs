use std::time::{Duration, Instant};

use files::words::{pluralize, printable};
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{QueryHistoryGap, QueryReplay, QueryReplayed};
use serde_json::json;

use crate::api::Api;
use crate::args::{moment, topic_filter};
use crate::failure::Failure;
use crate::session::CommandContext;
use crate::time::rfc3339;

/// A replay gives up if its receiver takes nothing for this long.
const MAX_WAIT: Duration = Duration::from_secs(300);

/// Send recorded messages again, to one client, group or bridge
///
/// The messages keep their order and properties, and a bridge gets their original ids. The receiver gets only those that its
/// subscriptions match, as fast as it takes them. Nobody else gets any. Ctrl-C stops the replay.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  brokerctl history replay 'orders/#' --since 2h --to billing --dry-run
  brokerctl history replay 'orders/#' --since 2h --until 1h --to '$bridge/shop'
  brokerctl history replay 'jobs/#' --since 10m --to '$share/pool/jobs/#'")]
pub(super) struct Replay {
    /// The topics to send, such as 'orders/#'
    #[arg(value_parser = topic_filter)]
    filter: String,
    /// The receiver: a client id, '$share/GROUP/FILTER', or '$bridge/NAME'
    #[arg(long, value_name = "TARGET")]
    to: String,
    /// Send no earlier messages: a duration before now, such as 1h, or a time, such as 2030-01-31T18:00Z
    #[arg(long, value_name = "TIME", value_parser = moment)]
    since: Option<String>,
    /// Send no later messages; written like --since. The default is now
    #[arg(long, value_name = "TIME", value_parser = moment)]
    until: Option<String>,
    /// Read only this history, even if it has stopped recording these topics
    #[arg(long, value_name = "NAME")]
    history: Option<String>,
    /// Only count the messages, and show the gaps
    #[arg(long)]
    dry_run: bool,
}

impl Replay {
    pub(super) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let Self { filter, to, since, until, history, dry_run } = self;
        let [since, until, history] = [since, until, history].map(Option::unwrap_or_default);
        let mut total = QueryReplayed::default();
        let request = QueryReplay { filter, since, until, history, to, dry_run, cursor: String::new() };
        if let Err(failure) = send_all(session, request, &mut total).await {
            if total.sent > 0 && !dry_run {
                let (count, last) = (pluralize(total.sent, "message"), rfc3339(total.last_at));
                writeln!(
                    session.err,
                    "The replay has stopped after {count}. To continue, repeat it with --since {last}."
                )?;
            }
            return Err(failure);
        }
        report(session, &total, dry_run)
    }
}

async fn send_all(
    session: &mut CommandContext<'_>,
    mut request: QueryReplay,
    total: &mut QueryReplayed,
) -> Result<(), Failure> {
    let (mut api, mut progress_at) = (Api::connect(&session.global).await?, Instant::now());
    loop {
        let Answer::Replay(step) = api.query(None, Question::Replay(request.clone())).await? else {
            return Err(Failure::unexpected());
        };
        let is_waiting = step.next == request.cursor;
        add(total, step, request.cursor.is_empty());
        if total.next.is_empty() {
            return Ok(());
        }
        if !is_waiting {
            progress_at = Instant::now();
        } else if progress_at.elapsed() >= MAX_WAIT {
            return Err(Failure::Failed(format!("{} has taken no message for 5 minutes", printable(&total.to))));
        }
        let (verb, left) = (if request.dry_run { "Counted" } else { "Sent" }, total.remaining);
        let waiting = if is_waiting { " Waiting for the receiver to take its queued messages." } else { "" };
        writeln!(session.err, "{verb} {}, at most {left} left.{waiting}", pluralize(total.sent, "message"))?;
        (request.to, request.cursor) = (total.to.clone(), total.next.clone());
    }
}

fn add(total: &mut QueryReplayed, step: QueryReplayed, is_first: bool) {
    // A history goes on dropping its oldest messages. That matters only for those that were not sent yet.
    for gap in step.gaps.into_iter().filter(|gap| is_first || !gap.only_qos0 && gap.until > total.last_at) {
        let since = gap.since.max(total.last_at);
        match total.gaps.iter_mut().find(|it| it.history == gap.history && !it.only_qos0 && it.until >= since) {
            Some(known) if !gap.only_qos0 => known.until = known.until.max(gap.until),
            _ => total.gaps.push(QueryHistoryGap { since, ..gap }),
        }
    }
    total.sent += step.sent;
    total.skipped += step.skipped;
    total.unreadable += step.unreadable;
    (total.to, total.next, total.remaining) = (step.to, step.next, step.remaining);
    total.last_at = total.last_at.max(step.last_at);
}

fn report(session: &mut CommandContext<'_>, total: &QueryReplayed, dry_run: bool) -> Result<(), Failure> {
    let QueryReplayed { to, sent, skipped, unreadable, gaps, .. } = total;
    let to_json = |it: &QueryHistoryGap| json!({ "history": it.history, "since": rfc3339(it.since), "until": rfc3339(it.until), "only_qos0": it.only_qos0 });
    let document = json!({
        "to": to,
        "dry_run": dry_run,
        "sent": sent,
        "skipped": skipped,
        "unreadable": unreadable,
        "gaps": Vec::from_iter(gaps.iter().map(to_json)),
    });
    let verb = if dry_run { "would send" } else { "sent" };
    session.print(&document, &format!("{verb} {} to {}", pluralize(*sent, "message"), printable(to)))?;
    if *skipped > 0 {
        writeln!(session.err, "No subscription of the receiver matches {}.", pluralize(*skipped, "other message"))?;
    }
    for QueryHistoryGap { history, since, until, only_qos0 } in gaps {
        let (since, until) = (rfc3339(*since), rfc3339(*until));
        match only_qos0 {
            true => {
                writeln!(session.err, "Gap: the history {history} may lack QoS 0 messages from just before {until}.")?
            }
            false => writeln!(session.err, "Gap: the history {history} may lack messages from {since} to {until}.")?,
        }
    }
    if *unreadable > 0 {
        let lost = pluralize(*unreadable, "message");
        return Err(Failure::Failed(format!("the store lacks {lost} of this period: it was full, down or damaged")));
    }
    Ok(())
}
