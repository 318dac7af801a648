pub(super) mod reload;

use std::collections::{BTreeMap, BTreeSet};

use clap::Subcommand;
use proto::admin::Nothing;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::lists::SETTINGS;
use proto::renamed;
use serde::Serialize;

use crate::api::{Api, QueryScope};
use crate::args::Format;
use crate::failure::Failure;
use crate::lists::{self, ListOptions, ListQuery};
use crate::output::json;
use crate::session::CommandContext;

/// Show, compare and reload the configuration of running nodes
///
/// A node reads its configuration from its file, environment variables and flags. `show`, `get` and
/// `diff` report the values in force.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl conf show mqtt
  brokerctl conf get mqtt.max_inflight
  brokerctl conf diff
  brokerctl conf reload")]
pub(crate) enum Conf {
    /// Show all settings of the node selected by --endpoint or --node
    #[command(after_help = lists::help(&SETTINGS, "Examples:
  brokerctl conf show --filter source!=default
  brokerctl conf show cluster --node n2"))]
    Show {
        /// Show only this section or key [default: all]
        section: Option<String>,
        #[command(flatten)]
        selection: ListOptions,
    },
    /// Show the value of a key on every node
    #[command(after_help = "Example:
  brokerctl conf get mqtt.max_inflight")]
    Get {
        /// Name of the key, such as mqtt.max_inflight
        key: String,
    },
    /// List keys whose values differ between nodes
    #[command(after_help = "Example:
  brokerctl conf diff")]
    Diff,
    /// Apply changes of the configuration file on every node, without a restart
    ///
    /// Each node reads its own file, and the users, rules, certificates and secrets that it names.
    /// All nodes check their files first. If one finds an error or does not answer, nothing changes.
    ///
    /// Clients stay connected, unless their listener is removed or their login is no longer allowed.
    /// Keys that need a restart keep their values. They are listed here and by `brokerctl status`.
    #[command(after_help = "Examples:
  brokerctl conf reload --dry-run
  brokerctl conf reload
  brokerctl conf reload --node n1")]
    Reload {
        /// Check the files and show the differences, but change nothing
        #[arg(long)]
        dry_run: bool,
    },
}

impl Conf {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let all = ListQuery::all(&SETTINGS, |_| Question::Settings(Nothing {}));
        session.global.limit.get_or_insert(0);
        match self {
            Self::Show { section, selection } => {
                let missing = section
                    .as_ref()
                    .filter(|_| !selection.is_filtered())
                    .map(|section| format!("no key begins with `{section}`: `brokerctl conf show` lists all keys"));
                let mut hidden = if selection.is_filtered() { Vec::new() } else { hidden_keys(session).await? };
                hidden.retain(|old| section.as_deref() != Some(old));
                let selection = hidden.iter().fold(selection, |all, old| all.and(&format!("key!='{old}'")));
                let selection =
                    section.into_iter().fold(selection, |all, section| all.and(&format!("key='{section}*'")));
                lists::list(session, ListQuery { page: Some(0), missing, ..all }, &selection).await
            }
            Self::Get { key } => {
                let missing = Some(format!("no node has the key `{key}`: `brokerctl conf show` lists all keys"));
                let selection = ListOptions::default().and(&format!("key='{key}'"));
                lists::list(session, ListQuery { missing, ..all }, &selection).await
            }
            Self::Diff => diff(session).await,
            Self::Reload { dry_run } => reload::run(session, dry_run).await,
        }
    }
}

/// The old names that a table omits, because the node also reports the new ones. Scripts get both.
async fn hidden_keys(session: &CommandContext<'_>) -> Result<Vec<&'static str>, Failure> {
    if session.global.output != Format::Table || session.global.csv {
        return Ok(Vec::new());
    }
    let mut api = Api::connect(&session.global).await?;
    let gathered = api.ask_all(QueryScope::Local, Question::Settings(Nothing {})).await?;
    let Some((_, Answer::Settings(settings))) = gathered.answers.first() else { return Ok(Vec::new()) };
    let is_reported = |new: &str| settings.rows.iter().any(|setting| setting.key == new);
    Ok(renamed::KEYS.into_iter().filter(|(_, new)| is_reported(new)).map(|(old, _)| old).collect())
}

/// Adds the new names of keys, which nodes of version 0.1.0 do not report.
fn with_renamed_keys(mut values: BTreeMap<String, String>) -> BTreeMap<String, String> {
    for (old, new) in renamed::KEYS {
        if let Some(value) = values.get(old).cloned() {
            values.insert(new.to_owned(), value);
        }
    }
    values
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct Difference {
    key: String,
    node: String,
    /// `None` if the node has no value.
    value: Option<String>,
}

fn differences(nodes: &BTreeMap<String, BTreeMap<String, String>>) -> Vec<Difference> {
    let keys: BTreeSet<&String> = nodes.values().flat_map(BTreeMap::keys).collect();
    let is_same = |key: &&String| nodes.values().map(|of| of.get(*key)).collect::<BTreeSet<_>>().len() == 1;
    let rows = keys.into_iter().filter(|key| !is_same(key)).flat_map(|key| {
        nodes.iter().map(|(node, of)| Difference { key: key.clone(), node: node.clone(), value: of.get(key).cloned() })
    });
    rows.collect()
}

async fn diff(session: &mut CommandContext<'_>) -> Result<(), Failure> {
    let gathered = session.ask_cluster(Question::Settings(Nothing {})).await?;
    let mut nodes = BTreeMap::new();
    for (node, answer) in &gathered.answers {
        let Answer::Settings(settings) = answer else { return Err(Failure::unexpected()) };
        let values = settings.rows.iter().map(|setting| (setting.key.clone(), setting.value.clone()));
        nodes.insert(node.clone(), with_renamed_keys(values.collect()));
    }
    let rows = differences(&nodes);
    if session.global.output == Format::Json {
        json(session.out, &rows)?;
    } else {
        let missing = if session.global.csv { "" } else { "-" };
        let is_current = |row: &Difference| renamed::KEYS.iter().all(|(old, _)| *old != row.key);
        let cells = |Difference { key, node, value }| vec![key, node, value.unwrap_or_else(|| missing.into())];
        session.table(&["KEY", "NODE", "VALUE"]).print(rows.into_iter().filter(is_current).map(cells))?;
    }
    gathered.print_down_nodes(session.err)?;
    gathered.ensure_complete()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renamed_key_is_no_difference_between_versions() {
        let of = |keys: &[&str]| with_renamed_keys(keys.iter().map(|key| ((*key).into(), "1".into())).collect());
        let (old, new) = (of(&["persistence.copies"]), of(&["persistence.copies", "persistence.replicas"]));
        assert_eq!(differences(&[("n1".to_owned(), old), ("n2".to_owned(), new)].into()), []);
    }

    #[test]
    fn differing_key_is_listed_for_every_node() {
        let of = |values: &[(&str, &str)]| values.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
        let nodes = [
            ("n1".to_owned(), of(&[("a", "1"), ("b", "1"), ("c", "1")])),
            ("n2".to_owned(), of(&[("a", "1"), ("b", "2")])),
        ];
        let found: Vec<_> = differences(&nodes.into()).into_iter().map(|one| (one.key, one.node, one.value)).collect();
        let row =
            |key: &str, node: &str, value: Option<&str>| (key.to_owned(), node.to_owned(), value.map(str::to_owned));
        let wanted =
            [row("b", "n1", Some("1")), row("b", "n2", Some("2")), row("c", "n1", Some("1")), row("c", "n2", None)];
        assert_eq!(found, wanted);
    }
}
