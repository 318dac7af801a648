//! A bridge while it is translated, and the steps that all types share.

use std::sync::Arc;

use rules::{Definition, Shape, ShapeText, Sink, SinkKind};
use serde_json::Value as Json;

use super::super::node::Node;
use super::super::sources::resolve;
use super::channel::Channel;
use super::origin::Translated;
use crate::command::migrate::bridges::address;
use crate::command::migrate::lines::read_text;
use crate::command::migrate::paths::Paths;
use crate::command::migrate::report::Report;
use crate::command::migrate::section::{Section, Setting};

const MAX_CREDENTIAL: usize = 4000;

/// Settings that only describe a connection, or tune its pool, buffers and timers.
const TUNING: &[&str] = &[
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
pub(super) type Translate = fn(&mut Draft<'_>) -> Translated<()>;

pub(super) struct Draft<'a> {
    pub(super) channel: &'a Channel<'a>,
    pub(super) connector: &'a Node,
    /// The settings of the action or source.
    pub(super) parameters: &'a Node,
    pub(super) paths: &'a Paths,
    pub(super) section: Section,
    pub(super) sink: Option<Sink>,
    /// What a rule writes to send a row to this bridge.
    pub(super) action: Option<Json>,
    pub(super) is_source: bool,
    /// The rules for topics that EMQX forwards without a rule.
    pub(super) rules: Vec<Definition>,
    /// It counts only if the translation succeeds.
    pub(super) report: Report,
}

impl<'a> Draft<'a> {
    pub(super) fn of(
        channel: &'a Channel<'a>,
        name: String,
        paths: &'a Paths,
        translate: Translate,
    ) -> Translated<Self> {
        let missing = || format!("`{}` is not defined: name the file that has it too", channel.connector_label);
        let (connector, node) = (channel.connector.ok_or_else(missing)?, channel.node);
        let parameters = ["parameters", "kafka", "remote"].iter().find_map(|key| node.get(key)).unwrap_or(node);
        let (sink, action, is_source, rules, report) = Default::default();
        let section = Section::new("bridge", name);
        let mut draft = Self { channel, connector, parameters, paths, section, sink, action, is_source, rules, report };
        translate(&mut draft)?;
        draft.forward(text(node, "local_topic"))?;
        draft.report_rest(node, &channel.origin.label);
        draft.report_rest(connector, &channel.connector_label);
        Ok(draft)
    }

    pub(super) fn note(&mut self, why: &str) {
        self.report.notes.push(self.channel.origin.remark(why));
    }

    pub(super) fn lose(&mut self, why: &str) {
        self.report.lost.push(self.channel.origin.remark(why));
    }

    /// Checks the templates as brokerd does, and writes them.
    pub(super) fn shape(&mut self, kind: SinkKind, text: ShapeText<'_>) -> Translated<()> {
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
    pub(super) fn login(&mut self, node: &Node) -> Translated<()> {
        let (user, password) = (text(node, "username"), self.secret(node, "password")?);
        let Some(user) = user else {
            return password.map_or(Ok(()), |_| Err("the password has no user name: set `username`".into()));
        };
        if password.as_ref().is_some_and(|it| !files::secrets(it).is_ok_and(|read| read == [it.as_str()])) {
            return Err("a password file cannot hold `password`, because of its spaces or quotes: change it".into());
        }
        self.section.set_text("remote_username", one_line(user, "username")?);
        let file = password.map(|text| ("remote_password_file", Setting::Secret { extension: "password", text }));
        self.section.keys.extend(file);
        Ok(())
    }

    /// EMQX reads a secret that begins with `file://` from that file.
    pub(super) fn secret(&self, node: &Node, key: &str) -> Translated<Option<String>> {
        let Some(value) = text(node, key) else { return Ok(None) };
        let unreadable = |why| format!("the file in `{key}` {why}: copy it to this machine, or use --map-path");
        let secret = match value.strip_prefix("file://") {
            Some(file) => read_text(&resolve(file, self.paths)).map_err(unreadable)?.trim_end().to_owned(),
            None => value.to_owned(),
        };
        one_line(&secret, key)?;
        Ok(Some(secret).filter(|it| !it.is_empty()))
    }

    /// Reports the settings that no step has consumed.
    fn report_rest(&mut self, node: &Node, label: &str) {
        for (key, child) in node.children() {
            let label = format!("{label}.{key}");
            // Each half of an older MQTT bridge reports its own settings.
            let is_half = matches!(&*key, "ingress" | "egress") && child.get("remote").is_some();
            if child.is_consumed() || is_half || TUNING.contains(&&*key) {
                continue;
            }
            if child.is_object() {
                self.report_rest(child, &label);
            } else if child.text().is_some_and(|it| !it.is_empty()) || !child.children().is_empty() {
                let why = "brokerd's bridges do not have this setting or value: check that the target works without it";
                self.report.lose(&child.place, format!("`{label}`: {why}"));
            }
        }
    }
}

/// Consumes a text. An empty one counts as missing.
pub(super) fn text<'n>(node: &'n Node, key: &str) -> Option<&'n str> {
    node.read(key, Some).filter(|it| !it.is_empty())
}

pub(super) fn required<'n>(node: &'n Node, key: &str) -> Translated<&'n str> {
    text(node, key).ok_or_else(|| format!("`{key}` is missing: set it, or name the file that has it too"))
}

pub(super) fn one_line<'t>(text: &'t str, key: &str) -> Translated<&'t str> {
    if text.len() > MAX_CREDENTIAL || text.contains(char::is_control) {
        return Err(format!("`{key}` has a control character or more than {MAX_CREDENTIAL} bytes: change it"));
    }
    Ok(text)
}

/// Returns `HOST:PORT`.
pub(super) fn server(text: &str, usual_port: u16) -> Translated<String> {
    if text.contains("${") {
        return Err("the host has a placeholder, but a bridge has a fixed host: write an action for each host".into());
    }
    if text.contains('@') {
        return Err("the address has a user name: move it into `username`, or into an Authorization header".into());
    }
    let has_port = text.contains(':') && !text.ends_with(']');
    address(&if has_port { text.to_owned() } else { format!("{text}:{usual_port}") })
        .ok_or_else(|| "the address of the server is not valid: write HOST:PORT".into())
}
