//! An MQTT action or source becomes a bridge to that broker.

use mqtt::bridge_topic::BridgeTopic;
use rules::{ShapeText, SinkKind};
use serde_json::json;

use super::super::connection::{Translated, check_single_line, host_and_port, required_text, text};
use super::super::node::Node;
use super::super::tls;
use super::super::values::{boolean, milliseconds, number};
use super::channel::Role;
use super::draft::BridgeDraft;
use crate::toml_text::toml_text;

/// Rules republish a bridge's outgoing messages below this level. `#` does not match it, and the migrated access rules
/// do not allow it.
const EGRESS_TOPIC_PREFIX: &str = "$egress";

pub(super) fn translate(draft: &mut BridgeDraft<'_>) -> Translated<()> {
    let (connector, node, parameters) = (draft.connector, draft.channel.node, draft.parameters);
    let address = required_text(connector, "server")?;
    let has_tls = tls::is_enabled(connector) || address.starts_with("mqtts://");
    let server = host_and_port(address.trim_start_matches("mqtts://").trim_start_matches("mqtt://"), 1883)?;
    draft.section.set_text("address", &format!("mqtt{}://{server}", if has_tls { "s" } else { "" }));
    draft.set_templates(SinkKind::Mqtt, ShapeText::default())?;
    let line = match draft.channel.role {
        Role::Source => ingress(draft, parameters, node.get("local").or_else(|| parameters.get("local")))?,
        Role::Action => egress(draft, parameters)?,
        Role::Bridge => return Err("the bridge has neither `ingress.remote` nor `egress.remote`: remove it".into()),
    };
    draft.forward(text(node, "local.topic"))?;
    draft.section.set("topic", format!("[{}]", toml_text(&line)));
    set_session_options(draft)?;
    draft.set_login(connector)?;
    draft.set_tls(SinkKind::Mqtt, has_tls)
}

/// Returns the line for `topic`.
fn ingress(draft: &mut BridgeDraft<'_>, remote: &Node, local: Option<&Node>) -> Translated<String> {
    let (filter, qos) = (required_text(remote, "topic")?, remote.read("qos", number(0..=2)).unwrap_or(1));
    let line = format!("\"{filter}\" in {qos}");
    if filter.contains('"') || filter.contains(EGRESS_TOPIC_PREFIX) || BridgeTopic::parse(&line).is_err() {
        return Err("a bridge cannot subscribe to the remote `topic`: write a plain or shared topic filter".into());
    }
    remote.read("no_local", boolean);
    draft.is_source = true;
    if let Some((local, topic)) = local.and_then(|local| Some((local, text(local, "topic")?))) {
        let value = |key, default| text(local, key).unwrap_or(default);
        let args = [topic, value("payload", "${.}"), value("qos", "${qos}"), value("retain", "${retain}")];
        if args == ["${topic}", "${payload}", "${qos}", "${retain}"] {
            return Ok(line);
        }
        let [topic, payload, qos, retain] = args;
        let args = json!({"topic": topic, "payload": payload, "qos": qos, "retain": retain});
        let source = format!("$bridges/mqtt:{}", draft.section.name);
        draft.add_rule("in", &source, json!({"function": "republish", "args": args}));
    }
    local.into_iter().for_each(Node::consume);
    draft.warn(
        "brokerd also publishes fetched messages under their remote topics, where subscribers and other rules get them. \
         Deny these topics in acl.conf if they are private, and remove any action that republishes to the same topic",
    );
    Ok(line)
}

/// Returns the line for `topic`.
fn egress(draft: &mut BridgeDraft<'_>, remote: &Node) -> Translated<String> {
    let qos = match text(remote, "qos").unwrap_or("1") {
        "0" => 0,
        "1" => 1,
        "2" => {
            draft.warn("outgoing messages have QoS 1 instead of 2, so the receiver must accept duplicates");
            1
        }
        _ => {
            draft.note("all outgoing messages have QoS 1, whatever the template in `qos` yields");
            1
        }
    };
    let prefix = format!("{EGRESS_TOPIC_PREFIX}/{}/", draft.section.name);
    let args = json!({
        "topic": format!("{prefix}{}", required_text(remote, "topic")?),
        "payload": text(remote, "payload").unwrap_or("${.}"),
        "qos": qos,
        "retain": text(remote, "retain").unwrap_or("false"),
        "direct_dispatch": true,
    });
    draft.action = Some(json!({"function": "republish", "args": args}));
    draft.note(&format!("rules republish to `{prefix}TOPIC`, and the bridge sends that as TOPIC"));
    Ok(format!("# out {qos} {prefix} \"\""))
}

/// Writes EMQX's defaults out where those of brokerd differ.
fn set_session_options(draft: &mut BridgeDraft<'_>) -> Translated<()> {
    let connector = draft.connector;
    let version = connector.read_one_of("proto_ver", &["v4", "v5"]);
    draft.section.set_text("protocol", if version == Some("v5") { "5.0" } else { "3.1.1" });
    let prefix = check_single_line(text(connector, "clientid_prefix").unwrap_or("brokerd"), "clientid_prefix")?;
    draft.section.set_text("remote_clientid", &format!("{prefix}:{}", draft.section.name));
    draft.note(
        "the bridge has a new client id. Check that the remote broker allows it, and that no other client has it",
    );
    draft.section.set("clean_session", connector.read("clean_start", boolean).unwrap_or(true));
    draft.section.set("try_private", connector.read("bridge_mode", boolean).unwrap_or(false));
    let seconds = |text| milliseconds(text).map(|it| it / 1000).filter(|it| (5..=65_535).contains(it));
    draft.section.set("keepalive", connector.read("keepalive", seconds).unwrap_or(160));
    draft.section.set("max_inflight", connector.read("max_inflight", number(1..=1000)).unwrap_or(32));
    Ok(())
}
