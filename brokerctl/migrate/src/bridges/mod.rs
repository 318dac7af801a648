//! Translates mosquitto's `connection` sections to `[bridges.NAME]`.
//!
//! A bridge that would be less secure than in mosquitto, or that brokerd would refuse, is written as a comment.

mod bridge;
mod settings;
mod tls;
mod topics;

use std::collections::HashMap;

use self::bridge::Bridge;
pub(super) use self::bridge::{MAX_ADDRESSES, parse_address};
pub(super) use self::tls::SYSTEM_CA_FILE;
use super::lines::Line;
use super::paths::Paths;
use super::report::{Remark, Report, SettingEffect};
use super::section::{Section, SectionNames};

/// The limit of brokerd's configuration.
pub(super) const MAX_BRIDGES: usize = 64;

#[derive(Default)]
pub(super) struct Bridges {
    all: Vec<Bridge>,
    names: SectionNames,
    /// The bridge to which the next lines of each file belong.
    current: HashMap<usize, usize>,
}

impl Bridges {
    /// Returns false if the line does not belong to a `connection` section.
    pub(super) fn apply(&mut self, line: &Line, paths: &Paths, report: &mut Report) -> bool {
        if line.name == "connection" {
            self.begin(line, report);
            return true;
        }
        let Some(bridge) = self.current.get(&line.source).and_then(|at| self.all.get_mut(*at)) else { return false };
        let Some(effect) = bridge.apply(line, paths) else { return false };
        let named = |why| format!("`{}`: {why}", line.name);
        match effect {
            SettingEffect::Same => {}
            SettingEffect::Note(why) => report.note(&line.place, named(why)),
            SettingEffect::Lost(why) => report.warn(&line.place, named(why)),
            SettingEffect::Closes(why) => bridge.disable(Remark::at(&line.place, named(why)), report),
        }
        true
    }

    fn begin(&mut self, line: &Line, report: &mut Report) {
        let name = self.names.reserve(line.word(), "bridge");
        if name != line.word() {
            report.note(&line.place, format!("`connection`: the bridge is called `{name}` in brokerd"));
        }
        self.current.insert(line.source, self.all.len());
        self.all.push(Bridge { name, connection: line.word().into(), place: line.place.clone(), ..Bridge::default() });
    }

    /// Fills in mosquitto's defaults, and disables the bridges that brokerd would refuse.
    pub(super) fn finish(self, report: &mut Report) -> Vec<Section> {
        let mut done: Vec<Bridge> = Vec::new();
        for mut bridge in self.all {
            bridge.finish(report);
            let enabled = || done.iter().filter(|other| other.disabled.is_empty());
            if enabled().count() == MAX_BRIDGES {
                bridge.disable_section(&format!("brokerd allows {MAX_BRIDGES} bridges"), report);
            } else if enabled().any(|other| other.loops_with(&bridge) || bridge.loops_with(other)) {
                let why = "messages would circle between this bridge and an earlier one to the same broker: write \
                           one bridge with a `both` line";
                bridge.disable_section(why, report);
            }
            done.push(bridge);
        }
        done.into_iter().map(Bridge::into_section).collect()
    }
}
