//! The state of the translation of EMQX's data integration.

use std::collections::HashMap;

use rules::Sinks;
use serde_json::Value as Json;

use super::origin::ConfigOrigin;
use crate::paths::Paths;
use crate::report::{Remark, Report};
use crate::section::{Section, SectionNames};

#[derive(Default)]
pub(crate) struct Integration {
    pub(crate) sections: Vec<Section>,
    /// Why all listeners must stay closed.
    pub(crate) closed: Vec<Remark>,
}

/// The result of translating an EMQX action.
#[derive(Clone)]
pub(super) enum TranslatedAction {
    /// The action for a rule of brokerd.
    Action(Json),
    Disabled,
    NotTranslated,
}

pub(super) struct Translator<'a> {
    pub(super) paths: &'a Paths,
    pub(super) report: &'a mut Report,
    pub(super) result: Integration,
    pub(super) bridge_names: SectionNames,
    pub(super) rule_names: SectionNames,
    /// The bridges that are not commented out.
    pub(super) sinks: Sinks,
    /// By the type and the name in EMQX.
    pub(super) targets: HashMap<(String, String), TranslatedAction>,
    /// The bridge for each source of EMQX.
    pub(super) sources: HashMap<String, String>,
    /// The number of rules that are not commented out.
    pub(super) rule_count: usize,
}

impl Translator<'_> {
    /// Reports a part of the configuration that has no translation.
    pub(super) fn refuse(&mut self, origin: &ConfigOrigin, why: &str) -> Remark {
        let remark = origin.remark(why);
        if origin.is_active {
            self.result.closed.push(remark.clone());
        } else {
            self.report.notes.push(origin.remark(&format!("is disabled in EMQX. Before you use it: {why}")));
        }
        remark
    }
}
