//! An archive as the source of `brokerctl users import`.

use std::path::Path;
use std::sync::Arc;

use files::users::User;
use tokio::sync::mpsc;

use super::super::hashes::hash_option_of;
use super::super::listener_list;
use super::super::node::Node;
use super::super::releases::{Release, Releases};
use super::super::rules::Rules;
use super::super::subjects::InstallationFacts;
use super::super::term::Term;
use super::backup::for_each_record;
use super::entries::{TABLES, for_each_file};
use super::records::{self, Ban, Table};
use super::survey::{GLOBAL_CHAIN, Survey};
use crate::error::Error;
use files::words::{pluralize, printable};

const DATABASE: &str = "built_in_database";
/// Records that are read ahead. Each has at most 1 MiB.
const READ_AHEAD: usize = 256;

pub struct Source {
    pub survey: Arc<Survey>,
    /// The chain of authenticators whose users are imported.
    pub chain: String,
    /// The value for `--hash`, if the archive has the authenticator.
    pub hash: Option<HashSetting>,
    pub is_by_client_id: bool,
    /// `None` if it cannot be read.
    config: Option<Node>,
}

pub enum HashSetting {
    Supported(String),
    Unsupported,
}

/// The rules of a client id, of a user name, or for all clients.
pub struct RuleList {
    pub kind: &'static str,
    pub name: String,
    pub lines: Vec<String>,
    /// If not, the lines allow less or deny more.
    pub is_exact: bool,
}

/// The records of one kind, each with its place in the archive.
pub struct Records<T>(mpsc::Receiver<Result<(String, T), Error>>);

impl<T> Records<T> {
    pub async fn next(&mut self) -> Result<Option<(String, T)>, Error> {
        self.0.recv().await.transpose()
    }
}

impl Source {
    pub fn open(path: &Path, chain: Option<&str>) -> Result<Self, Error> {
        let survey = Survey::read(path)?;
        let config = survey.parse_config().ok();
        let databases = config.as_ref().map(databases).unwrap_or_default();
        let chain = match chain {
            Some(name) if survey.chains.contains_key(name) => name,
            Some(name) => {
                let known = survey.chains.keys().map(|it| printable(it)).collect::<Vec<_>>().join(", ");
                let why = format!("has no users of `{}`. It has those of: {known}", printable(name));
                return Err(Error::Usage(format!("`{}` {why}", path.display())));
            }
            None => match (databases.first(), survey.chains.keys().next()) {
                (Some((name, _)), _) => name,
                (None, Some(only)) if survey.chains.len() == 1 => only,
                (None, _) => GLOBAL_CHAIN,
            },
        };
        let node = databases.iter().find(|(name, _)| name == chain).map(|(_, node)| *node);
        let is_hardened = is_hardened(&survey, config.as_ref());
        let hash =
            node.map(|node| hash_option_of(node, is_hardened).map_or(HashSetting::Unsupported, HashSetting::Supported));
        let is_by_client_id = node.is_some_and(|node| node.has_text_at("user_id_type", "clientid"));
        let chain = chain.to_owned();
        Ok(Self { survey: Arc::new(survey), chain, hash, is_by_client_id, config })
    }

    pub fn user_count(&self) -> usize {
        self.survey.chains.get(&self.chain).map_or(0, |users| users.count)
    }

    /// Why the rules, if imported alone, could allow what EMQX denies.
    pub fn obstacle_for_rules(&self) -> Option<&'static str> {
        let Some(config) = &self.config else { return Some("its cluster.hocon cannot be read") };
        let sources = config.get("authorization.sources").map(|list| list.enabled_items("type").unwrap_or_default());
        let is_database = |node: &&Node| {
            node.has_text_at("type", DATABASE) && node.get("precondition").is_none_or(|it| it.text() == Some(""))
        };
        if sources.is_some_and(|sources| !sources.first().is_some_and(is_database)) {
            Some("the built-in database is not EMQX's first source of rules")
        } else if self.survey.has_namespace_rules {
            Some("namespaces have their own rules")
        } else if self.is_by_client_id && self.survey.has_user_rules {
            Some("some are for user names, but users are known by their client ids")
        } else {
            None
        }
    }

    /// What no import takes from this archive.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = Vec::from_iter(self.survey.left_out_note());
        for (name, users) in self.survey.chains.iter().filter(|(name, _)| **name != self.chain) {
            let users = pluralize(users.count, "user");
            notes.push(format!("left out: {users} of `{name}`, which has its own authenticator. See --chain"));
        }
        notes
    }

    /// Whether EMQX refuses the users whose hexadecimal hashes have capital letters.
    pub fn needs_lower_case_hashes(&self) -> bool {
        self.survey.release.is_some_and(|release| release < Release::ANY_CASE_HASHES)
    }

    pub fn users(&self) -> Records<User> {
        let wanted = self.chain.clone();
        self.records(Table::Users, move |fields| {
            let (chain, user) = records::user(fields)?;
            Ok((chain == wanted).then_some(user))
        })
    }

    /// The users of all chains, and whether [`Self::users`] has them.
    pub fn user_names(&self) -> Records<(String, bool)> {
        let wanted = self.chain.clone();
        self.records(Table::Users, move |fields| {
            let (chain, user) = records::user(fields)?;
            Ok(Some((user.user_id, chain == wanted)))
        })
    }

    pub fn bans(&self) -> Records<Ban> {
        self.records(Table::Bans, |fields| records::ban(fields, records::now_millis()))
    }

    pub fn rules(&self) -> Records<RuleList> {
        let (survey, is_hardened) = (Arc::clone(&self.survey), is_hardened(&self.survey, self.config.as_ref()));
        let facts = InstallationFacts {
            has_user_names: !self.is_by_client_id,
            has_claimed_names: false,
            has_tenants: false,
            is_hardened,
            all_has_dollar_topics: survey
                .release
                .map(Releases::exactly)
                .is_some_and(Releases::allow_dollar_topics_to_all),
            is_in_container: false,
        };
        self.records(Table::Rules, move |fields| {
            Ok(records::rules(fields)?.map(|(owner, rules)| {
                let (kind, name) = owner.kind_and_name();
                let (lines, is_exact) = Rules::translate_list(facts, survey.dollar_levels.clone(), rules);
                RuleList { kind, name: name.to_owned(), lines, is_exact }
            }))
        })
    }

    fn records<T: Send + 'static>(
        &self,
        table: Table,
        convert: impl Fn(&[Term]) -> Result<Option<T>, String> + Send + 'static,
    ) -> Records<T> {
        let (sender, receiver) = mpsc::channel(READ_AHEAD);
        let path = self.survey.path.clone();
        tokio::task::spawn_blocking(move || {
            let read = for_each_file(&path, |name, size, content| {
                let Some(name) = name.strip_prefix(TABLES).filter(|it| Table::named(it) == Some(table)) else {
                    return Ok(());
                };
                for_each_record(name, size, content, |number, fields| {
                    let Some(record) = convert(fields)? else { return Ok(()) };
                    let place = format!("record {number} of `{name}`");
                    sender.blocking_send(Ok((place, record))).map_err(|_| "is not needed any more".to_owned())
                })
            });
            if let Err(why) = read {
                let why = format!("only a part was imported: `{}` {}", path.display(), printable(&why));
                // Without a receiver, the import has ended with its own error.
                let _ = sender.blocking_send(Err(Error::Failed(why)));
            }
        });
        Records(receiver)
    }
}

fn is_hardened(survey: &Survey, config: Option<&Node>) -> bool {
    survey.is_hardened || config.is_some_and(|config| config.has_text_at("security_profile", "hardened"))
}

/// The authenticators that ask the built-in database, each with the name of its chain. The global one comes first.
fn databases(config: &Node) -> Vec<(String, &Node)> {
    let of_listeners = listener_list::enabled(config).map(|(kind, name, node)| (format!("{kind}:{name}"), node));
    let mut found = Vec::new();
    for (chain, owner) in [(GLOBAL_CHAIN.to_owned(), config)].into_iter().chain(of_listeners) {
        let all = owner.get("authentication").and_then(|list| list.enabled_items("mechanism")).unwrap_or_default();
        let is_database = |it: &&Node| it.has_text_at("backend", DATABASE) && !it.has_text_at("mechanism", "scram");
        found.extend(all.into_iter().find(is_database).map(|node| (chain, node)));
    }
    found
}
