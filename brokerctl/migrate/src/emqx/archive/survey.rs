//! What an archive contains. Its size does not grow with the number of users.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};

use super::super::hocon::Document;
use super::super::leftovers;
use super::super::node::Node;
use super::super::releases::Release;
use super::super::rules::{self, MAX_RULES, Terms};
use super::super::term::Term;
use super::backup::for_each_record;
use super::entries::{CONFIG, META, ReadError, TABLES, for_each_file};
use super::extras::{self, NAMESPACE_RULES, NAMESPACE_USERS};
use super::records::{self, Owner, Table};
use crate::error::Error;
use crate::paths::{Mappings, Paths};
use crate::report::{Location, Remark, Report};
use files::words::printable;

/// The chain of authenticators for listeners without their own.
pub(crate) const GLOBAL_CHAIN: &str = "mqtt:global";
const MAX_TEXT_SIZE: u64 = 16 << 20;
const MAX_CHAINS: usize = 1000;
/// One reason closes the listeners, so more only help the operator.
const MAX_GAPS: usize = 100;
const MAX_SUPERUSERS: usize = 1000;
const MAX_DOLLAR_LEVELS: usize = 100;
/// brokerd reads an ACL file of up to 16 MiB.
const MAX_RULE_BYTES: u64 = 16 << 20;

#[derive(Default)]
pub struct Survey {
    pub path: PathBuf,
    pub(crate) release: Option<Release>,
    /// Whether EMQX ran with the security profile `hardened`.
    pub is_hardened: bool,
    /// The text of `cluster.hocon`.
    pub config: Option<String>,
    /// EMQX can export only some tables.
    pub has_rule_table: bool,
    pub has_ban_table: bool,
    pub chains: BTreeMap<String, ChainUsers>,
    pub rule_count: usize,
    /// `None` if an ACL file cannot hold them.
    rules: Option<Vec<(Owner, Vec<Term>)>>,
    pub has_user_rules: bool,
    /// The first levels that begin with `$` and occur in a rule, also in one of `cluster.hocon`.
    pub dollar_levels: BTreeSet<String>,
    /// The bans in force that brokerd can have.
    pub bans: usize,
    pub has_address_bans: bool,
    /// The bans in force that are regular expressions.
    pub pattern_bans: usize,
    pub has_namespace_rules: bool,
    pub has_namespace_users: bool,
    /// Why the listeners must stay closed: what is left out may restrict clients, or forward their messages.
    pub(crate) gaps: Vec<Remark>,
    /// The tables and files that nothing reads.
    left_out: Vec<String>,
}

#[derive(Default)]
pub struct ChainUsers {
    pub count: usize,
    pub superuser_count: usize,
    /// The first ones.
    pub superusers: Vec<String>,
}

impl Survey {
    pub fn read(path: &Path) -> Result<Self, Error> {
        let mut survey = Self { path: path.to_owned(), rules: Some(Vec::new()), ..Self::default() };
        let read = for_each_file(path, |name, size, content| survey.add_file(name, size, content));
        read.map_err(|why| Error::Usage(format!("`{}` {}", path.display(), printable(&why))))?;
        survey.rules.iter_mut().for_each(|rules| rules.sort_by(|a, b| a.0.cmp(&b.0)));
        survey.left_out.sort();
        let config = survey.parse_config().ok();
        let sources = config.iter().filter_map(|config| config.get("authorization.sources")?.items()).flatten();
        for terms in sources.filter_map(|source| rules::parse_file(source.get("rules")?.text()?, "").ok()) {
            survey.add_dollar_levels(terms.iter().map(|(_, term)| term));
        }
        Ok(survey)
    }

    fn add_file(&mut self, name: &str, size: u64, content: &mut dyn Read) -> Result<(), ReadError> {
        match (name, name.strip_prefix(TABLES)) {
            (META, _) => self.add_meta(&read_text(name, size, content)?)?,
            (CONFIG, _) => self.config = Some(read_text(name, size, content)?),
            (_, Some(name)) => match Table::named(name) {
                Some(table) => self.add_table(table, name, size, content)?,
                None => self.add_other_table(name, size, content)?,
            },
            (_, None) => self.add_other_file(name, size, content)?,
        }
        self.gaps.truncate(MAX_GAPS);
        Ok(())
    }

    fn add_meta(&mut self, text: &str) -> Result<(), ReadError> {
        let invalid = |remark: Remark| ReadError::Invalid(format!("has a {META} that is not valid: {}", remark.reason));
        for (key, node) in self.parse(text, META).map_err(invalid)?.children() {
            match (&*key, node.text()) {
                ("edition", _) | ("security_profile", Some("legacy")) => {}
                ("security_profile", Some("hardened")) => self.is_hardened = true,
                ("version", Some(text)) => {
                    let release = Release::parse(text.trim_start_matches(|c: char| !c.is_ascii_digit()));
                    self.release = release.version().map(|_| release);
                }
                _ => {
                    let why = "brokerctl does not know this key or its value, which may stand for restrictions";
                    self.gaps.push(Remark::at(&node.place, format!("`{key}`: {why}")));
                }
            }
        }
        Ok(())
    }

    fn add_other_file(&mut self, name: &str, size: u64, content: &mut dyn Read) -> Result<(), ReadError> {
        self.left_out.push(name.to_owned());
        if size == 0 || self.gaps.len() == MAX_GAPS {
            return Ok(());
        }
        if extras::is_namespace_config(name) {
            let config = self.parse(&read_text(name, size, content)?, name);
            let mut report = Report::default();
            let gaps =
                config.map_or_else(|invalid| vec![invalid], |config| leftovers::check(&config, &[], &mut report));
            let remedy = "No setting of a namespace is migrated: see \"Namespaces\" in docs/reference/emqx.md";
            let explained = |Remark { place, reason }| Remark { place, reason: format!("{reason}. {remedy}") };
            self.gaps.extend(gaps.into_iter().chain(report.lost).map(explained));
        } else if extras::may_have_settings(name) {
            let why =
                "is not migrated, and may contain restrictions. Check what it does in EMQX, then enable the listeners";
            self.gaps.push(Remark::at(&self.place(), format!("the file `{name}` {why}")));
        }
        Ok(())
    }

    fn add_other_table(&mut self, name: &str, size: u64, content: &mut dyn Read) -> Result<(), ReadError> {
        self.left_out.push(name.to_owned());
        if extras::is_harmless_table(name) {
            return Ok(());
        }
        let mut may_restrict = false;
        let read = for_each_record(name, size, content, |_, fields| {
            match name {
                NAMESPACE_RULES if extras::is_of_namespace(fields) => self.has_namespace_rules = true,
                NAMESPACE_USERS if extras::is_of_namespace(fields) => self.has_namespace_users = true,
                _ => may_restrict |= !extras::is_harmless_record(name, fields),
            }
            Ok(())
        });
        if let Err(ReadError::Io(error)) = read {
            return Err(error.into());
        }
        // An unknown table may have terms that cannot be decoded.
        if may_restrict || read.is_err() {
            self.has_namespace_rules |= name.starts_with("emqx_acl");
            self.gaps.push(Remark::at(&self.place(), extras::table_gap(name)));
        }
        Ok(())
    }

    fn add_table(&mut self, table: Table, name: &str, size: u64, content: &mut dyn Read) -> Result<(), ReadError> {
        let now = records::now_millis();
        if table == Table::Rules && size > MAX_RULE_BYTES {
            self.rules = None;
        }
        // The backup of an empty table still has its schema.
        self.has_rule_table |= table == Table::Rules && size > 0;
        self.has_ban_table |= table == Table::Bans && size > 0;
        for_each_record(name, size, content, |_, fields| {
            match table {
                Table::Users => self.add_user(fields)?,
                Table::Rules => self.add_rules(fields)?,
                Table::Bans => match records::ban(fields, now)? {
                    Some(records::Ban { subject: Some((kind, _)), .. }) => {
                        self.bans += 1;
                        self.has_address_bans |= kind == "ip";
                    }
                    Some(_) => self.pattern_bans += 1,
                    None => {}
                },
            }
            Ok(())
        })
    }

    fn add_user(&mut self, fields: &[Term]) -> Result<(), String> {
        let (chain, user) = records::user(fields)?;
        if self.chains.len() == MAX_CHAINS || chain.len() > 255 {
            return Err(format!("belongs to one of {MAX_CHAINS} or more listeners, or to one with a very long name"));
        }
        let users = self.chains.entry(chain.to_owned()).or_default();
        users.count += 1;
        let is_superuser = user.is_superuser == Some(true);
        users.superuser_count += usize::from(is_superuser);
        let is_plain = (1..256).contains(&user.user_id.len()) && !user.user_id.contains(char::is_control);
        if is_superuser && is_plain && users.superusers.len() < MAX_SUPERUSERS {
            users.superusers.push(user.user_id);
        }
        Ok(())
    }

    fn add_rules(&mut self, fields: &[Term]) -> Result<(), String> {
        let Some((owner, rules)) = records::rules(fields)?.filter(|(_, rules)| !rules.is_empty()) else {
            return Ok(());
        };
        self.rule_count += rules.len();
        self.has_user_rules |= matches!(owner, Owner::User(_));
        self.add_dollar_levels(rules.iter());
        if self.dollar_levels.len() > MAX_DOLLAR_LEVELS {
            return Err(format!("makes more than {MAX_DOLLAR_LEVELS} first topic levels that begin with `$`"));
        }
        match &mut self.rules {
            Some(all) if self.rule_count <= MAX_RULES => all.push((owner, rules)),
            _ => self.rules = None,
        }
        Ok(())
    }

    fn add_dollar_levels<'t>(&mut self, rules: impl Iterator<Item = &'t Term>) {
        self.dollar_levels.append(&mut rules::dollar_levels(rules));
    }

    /// Where the report points for what is not in `cluster.hocon`.
    pub(crate) fn place(&self) -> Location {
        Location { file: self.path.display().to_string(), line: 0 }
    }

    /// The name of `cluster.hocon` in the report. No such file exists.
    pub(crate) fn config_path(&self) -> PathBuf {
        self.path.join(CONFIG)
    }

    pub(super) fn parse_config(&self) -> Result<Node, Remark> {
        self.parse(self.config.as_deref().unwrap_or_default(), CONFIG)
    }

    fn parse(&self, text: &str, name: &str) -> Result<Node, Remark> {
        let paths = Paths::new(&self.path, Mappings::default(), "/");
        let mut document = Document::new(&self.place(), &paths, PathBuf::new());
        document.add(text, &self.path.join(name))?;
        document.finish()
    }

    /// The rules as `acl.conf` would have them. `None` if there are too many.
    pub(crate) fn rule_terms(&self) -> Option<Terms> {
        let mut terms = Vec::new();
        for (owner, rules) in self.rules.as_ref()? {
            let whose = match owner.kind_and_name() {
                ("all", _) => "all".to_owned(),
                (kind, name) => format!("{kind} {name}"),
            };
            for (number, rule) in (1_usize..).zip(rules) {
                let file = format!("{}, rule {number} of {whose}", self.path.display());
                terms.push((Location { file, line: 0 }, owner.limit(rule.clone())));
            }
        }
        Some(terms)
    }

    pub(crate) fn left_out_note(&self) -> Option<String> {
        let names = self.left_out.join(", ");
        (!names.is_empty()).then(|| format!("these tables and files are left out: {names}"))
    }
}

fn read_text(name: &str, size: u64, content: &mut dyn Read) -> Result<String, ReadError> {
    if size > MAX_TEXT_SIZE {
        let limit = MAX_TEXT_SIZE >> 20;
        return Err(ReadError::Invalid(format!(
            "is too large: `{name}` has {size} bytes; at most {limit} MiB are allowed"
        )));
    }
    let mut text = String::new();
    content.read_to_string(&mut text)?;
    Ok(text)
}
