//! Prints tenants as tables, CSV and JSON.

use proto::admin::{QueryTenant, QueryTenants};
use serde_json::{Map, Value, json};

use crate::args::Format;
use crate::failure::Failure;
use crate::output::{self, print_key_values};
use crate::session::CommandContext;
use crate::text::escaped;

const COLUMNS: [&str; 7] = ["NAME", "USERS", "CONNECTIONS", "SESSIONS", "RATE", "STORED", "REFUSED"];

fn object(values: impl IntoIterator<Item = (&'static str, u64)>) -> Value {
    values.into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect::<Map<_, _>>().into()
}

fn document(tenant: &QueryTenant) -> Value {
    let mut document = object(tenant.values());
    (document["name"], document["listeners"]) = (json!(tenant.name), json!(tenant.listeners));
    document
}

/// In the notation of the configuration, rounded down.
fn size(bytes: u64) -> String {
    let units = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    let Some((unit, factor)) = units.into_iter().find(|(_, factor)| bytes >= *factor) else {
        return format!("{bytes}B");
    };
    match (bytes / factor, bytes % factor * 10 / factor) {
        (whole @ ..10, tenths @ 1..) => format!("{whole}.{tenths}{unit}"),
        (whole, _) => format!("{whole}{unit}"),
    }
}

/// Connections, rate and stored bytes, each with its limit after `separator`.
fn against_limits(tenant: &QueryTenant, separator: &str) -> [String; 3] {
    let used = |value: u64, limit: u64, format: fn(u64) -> String| match limit {
        0 => format(value),
        _ => format!("{}{separator}{}", format(value), format(limit)),
    };
    [
        used(tenant.connections, tenant.max_connections, |it| it.to_string()),
        used(tenant.messages_rate, tenant.max_messages_rate, |it| it.to_string()),
        used(tenant.stored_bytes(), tenant.max_stored_bytes, size),
    ]
}

fn refused(tenant: &QueryTenant) -> String {
    tenant.connections_refused.saturating_add(tenant.messages_refused).to_string()
}

pub(super) fn list(session: &mut CommandContext<'_>, tenants: &[QueryTenant]) -> Result<(), Failure> {
    if session.global.output == Format::Json {
        let mut separator = "";
        write!(session.out, "[")?;
        for tenant in tenants {
            write!(session.out, "{separator}\n{}", escaped(&document(tenant).to_string()))?;
            separator = ",";
        }
        return Ok(writeln!(session.out, "{}]", if tenants.is_empty() { "" } else { "\n" })?);
    }
    if session.global.csv {
        let numbers = QueryTenant::default().values().map(|(name, _)| name);
        let columns: Vec<&str> = ["name", "listeners"].into_iter().chain(numbers).collect();
        let cells = |it: &QueryTenant| {
            let numbers = it.values().map(|(_, value)| value.to_string());
            [it.name.clone(), it.listeners.join(" ")].into_iter().chain(numbers).collect()
        };
        return session.table(&columns).print(tenants.iter().map(cells));
    }
    if tenants.is_empty() {
        writeln!(session.err, "no tenants: `listeners.KIND.NAME.tenant` gives the clients of a listener one")?;
    }
    let cells = |it: &QueryTenant| {
        let [connections, rate, stored] = against_limits(it, "/");
        vec![it.name.clone(), it.users.to_string(), connections, it.sessions.to_string(), rate, stored, refused(it)]
    };
    let rows: Vec<Vec<String>> = tenants.iter().map(cells).collect();
    // A narrow terminal shortens only names, because a shortened number looks like another one.
    let table = COLUMNS.iter().enumerate().skip(1).fold(session.table(&COLUMNS), |table, (at, column)| {
        table.with_min_width(column, rows.iter().map(|row| row[at].len()).fold(column.len(), usize::max))
    });
    table.print(rows)
}

pub(super) fn show(session: &mut CommandContext<'_>, tenant: &QueryTenant, page: &QueryTenants) -> Result<(), Failure> {
    if session.global.output == Format::Json {
        let of_node = |part: &QueryTenant| {
            let mut values = object(part.node_values());
            values["node"] = json!(part.node);
            values
        };
        let mut document = document(tenant);
        document["nodes"] = page.of_nodes.iter().map(of_node).collect();
        document["shared_listeners"] = json!(page.shared_listeners);
        return output::json(session.out, &document);
    }
    let [connections, rate, stored] = against_limits(tenant, " of ");
    let lines = [
        ("name", tenant.name.clone()),
        ("users", tenant.users.to_string()),
        ("groups", tenant.groups.to_string()),
        ("listeners", tenant.listeners.join(" ")),
        ("shared listeners", page.shared_listeners.join(" ")),
        ("connections", connections),
        ("sessions", tenant.sessions.to_string()),
        ("messages a second", rate),
        (
            "stored",
            format!("{stored} ({} queued, {} retained)", size(tenant.queued_bytes), size(tenant.retained_bytes)),
        ),
        ("messages received", tenant.messages_received.to_string()),
        ("bytes received", size(tenant.bytes_received)),
        ("refused connections", tenant.connections_refused.to_string()),
        ("refused messages", tenant.messages_refused.to_string()),
        ("pauses of publishers", tenant.pauses.to_string()),
    ];
    print_key_values(session.out, lines.into_iter().filter(|(_, value)| !value.is_empty()))?;
    writeln!(session.out)?;
    let cells = |it: &QueryTenant| {
        let numbers = [it.connections, it.sessions, it.messages_rate].map(|number| number.to_string());
        let rest = [size(it.queued_bytes), refused(it), it.pauses.to_string()];
        [it.node.clone()].into_iter().chain(numbers).chain(rest).collect()
    };
    let columns = ["NODE", "CONNECTIONS", "SESSIONS", "RATE", "QUEUED", "REFUSED", "PAUSES"];
    session.table(&columns).print(page.of_nodes.iter().map(cells))
}

#[test]
fn sizes_are_short_and_never_too_large() {
    let sizes = [0, 1023, 1024, 1536, 10 << 20, (1 << 30) - 1, u64::MAX].map(size);
    assert_eq!(sizes, ["0B", "1023B", "1KiB", "1.5KiB", "10MiB", "1023MiB", "16777215TiB"]);
}
