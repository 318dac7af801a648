//! The changes of all nodes in the format of EMQX's audit log, newest first.

use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use proto::admin::{AuditRow, ListQuestion, Select};
use serde::Serialize;
use serde_json::{Value, json};

use super::time::{self, MillisRange, Timestamp};
use crate::answer::{Answer, ApiError};
use crate::call::{Call, excerpt};
use crate::list::Page;
use crate::node::{Node, Target};

pub(super) const FILTERS: &[&str] = &[
    "page",
    "limit",
    "_page",
    "_limit",
    "node",
    "from",
    "source",
    "source_ip",
    "operation_id",
    "operation_type",
    "operation_result",
    "http_status_code",
    "http_method",
    "gte_created_at",
    "lte_created_at",
    "gte_duration_ms",
    "lte_duration_ms",
    "subject",
];
/// Limit for rows in memory while finding the newest.
const MAX_ROWS: u64 = 100_000;

#[derive(Debug, PartialEq, Serialize)]
struct Row<'a> {
    created_at: Timestamp,
    node: &'a str,
    /// `cli`, `rest_api` or `dashboard`.
    from: &'static str,
    source: &'a str,
    source_ip: &'a str,
    /// A path of the API, or a command of brokerctl.
    operation_id: &'a str,
    /// The first word of `operation_id`.
    operation_type: &'a str,
    operation_result: &'static str,
    http_status_code: Option<u32>,
    http_method: Option<String>,
    duration_ms: u64,
    args: Vec<&'a str>,
    /// What the subject has become, and its tenant.
    detail: &'a str,
    failure: &'a str,
    http_request: Value,
}

fn row<'a>(node: &'a str, row: &'a AuditRow) -> Row<'a> {
    let request = row.action.split_once(' ').filter(|_| matches!(&*row.by, "api" | "page"));
    let (method, operation) = match request {
        Some((method, path)) => (Some(method.to_ascii_lowercase()), path),
        None => (None, &*row.action),
    };
    let first = operation.trim_start_matches('/').split(['/', ' ']).next().unwrap_or_default();
    Row {
        created_at: Timestamp(row.at),
        node,
        from: match row.by.as_str() {
            "page" => "dashboard",
            "api" => "rest_api",
            _ => "cli",
        },
        source: &row.who,
        source_ip: &row.from,
        operation_id: operation,
        operation_type: first,
        operation_result: if row.failure.is_empty() { "success" } else { "failure" },
        http_status_code: (row.status > 0).then_some(row.status),
        http_request: method.as_ref().map_or(Value::Null, |method| json!({ "method": method })),
        http_method: method,
        duration_ms: row.took_ms,
        args: Some(&*row.subject).filter(|subject| !subject.is_empty()).into_iter().collect(),
        detail: &row.detail,
        failure: &row.failure,
    }
}

#[derive(Debug, Default)]
struct Filter {
    /// Parameters to compare with the field of the same name.
    texts: Vec<(&'static str, String)>,
    /// A condition for the nodes, because they know all names in a bulk change.
    subject: Option<String>,
    status: Option<u32>,
    created: MillisRange,
    duration: MillisRange,
}

impl Filter {
    fn parse(call: &Call) -> Result<Self, ApiError> {
        let mut texts = Vec::new();
        for name in ["from", "source", "source_ip", "operation_id", "operation_type", "operation_result", "http_method"]
        {
            texts.extend(call.param(name)?.map(|value| (name, value.to_owned())));
        }
        let known = |name: &str, values: &[&str]| match call.param(name)? {
            Some(value) if !values.contains(&value) => {
                let why = format!("`{name}` must be one of {}, not `{}`", values.join(", "), excerpt(value));
                Err(ApiError::bad_param(why))
            }
            _ => Ok(()),
        };
        known("from", &["cli", "rest_api", "dashboard"])?;
        known("operation_result", &["success", "failure"])?;
        known("http_method", &["post", "put", "delete"])?;
        let at = |name| time::parse_time_param(call, name);
        let took = |name| call.parse_param(name, "a number of milliseconds");
        Ok(Self {
            texts,
            subject: call.param("subject")?.map(subject_condition).transpose()?,
            status: call.parse_param("http_status_code", "a number")?,
            created: MillisRange(at("gte_created_at")?, at("lte_created_at")?),
            duration: MillisRange(took("gte_duration_ms")?, took("lte_duration_ms")?),
        })
    }

    /// Whether the nodes can check all conditions.
    const fn runs_on_nodes(&self) -> bool {
        self.texts.is_empty() && self.status.is_none() && self.duration.0.is_none() && self.duration.1.is_none()
    }

    fn node_conditions(&self) -> Vec<String> {
        let at = |sign, at: Option<u64>| at.map(|at| format!("at{sign}{}", proto::time::rfc3339(at)));
        at(">=", self.created.0).into_iter().chain(at("<=", self.created.1)).chain(self.subject.clone()).collect()
    }

    fn matches(&self, row: &Row<'_>) -> bool {
        let is_same = |(name, wanted): &(&str, String)| {
            let found = match *name {
                "from" => row.from,
                "source" => row.source,
                "source_ip" => row.source_ip,
                "operation_id" => row.operation_id,
                "operation_type" => row.operation_type,
                "operation_result" => row.operation_result,
                _ => row.http_method.as_deref().unwrap_or_default(),
            };
            found == wanted
        };
        self.texts.iter().all(is_same)
            && self.status.is_none_or(|status| row.http_status_code == Some(status))
            && self.created.contains(row.created_at.0)
            && self.duration.contains(row.duration_ms)
    }
}

/// A condition in the syntax of `brokerctl audit list --filter`.
fn subject_condition(subject: &str) -> Result<String, ApiError> {
    let quote = ['"', '\''].into_iter().find(|quote| !subject.contains(*quote));
    let quote = quote
        .ok_or_else(|| ApiError::bad_param("`subject` contains both kinds of quotes: replace one of them with *"))?;
    Ok(format!("subject={quote}{subject}{quote}"))
}

pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let (page, filter) = (Page::parse(call)?, Filter::parse(call)?);
    if page.end() > MAX_ROWS {
        let why = format!("`page` must end within {MAX_ROWS} rows: find older ones with `lte_created_at`");
        return Err(ApiError::bad_param(why));
    }
    let first = if filter.runs_on_nodes() { page.end() } else { 0 };
    let select = Select { list: "audit".into(), filters: filter.node_conditions(), sort: "-at".into(), first };
    let list = ListQuestion { select: Some(select), ..ListQuestion::default() };
    let whom = call.param("node")?.map_or(Target::All, Target::One);
    let (mut pages, most) = (node.pages(Question::Audit(list), whom, 0)?, page.end() as usize);
    let (mut rows, mut count): (Vec<(String, AuditRow)>, u64) = (Vec::new(), 0);
    while let Some((of, answer)) = pages.next().await? {
        let Some(Reply::Audit(audit)) = answer.answer else { continue };
        let wanted = audit.rows.into_iter().filter(|found| filter.matches(&row(&of, found)));
        let before = rows.len();
        rows.extend(wanted.map(|row| (of.clone(), row)));
        // A node's total includes older rows that it did not send.
        count += if filter.runs_on_nodes() { answer.total } else { (rows.len() - before) as u64 };
        if rows.len() / 2 > most {
            keep_newest(&mut rows, most);
        }
    }
    keep_newest(&mut rows, most);
    page.select(rows.iter().map(|(of, found)| row(of, found)), count)
}

fn keep_newest(rows: &mut Vec<(String, AuditRow)>, most: usize) {
    rows.sort_by(|(a_node, a), (b_node, b)| b.at.cmp(&a.at).then_with(|| a_node.cmp(b_node)));
    rows.truncate(most);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_have_emqx_format() {
        let by = |by: &str, action: &str| AuditRow { by: by.into(), action: action.into(), ..AuditRow::default() };
        let (page, cli) = (by("page", "DELETE /clients/{}"), by("brokerctl", "clients kick"));
        let of = |found| {
            let Row { from, operation_id, operation_type, http_method, .. } = row("n1", found);
            (from, operation_id, operation_type, http_method)
        };
        assert_eq!(of(&page), ("dashboard", "/clients/{}", "clients", Some("delete".into())));
        assert_eq!(of(&cli), ("cli", "clients kick", "clients", None));
    }
}
