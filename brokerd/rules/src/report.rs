//! Runs one rule as a test, and reports all its results.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use mqtt::codec::{Property, properties};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::budget::{Budget, Limits};
use crate::details::Details;
use crate::error::{CompileError, excerpt};
use crate::input::{Context, Fields, Input};
use crate::rule::{Destination, Output, Rule};
use crate::sink::Request;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub rows: Vec<Json>,
    pub outputs: Vec<ShownOutput>,
    /// Whether the message would be refused.
    pub rejected: bool,
    /// Why there is no row. The reasons show values of the message.
    pub reasons: Vec<String>,
    /// Why the rule has failed. The other rows and actions have their outputs, and that of `on_error` is the last.
    pub error: Option<String>,
    pub steps: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ShownOutput {
    /// `republish`, `console`, or `bridge:NAME`.
    pub action: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub qos: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retain: Option<bool>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub user_properties: Vec<(String, String)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The payload or body, if it is text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload_base64: Option<String>,
}

impl ShownOutput {
    fn from_output(Output { destination, message, .. }: &Output) -> Self {
        let payload = std::str::from_utf8(message.payload()).ok().map(str::to_owned);
        let payload_base64 = payload.is_none().then(|| STANDARD.encode(message.payload()));
        let shown = Self { payload, payload_base64, ..Self::default() };
        match destination {
            Destination::Nowhere => shown,
            Destination::Console => Self { action: "console".into(), ..shown },
            Destination::Bridge(name) => {
                let Request { path, key, .. } = Request::of_output(message).unwrap_or_default();
                let key = key.map(|key| String::from_utf8_lossy(&key).into_owned());
                Self { action: format!("bridge:{name}"), path, key, ..shown }
            }
            Destination::Subscribers { .. } => {
                let user =
                    |it| if let Property::User(name, value) = it { Some((name.into(), value.into())) } else { None };
                Self {
                    action: "republish".into(),
                    topic: Some(message.topic().to_owned()),
                    qos: Some(message.qos as u8),
                    retain: Some(message.retain),
                    user_properties: properties(message.properties()).filter_map(user).collect(),
                    ..shown
                }
            }
        }
    }
}

impl Rule {
    /// Runs this rule alone, also if it is disabled.
    #[must_use]
    pub fn test(&self, input: Input<'_>, limits: Limits) -> Report {
        self.test_with(input, Details::default(), limits)
    }

    /// Like [`Self::test`], for an input with details.
    #[must_use]
    pub fn test_with(&self, input: Input<'_>, details: Details<'_>, limits: Limits) -> Report {
        if !self.matches_with(input, details) {
            let topic = input.message_event(details).map_or(input.topic(), |event| event.topic());
            let what = input.event().map_or_else(|| topic.to_owned(), crate::Event::topic);
            return Report { reasons: vec![format!("FROM does not match `{}`", excerpt(&what))], ..Report::default() };
        }
        let (fields, mut budget, mut reasons) = (Fields::new(input, details, None), Budget::new(limits), Vec::new());
        // A node does not write the rows, so they have their own budget.
        let (mut rows, mut of_rows) = (Vec::new(), Budget::new(limits));
        let mut made = self.run(0, &fields, &mut budget, Some(&mut reasons), &mut |row| {
            let mut text = Vec::new();
            match crate::json::write_object(row, &mut text, &mut of_rows) {
                Ok(()) => rows.extend(serde_json::from_slice(&text).ok()),
                Err(failure) if rows.is_empty() => return Err(failure),
                Err(_) => {}
            }
            Ok(())
        });
        if made.rows > 0 || made.failure.is_some() {
            let hidden = made.rows - rows.len();
            reasons =
                Vec::from_iter((hidden > 0).then(|| format!("{hidden} more rows are binary or too large to show")));
        }
        made.outputs.extend(made.failure.as_ref().and_then(|failure| self.error_output(0, input, failure, limits)));
        Report {
            rows,
            outputs: made.outputs.iter().map(ShownOutput::from_output).collect(),
            rejected: self.refuses(&made),
            reasons,
            error: made.failure.map(|failure| failure.to_string()),
            steps: budget.used().steps(),
        }
    }

    /// Whether the rule is a FOREACH.
    #[must_use]
    pub const fn has_loop(&self) -> bool {
        self.query.each.is_some()
    }

    pub(crate) fn check_examples(&self) -> Result<(), CompileError> {
        for (example, number) in self.definition().examples.iter().zip(1..) {
            let wrong = |why: String| CompileError::new("examples", format!("example {number}: {why}"));
            let wanted: Vec<serde_json::Map<String, Json>> = serde_json::from_str(&example.rows)
                .map_err(|error| wrong(format!("rows is no JSON array of objects: {error}")))?;
            let fields = [("topic", &example.topic), ("payload", &example.payload)];
            let fields = fields.into_iter().map(|(name, text)| (name.to_owned(), text.as_str().into())).collect();
            let report = self
                .test(Input::Context(&Context { fields, ..Context::default() }.with_defaults(0)), Limits::default());
            let has = |(row, wanted): (&Json, &serde_json::Map<String, Json>)| {
                wanted.iter().all(|(key, it)| row.get(key) == Some(it))
            };
            if let Some(error) = report.error {
                return Err(wrong(format!("the rule fails: {error}")));
            }
            if report.rows.len() != wanted.len() || !report.rows.iter().zip(&wanted).all(has) {
                let found: String = Json::from(report.rows).to_string().chars().take(500).collect();
                return Err(wrong(format!("the rows are {found}: correct the rule or the example")));
            }
        }
        Ok(())
    }
}
