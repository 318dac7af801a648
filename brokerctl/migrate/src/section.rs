//! A section such as `[bridges.NAME]` or `[auth.http]`, with the files for its secrets.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use super::report::Remark;
use super::toml_text::{commented_out, toml_path, toml_text};
use crate::error::Error;

/// Leaves space for a number that makes the name unique.
const MAX_NAME: usize = 56;

pub(super) enum Setting {
    Toml(String),
    Path(PathBuf),
    /// The text of a new file beside `brokerd.toml`.
    Secret {
        extension: &'static str,
        text: String,
    },
}

pub(super) struct Section {
    /// `auth`, `authz`, `bridges` or `rules`
    table: &'static str,
    pub(super) name: String,
    pub(super) keys: Vec<(&'static str, Setting)>,
    /// Why the section is commented out.
    pub(super) disabled: Vec<Remark>,
}

impl Section {
    pub(super) const fn new(table: &'static str, name: String) -> Self {
        Self { table, name, keys: Vec::new(), disabled: Vec::new() }
    }

    pub(super) fn set(&mut self, key: &'static str, toml: impl ToString) {
        self.keys.push((key, Setting::Toml(toml.to_string())));
    }

    pub(super) fn set_text(&mut self, key: &'static str, text: &str) {
        self.set(key, toml_text(text));
    }

    /// Puts a secret, if there is one, into a new file that `key` names.
    pub(super) fn set_secret(&mut self, key: &'static str, extension: &'static str, text: Option<String>) {
        self.keys.extend(text.map(|text| (key, Setting::Secret { extension, text })));
    }

    /// Whether a value contains this placeholder.
    pub(super) fn uses(&self, placeholder: &str) -> bool {
        self.keys.iter().any(|(key, _)| self.key_uses(key, placeholder))
    }

    pub(super) fn key_uses(&self, key: &str, placeholder: &str) -> bool {
        let mut settings = self.keys.iter().filter(|(name, _)| *name == key);
        settings.any(|(_, setting)| matches!(setting, Setting::Toml(toml) if toml.contains(placeholder)))
    }

    pub(super) fn is_authenticator(&self) -> bool {
        self.table == "auth"
    }

    /// Whether `auth.strict` changes what this section allows.
    pub(super) fn has_tolerances(&self) -> bool {
        matches!(self.table, "auth" | "authz")
    }

    fn singular_table_name(&self) -> &str {
        self.table.trim_end_matches('s')
    }

    fn file_name(&self, extension: &str) -> String {
        format!("{}-{}.{extension}", self.singular_table_name(), self.name)
    }

    /// The names and the texts of the files.
    pub(super) fn secrets(&self) -> impl Iterator<Item = (String, String)> {
        self.keys.iter().filter_map(|(_, setting)| match setting {
            Setting::Secret { extension, text } => Some((self.file_name(extension), format!("{text}\n"))),
            Setting::Toml(_) | Setting::Path(_) => None,
        })
    }

    /// The section for `brokerd.toml` in `dir`.
    pub(super) fn text(&self, dir: &Path) -> Result<String, Error> {
        let mut text = format!("[{}.{}]\n", self.table, self.name);
        for (key, setting) in &self.keys {
            let value = match setting {
                Setting::Toml(toml) => toml.clone(),
                Setting::Path(file) => toml_path(file)?,
                Setting::Secret { extension, .. } => toml_path(&dir.join(self.file_name(extension)))?,
            };
            text += &format!("{key} = {value}\n");
        }
        if self.disabled.is_empty() {
            return Ok(format!("\n{text}"));
        }
        Ok(commented_out(&format!("This {} is disabled", self.singular_table_name()), &self.disabled, &text))
    }
}

/// The section names in use in one table.
#[derive(Default)]
pub(super) struct SectionNames(HashSet<String>);

impl SectionNames {
    /// Returns a valid and unique name. `fallback` replaces an empty one.
    pub(super) fn reserve(&mut self, wanted: &str, fallback: &str) -> String {
        let allowed = |c: char| if c.is_ascii_alphanumeric() || c == '_' { c } else { '-' };
        let stem: String = wanted.chars().map(allowed).take(MAX_NAME).collect();
        let stem = if stem.is_empty() { fallback.to_owned() } else { stem };
        let (mut name, mut number) = (stem.clone(), 1);
        while !self.0.insert(name.clone()) {
            number += 1;
            name = format!("{stem}-{number}");
        }
        name
    }
}
