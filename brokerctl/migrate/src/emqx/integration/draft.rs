//! A bridge while it is translated, and the steps that all types share.

use std::sync::Arc;

use rules::{Definition, Shape, ShapeText, Sink, SinkKind};
use serde_json::Value as Json;

use super::super::connection::{Translated, check_single_line, password, text};
use super::super::node::Node;
use super::super::tls::{self, Options};
use super::channel::Channel;
use crate::paths::Paths;
use crate::report::Report;
use crate::section::Section;

/// Settings that only describe a connection, or tune its pool, buffers and timers.
const TUNING_KEYS: &[&str] = &[
    "buffer",
    "compression",
    "connect_timeout",
    "created_at",
    "description",
    "direction",
    "disable_prepared_statements",
    "enable",
    "enable_pipelining",
    "health_check_topic",
    "kafka_header_value_encode_mode",
    "last_modified_at",
    "max_batch_bytes",
    "max_inactive",
    "max_inflight",
    "max_linger_bytes",
    "max_linger_time",
    "max_retries",
    "metadata_request_timeout",
    "min_metadata_refresh_interval",
    "mode",
    "partition_count_refresh_interval",
    "pool_size",
    "pool_type",
    "query_mode",
    "reconnect_interval",
    "request_timeout",
    "required_acks",
    "resource_opts",
    "retry_interval",
    "socket_opts",
    "sync_query_timeout",
    "tags",
];

/// The steps of one type of bridge.
pub(super) type TranslateFn = fn(&mut BridgeDraft<'_>) -> Translated<()>;

pub(super) struct BridgeDraft<'a> {
    pub(super) channel: &'a Channel<'a>,
    pub(super) connector: &'a Node,
    /// The settings of the action or source.
    pub(super) parameters: &'a Node,
    pub(super) paths: &'a Paths,
    pub(super) section: Section,
    pub(super) sink: Option<Sink>,
    /// The action with which a rule sends a row to this bridge.
    pub(super) action: Option<Json>,
    pub(super) is_source: bool,
    /// The rules for topics that EMQX forwards without a rule.
    pub(super) rules: Vec<Definition>,
    /// Added to the main report only if the translation succeeds.
    pub(super) report: Report,
}

impl<'a> BridgeDraft<'a> {
    pub(super) fn new(
        channel: &'a Channel<'a>,
        name: String,
        paths: &'a Paths,
        translate: TranslateFn,
    ) -> Translated<Self> {
        let missing = || format!("`{}` is not defined: name the file that has it too", channel.connector_label);
        let (connector, node) = (channel.connector.ok_or_else(missing)?, channel.node);
        let parameters = ["parameters", "kafka", "remote"].iter().find_map(|key| node.get(key)).unwrap_or(node);
        let (sink, action, is_source, rules, report) = Default::default();
        let section = Section::new("bridges", name);
        let mut draft = Self { channel, connector, parameters, paths, section, sink, action, is_source, rules, report };
        translate(&mut draft)?;
        draft.forward(text(node, "local_topic"))?;
        draft.report_unused(node, &channel.origin.label);
        draft.report_unused(connector, &channel.connector_label);
        Ok(draft)
    }

    pub(super) fn note(&mut self, why: &str) {
        self.report.notes.push(self.channel.origin.remark(why));
    }

    pub(super) fn warn(&mut self, why: &str) {
        self.report.lost.push(self.channel.origin.remark(why));
    }

    /// Checks the templates as brokerd does, and writes them.
    pub(super) fn set_templates(&mut self, kind: SinkKind, text: ShapeText<'_>) -> Translated<()> {
        let shape = Shape::new(kind, text).map_err(|mistake| format!("the template for the {mistake}"))?;
        for (key, template) in [("path", text.path), ("key", text.key), ("body", text.body)] {
            template.into_iter().for_each(|template| self.section.set_text(key, template));
        }
        if kind != SinkKind::Mqtt {
            self.action = Some(format!("{}:{}", kind.word(), self.section.name).into());
        }
        self.sink = Some(Sink { kind, shape: Arc::new(shape) });
        Ok(())
    }

    /// Sends the messages of a local topic filter to the bridge.
    pub(super) fn forward(&mut self, filter: Option<&str>) -> Translated<()> {
        let (Some(filter), Some(action)) = (filter, self.action.clone()) else { return Ok(()) };
        if filter.contains('"') {
            return Err("a rule cannot name a local topic with a quotation mark: use a wildcard for that level".into());
        }
        self.add_rule("out", filter, action);
        Ok(())
    }

    pub(super) fn add_rule(&mut self, direction: &str, source: &str, action: Json) {
        let (id, sql) = (format!("{}-{direction}", self.section.name), format!("SELECT * FROM \"{source}\""));
        self.rules.push(Definition { id, sql, actions: vec![action], ..Definition::default() });
    }

    /// Reads `username` and `password`.
    pub(super) fn set_login(&mut self, node: &Node) -> Translated<()> {
        let (user, password) = (text(node, "username"), password(node, self.paths)?);
        let Some(user) = user else {
            return password.map_or(Ok(()), |_| Err("the password has no user name: set `username`".into()));
        };
        self.section.set_text("remote_username", check_single_line(user, "username")?);
        self.section.set_secret("remote_password_file", "password", password);
        Ok(())
    }

    /// `is_on` tells whether the address has TLS.
    pub(super) fn set_tls(&mut self, kind: SinkKind, is_on: bool) -> Translated<()> {
        let has_server_name = matches!(kind, SinkKind::Http | SinkKind::Mqtt);
        let options = Options { has_server_name, can_skip_verification: kind == SinkKind::Postgres };
        if let Some(why) = tls::translate(self.connector, is_on, options, self.paths, &mut self.section)? {
            self.warn(why);
        }
        Ok(())
    }

    /// Reports the settings that no step has consumed.
    fn report_unused(&mut self, node: &Node, label: &str) {
        for (key, child) in node.children() {
            let label = format!("{label}.{key}");
            // Each half of an older MQTT bridge reports its own settings.
            let is_half = matches!(&*key, "ingress" | "egress") && child.get("remote").is_some();
            if child.is_consumed() || is_half || TUNING_KEYS.contains(&&*key) {
                continue;
            }
            if child.is_object() {
                self.report_unused(child, &label);
            } else if child.text().is_some_and(|it| !it.is_empty()) || !child.children().is_empty() {
                let why = "brokerd's bridges do not have this setting or value: check that the target works without it";
                self.report.warn(&child.place, format!("`{label}`: {why}"));
            }
        }
    }
}
