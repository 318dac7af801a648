//! Reads `authz.superusers`. The user database does not know these users, because the key is in each node's configuration.

use std::collections::BTreeSet;

use proto::admin::Nothing;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;

use crate::api::Api;
use crate::failure::Failure;

const KEY: &str = "authz.superusers";

/// The superusers of the connected node. A tenant has none.
pub(super) async fn read(api: &mut Api, tenant: &str) -> Result<BTreeSet<String>, Failure> {
    if !tenant.is_empty() {
        return Ok(BTreeSet::new());
    }
    let Answer::Settings(settings) = api.ask_local(Question::Settings(Nothing {})).await? else {
        return Err(Failure::unexpected());
    };
    let Some(setting) = settings.rows.iter().find(|setting| setting.key == KEY) else { return Ok(BTreeSet::new()) };
    Ok(names(&setting.value))
}

/// A variable or a flag may have names with commas between them instead of a list.
fn names(value: &str) -> BTreeSet<String> {
    let split = |text: &str| text.split(',').map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned).collect();
    match files::toml_limits::allows_value(value).then(|| value.parse().ok()).flatten() {
        Some(toml::Value::Array(names)) => names.iter().filter_map(toml::Value::as_str).map(str::to_owned).collect(),
        Some(toml::Value::String(text)) => split(&text),
        _ => split(value),
    }
}

#[test]
fn names_are_read_in_each_form() {
    for value in [r#"["a", "b"]"#, r#""a, b""#, "a,b"] {
        assert_eq!(names(value), BTreeSet::from(["a".into(), "b".into()]), "{value}");
    }
}
