//! Polls the lines of a trace from all nodes and sorts them by time. Nodes never wait for the reader: they drop unread
//! lines, and the reader reports their number.

use std::collections::HashMap;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::trace_order::What;
use proto::admin::{ListQuestion, Silent, TraceLine, TraceOrder};
use tokio::time::Instant;

use super::line;
use crate::api::{Api, QueryScope};
use crate::args::Format;
use crate::failure::Failure;
use crate::session::CommandContext;
use crate::time::millis;
use files::words::printable;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A node ends the trace if nobody reads it for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Reader<'a, 's> {
    session: &'a mut CommandContext<'s>,
    file: Option<File>,
    /// By node: the last line read.
    cursors: HashMap<String, u64>,
    /// Lines that wait for older ones of other nodes.
    pending: Vec<(String, TraceLine)>,
    printed: u64,
    lost: u64,
    /// Members already reported as unresponsive.
    unresponsive: Vec<String>,
}

struct Round {
    nodes: Vec<String>,
    lines: Vec<(String, TraceLine)>,
    /// No later line is older than this.
    until: u64,
    is_running: bool,
    has_more: bool,
}

impl<'a, 's> Reader<'a, 's> {
    pub(super) fn new(session: &'a mut CommandContext<'s>, file: Option<&Path>) -> Result<Self, Failure> {
        let open = |path: &Path| {
            let opened = File::options().create(true).append(true).mode(0o600).open(path);
            opened.map_err(|error| Failure::Failed(format!("cannot write to `{}`: {error}", path.display())))
        };
        let file = file.map(open).transpose()?;
        let cursors = HashMap::new();
        Ok(Self { session, file, cursors, pending: Vec::new(), printed: 0, lost: 0, unresponsive: Vec::new() })
    }

    pub(super) async fn show(&mut self, api: &mut Api, name: String) -> Result<(), Failure> {
        let order = TraceOrder { what: What::Read.into(), name: name.clone(), ..TraceOrder::default() };
        let (mut lines, mut is_known) = (Vec::new(), false);
        loop {
            let round = self.poll(api, &order).await?;
            is_known |= !round.nodes.is_empty();
            lines.extend(round.lines);
            if !round.has_more {
                break;
            }
        }
        if !is_known {
            return Err(Failure::NotFound(format!("no trace `{name}`: see `brokerctl trace list`")));
        }
        lines.sort_by_key(|(_, line)| line.at);
        self.print(&lines)?;
        self.print_end("has")
    }

    /// Prints lines as they arrive, until a limit is reached or the user interrupts.
    pub(super) async fn follow(&mut self, api: &mut Api, order: TraceOrder, lasts: Duration) -> Result<(), Failure> {
        // Each reader has its own name, so that two readers of one client do not take each other's lines.
        let name = format!("{}#{}", order.name, std::process::id());
        let order = TraceOrder { name, unread_ms: millis(IDLE_TIMEOUT), ..order };
        let followed = tokio::select! {
            followed = self.poll_until_done(api, &order, lasts) => followed,
            _ = tokio::signal::ctrl_c() => Ok(()),
        };
        let forget = TraceOrder { what: What::Forget.into(), name: order.name, ..TraceOrder::default() };
        let _ = api.ask_all_with_new_timeout(QueryScope::Cluster, Question::Trace(forget)).await; // otherwise, the nodes end it
        self.print_until(u64::MAX, order.lines)?;
        followed?;
        self.print_end("ended after")
    }

    async fn poll_until_done(&mut self, api: &mut Api, order: &TraceOrder, lasts: Duration) -> Result<(), Failure> {
        let ends = Instant::now() + lasts;
        let mut is_first = true;
        loop {
            let left = ends.saturating_duration_since(Instant::now());
            let round = self.poll(api, &TraceOrder { for_ms: millis(left), ..order.clone() }).await?;
            if is_first {
                self.print_header(api, order, &round.nodes, lasts).await?;
                is_first = false;
            }
            self.pending.extend(round.lines);
            self.print_until(round.until, order.lines)?;
            if self.printed + self.pending.len() as u64 >= order.lines
                || left.is_zero()
                || !round.is_running && !round.has_more
            {
                return Ok(());
            }
            if !round.has_more {
                tokio::time::sleep(POLL_INTERVAL.min(left)).await;
            }
        }
    }

    /// Prints lines older than `until` by time, but no more than `most` lines in all.
    fn print_until(&mut self, until: u64, most: u64) -> Result<(), Failure> {
        self.pending.sort_by_key(|(_, line)| line.at);
        let mut due = std::mem::take(&mut self.pending);
        self.pending = due.split_off(due.partition_point(|(_, line)| line.at < until));
        due.truncate(usize::try_from(most - self.printed).unwrap_or(usize::MAX));
        self.print(&due)
    }

    async fn poll(&mut self, api: &mut Api, order: &TraceOrder) -> Result<Round, Failure> {
        let order = TraceOrder { after: self.cursors.clone(), ..order.clone() };
        let mut gathered = api.ask_all_with_new_timeout(QueryScope::Cluster, Question::Trace(order)).await?;
        let (nodes, lines) = (Vec::new(), Vec::new());
        let mut round = Round { nodes, lines, until: u64::MAX, is_running: false, has_more: false };
        let answers = std::mem::take(&mut gathered.answers);
        if answers.is_empty() {
            gathered.ensure_accepted()?;
            return Ok(round);
        }
        self.print_unresponsive(gathered.unresponsive_nodes())?;
        if self.cursors.is_empty() {
            gathered.print_down_nodes(self.session.err)?;
        }
        for (node, answer) in answers {
            let Answer::Traces(traces) = answer else { return Err(Failure::unexpected()) };
            let Some(trace) = traces.rows.first() else { continue };
            round.is_running |= trace.is_running;
            round.has_more |= traces.has_more;
            round.until = round.until.min(traces.until);
            self.cursors.insert(node.clone(), traces.last);
            if traces.lost > 0 {
                self.lost += traces.lost;
                writeln!(self.session.err, "{}: {} lines were lost here", printable(&node), traces.lost)?;
            }
            round.lines.extend(traces.lines.into_iter().map(|line| (node.clone(), line)));
            round.nodes.push(node);
        }
        Ok(round)
    }

    fn print(&mut self, lines: &[(String, TraceLine)]) -> Result<(), Failure> {
        let out: &mut dyn Write = match &mut self.file {
            Some(file) => file,
            None => self.session.out,
        };
        for (node, line) in lines {
            match self.session.global.output {
                Format::Json => writeln!(out, "{}", line::json(node, line))?,
                Format::Table => writeln!(out, "{}", line::text(node, line))?,
            }
        }
        self.printed += lines.len() as u64;
        Ok(out.flush()?)
    }

    /// Prints which nodes are traced and, for a client, whether it is connected.
    async fn print_header(
        &mut self,
        api: &mut Api,
        order: &TraceOrder,
        nodes: &[String],
        lasts: Duration,
    ) -> Result<(), Failure> {
        let (kind, value) = (&order.kind, printable(&order.value));
        let nodes = nodes.join(", ");
        let lasts = format_duration(lasts);
        writeln!(self.session.err, "tracing {kind} {value} on {} for {lasts}: Ctrl-C ends it", printable(&nodes))?;
        if kind != "client" {
            return Ok(());
        }
        let only = ListQuestion { only: Some(order.value.clone()), ..ListQuestion::default() };
        let found = api.ask_all_with_new_timeout(QueryScope::Cluster, Question::Clients(only)).await?;
        let of_node = |(node, answer): &(String, Answer)| match answer {
            Answer::Clients(clients) => clients.rows.first().map(|client| (client.connected, node.clone())),
            _ => None,
        };
        let told = match found.answers.iter().filter_map(of_node).max() {
            Some((true, node)) => format!("it is connected to {}", printable(&node)),
            Some((false, node)) => {
                format!("it is disconnected, its session is on {}: the trace starts with CONNECT", printable(&node))
            }
            None => "no client with this id is connected: the trace starts with CONNECT".into(),
        };
        Ok(writeln!(self.session.err, "{told}")?)
    }

    fn print_unresponsive(&mut self, silent: &[Silent]) -> Result<(), Failure> {
        for one in silent.iter().filter(|one| !self.unresponsive.contains(&one.node)) {
            writeln!(self.session.err, "no trace on {}: {}", printable(&one.node), printable(&one.reason))?;
        }
        self.unresponsive = silent.iter().map(|one| one.node.clone()).collect();
        Ok(())
    }

    fn print_end(&mut self, how: &str) -> Result<(), Failure> {
        let lost = if self.lost == 0 { String::new() } else { format!(", {} lost", self.lost) };
        Ok(writeln!(self.session.err, "the trace {how} {} lines{lost}", self.printed)?)
    }
}

/// In the format of `--for`.
fn format_duration(time: Duration) -> String {
    match time.as_secs() {
        0 => format!("{time:?}"),
        seconds if seconds % 3600 == 0 => format!("{}h", seconds / 3600),
        seconds if seconds % 60 == 0 => format!("{}m", seconds / 60),
        seconds => format!("{seconds}s"),
    }
}
