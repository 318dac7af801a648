//! What brokerctl and the HTTP API show for a message on a Sparkplug topic.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::birth::Birth;
use crate::error::Error;
use crate::scan;
use crate::topic::Topic;
use crate::view::{MetricView, View};

const MAX_SIZE: usize = 1 << 20;

/// In JSON, this is an object with one key: `sparkplug` or `sparkplug_error`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decoded {
    #[serde(rename = "sparkplug")]
    View(View),
    #[serde(rename = "sparkplug_error")]
    Error(String),
}

impl From<Result<View, Error>> for Decoded {
    fn from(result: Result<View, Error>) -> Self {
        result.map_or_else(|error| Self::Error(error.to_string()), Self::View)
    }
}

impl Decoded {
    /// `None` if this is no [`Topic`] of Sparkplug. `birth` must be the last one on [`crate::birth_topic`] before the
    /// message. The view is truncated at about 1 MiB.
    #[must_use]
    pub fn new(topic: &str, payload: &[u8], birth: Option<&Birth>) -> Option<Self> {
        Topic::parse(topic).map(|topic| View::new(payload, birth.filter(|_| topic.needs_birth()), MAX_SIZE).into())
    }

    /// Like [`Self::new`] without a birth, for the first bytes of a payload of `size` bytes.
    #[must_use]
    pub(crate) fn of_start(topic: &str, start: &[u8], size: u64) -> Option<Self> {
        Topic::parse(topic)?;
        let is_cut = size > start.len() as u64;
        // In proportion to the payload, because a caller may keep thousands of views.
        let max_size = MAX_SIZE.min(1024 + 16 * start.len());
        let view = View::new(if is_cut { scan::whole_fields(start) } else { start }, None, max_size);
        Some(view.map(|view| View { truncated: view.truncated || is_cut, ..view }).into())
    }

    /// Adds `sparkplug` or `sparkplug_error` to the JSON object of a message.
    pub fn add_to(&self, message: &mut Value) {
        if let (Value::Object(message), Value::Object(field)) = (message, json!(self)) {
            message.extend(field);
        }
    }

    /// As in `Speed=-5 #7="on"`, or the error. Names come from devices, so escape the line for a terminal or CSV.
    #[must_use]
    pub fn line(&self) -> String {
        match self {
            Self::Error(why) => format!("({why})"),
            Self::View(view) if view.metrics.is_empty() && !view.truncated => "(no metrics)".into(),
            Self::View(view) => {
                let metrics = view.metrics.iter().map(|metric| format!("{}={}", label(metric), metric.marked_value()));
                Vec::from_iter(metrics.chain(view.truncated.then(|| "(truncated)".into()))).join(" ")
            }
        }
    }
}

/// Quotes a name that could pass for an alias, or for several metrics.
fn label(metric: &MetricView) -> String {
    match (&metric.name, metric.alias) {
        (Some(name), _) if name.chars().all(|c| c.is_alphanumeric() || "/_-.".contains(c)) => name.clone(),
        (Some(name), _) => json!(name).to_string(),
        (None, Some(alias)) => format!("#{alias}"),
        (None, None) => "?".into(),
    }
}
