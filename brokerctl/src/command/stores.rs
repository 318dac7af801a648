//! `brokerctl stores`: the stores that nodes have set aside instead of deleting them.

use std::io::Write;
use std::path::PathBuf;

use clap::Subcommand;
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{Nothing, QueryStore, QueryStoreExport, node_question};
use proto::lists::Value;
use serde::Serialize;

use super::data::{ExportSummary, write_archive};
use crate::api::{Api, GatheredAnswers};
use crate::args::Format;
use crate::failure::Failure;
use crate::output::json;
use crate::session::CommandContext;
use files::words::printable;

const PROGRESS_BYTES: u64 = 64 << 20;

/// List, export and delete stores that were set aside
///
/// A node sets a replica aside if no other node confirms that it has the data. This can happen
/// after a lost disk, or after a start from an old snapshot.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl stores list
  brokerctl stores export 5f0c2a9be1d47a33 saved.brokerd
  brokerctl stores delete 5f0c2a9be1d47a33 --yes")]
pub(crate) enum Stores {
    /// List the stores that were set aside, with their reasons
    ///
    /// - `newer`: the cluster has continued with an older copy
    /// - `unconfirmed`: no node has confirmed that it has the data
    /// - `ahead`: it has a few more changes, as after a power cut or a recent snapshot
    /// - `disabled`: the node no longer has replicas
    #[command(
        verbatim_doc_comment,
        after_help = "Example:
  brokerctl stores list"
    )]
    List,
    /// Write the sessions and delayed messages of a store to an archive
    ///
    /// To get the messages back, start a new node with `brokerd --restore FILE`, and let it join
    /// the cluster.
    #[command(after_help = "Example:
  brokerctl stores export 5f0c2a9be1d47a33 saved.brokerd")]
    Export {
        /// Id from `stores list`
        id: String,
        /// File to create, or `-` for standard output
        file: PathBuf,
    },
    /// Delete a store permanently
    #[command(after_help = "Example:
  brokerctl stores delete 5f0c2a9be1d47a33 --yes")]
    Delete {
        /// Id from `stores list`
        id: String,
        /// Confirm the deletion
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Serialize)]
struct Row {
    node: String,
    id: String,
    reason: String,
    /// Milliseconds since 1970.
    since: u64,
    bytes: u64,
}

impl Stores {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        if matches!(self, Self::Delete { yes: false, .. }) {
            return Err(Failure::Usage("this may delete the last copy of some messages: add --yes".into()));
        }
        let nodes = session.ask_cluster(node_question::Question::Alarms(Nothing {})).await?;
        let mut api = Api::connect(&session.global).await?;
        let rows = gather(&mut api, &nodes).await?;
        match self {
            Self::List => {
                print(session, rows)?;
                nodes.print_down_nodes(session.err)?;
                nodes.ensure_complete()
            }
            Self::Export { id, file } => {
                let row = find(rows, &id, nodes)?;
                write_archive(session, &file, async |_, out, err| export(&mut api, row, out, err).await).await
            }
            Self::Delete { id, .. } => {
                let row = find(rows, &id, nodes)?;
                api.query(Some(row.node.clone()), Question::StoreDelete(id)).await?;
                session.print(&row, &printable(&format!("deleted the store {} on {}", row.id, row.node)))
            }
        }
    }
}

async fn gather(api: &mut Api, nodes: &GatheredAnswers) -> Result<Vec<Row>, Failure> {
    let mut rows = Vec::new();
    for (node, _) in &nodes.answers {
        if let Some(Answer::Stores(stores)) =
            api.query_if_supported(Some(node.clone()), Question::Stores(Nothing {})).await?
        {
            for QueryStore { id, reason, since, bytes, .. } in stores.rows {
                rows.push(Row { node: node.clone(), id, reason, since, bytes });
            }
        }
    }
    Ok(rows)
}

fn find(mut rows: Vec<Row>, id: &str, nodes: GatheredAnswers) -> Result<Row, Failure> {
    rows.retain(|row| row.id == id);
    match rows.pop() {
        None => Err(nodes.not_found(format!("no store `{id}` is set aside: see `brokerctl stores list`"))),
        Some(row) if rows.iter().all(|other| other.node == row.node) => Ok(row),
        Some(_) => Err(Failure::Usage(format!("several nodes have a store `{id}`: choose one with --node"))),
    }
}

fn print(session: &mut CommandContext<'_>, rows: Vec<Row>) -> Result<(), Failure> {
    if session.global.output == Format::Json {
        return json(session.out, &rows);
    }
    if rows.is_empty() && !session.global.csv {
        return Ok(writeln!(session.err, "No store is set aside.")?);
    }
    let cells =
        |row: Row| vec![row.node, row.id, row.reason, Value::Time(row.since).text().to_string(), row.bytes.to_string()];
    let table = session.table(&["node", "id", "reason", "since", "bytes"]).with_essential_columns(&["id"]);
    table.print(rows.into_iter().map(cells))
}

async fn export(api: &mut Api, row: Row, out: &mut dyn Write, err: &mut dyn Write) -> Result<ExportSummary, Failure> {
    let mut asked = QueryStoreExport { id: row.id, ..QueryStoreExport::default() };
    let mut bytes = 0;
    let mut reported = 0;
    loop {
        let answer = api.query(Some(row.node.clone()), Question::StoreExport(asked)).await?;
        let Answer::StoreExport(chunk) = answer else { return Err(Failure::unexpected()) };
        out.write_all(&chunk.archive).map_err(|error| Failure::Failed(format!("cannot write the archive: {error}")))?;
        bytes += chunk.archive.len() as u64;
        let Some(next) = chunk.next else { return Ok(ExportSummary { bytes, nodes: vec![row.node] }) };
        if bytes - reported >= PROGRESS_BYTES {
            reported = bytes;
            writeln!(err, "{} MiB so far", bytes >> 20)?;
        }
        asked = next;
    }
}
