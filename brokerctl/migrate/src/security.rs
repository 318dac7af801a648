//! The settings that mosquitto has once, or for each listener with `per_listener_settings`.

use std::path::PathBuf;

use super::global::{boolean, invalid};
use super::lines::{FileRef, Line};
use super::paths::{Paths, shell_word};
use super::report::{Location, Report, SettingEffect};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Security {
    pub(super) allow_anonymous: Option<bool>,
    pub(super) passwords: Option<FileRef>,
    pub(super) rules: Option<FileRef>,
    /// Users that must be imported into brokerd's table: those of the dynamic security plugin, or EMQX's database.
    pub(super) import: Option<UserImport>,
    /// brokerd's names of EMQX's authenticators. Empty if the default applies.
    pub(super) sources: Vec<&'static str>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct UserImport {
    pub(super) place: Location,
    pub(super) file: Option<PathBuf>,
}

impl Security {
    pub(super) const SETTINGS: [&str; 3] = ["acl_file", "allow_anonymous", "password_file"];

    /// Applies one of [`Self::SETTINGS`].
    pub(super) fn apply(&mut self, line: &Line, paths: &Paths) -> SettingEffect {
        match &*line.name {
            "password_file" => self.passwords = Some(FileRef::new(line, paths)),
            "acl_file" => self.rules = Some(FileRef::new(line, paths)),
            name => {
                self.allow_anonymous = boolean(line.word());
                if self.allow_anonymous.is_none() {
                    return invalid(name, "is neither true nor false");
                }
            }
        }
        SettingEffect::Same
    }

    pub(super) fn allows_anonymous(&self) -> bool {
        self.allow_anonymous == Some(true) && self.import.is_none()
    }

    pub(super) fn report_import(&self, report: &mut Report) {
        let Some(plugin) = &self.import else { return };
        let file = plugin.file.as_ref().map_or_else(|| "FILE".into(), |file| shell_word(file));
        let why = format!("`plugin`: start brokerd, then import the plugin's users: `brokerctl users import {file}`");
        report.warn(&plugin.place, why);
        if let Some(passwords) = &self.passwords {
            report.warn(&passwords.place, "`password_file`: brokerd asks only for the users of the plugin");
        }
    }
}
