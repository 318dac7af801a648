//! Sends edits of the stored configuration, asks before messages are deleted, and prints the result.

use std::io::{BufRead, IsTerminal, Write};
use std::time::Duration;

use proto::admin::query_config_changed::Refusal;
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{QueryConfigChange, QueryConfigChanged, QueryEdit, QueryNodeText, Silent};
use proto::stored_config::lines;

use crate::api::{self, Api};
use crate::args::Format;
use crate::failure::Failure;
use crate::output::{json, paragraph};
use crate::session::CommandContext;
use files::words::printable;

/// The node waits up to 5 s for the checks, and 15 s for the bridges and histories of all nodes.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// A request has at most 256 KiB.
const PAGE_BYTES: usize = 128 << 10;
const PAGE_EDITS: usize = 500;

#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct ChangeFlags {
    /// Let all nodes check the change and show it, but store nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask if the change deletes messages
    #[arg(long)]
    pub(crate) yes: bool,
    /// Store it although the file of a node has it too. It applies there once the file does not
    #[arg(long)]
    pub(crate) hidden: bool,
    #[arg(skip)]
    pub(crate) is_forced: bool,
}

pub(crate) async fn connect(session: &CommandContext<'_>) -> Result<Api, Failure> {
    session.refuse_node_flag("the stored configuration is the same on all nodes: leave out --node")?;
    let mut api = Api::connect(&session.global).await?;
    api.raise_timeout(CHANGE_TIMEOUT);
    Ok(api)
}

/// Makes the edits, and prints the result.
pub(crate) async fn run(
    session: &mut CommandContext<'_>,
    edits: Vec<QueryEdit>,
    flags: ChangeFlags,
) -> Result<(), Failure> {
    let mut api = connect(session).await?;
    let changed = submit(session, &mut api, &edits, flags).await?;
    print(session, &changed, flags.dry_run)
}

/// Many edits need several requests. All of them are checked before the first is stored.
pub(crate) async fn submit(
    session: &mut CommandContext<'_>,
    api: &mut Api,
    edits: &[QueryEdit],
    mut flags: ChangeFlags,
) -> Result<QueryConfigChanged, Failure> {
    let pages = pages(edits);
    let mut all = QueryConfigChanged::default();
    if pages.len() > 1 && !flags.dry_run {
        for page in &pages {
            send(session, api, page, &mut flags, true).await?;
        }
    }
    let (mut done, is_dry_run) = (0, flags.dry_run);
    for page in &pages {
        let changed = send(session, api, page, &mut flags, is_dry_run).await;
        if changed.is_err() && done > 0 && !is_dry_run {
            writeln!(session.err, "{done} of {} edits are stored: run the command again for the rest", edits.len())?;
        }
        merge(&mut all, changed?);
        done += page.len();
        if pages.len() > 1 {
            writeln!(session.err, "{done} of {} edits", edits.len())?;
        }
    }
    Ok(all)
}

/// Keeps the first result of a node that is not `applied`.
pub(crate) fn merge(all: &mut QueryConfigChanged, more: QueryConfigChanged) {
    all.changes.extend(more.changes);
    all.warnings.extend(more.warnings);
    for result in more.nodes {
        match all.nodes.iter_mut().find(|known| known.node == result.node) {
            Some(known) if known.state == "applied" => *known = result,
            Some(_) => {}
            None => all.nodes.push(result),
        }
    }
}

fn pages(mut edits: &[QueryEdit]) -> Vec<&[QueryEdit]> {
    let mut pages = Vec::new();
    while !edits.is_empty() {
        let mut bytes = 0;
        let fits = |edit: &&QueryEdit| {
            bytes += edit.key.len() + edit.value.len();
            bytes <= PAGE_BYTES
        };
        let (page, rest) = edits.split_at(edits.iter().take(PAGE_EDITS).take_while(fits).count().max(1));
        pages.push(page);
        edits = rest;
    }
    pages
}

async fn send(
    session: &mut CommandContext<'_>,
    api: &mut Api,
    edits: &[QueryEdit],
    flags: &mut ChangeFlags,
    is_dry_run: bool,
) -> Result<QueryConfigChanged, Failure> {
    if let Some(large) = edits.iter().find(|edit| edit.key.len() + edit.value.len() > PAGE_BYTES) {
        let key: String = large.key.chars().take(100).collect();
        return Err(Failure::Usage(format!("{key}: is too large to be stored: keep it in the file")));
    }
    let mut is_confirmed = flags.yes;
    let mut losses = Vec::new();
    loop {
        let change = QueryConfigChange {
            edits: edits.to_vec(),
            is_dry_run,
            is_confirmed,
            allows_hidden: flags.hidden,
            is_forced: flags.is_forced,
        };
        let Answer::ConfigChange(mut changed) = api.query(None, Question::ConfigChange(change)).await? else {
            return Err(Failure::unexpected());
        };
        match changed.refusal() {
            Refusal::None if changed.problems.is_empty() => {
                changed.warnings.extend(losses);
                return Ok(changed);
            }
            Refusal::Unconfirmed if !is_confirmed && flags.dry_run => {
                losses = changed.problems;
                losses.iter_mut().for_each(|loss: &mut QueryNodeText| loss.text.insert_str(0, "this would delete "));
            }
            Refusal::Unconfirmed if !is_confirmed => {
                confirm(session, &lines(&changed.problems))?;
                flags.yes = true;
            }
            _ => return Err(refusal(session, changed)?),
        }
        is_confirmed = true;
    }
}

/// Asks on a terminal. A script must give `--yes`.
pub(crate) fn confirm(session: &mut CommandContext<'_>, losses: &[String]) -> Result<(), Failure> {
    writeln!(session.err, "This deletes for good:")?;
    losses.iter().try_for_each(|loss| writeln!(session.err, "  {}", printable(loss)))?;
    if !session.is_terminal || !std::io::stdin().is_terminal() {
        return Err(Failure::Usage("nothing was changed: add --yes to confirm".into()));
    }
    write!(session.err, "Continue? [y/N] ")?;
    session.err.flush()?;
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer)?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::Failed("nothing was changed".into())),
    }
}

fn refusal(session: &mut CommandContext<'_>, changed: QueryConfigChanged) -> Result<Failure, Failure> {
    let mut problems = lines(&changed.problems);
    if changed.refusal() == Refusal::NoAnswer && changed.problems.iter().all(|it| !it.node.is_empty()) {
        writeln!(session.err, "nothing was changed, because every node that is up must check the change")?;
        let silent = |it: QueryNodeText| Silent { node: it.node, reason: it.text, refused: false };
        return Ok(Failure::Partial(changed.problems.into_iter().map(silent).collect()));
    }
    let mut last = problems.pop().unwrap_or_default();
    problems.iter().try_for_each(|problem| writeln!(session.err, "{}", printable(problem)))?;
    if changed.refusal() == Refusal::Hidden && !changed.changes.is_empty() {
        last += ". Remove it there and reload, or add --hidden to store it for later";
    }
    Ok(if changed.refusal() == Refusal::NotFound { Failure::NotFound(last) } else { Failure::Failed(last) })
}

/// Fails if a node that is up has not applied the change.
pub(crate) fn print(
    session: &mut CommandContext<'_>,
    changed: &QueryConfigChanged,
    is_dry_run: bool,
) -> Result<(), Failure> {
    match session.global.output {
        Format::Json => json(session.out, &changed.to_json())?,
        Format::Table => render(session.out, changed, is_dry_run)?,
    }
    session.out.flush()?;
    print_warnings(session, changed)?;
    ensure_applied(changed)
}

pub(crate) fn print_warnings(session: &mut CommandContext<'_>, changed: &QueryConfigChanged) -> Result<(), Failure> {
    lines(&changed.warnings).iter().try_for_each(|line| paragraph(session.err, &format!("warning: {line}")))
}

fn ensure_applied(changed: &QueryConfigChanged) -> Result<(), Failure> {
    let late = changed.nodes.iter().filter(|it| matches!(it.state.as_str(), "pending" | "failed"));
    let silent = |it: &proto::admin::QueryNodeResult| Silent {
        node: it.node.clone(),
        reason: format!("the change is stored, but not yet in force there: {}", it.why),
        refused: it.state == "failed",
    };
    api::ensure_complete(late.map(silent).collect())
}

fn render(out: &mut dyn Write, changed: &QueryConfigChanged, is_dry_run: bool) -> Result<(), Failure> {
    if changed.changes.is_empty() {
        return Ok(writeln!(out, "nothing differs from the stored configuration")?);
    }
    for change in &changed.changes {
        let [old, new] = [&change.old, &change.new].map(|value| if value.is_empty() { "(not stored)" } else { value });
        writeln!(out, "{}", printable(&format!("{}: {old} -> {new}", change.key)))?;
    }
    if is_dry_run {
        return Ok(writeln!(out, "dry run: nothing was stored")?);
    }
    let result = |it: &proto::admin::QueryNodeResult| {
        let mut row = QueryNodeText::default();
        row.node.clone_from(&it.node);
        row.text = if it.why.is_empty() { it.state.clone() } else { format!("{}; {}", it.state, it.why) };
        row
    };
    lines(&changed.nodes.iter().map(result).collect::<Vec<_>>()).iter().try_for_each(|line| paragraph(out, line))
}
