//! Shows what is stored: `conf versions`, `conf show --stored` and `conf cluster_sync status`.

use proto::admin::query_reply::Answer;
use proto::admin::query_request::Question;
use proto::admin::{Nothing, QueryUnit, QueryUnitPage, QueryUnitVersion, node_question};
use serde_json::{Value, json};

use super::document;
use crate::api::Api;
use crate::args::Format;
use crate::failure::Failure;
use crate::output::json;
use crate::session::CommandContext;
use crate::time::rfc3339;
use files::words::printable;

pub(super) async fn fetch(
    api: &mut Api,
    node: Option<&str>,
    section: &str,
    with_versions: bool,
) -> Result<Vec<QueryUnit>, Failure> {
    let mut asked = QueryUnitPage { section: section.to_owned(), with_versions, ..QueryUnitPage::default() };
    let mut units = Vec::new();
    loop {
        let question = Question::Units(asked.clone());
        let Answer::Units(page) = api.query(node.map(str::to_owned), question).await? else {
            return Err(Failure::unexpected());
        };
        units.extend(page.rows);
        if page.next.is_empty() {
            return Ok(units);
        }
        asked.after = page.next;
    }
}

/// Without a key, each unit has one row.
pub(super) async fn list(session: &mut CommandContext<'_>, key: Option<String>) -> Result<(), Failure> {
    let mut api = Api::connect(&session.global).await?;
    let units = fetch(&mut api, None, key.as_deref().unwrap_or_default(), true).await?;
    if let (Some(key), true) = (&key, units.is_empty()) {
        return Err(Failure::NotFound(format!("`{key}` was never stored: `brokerctl conf versions` lists what was")));
    }
    let per_unit = if key.is_some() { usize::MAX } else { 1 };
    let rows = units.iter().flat_map(|unit| (0..per_unit).zip(&unit.versions).map(move |(age, it)| (unit, age, it)));
    if session.global.output == Format::Json {
        let object = |(unit, age, version): (&QueryUnit, usize, &QueryUnitVersion)| {
            let mut row = version.to_json();
            (row["name"], row["state"]) = (json!(unit.name), json!(state(unit, age)));
            row
        };
        return json(session.out, &Value::from_iter(rows.map(object)));
    }
    let cells = |(unit, age, version): (&QueryUnit, usize, &QueryUnitVersion)| {
        let QueryUnitVersion { number, at, author, value, .. } = version.clone();
        vec![unit.name.clone(), number.to_string(), state(unit, age).to_owned(), rfc3339(at), author, value]
    };
    let table = session.table(&["NAME", "VERSION", "STATE", "TIME", "AUTHOR", "VALUE"]);
    table.with_essential_columns(&["NAME", "VERSION", "VALUE"]).print(rows.map(cells))
}

fn state(unit: &QueryUnit, age: usize) -> &str {
    match (age, &unit.result) {
        (0, _) if unit.value().is_null() => "removed",
        (0, Some(result)) => &result.state,
        _ => "earlier",
    }
}

pub(super) async fn show(session: &mut CommandContext<'_>, section: Option<String>) -> Result<(), Failure> {
    let mut api = Api::connect(&session.global).await?;
    let mut units = fetch(&mut api, None, section.as_deref().unwrap_or_default(), false).await?;
    if session.global.output == Format::Json {
        return json(session.out, &Value::from_iter(units.iter().map(QueryUnit::to_json)));
    }
    units.retain(|unit| !unit.name.starts_with("tenants.deleted."));
    let text = document::to_toml(units.iter().map(|unit| (unit.name.clone(), unit.value())).collect())?;
    Ok(text.lines().try_for_each(|line| writeln!(session.out, "{}", printable(line)))?)
}

/// Compares each node with the connected one.
pub(super) async fn sync_status(session: &mut CommandContext<'_>) -> Result<(), Failure> {
    let nodes = session.ask_cluster(node_question::Question::Alarms(Nothing {})).await?;
    let mut api = Api::connect(&session.global).await?;
    api.set_target_node(None);
    let etags = |units: &[QueryUnit]| units.iter().map(|it| (it.name.clone(), it.etag.clone())).collect::<Vec<_>>();
    let own = etags(&fetch(&mut api, None, "", false).await?);
    let mut rows = Vec::new();
    for (node, _) in &nodes.answers {
        let units = match fetch(&mut api, Some(node), "", false).await {
            Err(Failure::Failed(why)) => return Err(Failure::Failed(format!("`{node}`: {why}"))),
            units => units?,
        };
        let count =
            |state: &str| units.iter().filter(|it| it.result.as_ref().is_some_and(|it| it.state == state)).count();
        let mut row = json!({ "node": node, "in_sync": etags(&units) == own });
        STATES.into_iter().for_each(|state| row[state] = count(state).into());
        rows.push(row);
    }
    if session.global.output == Format::Json {
        json(session.out, &rows)?;
    } else {
        let columns: Vec<&str> = ["node", "in_sync"].into_iter().chain(STATES).collect();
        let titles: Vec<String> = columns.iter().map(|name| name.to_uppercase()).collect();
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        session
            .table(&titles.iter().map(String::as_str).collect::<Vec<_>>())
            .print(rows.iter().map(|row| columns.iter().map(|it| text(&row[it])).collect::<Vec<_>>()))?;
    }
    nodes.print_down_nodes(session.err)?;
    nodes.ensure_complete()
}

const STATES: [&str; 4] = ["applied", "hidden", "ignored", "failed"];
