//! The flags with which `bridges`, `histories` and `tenants` give the keys of a section.

use proto::admin::QueryEdit;
use proto::admin::query_edit::Action;
use serde_json::{Map, Value};

use super::change::{self, ChangeFlags};
use super::document;
use crate::failure::Failure;
use crate::session::CommandContext;

#[derive(Debug, clap::Args)]
pub(crate) struct OtherKeys {
    /// Set any key of the section, as it is written in the configuration file; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Give a key its default again; repeatable
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
    #[command(flatten)]
    change: ChangeFlags,
}

/// A flag with one value.
pub(crate) fn single(text: Option<String>) -> Option<Value> {
    text.as_deref().map(document::value)
}

/// A repeatable flag.
pub(crate) fn list(texts: Vec<String>) -> Option<Value> {
    (!texts.is_empty()).then(|| texts.into())
}

impl OtherKeys {
    /// Stores a section with these keys, and those of `--set` and `--unset`.
    pub(crate) async fn store(
        self,
        session: &mut CommandContext<'_>,
        action: Action,
        unit: String,
        flags: impl IntoIterator<Item = (&'static str, Option<Value>)>,
    ) -> Result<(), Failure> {
        let mut given: Vec<(&str, Value)> = flags.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
        for assignment in &self.set {
            // Not shown, because it may be a secret.
            let wrong = || Failure::Usage("--set needs KEY=VALUE, as in --set timeout=10s".into());
            let (key, value) = assignment.split_once('=').ok_or_else(wrong)?;
            given.push((key.trim(), document::value(value)));
        }
        given.extend(self.unset.iter().map(|key| (key.as_str(), Value::Null)));
        let mut keys = Map::new();
        for (key, value) in given {
            if keys.insert(key.to_owned(), value).is_some() {
                return Err(Failure::Usage(format!("the key `{key}` is given twice")));
            }
        }
        if keys.is_empty() && action != Action::Create {
            return Err(Failure::Usage("nothing to change: --help lists the options".into()));
        }
        change::run(session, vec![QueryEdit::new(action, unit, &keys.into())], self.change).await
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct DeleteFlags {
    /// Keep the messages. They are there again if you add the same name
    #[arg(long)]
    keep_messages: bool,
    /// Let all nodes check the deletion and show it, but delete nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask if there are messages
    #[arg(long)]
    yes: bool,
}

impl DeleteFlags {
    pub(crate) async fn delete(self, session: &mut CommandContext<'_>, unit: String) -> Result<(), Failure> {
        let action = if self.keep_messages { Action::Remove } else { Action::Delete };
        let flags = ChangeFlags { dry_run: self.dry_run, yes: self.yes, ..ChangeFlags::default() };
        change::run(session, vec![QueryEdit::new(action, unit, &Value::Null)], flags).await
    }
}
