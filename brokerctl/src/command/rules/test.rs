//! `brokerctl rules test`: runs the rules of a file on one message, with the evaluator of the nodes but without a broker.

use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::time::SystemTime;

use rules::{Context, Event, Input, Limits, Report, Rule};
use serde::Serialize;
use serde_json::{Value, json};

use super::file::{self, RuleFields, RuleFile, RuleFlags};
use super::{report, sinks};
use crate::args::Format;
use crate::failure::Failure;
use crate::output::json;
use crate::session::CommandContext;
use crate::time::millis;
use files::words::printable;

/// Run a rule on one message, without a broker
///
/// Prints the rows and the exact outputs, or the comparison that was false, or the error. Each rule
/// of a TOML file runs alone, and its `[bridges.NAME]` sections shape the outputs. Fields that you
/// do not give have example values.
///
/// The exit code is 0 with or without rows, 1 if a rule fails for this message, and 2 if a rule has
/// a mistake.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  brokerctl rules test hot.sql --topic sensors/7 --payload '{\"temp\": 31}'
  brokerctl rules test brokerd.toml --topic t/1 --payload-file reading.json
  brokerctl rules test brokerd.toml --rule offline --event client.disconnected
  brokerctl rules test lost.sql --event delivery.dropped --attr site=oslo")]
pub(crate) struct Test {
    /// File with SQL, a rule in JSON, or TOML with `[rules.NAME]` sections; `-` is standard input
    file: PathBuf,
    /// Topic of the message, or the filter of a subscription event
    #[arg(long, required_unless_present_any = ["event", "context"])]
    topic: Option<String>,
    /// Payload of the message
    #[arg(long, allow_hyphen_values = true)]
    payload: Option<String>,
    /// File with the payload, which may be binary
    #[arg(long, value_name = "FILE", conflicts_with = "payload")]
    payload_file: Option<PathBuf>,
    /// Client id of the publisher
    #[arg(long)]
    clientid: Option<String>,
    /// User name of the publisher
    #[arg(long)]
    username: Option<String>,
    /// Attribute of the client, for `client_attrs`; repeat it for several
    #[arg(long = "attr", value_name = "NAME=VALUE", value_parser = parse_attribute)]
    attributes: Vec<(String, String)>,
    /// Tenant of the client
    #[arg(long)]
    tenant: Option<String>,
    /// Mountpoint of the client. Rules see it in the topic too, so include it in --topic
    #[arg(long)]
    mountpoint: Option<String>,
    /// QoS of the message; the default is 1
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=2))]
    qos: Option<u8>,
    /// Test an event: client.connected, client.disconnected, session.subscribed,
    /// session.unsubscribed, message.acked, message.dropped or delivery.dropped.
    /// `$bridges/mqtt:NAME` is a message that a bridge has fetched
    #[arg(long, value_name = "NAME", value_parser = parse_event)]
    event: Option<String>,
    /// Further fields as a JSON object, as in '{"reason": "keepalive_timeout"}'
    #[arg(long, value_name = "JSON", value_parser = parse_object)]
    context: Option<RuleFields>,
    #[command(flatten)]
    flags: RuleFlags,
}

#[derive(Serialize)]
struct TestResult<'a> {
    id: &'a str,
    #[serde(flatten)]
    report: Report,
}

fn parse_event(name: &str) -> Result<String, String> {
    match name.trim_start_matches("$events/") {
        "message.publish" | "message_publish" => Ok("message.publish".into()),
        of_bridge if of_bridge.starts_with("$bridges/mqtt:") => Ok(of_bridge.into()),
        other => rules::event_name(other)
            .map(Into::into)
            .ok_or_else(|| format!("the events are {}", rules::event_names().collect::<Vec<_>>().join(", "))),
    }
}

fn parse_attribute(text: &str) -> Result<(String, String), String> {
    let parts = text.split_once('=').filter(|(name, _)| !name.is_empty());
    parts.map(|(name, value)| (name.into(), value.into())).ok_or_else(|| "write NAME=VALUE, as in site=oslo".into())
}

fn parse_object(text: &str) -> Result<RuleFields, String> {
    serde_json::from_str(text).map_err(|error| format!("is no JSON object: {error}"))
}

impl Test {
    pub(super) fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        if self.file.as_os_str() == "-" && self.payload_file.as_ref() == Some(&self.file) {
            return Err(Failure::Usage("the rule and the payload are both `-`: put one into a file".into()));
        }
        let rules = compile(session, &self.flags.read(&self.file)?)?;
        let context = self.context()?;
        let report = |rule: &Rule| rule.test(Input::Context(&context), Limits::default());
        let tested: Vec<_> = rules.iter().map(|rule| TestResult { id: rule.id(), report: report(rule) }).collect();
        match session.global.output {
            Format::Json => json(session.out, &tested)?,
            Format::Table => {
                for (number, TestResult { id, report }) in tested.iter().enumerate() {
                    write!(session.out, "{}", if number == 0 { "" } else { "\n" })?;
                    report::print_field(session.out, "rule", id)?;
                    report::print(session.out, report)?;
                }
            }
        }
        let failed = tested.iter().find(|tested| tested.report.error.is_some());
        failed.map_or(Ok(()), |it| Err(Failure::Failed(format!("the rule `{}` fails for this message", it.id))))
    }

    fn context(self) -> Result<Context, Failure> {
        let mut fields = self.context.unwrap_or_default();
        // `event_type` is the name in the HTTP API.
        if let Some(given) = fields.remove("event_type").or_else(|| fields.remove("event")) {
            let wrong = |why| Failure::Usage(format!("--context: {given} is no event: {why}"));
            fields.insert("event".into(), parse_event(given.as_str().unwrap_or_default()).map_err(wrong)?.into());
        }
        let attributes = (!self.attributes.is_empty()).then(|| Value::from_iter(self.attributes));
        let given = [
            ("client_attrs", json!(attributes)),
            ("tenant", json!(self.tenant)),
            ("mountpoint", json!(self.mountpoint)),
            ("topic", json!(self.topic)),
            ("payload", json!(self.payload)),
            ("clientid", json!(self.clientid)),
            ("username", json!(self.username)),
            ("qos", json!(self.qos)),
            ("event", json!(self.event)),
        ];
        fields
            .extend(given.into_iter().filter(|(_, value)| !value.is_null()).map(|(name, value)| (name.into(), value)));
        if let Some(payload) = fields.get_mut("payload").filter(|payload| !payload.is_string()) {
            *payload = payload.to_string().into();
        }
        let is_message = fields.get("event").and_then(Value::as_str).and_then(Event::named).is_none();
        if let Some(topic) = self.topic.filter(|topic| is_message && !mqtt::topic::valid_name(topic)) {
            return Err(Failure::Usage(format!("--topic `{topic}` is empty or has a wildcard: give a topic name")));
        }
        let payload = self.payload_file.as_deref().map(file::read_bytes).transpose()?;
        let now = SystemTime::UNIX_EPOCH.elapsed().map_or(0, millis);
        Ok(Context { fields, payload, seed: RandomState::new().hash_one(now).into() }.with_defaults(now))
    }
}

fn compile(session: &mut CommandContext<'_>, file: &RuleFile) -> Result<Vec<Rule>, Failure> {
    let (mut sinks, mut rules) = (sinks::read(&file.bridges).map_err(|why| file.usage_error(why))?, Vec::new());
    for keys in &file.rules {
        let mut definition = file::definition(keys).map_err(|why| file.usage_error(why))?;
        // The name of a file need not be a valid id.
        definition.id = definition.id.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_");
        if definition.id.is_empty() {
            definition.id = "test".into();
        }
        let place = if file.rules.len() > 1 { format!("[rules.{}]: ", definition.id) } else { String::new() };
        for name in sinks::add_missing(&mut sinks, &definition) {
            let name = printable(&name);
            writeln!(session.err, "the file has no [bridges.{name}]: its outputs have the default shape")?;
        }
        rules.push(Rule::compile(definition, &sinks).map_err(|mistake| file.usage_error(format!("{place}{mistake}")))?);
    }
    Ok(rules)
}
