//! Applies the lines of the configuration in their order, as mosquitto does.

use std::collections::HashMap;
use std::path::Path;

use super::bridges::Bridges;
use super::global::{GlobalSettings, boolean};
use super::lines::Line;
use super::listener::Listener;
use super::paths::Paths;
use super::plugins::{PluginScope, Plugins};
use super::reconcile::reconcile;
use super::report::{Location, Remark, Report, SettingEffect};
use super::section::Section;
use super::security::Security;
use super::unsupported::{SINCE_2_1, SettingScope, unsupported};
use crate::error::Error;

pub(super) struct MigrationPlan {
    pub(super) listeners: Vec<Listener>,
    /// The bridges that come from mosquitto.
    pub(super) bridges: Vec<Section>,
    /// The bridges and rules that come from EMQX.
    pub(super) sections: Vec<Section>,
    pub(super) global: GlobalSettings,
    /// The settings for all open listeners.
    pub(super) security: Security,
    /// Whether the node joins a cluster, and so needs a secret.
    pub(super) has_cluster: bool,
    pub(super) report: Report,
}

impl MigrationPlan {
    pub(super) fn new(lines: &[Line], main: &Path, paths: &Paths) -> Result<Self, Error> {
        let switch = lines.iter().rfind(|line| line.name == "per_listener_settings");
        let mut reader = Reader {
            main,
            paths,
            plugins: Plugins::default(),
            per_listener: switch.and_then(|line| boolean(line.word())) == Some(true),
            default: None,
            opens_default: false,
            current: HashMap::new(),
            listeners: Vec::new(),
            bridges: Bridges::default(),
            global: GlobalSettings::for_mosquitto(),
            security: Security::default(),
            report: Report::default(),
            closed: Vec::new(),
            is_local: true,
        };
        let known = lines.iter().filter(|line| reader.apply(line)).count();
        match lines.first() {
            Some(line) if known == 0 => Err(Error::Usage(format!(
                "`{}` is not a configuration of mosquitto: line {} has none of its settings",
                main.display(),
                line.place.line
            ))),
            _ => Ok(reader.finish(lines.iter().any(|line| SINCE_2_1.contains(&&*line.name)))),
        }
    }

    pub(super) fn open_listeners(&self) -> impl Iterator<Item = &Listener> {
        self.listeners.iter().filter(|listener| listener.closed.is_empty())
    }
}

struct Reader<'m> {
    main: &'m Path,
    paths: &'m Paths,
    plugins: Plugins,
    /// `per_listener_settings`
    per_listener: bool,
    /// The listener for settings above the first `listener`.
    default: Option<usize>,
    /// Whether `port` or `bind_address` opens this listener.
    opens_default: bool,
    /// The listener to which the next lines of each file belong.
    current: HashMap<usize, usize>,
    listeners: Vec<Listener>,
    bridges: Bridges,
    global: GlobalSettings,
    security: Security,
    report: Report,
    /// The reasons to keep all listeners closed.
    closed: Vec<Remark>,
    /// Whether mosquitto listens only on localhost, because no address is configured.
    is_local: bool,
}

impl Reader<'_> {
    /// Returns whether mosquitto knows the setting.
    fn apply(&mut self, line: &Line) -> bool {
        let effect = self.effect(line);
        let is_known = effect.is_some();
        let (scope, effect) = effect.unwrap_or_else(|| {
            let why = "mosquitto 2.1 has no such setting, so this line may restrict any listener";
            (SettingScope::Everything, SettingEffect::Closes(why.into()))
        });
        self.record(line, scope, effect);
        is_known
    }

    fn effect(&mut self, line: &Line) -> Option<(SettingScope, SettingEffect)> {
        let (name, paths) = (&*line.name, self.paths);
        if line.value.starts_with('=') {
            return None; // `KEY = VALUE` belongs to another program
        }
        if let Some(why) = &line.unreadable {
            let why = format!("`include_dir`: {why}. It may contain restrictions");
            return Some((SettingScope::Everything, SettingEffect::Closes(why)));
        }
        if self.bridges.apply(line, paths, &mut self.report) {
            return Some((SettingScope::Everything, SettingEffect::Same));
        }
        if let Some(effect) = self
            .select_listener(line)
            .or_else(|| self.apply_plugin(line))
            .or_else(|| self.global.apply(name, &line.value))
        {
            return Some((SettingScope::Everything, effect));
        }
        if Listener::SETTINGS.contains(&name) {
            return Some((SettingScope::Listener, self.listener(line).apply(line, paths)));
        }
        let secured = self.apply_security(line).map(|effect| (SettingScope::Security, effect));
        secured.or_else(|| unsupported(name, &line.value))
    }

    /// Applies settings that create or choose a listener, or have no effect of their own.
    fn select_listener(&mut self, line: &Line) -> Option<SettingEffect> {
        match &*line.name {
            "listener" => {
                self.is_local = false;
                self.current.insert(line.source, self.listeners.len());
                self.listeners.push(Listener::new(line));
            }
            "port" => {
                (self.is_local, self.opens_default) = (false, true);
                self.default(line).port = line.word().parse().unwrap_or_default();
            }
            "bind_address" => {
                (self.is_local, self.opens_default) = (false, true);
                self.default(line).address = Some(line.word().to_owned());
            }
            "include_dir" => {
                return Some(SettingEffect::Note("`include_dir`: mosquitto reads it only in the main file".into()));
            }
            "max_connections" if line.word() == "-1" && !self.current.contains_key(&line.source) => {}
            "per_listener_settings" if boolean(line.word()).is_none() => {
                return Some(super::global::invalid("per_listener_settings", "is neither true nor false"));
            }
            "per_listener_settings" => {}
            _ => return None,
        }
        Some(SettingEffect::Same)
    }

    fn apply_security(&mut self, line: &Line) -> Option<SettingEffect> {
        if !Security::SETTINGS.contains(&&*line.name) {
            return None;
        }
        let paths = self.paths;
        let security = if self.per_listener { &mut self.listener(line).security } else { &mut self.security };
        Some(security.apply(line, paths))
    }

    fn apply_plugin(&mut self, line: &Line) -> Option<SettingEffect> {
        let users = match &*line.name {
            "auth_plugin" | "plugin" if self.per_listener => PluginScope::Some(vec![self.listener_index(line)]),
            "auth_plugin" | "plugin" | "global_plugin" => PluginScope::All,
            "plugin_load" => PluginScope::Some(Vec::new()),
            "plugin_use" => {
                let at = self.listener_index(line);
                return Some(self.plugins.attach(line, at));
            }
            name => {
                let option = name.strip_prefix("plugin_opt_").or_else(|| name.strip_prefix("auth_opt_"))?;
                return Some(self.plugins.configure(option, line, self.paths));
            }
        };
        self.plugins.load(line, users);
        Some(SettingEffect::Same)
    }

    fn default_index(&mut self, line: &Line) -> usize {
        let next = self.listeners.len();
        let at = *self.default.get_or_insert(next);
        if at == next {
            self.listeners.push(Listener { place: line.place.clone(), port: 1883, ..Listener::default() });
        }
        at
    }

    fn default(&mut self, line: &Line) -> &mut Listener {
        let at = self.default_index(line);
        &mut self.listeners[at]
    }

    /// The number of the listener to which this line belongs.
    fn listener_index(&mut self, line: &Line) -> usize {
        self.current.get(&line.source).copied().unwrap_or_else(|| self.default_index(line))
    }

    fn listener(&mut self, line: &Line) -> &mut Listener {
        let at = self.listener_index(line);
        &mut self.listeners[at]
    }

    fn record(&mut self, line: &Line, scope: SettingScope, effect: SettingEffect) {
        match effect {
            SettingEffect::Same => {}
            SettingEffect::Note(why) => self.report.note(&line.place, why),
            SettingEffect::Lost(why) => self.report.warn(&line.place, why),
            SettingEffect::Closes(why) => {
                self.report.warn(&line.place, why.clone());
                let remark = Remark { place: line.place.clone(), reason: why };
                if scope == SettingScope::Listener || (scope == SettingScope::Security && self.per_listener) {
                    self.listener(line).closed.push(remark);
                } else {
                    self.closed.push(remark);
                }
            }
        }
    }

    fn finish(mut self, is_2_1: bool) -> MigrationPlan {
        if self.is_local {
            self.bind_localhost();
        }
        if let Some(why) = self.global.default_packet_limit(is_2_1) {
            self.report.note(&self.first_line(), why);
        }
        if self.plugins.stores_sessions() {
            self.global.set("persistence", "backend", "\"disk\"");
        }
        for at in 0..self.listeners.len() {
            let (before, rest) = self.listeners.split_at_mut(at);
            let Some(listener) = rest.first_mut() else { continue };
            if !self.per_listener {
                listener.security = self.security.clone();
            }
            self.plugins.apply(at, listener, &mut self.report);
            let general = listener.security.allow_anonymous.unwrap_or(self.is_local);
            listener.security.allow_anonymous = Some(listener.allow_anonymous.unwrap_or(general));
            listener.closed.extend(self.closed.iter().cloned());
            listener.check(&mut self.report);
            if before.iter().any(|other| other.closed.is_empty() && other.conflicts_with(listener)) {
                let place = listener.place.clone();
                listener.close(&mut self.report, &place, "`listener`: another listener has this port");
            }
        }
        if let Some(at) = self.default.filter(|_| !self.opens_default && !self.is_local) {
            let why = "this setting stands above the first `listener`. mosquitto applies it only to a listener on port \
                       1883. Open that one if clients use it";
            let place = self.listeners[at].place.clone();
            self.listeners[at].close(&mut self.report, &place, why);
        }
        // mosquitto adds the prefix before it checks a topic.
        if self.listeners.iter().any(|listener| listener.mountpoint.is_some()) {
            self.global.set("authz", "include_mountpoint", true);
        }
        let security = reconcile(&mut self.listeners, &mut self.report);
        let bridges = self.bridges.finish(&mut self.report);
        MigrationPlan {
            listeners: self.listeners,
            bridges,
            sections: Vec::new(),
            global: self.global,
            security,
            has_cluster: false,
            report: self.report,
        }
    }

    /// The location for remarks about missing lines.
    fn first_line(&self) -> Location {
        Location { file: self.main.display().to_string(), line: 1 }
    }

    /// Without a `listener`, mosquitto listens only on localhost, and accepts anonymous clients.
    fn bind_localhost(&mut self) {
        let place = self.first_line();
        let local = Some("localhost".to_owned());
        match self.listeners.first_mut() {
            None => self.listeners.push(Listener { place, port: 1883, address: local, ..Listener::default() }),
            Some(listener) => {
                listener.address = local;
                let why = "without a `listener`, brokerd serves only this machine, as mosquitto's manual says";
                self.report.warn(&listener.place, why);
            }
        }
    }
}
