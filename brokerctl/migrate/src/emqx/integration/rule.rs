//! A rule keeps its SQL. Its actions get the names of the new bridges, and it is compiled as brokerd would compile it.

use rules::{Definition, MAX_RULES, Rule};
use serde_json::{Map, Value as Json, json};

use super::super::connection::{Translated, text};
use super::super::node::Node;
use super::channel::canonical_type;
use super::origin::ConfigOrigin;
use super::translator::{TranslatedAction, Translator};
use crate::report::Remark;
use crate::section::Section;
use crate::toml_text::{toml_string, toml_text};

const KEYS: [&str; 6] = ["actions", "description", "enable", "metadata", "name", "sql"];

impl Translator<'_> {
    pub(super) fn add_emqx_rule(&mut self, id: &str, node: &Node) {
        let (label, is_active) = (format!("rule_engine.rules.{id}"), !node.has_text_at("enable", "false"));
        let origin = ConfigOrigin { label, place: node.place.clone(), is_active };
        let sql = self.rename_sources(text(node, "sql").unwrap_or_default().trim());
        for (key, _) in node.children().iter().filter(|(key, _)| !KEYS.contains(&&**key)) {
            self.refuse(&origin, &format!("brokerd's rules have no setting `{key}`: remove it"));
        }
        let listed = node.get("actions").map(|list| list.items().unwrap_or_else(|| vec![list])).unwrap_or_default();
        let (mut actions, mut failure) = (Vec::new(), None);
        for action in listed {
            match self.action(action, &origin, &sql) {
                Ok(action) => actions.extend(action),
                Err(why) => failure = Some(self.refuse(&origin, &why)),
            }
        }
        let words: Vec<_> = ["name", "description"].iter().filter_map(|key| text(node, key)).collect();
        let description = words.join(": ");
        // The other actions of a rule are worth keeping.
        let failure = failure.filter(|_| actions.is_empty());
        let definition = Definition { id: id.into(), description, sql, actions, enable: is_active, ..<_>::default() };
        self.add_rule(&origin, definition, failure);
    }

    /// `failure` comments the rule out.
    pub(super) fn add_rule(&mut self, origin: &ConfigOrigin, mut definition: Definition, failure: Option<Remark>) {
        let name = self.rule_names.reserve(&definition.id, "unnamed");
        if std::mem::replace(&mut definition.id, name.clone()) != name {
            self.report.notes.push(origin.remark(&format!("the rule is called `{name}` in brokerd")));
        }
        let mut section = section(&definition);
        section.disabled.extend(failure);
        if let Err(why) = self.check(&definition) {
            section.disabled.push(self.refuse(origin, &why));
        }
        if section.disabled.is_empty() {
            self.rule_count += 1;
            self.report_differences(origin, &definition);
        }
        self.result.sections.push(section);
    }

    fn check(&self, definition: &Definition) -> Translated<()> {
        if self.rule_count == MAX_RULES {
            return Err(format!("brokerd allows {MAX_RULES} rules: join some of them"));
        }
        // The compiler would quote the text, which may be anything.
        let sql = definition.sql.to_ascii_lowercase();
        if !sql.contains("select") && !sql.contains("foreach") {
            return Err("sql: is not a statement: begin it with SELECT or FOREACH".into());
        }
        Rule::compile(definition.clone(), &self.sinks).map(drop).map_err(|mistake| mistake.to_string())
    }

    fn report_differences(&mut self, origin: &ConfigOrigin, definition: &Definition) {
        let sql = &definition.sql;
        if sql.split(['"', '\'']).any(|part| part.starts_with("$events/") && part.contains(['#', '+'])) {
            let why = "the wildcard in `$events/` matches fewer events than in EMQX, and `$events/#` only those about \
                       clients. Check that the receiver needs no other events";
            if origin.is_active { &mut self.report.lost } else { &mut self.report.notes }.push(origin.remark(why));
        }
        if definition.actions.len() > 1 {
            let why = "if the template of one action fails for a message, no action gets it. Set `on_error`, or give \
                       each action its own rule";
            self.report.notes.push(origin.remark(why));
        }
        if self.rule_count == 1 {
            let why = "rules: a missing value is null in JSON and fails other templates, where EMQX writes `undefined`. \
                       A `/` from a value is percent-encoded in a path. `SELECT *` has no `metadata`. \
                       docs/rules.md lists all differences";
            self.report.note(&origin.place, why);
        }
    }

    /// Sources are in double quotes.
    fn rename_sources(&self, sql: &str) -> String {
        let renamed = |part: &str| {
            let name = ["$bridges/mqtt:", "$sources/mqtt:"].iter().find_map(|start| part.strip_prefix(start));
            let bridge = name.and_then(|name| self.sources.get(name));
            bridge.map_or_else(|| part.to_owned(), |bridge| format!("$bridges/mqtt:{bridge}"))
        };
        sql.split('"').map(renamed).collect::<Vec<_>>().join("\"")
    }

    /// `None` for an action that is disabled in EMQX.
    fn action(&mut self, node: &Node, origin: &ConfigOrigin, sql: &str) -> Translated<Option<Json>> {
        let Some(name) = node.text().or_else(|| text(node, "function")) else {
            return Err("an action has no function: write \"TYPE:NAME\", or the function republish or console".into());
        };
        let target = name.split_once(':').filter(|_| !node.is_object());
        let target = target.map(|(kind, name)| self.targets.get(&(canonical_type(kind).to_owned(), name.to_owned())));
        match (name, target) {
            ("console", _) => Ok(Some(name.into())),
            ("republish", _) => Ok(Some(republish(node.get("args"), sql))),
            (_, Some(Some(TranslatedAction::Action(action)))) => Ok(Some(action.clone())),
            (_, Some(Some(TranslatedAction::Disabled))) => {
                self.report.notes.push(origin.remark(&format!("the action `{name}` is disabled, so it is left out")));
                Ok(None)
            }
            (_, Some(Some(TranslatedAction::NotTranslated))) => {
                Err(format!("the action `{name}` is not translated, so it is left out: replace it"))
            }
            (_, Some(None)) => Err(format!("the action `{name}` is not defined: name the file that has it too")),
            (_, None) => Err(format!("brokerd has no function `{name}`: use republish, console or a bridge")),
        }
    }
}

fn republish(args: Option<&Node>, sql: &str) -> Json {
    let mut args = args.map(fields).unwrap_or_default();
    // By default, EMQX takes these from the fields of the same names.
    let may_be_selected = |key: &&str| sql.contains(key) || *key == "retain" && sql.contains("$bridges/");
    for key in ["qos", "retain", "user_properties"].into_iter().filter(may_be_selected) {
        args.entry(key).or_insert_with(|| format!("${{{key}}}").into());
    }
    // An empty text stands for the default, but an empty payload for the whole row.
    args.retain(|key, value| key == "payload" || *value != "");
    json!({"function": "republish", "args": args})
}

/// Leaves out nulls and empty objects.
fn fields(node: &Node) -> Map<String, Json> {
    let value = |node: &Node| match node.text() {
        Some(text) => Some(text.into()),
        None => Some(fields(node)).filter(|fields| !fields.is_empty()).map(Json::Object),
    };
    node.children().into_iter().filter_map(|(key, node)| Some((key, value(node)?))).collect()
}

fn section(definition: &Definition) -> Section {
    let mut section = Section::new("rules", definition.id.clone());
    if !definition.description.is_empty() {
        section.set_text("description", &definition.description);
    }
    section.set_text("sql", &definition.sql);
    section.set("actions", format!("[{}]", definition.actions.iter().map(inline_toml).collect::<Vec<_>>().join(", ")));
    if !definition.enable {
        section.set("enable", false);
    }
    section
}

/// An action or a part of it, in TOML.
fn inline_toml(value: &Json) -> String {
    match value {
        Json::String(text) => toml_text(text),
        Json::Object(fields) => {
            let is_bare = |key: &str| !key.is_empty() && key.bytes().all(|it| it.is_ascii_alphabetic() || it == b'_');
            let key = |key: &String| if is_bare(key) { key.clone() } else { toml_string(key) };
            let mut fields: Vec<_> = fields.iter().collect();
            fields.sort_by_key(|(key, _)| !matches!(key.as_str(), "function" | "topic"));
            let fields: Vec<_> =
                fields.iter().map(|(name, value)| format!("{} = {}", key(name), inline_toml(value))).collect();
            format!("{{ {} }}", fields.join(", "))
        }
        other => other.to_string(),
    }
}
