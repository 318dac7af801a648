//! Current and past alarms.

use std::collections::BTreeMap;

use brokerd_base::time::wall_millis;
use proto::admin::node_question::Question;
use proto::admin::{Alarm, Nothing};
use serde::Serialize;

use super::time::{Timestamp, nonzero};
use crate::answer::{Answer, ApiError};
use crate::call::Call;
use crate::list::JsonRows;
use crate::listings::PageRequest;
use crate::node::{Node, Target};

pub(super) const FILTERS: &[&str] = &["page", "limit", "_page", "_limit", "activated"];

#[derive(Serialize)]
struct Row<'a> {
    node: &'a str,
    name: &'a str,
    message: &'a str,
    details: Details<'a>,
    /// In milliseconds.
    duration: u64,
    activate_at: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    deactivate_at: Option<Timestamp>,
}

#[derive(Serialize)]
struct Details<'a> {
    subject: &'a str,
    severity: &'a str,
    next: &'a str,
    statement: &'a str,
    fields: BTreeMap<String, u64>,
    remedy: &'a str,
}

fn row<'a>(node: &'a str, alarm: &'a Alarm, now: u64) -> Row<'a> {
    let until = if alarm.until > 0 { alarm.until } else { now };
    Row {
        node,
        name: &alarm.name,
        message: &alarm.what,
        details: Details {
            subject: &alarm.subject,
            severity: &alarm.severity,
            next: &alarm.next,
            statement: alarm.headline(),
            fields: alarm.numbers(),
            remedy: &alarm.remedy,
        },
        duration: until.saturating_sub(alarm.since),
        activate_at: Timestamp(alarm.since),
        deactivate_at: nonzero(alarm.until),
    }
}

pub(super) async fn list(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    let asked = PageRequest::parse("alarms", call)?;
    if let Some(page) = node.listings.cached_page(&asked) {
        return Ok(page);
    }
    let is_active = call.flag("activated")?.unwrap_or(true);
    let question = if is_active { Question::Alarms(Nothing {}) } else { Question::PastAlarms(Nothing {}) };
    let mut gathering = JsonRows::default();
    for (of, alarm) in node.rows(question, Target::All).await? {
        gathering.push(row(&of, &alarm, wall_millis()))?;
    }
    Ok(node.listings.new_page(&asked, gathering))
}
