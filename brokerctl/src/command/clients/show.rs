//! `brokerctl clients show`: the session of a client, and what has happened to it.

use std::collections::BTreeMap;
use std::io::Write;

use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{QueryClientEvents, QueryClientSession, QueryRefusal};
use proto::lists::CLIENTS;
use serde::Serialize;
use serde_json::{Value, json};

use super::events;
use super::owner::{find_owner, no_client};
use crate::api::Api;
use crate::args::Format;
use crate::failure::Failure;
use crate::lists;
use crate::output::json;
use crate::session::CommandContext;
use crate::text::non_empty;
use crate::time::rfc3339;
use files::words::{printable, shell_quote};

#[derive(Serialize)]
struct ClientJson<C> {
    #[serde(flatten)]
    client: C,
    #[serde(flatten)]
    further: BTreeMap<&'static str, Value>,
}

pub(super) async fn run(session: &mut CommandContext<'_>, client_id: &str) -> Result<(), Failure> {
    let mut api = Api::connect(&session.global).await?;
    let (owner, gathered) = find_owner(&mut api, client_id).await?;
    let events = if session.global.csv { None } else { events::fetch(&mut api, client_id).await };
    let Some((node, client)) = owner else {
        events.iter().try_for_each(|events| print_without_session(session, client_id, events))?;
        return Err(gathered.not_found(no_client(client_id)));
    };
    let refusals = match api.query_if_supported(Some(node.clone()), Question::Refusals(client_id.to_owned())).await? {
        Some(Answer::Refusals(refusals)) if !session.global.csv => refusals.rows,
        _ => Vec::new(),
    };
    if session.global.output == Format::Json {
        let columns: Vec<_> = CLIENTS.columns.iter().collect();
        let client = lists::RowJson { columns: &columns, node: &node, row: &client };
        json(session.out, &ClientJson { client, further: further_fields(events.as_ref(), &refusals) })?;
    } else {
        lists::show(session, &CLIENTS, &node, &client)?;
        events.iter().try_for_each(|events| print_story(session.out, client_id, events))?;
        print_refusals(session.out, &refusals)?;
    }
    gathered.ensure_complete()
}

fn print_without_session(
    session: &mut CommandContext<'_>,
    client_id: &str,
    found: &QueryClientEvents,
) -> Result<(), Failure> {
    match session.global.output {
        _ if found.rows.is_empty() => events::print_coverage(session.err, found),
        Format::Table => events::print(session.out, found),
        Format::Json => {
            let further = events::json_fields(found).into();
            json(session.out, &ClientJson { client: json!({ "clientid": client_id, "connected": false }), further })
        }
    }
}

fn further_fields(found: Option<&QueryClientEvents>, refusals: &[QueryRefusal]) -> BTreeMap<&'static str, Value> {
    let mut fields: BTreeMap<_, _> = found.into_iter().flat_map(events::json_fields).collect();
    if let Some(session) = found.and_then(|found| found.session.as_ref()).filter(|it| !it.dropped.is_empty()) {
        let (at, topic) = (session.last_dropped_at, non_empty(&session.last_dropped_topic));
        let (reasons, is_of_newer) = (&session.dropped, session.is_topic_of_newer);
        let dropped =
            json!({ "reasons": reasons, "last_at": at, "last_topic": topic, "is_topic_of_newer": is_of_newer });
        fields.insert("dropped", dropped);
    }
    if !refusals.is_empty() {
        let refusal = |QueryRefusal { at, count, action, topic, result, cause, .. }: &QueryRefusal| json!({ "at": at, "count": count, "action": action, "topic": topic, "result": result, "cause": cause });
        fields.insert("refusals", refusals.iter().map(refusal).collect());
    }
    fields
}

fn print_story(out: &mut dyn Write, client_id: &str, found: &QueryClientEvents) -> Result<(), Failure> {
    if let Some(session) = &found.session {
        print_links(out, client_id, session)?;
        print_drops(out, session)?;
    }
    writeln!(out)?;
    events::print(out, found)
}

fn print_links(out: &mut dyn Write, client_id: &str, session: &QueryClientSession) -> Result<(), Failure> {
    let id = shell_quote(client_id);
    let tenant = non_empty(&session.tenant).map(shell_quote);
    let of_tenant = tenant.as_ref().map(|tenant| format!(" --tenant {tenant}")).unwrap_or_default();
    let user = session.user.as_deref().map(shell_quote);
    let links = [
        Some(format!("clients queue {id}")),
        Some(format!("history --client {id}")),
        user.as_ref().map(|user| format!("users show {user}{of_tenant}")),
        tenant.as_ref().map(|tenant| format!("tenants show {tenant}")),
        Some(format!("authz explain {} publish TOPIC --client-id {id}", user.as_deref().unwrap_or("''"))),
    ];
    writeln!(out, "\nSee also:")?;
    for link in links.into_iter().flatten() {
        writeln!(out, "  brokerctl {}", printable(&link))?;
    }
    Ok(())
}

fn print_drops(out: &mut dyn Write, session: &QueryClientSession) -> Result<(), Failure> {
    if session.dropped.is_empty() {
        return Ok(());
    }
    writeln!(out, "\nDropped messages:")?;
    for (reason, count) in BTreeMap::from_iter(&session.dropped) {
        writeln!(out, "  {}: {count}", printable(reason))?;
    }
    writeln!(out, "  last at {}", rfc3339(session.last_dropped_at))?;
    if let Some(topic) = non_empty(&session.last_dropped_topic) {
        let whose = if session.is_topic_of_newer { ", of the newer message that took its place" } else { "" };
        writeln!(out, "  last topic{whose}: {}", printable(topic))?;
    }
    Ok(())
}

fn print_refusals(out: &mut dyn Write, refusals: &[QueryRefusal]) -> Result<(), Failure> {
    if !refusals.is_empty() {
        writeln!(out, "\nRecent refusals:")?;
    }
    for QueryRefusal { at, count, action, topic, result, cause, .. } in refusals {
        let times = if *count > 1 { format!(" ({count} times)") } else { String::new() };
        let request = format!("{result}{times}: {action} {topic}");
        writeln!(out, "  {}  {}", rfc3339(*at), printable(request.trim_end()))?;
        writeln!(out, "    {}", printable(cause))?;
    }
    Ok(())
}
