//! Changes single headers of a stored bridge. Nobody can read the stored ones, so nobody can send the whole list again.

use brokerd_config::bridge_header;
use brokerd_config::stored::{Unit, with_old_secrets};
use proto::admin::QueryNodeText;
use proto::stored_config::{REMOVED_HEADER_PREFIX, STORED_HEADERS};
use serde_json::{Map, Value as Json};

use super::change::node_text;
use super::edits::Draft;

const KEY: &str = "headers";

fn lines(section: Option<&Json>) -> &[Json] {
    section.and_then(|section| section.get(KEY)?.as_array()).map_or(&[], Vec::as_slice)
}

/// In lower case. `None` for a line that is no header, which the check of the value refuses.
fn name_of(line: &Json) -> Option<String> {
    bridge_header(line.as_str()?).map(|(name, _)| name)
}

fn removed_name(line: &Json) -> Option<String> {
    let name = line.as_str()?.strip_prefix(REMOVED_HEADER_PREFIX)?;
    (!name.contains(':')).then(|| name.trim().to_ascii_lowercase())
}

fn listed(lines: &[Json]) -> String {
    let names: Vec<String> = lines.iter().filter_map(name_of).collect();
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

/// Like [`with_old_secrets`], but the placeholder can also be one line of `headers`. It then stands for the stored headers
/// that the other lines neither set nor remove.
pub(super) fn with_stored(unit: &str, mut fields: Map<String, Json>, old: Option<&Json>) -> Result<Json, String> {
    let has_placeholder = |lines: &&Vec<Json>| lines.iter().any(|line| line == STORED_HEADERS);
    let given = fields.get(KEY).and_then(Json::as_array).filter(has_placeholder).cloned();
    let (Some(mut added), Ok(Unit::Bridge(_))) = (given, Unit::parse(unit)) else {
        return with_old_secrets(unit, fields.into(), old);
    };
    let removed: Vec<String> = added.iter().filter_map(removed_name).collect();
    added.retain(|line| line != STORED_HEADERS && removed_name(line).is_none());
    let mut kept = lines(old).to_vec();
    // The name is not shown, because a mistyped line may be a secret.
    if removed.iter().any(|name| kept.iter().all(|line| name_of(line).as_ref() != Some(name))) {
        return Err(format!("{unit}.{KEY}: has no such header to remove. It has: {}", listed(&kept)));
    }
    let replaced: Vec<String> = added.iter().filter_map(name_of).chain(removed).collect();
    kept.retain(|line| name_of(line).is_none_or(|name| !replaced.contains(&name)));

    // The placeholder alone makes sure that the kept headers go to no other server.
    fields.remove(KEY);
    fields.extend((!kept.is_empty()).then(|| (KEY.to_owned(), STORED_HEADERS.into())));
    let name_kept = |why: String| match why.starts_with(&format!("{unit}.{KEY}:")) {
        true => format!("{why}, or remove it: {}", listed(&kept)),
        false => why,
    };
    let mut section = with_old_secrets(unit, fields.into(), old).map_err(name_kept)?;
    kept.extend(added);
    if let Some(fields) = section.as_object_mut().filter(|_| !kept.is_empty()) {
        fields.insert(KEY.to_owned(), kept.into());
    }
    Ok(section)
}

/// Names the headers that a change removes, because its old and new values are both hidden.
pub(super) fn removal_warning(unit: &str, draft: &Draft) -> Option<QueryNodeText> {
    let new: Vec<String> = lines(Some(draft.new.as_ref()?)).iter().filter_map(name_of).collect();
    let mut removed = lines(draft.old.value()).to_vec();
    removed.retain(|line| name_of(line).is_some_and(|name| !new.contains(&name)));
    (!removed.is_empty()).then(|| node_text("", format!("{unit}.{KEY}: this removes {}", listed(&removed))))
}
