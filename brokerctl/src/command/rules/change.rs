//! Changes stored rules, and reports the result on each node.

use std::path::PathBuf;

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::rule_order::What;
use proto::admin::{RuleOrder, Told};
use serde_json::{Value, json};

use super::file::{self, RuleFields, RuleFlags};
use super::show::{self, no_such_rule};
use crate::api::{Api, ensure_replicated};
use crate::args::Format;
use crate::failure::Failure;
use crate::output::{json, paragraph};
use crate::session::CommandContext;
use files::words::printable;

/// The management API takes no larger request. The limit for a rule is lower.
const MAX_REQUEST: usize = 200 << 10;

#[derive(Debug, clap::Args)]
pub(crate) struct RuleArgs {
    /// File with SQL, a rule in JSON, or TOML with `[rules.NAME]` sections; `-` is standard input.
    /// Or the id of the rule, if flags have its keys
    #[arg(value_name = "FILE|ID")]
    source: PathBuf,
    /// SQL of the rule
    #[arg(long, allow_hyphen_values = true, conflicts_with = "rule")]
    sql: Option<String>,
    /// What the rule is for
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    #[command(flatten)]
    flags: RuleFlags,
}

impl RuleArgs {
    pub(super) async fn run(self, session: &mut CommandContext<'_>, what: What) -> Result<(), Failure> {
        let source = self.source.to_string_lossy();
        let has_keys = self.flags.changes_keys() || self.description.is_some();
        // An id has neither a dot nor a slash.
        let may_be_id = source != "-" && !source.contains(['.', '/']);
        let mut keys = if self.sql.is_some() || what == What::Update && has_keys && may_be_id {
            let mut keys = RuleFields::from_iter([("id".to_owned(), source.into())]);
            self.flags.apply(&mut keys);
            keys
        } else if may_be_id && !self.source.exists() {
            let why = format!("there is no file `{source}`: name a file, or give the rule with --sql");
            return Err(Failure::Usage(why));
        } else {
            self.flags.read(&self.source)?.single_rule()?
        };
        for (key, text) in [("sql", self.sql), ("description", self.description)] {
            keys.extend(text.map(|text| (key.to_owned(), text.into())));
        }
        let id = file::id(&keys).ok_or_else(|| Failure::Usage("the rule has no id: give one with --rule".into()))?;
        apply_change(session, what, id.to_owned(), encode_rule(keys)?).await
    }
}

pub(super) fn encode_rule(keys: RuleFields) -> Result<String, Failure> {
    let text = Value::Object(keys).to_string();
    if text.len() > MAX_REQUEST {
        return Err(Failure::Usage(format!("the rule has {} bytes, more than a rule may have: split it", text.len())));
    }
    Ok(text)
}

/// Returns the result of each node.
pub(super) async fn send(api: &mut Api, order: RuleOrder) -> Result<Vec<Told>, Failure> {
    let Answer::RuleChanged(changed) = api.ask_local(Question::Rule(order)).await? else {
        return Err(Failure::unexpected());
    };
    match changed.why {
        why if why.is_empty() => Ok(changed.nodes),
        why if changed.is_unknown => Err(Failure::NotFound(why)),
        why if changed.is_mistake => Err(Failure::Usage(why)),
        why => Err(Failure::Failed(why)),
    }
}

pub(super) async fn apply_change(
    session: &mut CommandContext<'_>,
    what: What,
    id: String,
    definition: String,
) -> Result<(), Failure> {
    session.refuse_node_flag("a stored rule is the same on all nodes: leave out --node")?;
    let mut api = Api::connect(&session.global).await?;
    let nodes = send(&mut api, RuleOrder { what: what.into(), id: id.clone(), definition }).await?;
    let done = match what {
        What::Add => "added",
        What::Delete => "deleted",
        What::Enable => "enabled",
        What::Disable => "disabled",
        What::Update | What::Nothing => "updated",
    };
    print_results(session, &id, done, &nodes)?;
    ensure_replicated(&nodes)?;
    // Only the other nodes know whether they have the rule's bridges. The change holds even if they do not answer.
    if !matches!(what, What::Delete | What::Disable)
        && let Ok((rules, _)) = show::fetch_rules(session, Some(&id)).await
        && let Some(why) = rules.get(&id).and_then(|rule| rule.error())
    {
        paragraph(session.err, &format!("warning: the rule does not run {why}"))?;
    }
    Ok(())
}

fn print_results(session: &mut CommandContext<'_>, id: &str, done: &str, nodes: &[Told]) -> Result<(), Failure> {
    if session.global.output == Format::Json {
        let node = |told: &Told| json!({ "node": told.node, "error": Some(&told.error).filter(|why| !why.is_empty()) });
        return json(session.out, &json!({ "id": id, "nodes": nodes.iter().map(node).collect::<Vec<_>>() }));
    }
    for told in nodes.iter().filter(|told| told.error.is_empty()) {
        writeln!(session.out, "{}: rule {} {done}", printable(&told.node), printable(id))?;
    }
    Ok(())
}

pub(super) async fn reset(session: &mut CommandContext<'_>, id: &str) -> Result<(), Failure> {
    let gathered = session.ask_cluster(Question::RuleReset(id.to_owned())).await?;
    let found = gathered.answers.iter().filter(|(_, answer)| matches!(answer, Answer::Ordered(it) if it.is_found));
    let nodes: Vec<_> = found.map(|(node, _)| Told { node: node.clone(), ..Told::default() }).collect();
    if nodes.is_empty() {
        return Err(gathered.not_found(no_such_rule(id)));
    }
    print_results(session, id, "has counts of 0", &nodes)?;
    gathered.ensure_complete()
}
