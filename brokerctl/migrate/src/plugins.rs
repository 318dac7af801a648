//! mosquitto's plugins. Those that come with mosquitto are translated. Any other one closes its listeners.

use std::path::Path;

use super::lines::{FileRef, Line};
use super::listener::Listener;
use super::paths::Paths;
use super::report::{Location, Report, SettingEffect};
use super::security::UserImport;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    AclFile,
    DynamicSecurity,
    PasswordFile,
    Persistence,
    Unknown,
}

impl Kind {
    fn from_library(library: &str) -> Self {
        match Path::new(library).file_stem().and_then(|stem| stem.to_str()) {
            Some("mosquitto_acl_file") => Self::AclFile,
            Some("mosquitto_dynamic_security") => Self::DynamicSecurity,
            Some("mosquitto_password_file") => Self::PasswordFile,
            Some("mosquitto_persist_sqlite") => Self::Persistence,
            _ => Self::Unknown,
        }
    }
}

/// The listeners that use a plugin.
#[derive(Debug)]
pub(super) enum PluginScope {
    All,
    Some(Vec<usize>),
}

#[derive(Debug)]
struct Plugin {
    place: Location,
    /// The name in `plugin_load`.
    name: Option<String>,
    kind: Kind,
    used_by: PluginScope,
    file: Option<FileRef>,
}

#[derive(Debug, Default)]
pub(super) struct Plugins(Vec<Plugin>);

impl Plugins {
    pub(super) fn load(&mut self, line: &Line, used_by: PluginScope) {
        let named = line.value.split_once(char::is_whitespace).filter(|_| line.name == "plugin_load");
        let kind = Kind::from_library(named.map_or(&*line.value, |(_, library)| library.trim()));
        let name = named.map(|(name, _)| name.to_owned());
        self.0.push(Plugin { place: line.place.clone(), name, kind, used_by, file: None });
    }

    /// `plugin_use`
    pub(super) fn attach(&mut self, line: &Line, listener: usize) -> SettingEffect {
        match self.0.iter_mut().find(|plugin| plugin.name.as_deref() == Some(line.word())) {
            Some(Plugin { used_by: PluginScope::Some(listeners), .. }) => {
                listeners.push(listener);
                SettingEffect::Same
            }
            _ => SettingEffect::Closes("`plugin_use`: no `plugin_load` above it has this name".into()),
        }
    }

    /// An option belongs to the last plugin above it.
    pub(super) fn configure(&mut self, option: &str, line: &Line, paths: &Paths) -> SettingEffect {
        let Some(plugin) = self.0.last_mut() else {
            return SettingEffect::Closes("this option belongs to a plugin, but there is none above it".into());
        };
        match (plugin.kind, option) {
            (Kind::AclFile, "acl_file")
            | (Kind::DynamicSecurity, "config_file")
            | (Kind::PasswordFile, "password_file") => {
                plugin.file = Some(FileRef::new(line, paths));
                SettingEffect::Same
            }
            (Kind::DynamicSecurity, "password_init_file") | (Kind::Persistence, _) => {
                SettingEffect::Note("brokerd needs no such option".into())
            }
            (Kind::Unknown, _) => SettingEffect::Lost("this option belongs to a plugin".into()),
            _ => SettingEffect::Closes("this option of the plugin is unknown, so it may be a restriction".into()),
        }
    }

    pub(super) fn stores_sessions(&self) -> bool {
        self.0.iter().any(|plugin| plugin.kind == Kind::Persistence)
    }

    /// Adds the files of its plugins to the listener with this number.
    pub(super) fn apply(&self, at: usize, listener: &mut Listener, report: &mut Report) {
        for plugin in &self.0 {
            // A loaded plugin may also act on events that belong to no listener.
            let is_used = match &plugin.used_by {
                PluginScope::Some(listeners) => {
                    listeners.contains(&at) || listeners.is_empty() && plugin.kind == Kind::Unknown
                }
                PluginScope::All => true,
            };
            if is_used && let Err(why) = plugin.apply(listener) {
                listener.close(report, &plugin.place, &format!("`plugin`: {why}"));
            }
        }
    }
}

impl Plugin {
    fn apply(&self, listener: &mut Listener) -> Result<(), &'static str> {
        const SEVERAL_FILES_ERROR: &str = "the listener has several files of this kind, and brokerd reads only one";
        let security = &mut listener.security;
        let slot = match self.kind {
            Kind::AclFile => &mut security.rules,
            Kind::PasswordFile => &mut security.passwords,
            Kind::DynamicSecurity => {
                let import = UserImport { place: self.place.clone(), file: self.file.clone().map(|it| it.path) };
                return security.import.replace(import).map_or(Ok(()), |_| Err(SEVERAL_FILES_ERROR));
            }
            Kind::Persistence => return Ok(()),
            Kind::Unknown => return Err("brokerd does not load plugins, and this one may refuse clients"),
        };
        let file = self.file.as_ref().ok_or("the option that names its file is missing")?;
        if slot.get_or_insert_with(|| file.clone()).path == file.path { Ok(()) } else { Err(SEVERAL_FILES_ERROR) }
    }
}
