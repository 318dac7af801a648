//! The variables in YAML that is no Compose file, such as the values of Helm or a manifest of Kubernetes.

use super::variables::{
    OTHER_SOURCE, PREFIX, SAVE_VARIABLES, Variable, VariableValue, Variables, has_name, is_name, names_other_source,
    text_of,
};
use super::yaml::{Content, Yaml};

pub(super) const HELM_VARIABLES: &str = "emqxConfig";
/// Some releases of EMQX's chart leave out a variable with such a value, unless it is quoted.
const FALSE_IN_HELM: [&str; 5] = ["false", "no", "off", "n", "0"];

pub(super) fn has_helm_variables(documents: &[Yaml]) -> bool {
    documents.iter().flat_map(Yaml::descendants).any(|(key, _)| key == HELM_VARIABLES)
}

pub(super) fn add_variables(documents: &[Yaml], found: &mut Variables) {
    for (key, value) in documents.iter().flat_map(Yaml::descendants) {
        if let Some(why) = hidden_variables(key, value) {
            found.add_gap(value.line, why, SAVE_VARIABLES);
        }
        let mut variables = Vec::new();
        for (name, entry) in value.entries() {
            if is_name(name) {
                let value =
                    if key == HELM_VARIABLES { helm_value(entry) } else { text_of(entry).and_then(without_dollars) };
                variables.push(Variable { name: name.clone(), value, line: entry.line });
            } else if key == HELM_VARIABLES {
                let why = format!("Helm makes a variable of this line, although it lacks `{PREFIX}`");
                found.add_gap(entry.line, &why, SAVE_VARIABLES);
            }
        }
        for item in value.items() {
            if let Some((name, text)) = assignment(item) {
                let value = without_dollars(text.trim_end_matches('\n').to_owned());
                variables.push(Variable { name: name.to_owned(), value, line: item.line });
            }
        }
        if !variables.is_empty() {
            found.add_container(value.line, variables, SAVE_VARIABLES);
        }
    }
}

/// An element of a list such as `EMQX_NAME=a`.
fn assignment(item: &Yaml) -> Option<(&str, &str)> {
    item.text()?.split_once('=').filter(|(name, _)| is_name(name))
}

/// Why an entry may set variables that are not read.
fn hidden_variables(key: &str, value: &Yaml) -> Option<&'static str> {
    let is_variable = is_name(key) || key.is_empty() && assignment(value).is_some();
    let lines = || files::lines(value.text().unwrap_or_default()).map(|(_, line)| line);
    if is_variable || value.is_empty() {
        None
    } else if names_other_source(key) || matches!(key, "extends" | "include") || lines().any(names_other_source) {
        Some(OTHER_SOURCE)
    } else if value.get("environment").is_some() && value.get("ports").is_some() {
        Some("this looks like a service of Compose outside of `services`, so its ports are not known")
    } else if key == HELM_VARIABLES && !value.is_mapping()
        || has_name(key)
        || lines().any(|line| has_name(line) || line.contains(HELM_VARIABLES))
    {
        Some("this entry may set variables in a form that is not read")
    } else {
        None
    }
}

fn helm_value(entry: &Yaml) -> VariableValue {
    let text = text_of(entry)?;
    if matches!(entry.content, Content::Plain(_)) && FALSE_IN_HELM.contains(&&*text.to_lowercase()) {
        Err("EMQX's chart may leave out this value. If EMQX has it, put it in quotes. If not, remove the line")
    } else if text.contains("{{") {
        Err("Helm fills in this template. Write the value that EMQX has")
    } else {
        Ok(text)
    }
}

/// Compose, Kubernetes and other programs each have their own rules for these.
fn without_dollars(text: String) -> VariableValue {
    let has_variable = text.split("${").skip(1).any(|rest| rest.starts_with(|c: char| c.is_ascii_uppercase()));
    if has_variable || text.contains("$$") || text.contains("$(") {
        return Err(
            "the program that reads this file may replace a `$` in this value. Give the whole Compose file or the \
                    output of `docker exec emqx env` in --env",
        );
    }
    Ok(text)
}
