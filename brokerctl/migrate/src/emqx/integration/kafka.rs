//! A Kafka producer becomes a bridge to Kafka.

use rules::{ShapeText, SinkKind};

use super::super::connection::{Translated, host_and_port, required_text, text};
use super::super::node::Node;
use super::super::tls;
use super::draft::BridgeDraft;
use crate::bridges::MAX_ADDRESSES;
use crate::toml_text::toml_list;

pub(super) fn translate(draft: &mut BridgeDraft<'_>) -> Translated<()> {
    let (connector, parameters) = (draft.connector, draft.parameters);
    let topic = required_text(parameters, "topic")?;
    if topic.len() > 249 || !topic.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)) {
        return Err("`topic` is not the name of one Kafka topic: write an action for each topic".into());
    }
    connector.read_one_of("authentication", &["none"]);
    let login = connector.get("authentication").filter(|it| it.text() != Some("none"));
    let query = match login.map(|login| text(login, "mechanism")) {
        None | Some(Some("plain")) => "",
        Some(Some("scram_sha_256")) => "?sasl=scram-sha-256",
        Some(Some("scram_sha_512")) => "?sasl=scram-sha-512",
        Some(_) => return Err("brokerd does not have this `authentication`: use SASL/PLAIN or SCRAM".into()),
    };
    let hosts = connector.get("bootstrap_hosts").and_then(Node::string_list).unwrap_or_default();
    if !(1..=MAX_ADDRESSES).contains(&hosts.len()) {
        return Err(format!("`bootstrap_hosts` is not valid: write 1 to {MAX_ADDRESSES} servers"));
    }
    connector.ignore("bootstrap_hosts");
    connector.read_one_of("allow_auto_topic_creation", &["false"]);
    let has_tls = tls::is_enabled(connector);
    let scheme = if has_tls { "kafkas" } else { "kafka" };
    let url = |host| host_and_port(host, 9092).map(|server| format!("{scheme}://{server}/{topic}{query}"));
    draft.section.set("address", toml_list(&hosts.into_iter().map(url).collect::<Translated<Vec<_>>>()?));

    let key = Some(parameters.read("message.key", Some).unwrap_or("${.clientid}")).filter(|key| !key.is_empty());
    let body = text(parameters, "message.value").or(Some("${.}"));
    draft.set_templates(SinkKind::Kafka, ShapeText { body, key, ..ShapeText::default() })?;
    parameters.read_one_of("message.timestamp", &["${.timestamp}", "${timestamp}"]);
    parameters.read_one_of("partitions_limit", &["all_partitions"]);
    if key.is_none() {
        draft.note("the key is empty in EMQX. In brokerd, it is the MQTT topic");
    }
    if text(parameters, "partition_strategy") != Some("key_dispatch") {
        draft.note("the key chooses the partition, where EMQX chooses one at random");
    }
    login.map_or(Ok(()), |login| draft.set_login(login))?;
    draft.set_tls(SinkKind::Kafka, has_tls)
}
