//! The environment variables that one file gives to EMQX.

use std::collections::BTreeSet;
use std::path::Path;

use super::super::report::{Location, Remark};
use super::yaml::{Content, Yaml};

pub(super) const PREFIX: &str = "EMQX_";
pub(super) const SAVE_VARIABLES: &str =
    "Save the variables of one node with `docker exec emqx env`, and give that file in --env";
pub(super) const OTHER_SOURCE: &str = "this line takes variables from another place, which may contain restrictions";
/// Parts of keys and options that name another source of variables.
const SOURCE_KEYWORDS: [&str; 6] = ["env_file", "env-file", "envFrom", "EnvironmentFile", "valuesFrom", "valueFiles"];

const MAX_KEYS: usize = 32;
/// These names without `__` are read whatever their value. Others, such as `EMQX_LOG_DIR`, are for start scripts, unless
/// their value is an object or a list.
pub(super) const ROOT_KEYS: [&str; 7] =
    ["authentication", "authorization", "features", "listeners", "mqtt", "security_profile", "zones"];

/// The text that EMQX gets, or why it is not known and what to do.
pub(super) type VariableValue = Result<String, &'static str>;

#[derive(Clone, Debug)]
pub(super) struct Variable {
    pub(super) name: String,
    pub(super) value: VariableValue,
    pub(super) line: usize,
}

pub(super) struct Variables {
    file: String,
    pub(super) list: Vec<Variable>,
    /// Why variables may be missing.
    pub(super) gaps: Vec<Remark>,
    /// The names of the first container.
    first_names: Option<BTreeSet<String>>,
}

impl Variables {
    pub(super) fn new(file: &Path) -> Self {
        Self { file: file.display().to_string(), list: Vec::new(), gaps: Vec::new(), first_names: None }
    }

    pub(super) fn place(&self, line: usize) -> Location {
        Location { file: self.file.clone(), line }
    }

    pub(super) fn add_gap(&mut self, line: usize, why: &str, remedy: &str) {
        self.gaps.push(Remark::at(&self.place(line), format!("{why}. {remedy}")));
    }

    /// Any container of a file may be the one that is migrated, so all need the same variables.
    pub(super) fn add_container(&mut self, line: usize, variables: Vec<Variable>, remedy: &str) {
        let names: BTreeSet<_> = variables.iter().map(|variable| variable.name.clone()).collect();
        if *self.first_names.get_or_insert_with(|| names.clone()) != names {
            self.add_gap(line, "this service has other variables than the first one", remedy);
        }
        self.list.extend(variables);
    }
}

/// Whether a text has the name of a variable. The prefix inside a name, as in `SHOP_EMQX_URL`, belongs to another program.
pub(super) fn has_name(text: &str) -> bool {
    text.match_indices(PREFIX).any(|(at, _)| !text[..at].ends_with('_'))
}

pub(super) fn is_name(name: &str) -> bool {
    name.starts_with(PREFIX) && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
}

/// Whether a key of YAML, or a line of a script or a unit, loads variables.
pub(super) fn names_other_source(text: &str) -> bool {
    let text = text.split(" #").next().unwrap_or_default();
    let runs_file = |command: &str| matches!(command.trim().split_once(char::is_whitespace), Some(("source" | ".", _)));
    SOURCE_KEYWORDS.iter().any(|word| text.contains(word)) || text.split([';', '&']).any(runs_file)
}

/// The text that Compose or Helm makes of a value. Both print Booleans and numbers in their own way.
pub(super) fn text_of(yaml: &Yaml) -> VariableValue {
    match &yaml.content {
        Content::Plain(text) if matches!(&**text, "True" | "TRUE" | "False" | "FALSE") => Ok(text.to_lowercase()),
        Content::Plain(text) if is_rewritten_number(text) => {
            Err("YAML reads this value as a number, and changes it. Put the value that EMQX has in quotes")
        }
        Content::Plain(text) | Content::Quoted(text) if yaml.tag.as_ref().is_none_or(|tag| tag != "!!binary") => {
            Ok(text.trim_end_matches('\n').to_owned())
        }
        Content::Null => Err("this variable gets its value elsewhere. Write the value, or remove the line"),
        _ => Err("this value is not a text. Put the value that EMQX has in quotes"),
    }
}

/// Such as `007`, `1.50`, `1e3`, `0x1f` or `1_000`.
fn is_rewritten_number(text: &str) -> bool {
    let digits = text.replace('_', "");
    let has_radix =
        |(prefix, radix)| digits.strip_prefix(prefix).is_some_and(|it| u64::from_str_radix(it, radix).is_ok());
    if text.starts_with('_') {
        false
    } else if let Ok(number) = digits.parse::<i64>() {
        number.to_string() != text
    } else if let Some(number) = digits.parse::<f64>().ok().filter(|number| number.is_finite()) {
        number.to_string() != text
    } else {
        [("0x", 16), ("0o", 8), ("0b", 2)].into_iter().any(has_radix)
    }
}

pub(super) fn is_setting(name: &str, value: &str) -> bool {
    match &keys(name)[..] {
        [] => false,
        [root] => ROOT_KEYS.contains(&&**root) || value.starts_with(['{', '[']),
        _ => true,
    }
}

pub(super) fn keys(name: &str) -> Vec<String> {
    let name = name.strip_prefix(PREFIX).unwrap_or(name).to_lowercase();
    name.splitn(MAX_KEYS, "__").filter(|key| !key.is_empty()).map(str::to_owned).collect()
}
