//! `brokerctl tenants add`, `set` and `delete`.

use std::time::Duration;

use proto::admin::query_edit::Action;
use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{QueryEdit, QueryTenantData};
use proto::stored_config::lines;
use serde_json::Value;
use tokio::time::Instant;

use super::query;
use crate::api::Api;
use crate::command::conf::change::{self, ChangeFlags};
use crate::command::conf::keys::{OtherKeys, single};
use crate::failure::Failure;
use crate::output::paragraph;
use crate::session::CommandContext;
use files::words::printable;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// The command ends if a problem lasts this long, and nothing is deleted meanwhile. The nodes go on.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
pub(crate) struct Limits {
    /// Name of the tenant
    name: String,
    /// Connections in the whole cluster; 0 is no limit [default: tenants.max_connections]
    #[arg(long, value_name = "NUMBER")]
    max_connections: Option<String>,
    /// Published messages per second [default: tenants.messages_rate]
    #[arg(long, value_name = "NUMBER")]
    messages_rate: Option<String>,
    /// Queued, delayed and retained messages, such as 100MB [default: tenants.max_stored_bytes]
    #[arg(long, value_name = "SIZE")]
    max_stored_bytes: Option<String>,
    #[command(flatten)]
    others: OtherKeys,
}

fn unit(tenant: &str) -> String {
    format!("tenants.limits.{tenant}")
}

fn not_found(tenant: &str) -> Failure {
    Failure::NotFound(format!("there is no tenant `{tenant}`: `brokerctl tenants list` shows all tenants"))
}

impl Limits {
    pub(super) async fn store(self, session: &mut CommandContext<'_>, action: Action) -> Result<(), Failure> {
        let Self { name, max_connections, messages_rate, max_stored_bytes, others } = self;
        // A tenant can exist without stored limits.
        if action != Action::Create && !query::exists(&mut change::connect(session).await?, &name).await {
            return Err(not_found(&name));
        }
        let keys = [
            ("max_connections", max_connections),
            ("messages_rate", messages_rate),
            ("max_stored_bytes", max_stored_bytes),
        ];
        others.store(session, action, unit(&name), keys.map(|(key, text)| (key, single(text)))).await
    }
}

async fn tenant_data(api: &mut Api, question: Question) -> Result<QueryTenantData, Failure> {
    match api.query(None, question).await? {
        Answer::TenantData(data) => Ok(data),
        _ => Err(Failure::unexpected()),
    }
}

pub(super) async fn delete(session: &mut CommandContext<'_>, name: &str, flags: ChangeFlags) -> Result<(), Failure> {
    let mut api = change::connect(session).await?;
    let found = tenant_data(&mut api, Question::TenantData(name.to_owned())).await?;
    let is_empty = found.counts().iter().all(|(.., count)| *count == 0) && found.problems.is_empty();
    if found.state == "none" && is_empty && found.absent_nodes.is_empty() && !query::exists(&mut api, name).await {
        return Err(not_found(name));
    }
    let mut losses = vec![format!("the tenant {name}, with {}", found.summary())];
    losses.extend(lines(&found.problems).into_iter().map(|line| format!("not counted in full: {line}")));
    losses.extend(found.absent_nodes.iter().map(|node| format!("its data on {node}, when that node returns")));
    if flags.dry_run {
        return session.print(&found.to_json(), &printable(&format!("would delete {}", losses.join("; "))));
    }
    if found.state == "none" {
        if !flags.yes {
            change::confirm(session, &losses)?;
        }
        let edit = QueryEdit::new(Action::Delete, unit(name), &Value::Null);
        let changed = change::submit(session, &mut api, &[edit], ChangeFlags { yes: true, ..flags }).await?;
        change::print_warnings(session, &changed)?;
    }
    let deleted = wait(session, &mut api, name).await?;
    session.print(&deleted.to_json(), &printable(&format!("deleted the tenant {name}, with {}", deleted.summary())))?;
    if deleted.state == "waiting" {
        let nodes = deleted.absent_nodes.join(", ");
        let text = "The deletion continues by itself when they return. Until then, the tenant's clients are refused.";
        paragraph(
            session.err,
            &format!("These nodes are absent, and may still have data of the tenant: {nodes}. {text}"),
        )?;
    }
    Ok(())
}

async fn wait(session: &mut CommandContext<'_>, api: &mut Api, name: &str) -> Result<QueryTenantData, Failure> {
    let (mut printed_at, mut advanced_at, mut last) = (Instant::now(), Instant::now(), String::new());
    loop {
        let data = tenant_data(api, Question::TenantDeletion(name.to_owned())).await?;
        if data.state != "deleting" {
            return Ok(data);
        }
        let problems = lines(&data.problems).join("; ");
        if std::mem::replace(&mut last, data.summary()) != last || problems.is_empty() {
            advanced_at = Instant::now();
        } else if advanced_at.elapsed() >= STALL_TIMEOUT {
            let text = "The nodes keep trying. Run this command again to see their progress";
            return Err(Failure::Failed(format!("the deletion is held up: {problems}. {text}")));
        }
        if printed_at.elapsed() >= PROGRESS_INTERVAL {
            printed_at = Instant::now();
            writeln!(session.err, "deleted so far: {last}")?;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
