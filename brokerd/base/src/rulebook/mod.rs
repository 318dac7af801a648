//! The SQL rules of this node: those of its configuration, those stored in the cluster, and trial rules. The crate
//! `rules` compiles and runs them. A change builds a new [`ActiveRules`], which the workers switch to between two
//! messages.

mod stats;
mod trial;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use brokerd_config::{self as config, Config};
use parking_lot::Mutex;
use rules::{CompileError, Definition, MAX_RULES, MessageEvent, Rule, RuleSet, Sinks};
pub use stats::{Counts, LastError, Stats};
pub use trial::{Sample, Trial, TrialResults};

use crate::alarms::{AlarmCause, Description};

const MAX_TRIALS: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// `[rules.NAME]`. It hides a stored rule with the same id.
    Configuration,
    /// The API or brokerctl.
    Cluster,
}

#[derive(Clone, Debug)]
pub struct RuleEntry {
    pub definition: Definition,
    pub origin: Origin,
    /// A stored rule may name a bridge that this node lacks. The node then refuses the messages that the rule selects.
    pub rule: Result<Arc<Rule>, CompileError>,
    /// The statistics survive a change of the rule.
    pub stats: Arc<Stats>,
}

/// The rules that the workers run.
#[derive(Debug)]
pub struct ActiveRules {
    pub set: RuleSet,
    /// Indexed like `set`.
    pub stats: Vec<Arc<Stats>>,
    pub trials: Vec<Arc<Trial>>,
}

impl ActiveRules {
    #[must_use]
    pub fn has_events(&self) -> bool {
        self.set.has_events() || self.trials.iter().any(|trial| trial.rule.has_events())
    }

    /// Whether a rule or a trial decodes Sparkplug B.
    #[must_use]
    pub fn needs_births(&self) -> bool {
        self.set.rules().iter().any(|rule| rule.needs_births()) || self.trials.iter().any(|it| it.rule.needs_births())
    }

    /// The events about messages that a rule or a trial selects.
    #[must_use]
    pub fn message_events(&self) -> Vec<MessageEvent> {
        let rules = || self.set.rules().iter().map(|rule| &**rule).chain(self.trials.iter().map(|trial| &trial.rule));
        let is_selected = |event: &MessageEvent| rules().any(|rule| rule.message_events().contains(event));
        MessageEvent::ALL.iter().copied().filter(is_selected).collect()
    }
}

#[derive(Debug)]
pub struct Rulebook {
    workers: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    sinks: Sinks,
    /// The bridges that have been stored ones in this process. A trial may outlast its bridge.
    secret_sinks: BTreeSet<String>,
    configured: Vec<Definition>,
    stored: Vec<Definition>,
    trials: Vec<Arc<Trial>>,
    entries: BTreeMap<String, RuleEntry>,
    active: Option<Arc<ActiveRules>>,
}

impl Rulebook {
    #[must_use]
    pub fn new(workers: usize) -> Self {
        Self { workers, state: Mutex::default() }
    }

    /// Takes the rules and bridges of a configuration.
    pub fn configure(&self, config: &Config) {
        let (mut state, sinks) = (self.state.lock(), config::sinks(&config.bridges));
        let has_new_sinks = state.sinks != sinks;
        (state.sinks, state.configured) = (sinks, config.rules.clone());
        self.rebuild(&mut state, has_new_sinks);
    }

    /// Makes [`Self::hide_secrets`] hide the paths of these bridges.
    pub fn add_stored_bridges(&self, names: impl Iterator<Item = String>) {
        self.state.lock().secret_sinks.extend(names);
    }

    /// Call this before anybody sees a report. The `path` of a stored bridge is never shown.
    pub fn hide_secrets(&self, report: &mut rules::Report) {
        let state = self.state.lock();
        for output in &mut report.outputs {
            let is_secret = output.action.strip_prefix("bridge:").is_some_and(|name| state.secret_sinks.contains(name));
            if is_secret && let Some(path) = &mut output.path {
                "(not shown)".clone_into(path);
            }
        }
    }

    /// Takes all rules that are stored in the cluster.
    pub fn set_stored(&self, stored: Vec<Definition>) {
        let mut state = self.state.lock();
        state.stored = stored;
        self.rebuild(&mut state, false);
    }

    /// Compiles a rule with the bridges of this node, without running it.
    ///
    /// # Errors
    /// The first error in the definition.
    pub fn compile(&self, definition: Definition) -> Result<Rule, CompileError> {
        let sinks = self.state.lock().sinks.clone();
        Rule::compile(definition, &sinks)
    }

    /// The stored rules that run now, but would not with this configuration.
    #[must_use]
    pub fn problems(&self, config: &Config) -> Vec<String> {
        let (sinks, listed) = (config::sinks(&config.bridges), self.list());
        let running =
            listed.into_iter().filter(|it| it.origin == Origin::Cluster && it.definition.enable && it.rule.is_ok());
        let problem = |RuleEntry { definition, .. }| {
            let id = definition.id.clone();
            let mistake = match config.rules.iter().any(|rule| rule.id == id) {
                true => format!("[rules.{id}] would hide it"),
                false => Rule::compile(definition, &sinks).err()?.to_string(),
            };
            Some(format!(
                "the stored rule {id} would stop: {mistake}. Change or delete it first, with `brokerctl rules`"
            ))
        };
        running.filter_map(problem).collect()
    }

    /// Ordered by id.
    #[must_use]
    pub fn list(&self) -> Vec<RuleEntry> {
        self.state.lock().entries.values().cloned().collect()
    }

    #[must_use]
    pub fn get(&self, id: &str) -> Option<RuleEntry> {
        self.state.lock().entries.get(id).cloned()
    }

    /// `None` if nothing runs.
    #[must_use]
    pub fn active(&self) -> Option<Arc<ActiveRules>> {
        self.state.lock().active.clone()
    }

    /// Runs a rule without effects, until `until` in milliseconds since 1970. `None` if too many trials run.
    #[must_use]
    pub fn begin_trial(&self, rule: Rule, until: u64) -> Option<Arc<Trial>> {
        let mut state = self.state.lock();
        let trial = (state.trials.len() < MAX_TRIALS).then(|| Arc::new(Trial::new(rule, until)))?;
        state.trials.push(trial.clone());
        self.rebuild(&mut state, false);
        Some(trial)
    }

    pub fn end_trial(&self, trial: &Arc<Trial>) {
        let mut state = self.state.lock();
        state.trials.retain(|other| !Arc::ptr_eq(other, trial));
        self.rebuild(&mut state, false);
    }

    /// Compiles only what has changed.
    fn rebuild(&self, state: &mut State, has_new_sinks: bool) {
        let (mut before, mut listed) = (std::mem::take(&mut state.entries), BTreeMap::new());
        let configured = state.configured.iter().map(|definition| (definition, Origin::Configuration));
        for (definition, origin) in configured.chain(state.stored.iter().map(|it| (it, Origin::Cluster))) {
            if listed.contains_key(&definition.id) {
                continue;
            }
            let former = before.remove(&definition.id);
            let stats = former.as_ref().map_or_else(|| Arc::new(Stats::new(self.workers)), |it| it.stats.clone());
            let rule = match former.filter(|it| !has_new_sinks && it.definition == *definition && it.rule.is_ok()) {
                _ if listed.len() >= MAX_RULES => {
                    Err(CompileError { key: "id", why: format!("there are more than {MAX_RULES} rules: delete some") })
                }
                Some(former) => former.rule,
                None => Rule::compile(definition.clone(), &state.sinks).map(Arc::new),
            };
            listed.insert(definition.id.clone(), RuleEntry { definition: definition.clone(), origin, rule, stats });
        }
        let enabled = listed.values().filter(|it| it.definition.enable).filter_map(|it| {
            it.rule.clone().ok().or_else(|| Rule::without_actions(it.definition.clone()).map(Arc::new))
        });
        let set = RuleSet::new(enabled.collect());
        let stats = set.rules().iter().filter_map(|rule| Some(listed.get(rule.id())?.stats.clone())).collect();
        let active = ActiveRules { set, stats, trials: state.trials.clone() };
        state.active = (!active.stats.is_empty() || !active.trials.is_empty()).then(|| Arc::new(active));
        state.entries = listed;
    }

    /// `now` is in milliseconds since 1970.
    #[must_use]
    pub fn alarms(&self, now: u64) -> Vec<AlarmCause> {
        let alarm = |(id, listed): (&String, &RuleEntry)| {
            let next = format!("brokerctl rules show {id}");
            match &listed.rule {
                _ if !listed.definition.enable => None,
                Err(mistake) => {
                    let what = format!("the rule {id} does not run on this node: {mistake}");
                    let remedy = "The node refuses the messages that it selects. Give all nodes the same bridges, or change the rule.";
                    Some(AlarmCause::critical("rule_invalid", id, Description::new(what, remedy), next))
                }
                Ok(rule) => listed.stats.recent_failure(now).map(|why| {
                    let what = format!("the rule {id} has failed: {why}");
                    let remedy = match rule.rejects() {
                        true => "It refuses such messages. Correct the rule, or what the devices send.",
                        false => {
                            "Outputs are missing. Correct the rule or the devices. Then retry the dead letters of its \
                             bridges, if it has any. `on_error` keeps such messages too."
                        }
                    };
                    AlarmCause::warning("rule_failing", id, Description::new(what, remedy), next)
                }),
            }
        };
        self.state.lock().entries.iter().filter_map(alarm).collect()
    }
}
