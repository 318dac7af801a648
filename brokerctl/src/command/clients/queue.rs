//! `brokerctl clients queue` and `clients purge`.

use std::time::Duration;

use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{QueryQueue, QueryQueuePage, QueryQueued};
use serde_json::{Value, json};

use super::owner::{find_owner, no_client};
use crate::api::Api;
use crate::args::Format;
use crate::failure::Failure;
use crate::payload;
use crate::session::CommandContext;
use crate::text::escaped;
use files::words::{pluralize, printable};

const TERMINAL_ROWS: u64 = 100;
/// A cell of a table shows less than this.
const CELL_BYTES: usize = 2048;
const PURGE_TIMEOUT: Duration = Duration::from_secs(40);

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  brokerctl clients queue sensor-17
  brokerctl -o json clients queue sensor-17 --payload --limit 10")]
pub(crate) struct List {
    /// Client id
    pub(super) client_id: String,
    /// Show the payloads too; this needs the role operator
    #[arg(long)]
    payload: bool,
}

/// The node of a client's session.
struct Owner {
    api: Api,
    node: String,
}

impl Owner {
    async fn find(session: &CommandContext<'_>, client_id: &str) -> Result<Self, Failure> {
        let mut api = Api::connect(&session.global).await?;
        match find_owner(&mut api, client_id).await? {
            (Some((node, _)), _) => Ok(Self { api, node }),
            (None, gathered) => Err(gathered.not_found(no_client(client_id))),
        }
    }

    async fn ask(&mut self, question: Question) -> Result<Answer, Failure> {
        self.api.query(Some(self.node.clone()), question).await
    }
}

/// Reads the messages in flight, and then the queued ones.
struct Pages {
    owner: Owner,
    /// `None` after the last page.
    next: Option<QueryQueuePage>,
    left: u64,
}

impl Pages {
    async fn next(&mut self) -> Result<Option<Vec<QueryQueued>>, Failure> {
        let Some(mut asked) = self.next.take_if(|_| self.left > 0) else { return Ok(None) };
        asked.limit = u32::try_from(self.left).unwrap_or(0);
        let Answer::ClientQueue(QueryQueue { rows, has_more, .. }) =
            self.owner.ask(Question::ClientQueue(asked.clone())).await?
        else {
            return Err(Failure::unexpected());
        };
        self.left = self.left.saturating_sub(rows.len() as u64);
        match rows.last().filter(|_| has_more) {
            Some(last) => asked.after = last.position,
            None if asked.in_flight => (asked.in_flight, asked.after) = (false, 0),
            None => return Ok(Some(rows)),
        }
        self.next = Some(asked);
        Ok(Some(rows))
    }
}

impl List {
    pub(super) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let limit = session.global.limit.or(session.is_terminal.then_some(TERMINAL_ROWS));
        let limit = limit.filter(|rows| *rows > 0).unwrap_or(u64::MAX);
        let first = QueryQueuePage {
            client_id: self.client_id.clone(),
            in_flight: true,
            with_payloads: self.payload,
            ..QueryQueuePage::default()
        };
        let mut pages = Pages { owner: Owner::find(session, &self.client_id).await?, next: Some(first), left: limit };
        match session.global.output {
            Format::Json => self.print_json(session, &mut pages).await?,
            Format::Table => self.print_table(session, &mut pages).await?,
        }
        if pages.left == limit {
            writeln!(session.err, "No messages.")?;
        } else if pages.next.is_some() {
            writeln!(session.err, "The list stopped after {}. `--limit 0` prints all.", pluralize(limit, "message"))?;
        }
        Ok(())
    }

    async fn print_table(&self, session: &mut CommandContext<'_>, pages: &mut Pages) -> Result<(), Failure> {
        const COLUMNS: [&str; 6] = ["STATE", "QOS", "RETAIN", "SIZE", "TOPIC", "PAYLOAD"];
        let columns = if self.payload { &COLUMNS[..] } else { &COLUMNS[..5] };
        let mut table = session.table(columns);
        while let Some(rows) = pages.next().await? {
            for row in rows {
                let start = &row.payload[..row.payload.len().min(CELL_BYTES)];
                let payload = self.payload.then(|| payload::line(start, (start.len() as u64) < row.size));
                let cells = [row.state, row.qos.to_string(), row.retain.to_string(), row.size.to_string(), row.topic];
                table.push(cells.into_iter().chain(payload).collect())?;
            }
        }
        table.flush()
    }

    async fn print_json(&self, session: &mut CommandContext<'_>, pages: &mut Pages) -> Result<(), Failure> {
        let mut is_first = true;
        while let Some(rows) = pages.next().await? {
            for row in &rows {
                let separator = if std::mem::take(&mut is_first) { "[" } else { "," };
                write!(session.out, "{separator}\n{}", escaped(&self.to_json(row).to_string()))?;
            }
        }
        Ok(writeln!(session.out, "{}", if is_first { "[]" } else { "\n]" })?)
    }

    fn to_json(&self, row: &QueryQueued) -> Value {
        let QueryQueued { id, state, topic, qos, retain, size, .. } = row;
        let mut object =
            json!({ "id": id, "state": state, "topic": topic, "qos": qos, "retain": retain, "size": size });
        if self.payload {
            let (name, payload) = payload::json_field(&row.payload, (row.payload.len() as u64) < row.size);
            object[name] = payload;
        }
        object
    }
}

pub(super) async fn purge(session: &mut CommandContext<'_>, client_id: &str) -> Result<(), Failure> {
    let mut owner = Owner::find(session, client_id).await?;
    owner.api.raise_timeout(PURGE_TIMEOUT);
    let Answer::ClientPurge(purged) = owner.ask(Question::ClientPurge(client_id.to_owned())).await? else {
        return Err(Failure::unexpected());
    };
    let document = json!({
        "clientid": client_id,
        "node": owner.node,
        "queued": purged.queued,
        "inflight": purged.in_flight,
        "kept_inflight": purged.kept,
    });
    let count = pluralize(purged.queued + purged.in_flight, "message");
    session.print(&document, &format!("purged {count} of {} on {}", printable(client_id), printable(&owner.node)))?;
    if purged.kept > 0 {
        writeln!(session.err, "kept {} in flight, because the client is connected", pluralize(purged.kept, "message"))?;
    }
    Ok(())
}
