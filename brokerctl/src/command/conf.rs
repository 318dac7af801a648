pub(super) mod change;
mod document;
pub(super) mod keys;
mod load;
pub(super) mod reload;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::Subcommand;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::query_edit::Action;
use proto::admin::{Nothing, QueryEdit};
use proto::lists::SETTINGS;
use serde::Serialize;
use serde_json::Value;

use self::change::ChangeFlags;
use crate::args::Format;
use crate::failure::Failure;
use crate::lists::{self, ListOptions, ListQuery};
use crate::output::json;
use crate::session::CommandContext;

/// Show, change and reload the configuration of running nodes
///
/// The cluster stores bridges, histories, the limits of tenants and some keys for all its nodes. The
/// file, environment variables and flags of a node win over stored values. `show`, `get` and `diff`
/// report the values in force, and `show` names the source of each.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl conf show mqtt
  brokerctl conf set mqtt.max_inflight 200
  brokerctl conf rollback mqtt.max_inflight
  brokerctl conf apply -f cluster.toml --dry-run
  brokerctl conf reload")]
pub(crate) enum Conf {
    /// Show all settings of the node selected by --endpoint or --node
    #[command(after_help = lists::help(&SETTINGS, "Examples:
  brokerctl conf show --filter source!=default
  brokerctl conf show cluster --node n2
  brokerctl conf show --stored >cluster.toml"))]
    Show {
        /// Show only this section or key [default: all]
        section: Option<String>,
        /// Print the stored configuration as TOML, with placeholders for secrets
        #[arg(long, conflicts_with = "ListOptions")]
        stored: bool,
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
    /// Store a value for all nodes
    ///
    /// Every node that is up checks the value first. If one refuses it, nothing changes. A node that
    /// is down gets the value when it returns. docs/configuration.md lists what can be stored.
    #[command(after_help = "Examples:
  brokerctl conf set mqtt.max_inflight 200
  brokerctl conf set bridges.shop.timeout 10s")]
    Set {
        /// Name of the key, such as mqtt.max_inflight
        key: String,
        /// As in the configuration file. A text needs no quotes
        #[arg(allow_negative_numbers = true)]
        value: String,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Remove stored keys or sections. A bridge or a history keeps its messages
    #[command(
        visible_alias = "remove",
        after_help = "Examples:
  brokerctl conf unset mqtt.max_inflight
  brokerctl conf unset bridges.shop --force"
    )]
    Unset {
        /// Such as mqtt.max_inflight or bridges.shop
        #[arg(required = true, value_name = "KEY")]
        keys: Vec<String>,
        /// Skip the checks of the other nodes, as when one of them hangs
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Store the keys and sections of a TOML file
    ///
    /// The file is written like the configuration of a node, and can have [rules.NAME] too.
    #[command(after_help = "Examples:
  brokerctl conf load shop.toml
  brokerctl conf load --replace shop.toml")]
    Load {
        /// The file, or `-` for standard input
        file: PathBuf,
        /// Keep the stored keys of a section that the file lacks [default]
        #[arg(long)]
        merge: bool,
        /// Replace each section of the file as a whole
        #[arg(long, conflicts_with = "merge")]
        replace: bool,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Make the stored configuration match a file, as from git
    ///
    /// It is `load --replace`, and can also remove what the file lacks. Equal values write nothing,
    /// so you can run it again and again.
    #[command(after_help = "Examples:
  brokerctl conf apply -f cluster.toml --dry-run
  brokerctl conf apply -f cluster.toml --prune tenants.limits")]
    Apply {
        /// The file, or `-` for standard input
        #[arg(short, long)]
        file: PathBuf,
        /// Remove the stored values in this section that the file lacks; repeatable. Messages stay
        #[arg(long, value_name = "SECTION", value_parser = load::prunable)]
        prune: Vec<String>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// List what is stored, or the last six versions of a key or a section
    ///
    /// STATE is that of the connected node: `applied`, `hidden` by its own configuration, `ignored`
    /// by its `stored.ignore`, or `failed`.
    #[command(after_help = "Examples:
  brokerctl conf versions
  brokerctl conf versions bridges.shop")]
    Versions {
        /// Such as mqtt.max_inflight or bridges.shop [default: the current version of all]
        key: Option<String>,
    },
    /// Undo the last change of a key or a section
    ///
    /// The earlier value becomes a new version, which all nodes check like any other.
    #[command(after_help = "Examples:
  brokerctl conf rollback mqtt.max_inflight
  brokerctl conf rollback bridges.shop --to 3")]
    Rollback {
        /// Such as mqtt.max_inflight or bridges.shop. A section returns as a whole
        key: String,
        /// A number from `conf versions` [default: the previous version]
        #[arg(long, value_name = "VERSION")]
        to: Option<u64>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Show whether all nodes have the stored configuration
    #[command(
        subcommand,
        name = "cluster_sync",
        after_help = "Example:
  brokerctl conf cluster_sync status"
    )]
    ClusterSync(ClusterSync),
    /// List keys whose values differ between nodes
    ///
    /// The table leaves out the names, paths and addresses of the nodes. JSON and CSV have all keys.
    #[command(after_help = "Examples:
  brokerctl conf diff
  brokerctl conf diff --all")]
    Diff {
        /// Also list names, paths and addresses
        #[arg(long)]
        all: bool,
    },
    /// Apply changes of the configuration file on every node, without a restart
    ///
    /// Each node reads its own file, and the users, rules, certificates and secrets that it names.
    /// All nodes check their files first. If one finds an error or does not answer, nothing changes.
    ///
    /// Clients stay connected, unless their listener is removed or their login is no longer allowed.
    /// As with `auth reload`, a deleted user or a lost permission deletes queued messages.
    /// Keys that need a restart keep their values. They are listed here and by `brokerctl status`.
    #[command(after_help = "Examples:
  brokerctl conf reload --dry-run
  brokerctl conf reload
  brokerctl conf reload --node n1")]
    Reload {
        /// Check the files and show the differences, but change nothing
        #[arg(long)]
        dry_run: bool,
        /// Do not ask if new limits of a bridge or a history delete messages
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterSync {
    /// Compare each node with the connected one, and count its stored values by their state
    #[command(after_help = "Example:
  brokerctl conf cluster_sync status")]
    Status,
}

impl Conf {
    pub(super) const fn has_rows(&self) -> bool {
        matches!(
            self,
            Self::Show { stored: false, .. }
                | Self::Get { .. }
                | Self::Diff { .. }
                | Self::Versions { .. }
                | Self::ClusterSync(_)
        )
    }

    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let all = ListQuery::all(&SETTINGS, |_| Question::Settings(Nothing {}));
        session.global.limit.get_or_insert(0);
        match self {
            Self::Show { section, stored: true, .. } => versions::show(session, section).await,
            Self::Show { section, selection, .. } => {
                let missing = section
                    .as_ref()
                    .filter(|_| !selection.is_filtered())
                    .map(|section| format!("no key begins with `{section}`: `brokerctl conf show` lists all keys"));
                let selection =
                    section.into_iter().fold(selection, |all, section| all.and(&format!("key='{section}*'")));
                lists::list(session, ListQuery { page: Some(0), missing, ..all }, &selection).await
            }
            Self::Get { key } => {
                let missing = Some(format!("no node has the key `{key}`: `brokerctl conf show` lists all keys"));
                let selection = ListOptions::default().and(&format!("key='{key}'"));
                lists::list(session, ListQuery { missing, ..all }, &selection).await
            }
            Self::Set { key, value, flags } => {
                let units = document::units(key, document::value(&value)).into_iter();
                change::run(
                    session,
                    units.map(|(key, value)| QueryEdit::new(Action::Merge, key, &value)).collect(),
                    flags,
                )
                .await
            }
            Self::Unset { keys, force, flags } => {
                let edits = keys.into_iter().map(|key| QueryEdit::new(Action::Remove, key, &Value::Null)).collect();
                change::run(session, edits, ChangeFlags { is_forced: force, ..flags }).await
            }
            Self::Load { file, replace, flags, .. } => {
                load::run(session, &file, if replace { Action::Replace } else { Action::Merge }, &[], flags).await
            }
            Self::Apply { file, prune, flags } => load::run(session, &file, Action::Replace, &prune, flags).await,
            Self::Versions { key } => versions::list(session, key).await,
            Self::Rollback { key, to, flags } => {
                let mut edit = QueryEdit::new(Action::Rollback, key, &Value::Null);
                edit.version = to;
                change::run(session, vec![edit], flags).await
            }
            Self::ClusterSync(ClusterSync::Status) => versions::sync_status(session).await,
            Self::Diff { all } => diff(session, all).await,
            Self::Reload { dry_run, yes } => reload::run(session, dry_run, yes).await,
        }
    }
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

async fn diff(session: &mut CommandContext<'_>, lists_all: bool) -> Result<(), Failure> {
    let gathered = session.ask_cluster(Question::Settings(Nothing {})).await?;
    let mut nodes = BTreeMap::new();
    for (node, answer) in &gathered.answers {
        let Answer::Settings(settings) = answer else { return Err(Failure::unexpected()) };
        let values = settings.rows.iter().map(|setting| (setting.key.clone(), setting.value.clone()));
        nodes.insert(node.clone(), values.collect());
    }
    let mut rows = differences(&nodes);
    if !lists_all && session.global.output == Format::Table && !session.global.csv {
        rows.retain(|row| !proto::settings::belongs_to_node(&row.key));
    }
    if session.global.output == Format::Json {
        json(session.out, &rows)?;
    } else {
        let missing = if session.global.csv { "" } else { "-" };
        let cells = |Difference { key, node, value }| vec![key, node, value.unwrap_or_else(|| missing.into())];
        session.table(&["KEY", "NODE", "VALUE"]).print(rows.into_iter().map(cells))?;
    }
    gathered.print_down_nodes(session.err)?;
    gathered.ensure_complete()
}

#[cfg(test)]
mod tests {
    use super::*;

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
