//! An InfluxDB action becomes a webhook that sends line protocol.

use std::collections::BTreeMap;

use rules::{Format, ShapeText, SinkKind};

use super::super::connection::{Translated, host_and_port, required_text, secret, text};
use super::super::tls;
use super::draft::BridgeDraft;
use super::http;

const MESSAGE_TIME: &str = "${timestamp}";

pub(super) fn translate(draft: &mut BridgeDraft<'_>) -> Translated<()> {
    let connector = draft.connector;
    let api = connector.get("parameters").unwrap_or(connector);
    let (body, precision) = line_template(draft)?;
    let address = text(connector, "server").unwrap_or("127.0.0.1").trim_end_matches('/');
    let has_tls = tls::is_enabled(connector) || address.starts_with("https://");
    let server = host_and_port(address.trim_start_matches("https://").trim_start_matches("http://"), 8086)?;
    let origin = format!("http{}://{server}", if has_tls { "s" } else { "" });
    let value = |key| required_text(api, key).map(percent_encode);
    match text(api, "influxdb_type").unwrap_or(&draft.channel.kind) {
        "influxdb_api_v1" => {
            let precision = match precision {
                "ns" => "n",
                "us" => "u",
                same => same,
            };
            draft
                .section
                .set_text("address", &format!("{origin}/write?db={}&precision={precision}", value("database")?));
            if text(api, "username").is_some_and(|name| name.contains(':')) {
                return Err("`username` has a colon, which HTTP does not allow: use another user".into());
            }
            draft.set_login(api)?;
        }
        "influxdb_api_v2" => {
            let query = format!("org={}&bucket={}&precision={precision}", value("org")?, value("bucket")?);
            draft.section.set_text("address", &format!("{origin}/api/v2/write?{query}"));
            let token = format!("Token {}", secret(api, "token", draft.paths)?.ok_or("`token` is missing: set it")?);
            http::write_headers(draft, &BTreeMap::from([("authorization".to_owned(), &*token)]))?;
        }
        _ => return Err("`influxdb_type` is not translated: write influxdb_api_v1 or influxdb_api_v2".into()),
    }
    draft.section.set_text("format", "lines");
    let shape = ShapeText { body: Some(&body), format: Some(Format::Lines), ..ShapeText::default() };
    draft.set_templates(SinkKind::Http, shape)?;
    draft.note(
        "a missing or null value fails the rule for that message, where EMQX omits the field. If devices leave out \
         values, use coalesce or test for them in WHERE",
    );
    draft.set_tls(SinkKind::Http, has_tls)
}

/// Returns the template, and the unit of its timestamps. As in EMQX, the default is the time of the message. InfluxDB
/// would otherwise take the time at which a line leaves the queue.
fn line_template<'a>(draft: &mut BridgeDraft<'a>) -> Translated<(String, &'a str)> {
    let precision = text(draft.parameters, "precision").unwrap_or("ms");
    if !["ns", "us", "ms", "s"].contains(&precision) {
        return Err("`precision` is not valid: write ns, us, ms or s".into());
    }
    let invalid = "`write_syntax` is not line protocol: write MEASUREMENT,TAG=VALUE FIELD=VALUE TIMESTAMP";
    let (mut lines, mut units) = (Vec::new(), Vec::new());
    for line in required_text(draft.parameters, "write_syntax")?.lines().map(str::trim).filter(|line| !line.is_empty())
    {
        let (series, fields, time) = match split_unquoted(line, ' ')[..] {
            [series, fields] => (series, fields, MESSAGE_TIME),
            [series, fields, time] => (series, fields, time),
            _ => return Err(invalid.into()),
        };
        if !split_unquoted(fields, ',')
            .into_iter()
            .all(|field| matches!(split_unquoted(field, '=')[..], [_, value] if is_valid_field_value(value)))
        {
            return Err("a field in `write_syntax` is not valid: write NAME=VALUE, with a text in quotes".into());
        }
        lines.push(format!("{series} {fields} {time}"));
        units.push(if time == MESSAGE_TIME { "ms" } else { precision });
    }
    units.dedup();
    match units[..] {
        [unit] => {
            if unit != precision {
                draft.note("`precision`: the bridge writes the time of a message in milliseconds");
            }
            Ok((lines.join("\n"), unit))
        }
        [] => Err(invalid.into()),
        _ => Err("the timestamps in `write_syntax` have different units: write an action for each unit".into()),
    }
}

/// EMQX also accepts a text without quotes, but InfluxDB does not.
fn is_valid_field_value(value: &str) -> bool {
    let number = value.strip_suffix(['i', 'u']).unwrap_or(value);
    let is_placeholder =
        number.strip_prefix("${").and_then(|it| it.strip_suffix('}')).is_some_and(|it| !it.contains('}'));
    let is_text = value.len() > 1 && value.starts_with('"') && value.ends_with('"');
    let is_boolean = ["t", "true", "f", "false"].contains(&&*value.to_ascii_lowercase());
    is_placeholder || is_text || is_boolean || number.parse::<f64>().is_ok_and(f64::is_finite)
}

/// Splits at separators that are neither escaped nor in quotes, and drops empty parts.
fn split_unquoted(text: &str, separator: char) -> Vec<&str> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let separates = |c: char| {
        let is_plain = !std::mem::take(&mut is_escaped);
        is_escaped = is_plain && c == '\\';
        is_quoted ^= is_plain && c == '"';
        is_plain && !is_quoted && c == separator
    };
    text.split(separates).filter(|part| !part.is_empty()).collect()
}

fn percent_encode(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    text.bytes().map(|byte| if is_plain(byte) { char::from(byte).into() } else { format!("%{byte:02X}") }).collect()
}
