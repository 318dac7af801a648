//! Writes statements for PostgreSQL. Many rows are passed as one array for each column. So the text does not depend on
//! the number of rows, and is prepared only once. Values never appear in the text.

use std::fmt::Write as _;

use tokio_postgres::types::ToSql;

use crate::sql::statement::{Column, OnConflict, Statement, Table, Value};

const NOW: &str = "(extract(epoch from clock_timestamp()) * 1000)::bigint";

#[derive(Debug)]
pub(super) struct RenderedStatement {
    pub(super) text: String,
    pub(super) parameters: Vec<Parameter>,
}

#[derive(Debug)]
pub(super) enum Parameter {
    Int(Option<i64>),
    Bytes(Vec<u8>),
    Ints(Vec<Option<i64>>),
    Blobs(Vec<Option<Vec<u8>>>),
}

impl Parameter {
    pub(super) fn as_sql(&self) -> &(dyn ToSql + Sync) {
        match self {
            Self::Int(value) => value,
            Self::Bytes(value) => value,
            Self::Ints(values) => values,
            Self::Blobs(values) => values,
        }
    }

    const fn sql_array_type(&self) -> &'static str {
        if matches!(self, Self::Ints(_)) { "bigint[]" } else { "bytea[]" }
    }
}

pub(super) fn render(statement: &Statement) -> Vec<RenderedStatement> {
    let plain = |text: &str| RenderedStatement { text: text.to_owned(), parameters: Vec::new() };
    match statement {
        Statement::Begin { is_durable: true } => vec![plain("BEGIN")],
        Statement::Begin { is_durable: false } => vec![plain("BEGIN"), plain("SET LOCAL synchronous_commit TO off")],
        Statement::Commit => vec![plain("COMMIT")],
        Statement::Rollback => vec![plain("ROLLBACK")],
        Statement::Text(text, values) => {
            vec![RenderedStatement { text: number_params(text), parameters: values.iter().map(scalar_param).collect() }]
        }
        Statement::Owners(sids) => {
            let sids = Parameter::Ints(sids.iter().copied().map(Some).collect());
            let text =
                "SELECT sid, epoch, node FROM brokerd_session WHERE sid = ANY($1::bigint[]) ORDER BY sid FOR UPDATE";
            vec![RenderedStatement { text: text.to_owned(), parameters: vec![sids] }]
        }
        Statement::Clients(clients) => {
            let text = "SELECT sid, epoch, node, client FROM brokerd_session WHERE client = ANY($1::bytea[]) \
                        ORDER BY sid FOR UPDATE";
            vec![RenderedStatement { text: text.to_owned(), parameters: vec![array_param(clients)] }]
        }
        Statement::Touch(mids, millis) => {
            let text = format!(
                "UPDATE brokerd_message SET created_at = {NOW} WHERE mid = ANY($1::bytea[]) AND created_at < {NOW} - $2"
            );
            vec![RenderedStatement { text, parameters: vec![array_param(mids), Parameter::Int(Some(*millis))] }]
        }
        Statement::Insert(table, known, columns) => vec![insert(table, *known, columns)],
        Statement::Delete(table, columns) => {
            let on: Vec<_> = table.key.iter().enumerate().map(|(n, key)| format!("t.{key} = k.c{n}")).collect();
            vec![delete(table.name, columns, &on.join(" AND "))]
        }
        Statement::DeleteRanges(table, columns) => {
            vec![delete(table.name, columns, "t.sid = k.c0 AND t.seq BETWEEN k.c1 AND k.c2")]
        }
        Statement::DeleteEarlier(columns) => {
            vec![delete("brokerd_retained", columns, "t.topic_hash = k.c0 AND t.stamp <= k.c1")]
        }
    }
}

fn insert(table: &Table, known: OnConflict, columns: &[Column]) -> RenderedStatement {
    let parameters: Vec<Parameter> = columns.iter().map(array_param).collect();
    let names = table.key.iter().chain(table.columns).copied().collect::<Vec<_>>().join(", ");
    let mut text = format!("INSERT INTO {} ({names}) SELECT * FROM {}", table.name, unnest(&parameters));
    let renew = || table.columns.iter().map(|name| format!("{name} = excluded.{name}")).collect::<Vec<_>>().join(", ");
    let key = table.key.join(", ");
    let _ = match known {
        OnConflict::Keep => write!(text, " ON CONFLICT DO NOTHING"),
        OnConflict::Replace => write!(text, " ON CONFLICT ({key}) DO UPDATE SET {}", renew()),
        OnConflict::KeepNewer => {
            let name = table.name;
            write!(text, " ON CONFLICT ({key}) DO UPDATE SET {} WHERE {name}.stamp <= excluded.stamp", renew())
        }
    };
    RenderedStatement { text, parameters }
}

fn delete(table: &str, columns: &[Column], on: &str) -> RenderedStatement {
    let parameters: Vec<Parameter> = columns.iter().map(array_param).collect();
    let names = (0..columns.len()).map(|n| format!("c{n}")).collect::<Vec<_>>().join(", ");
    let text = format!("DELETE FROM {table} t USING {} AS k ({names}) WHERE {on}", unnest(&parameters));
    RenderedStatement { text, parameters }
}

fn unnest(parameters: &[Parameter]) -> String {
    let arrays = parameters.iter().enumerate().map(|(n, one)| format!("${}::{}", n + 1, one.sql_array_type()));
    format!("unnest({})", arrays.collect::<Vec<_>>().join(", "))
}

fn number_params(text: &str) -> String {
    let mut parts = text.split('?');
    let mut out = parts.next().unwrap_or_default().to_owned();
    for (n, part) in parts.enumerate() {
        let _ = write!(out, "${}{part}", n + 1);
    }
    out.replace("{now}", NOW)
}

fn scalar_param(value: &Value) -> Parameter {
    match value {
        Value::Null => Parameter::Int(None),
        Value::Int(value) => Parameter::Int(Some(*value)),
        Value::Bytes(bytes) => Parameter::Bytes(bytes.clone()),
    }
}

fn array_param(column: &Column) -> Parameter {
    match column {
        Column::Ints(values) => Parameter::Ints(values.clone()),
        Column::Blobs(values) => Parameter::Blobs(values.clone()),
    }
}
