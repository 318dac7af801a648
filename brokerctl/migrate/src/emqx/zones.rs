//! A zone of EMQX overrides settings for some listeners. brokerd has the same settings for all listeners, so it follows
//! one zone, and closes the listeners whose zones behave differently.

use std::collections::BTreeMap;

use super::super::global::GlobalSettings;
use super::super::listener::Listener;
use super::super::report::{Remark, Report};
use super::node::Node;
use super::{common_names, features, leftovers, mqtt};

const DEFAULT: &str = "default";

struct Zone {
    global: GlobalSettings,
    /// Why its listeners must stay closed.
    closed: Vec<Remark>,
}

/// Translates or checks all remaining settings, and returns those of the chosen zone.
pub(super) fn resolve(
    config: &Node,
    listeners: &mut [(Listener, String)],
    common: &GlobalSettings,
    has_users: bool,
    report: &mut Report,
) -> GlobalSettings {
    let mut zones = BTreeMap::new();
    let mut names: Vec<String> = listeners.iter().map(|(_, zone)| zone.clone()).collect();
    names.extend(names.is_empty().then(|| DEFAULT.to_owned()));
    for name in &names {
        zones.entry(name).or_insert_with(|| translate(config, name, common, has_users, report));
    }
    for (listener, name) in listeners.iter_mut() {
        listener.close_with_reasons(report, zones.get(name).map_or(&[], |zone: &Zone| &zone.closed));
    }
    let open = listeners.iter().filter(|(listener, _)| listener.closed.is_empty()).map(|(_, zone)| zone);
    let chosen = open.min_by_key(|zone| *zone != DEFAULT).or(names.first()).cloned().unwrap_or_default();
    let global = zones.get(&chosen).map_or(common, |zone| &zone.global).clone();
    for (listener, name) in listeners.iter_mut().filter(|(listener, _)| listener.closed.is_empty()) {
        if zones.get(name).is_some_and(|zone| zone.global.sections() != global.sections()) {
            let place = overrides(config, name).map_or(&listener.place, |zone| &zone.place).clone();
            let why = format!("`zones.{name}`: brokerd has the settings of the zone `{chosen}` for all listeners");
            listener.close(report, &place, &why);
        }
    }
    global
}

fn overrides<'n>(config: &'n Node, zone: &str) -> Option<&'n Node> {
    config.get("zones")?.field(zone)
}

fn translate(config: &Node, name: &str, common: &GlobalSettings, has_users: bool, report: &mut Report) -> Zone {
    let (mut view, mut global, mut closed) = (config.clone(), common.clone(), Vec::new());
    let merged = match overrides(config, name) {
        Some(zone) if zone.is_object() => view.merge(zone.clone()),
        None if name == DEFAULT => Ok(()),
        _ => Err("a listener names this zone, but it is not defined. Is a file missing?"),
    };
    closed.extend(merged.err().map(|why| Remark::at(config.place_of("zones"), format!("`zones.{name}`: {why}"))));
    view.get("zones").filter(|zones| zones.is_object()).into_iter().for_each(Node::consume);
    common_names::consume(&view);
    mqtt::read(&view, &mut global, report);
    features::read(&view, has_users, &mut global, report);
    closed.extend(leftovers::check(&view, &[], report));
    Zone { global, closed }
}
