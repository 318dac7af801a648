//! A PostgreSQL or TimescaleDB action becomes a bridge to PostgreSQL.

use rules::{ShapeText, SinkKind};

use super::super::connection::{Translated, host_and_port, required_text, text};
use super::super::tls;
use super::draft::BridgeDraft;
use super::insert::Insert;

/// EMQX's statement for an action without `sql`.
const DEFAULT_SQL: &str = "INSERT INTO t_mqtt_msg(msgid, topic, qos, payload, arrived) \
                       VALUES (${id}, ${topic}, ${qos}, ${payload}, TO_TIMESTAMP((${timestamp} :: bigint)/1000))";

pub(super) fn translate(draft: &mut BridgeDraft<'_>) -> Translated<()> {
    let connector = draft.connector;
    let (server, database) =
        (host_and_port(required_text(connector, "server")?, 5432)?, required_text(connector, "database")?);
    if !database.bytes().all(|byte| byte.is_ascii_graphic() && !b"/%?#".contains(&byte)) {
        return Err("the name in `database` does not fit into brokerd's address: use one without special signs".into());
    }
    let mode = match (tls::is_enabled(connector), tls::verifies_peer(connector)) {
        (false, _) => "disable",
        (true, false) => "require",
        (true, true) => "verify-full",
    };
    draft.section.set_text("address", &format!("postgres://{server}/{database}?sslmode={mode}"));
    let insert = Insert::translate(text(draft.parameters, "sql").unwrap_or(DEFAULT_SQL));
    let Insert { body, statement } = insert.map_err(|why| format!("`sql` {why}"))?;
    draft.set_templates(SinkKind::Postgres, ShapeText { body: Some(&body), ..ShapeText::default() })?;
    draft.section.set_text("statement", &statement);
    draft.note(
        "values reach PostgreSQL as JSON. A missing value is NULL, a text that is valid JSON is read as JSON, and a \
         binary value fails the rule. For a bytea column, select base64_encode(...) and decode it in `statement`",
    );
    draft.set_login(connector)?;
    draft.set_tls(SinkKind::Postgres, tls::is_enabled(connector))
}
