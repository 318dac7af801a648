//! Imports the archive of `emqx ctl data export`, a few thousand rows at a time. Bans and rules come before the users, so
//! that they apply from the first login.
//!
//! Nobody can edit an archive, so a user that the broker refuses is left out and listed. A refused rule stops the import,
//! because it may be a denial.

use std::collections::BTreeMap;
use std::io::Write;

use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{BanOrder, Told};
use serde::Serialize;

use super::existing_bans::ExistingBans;
use super::options::{Import, ImportJson, NameKind, Part};
use super::parsed::ImportEntry;
use super::upload::{MAX_LISTED, UploadResult, upload_all};
use super::{emqx, plain};
use crate::api::{Api, ensure_replicated};
use crate::command::migrate::emqx::archive::Ban;
use crate::command::migrate::emqx::archive::import::{HashSetting, Source};
use crate::command::names::require_groups;
use crate::command::users::changes::failed_nodes;
use crate::failure::Failure;
use crate::session::CommandContext;
use crate::text::{pluralize, printable};

const CHUNK_ROWS: usize = 4000;
const CHUNK_BYTES: usize = 4 << 20;
const ROWS_PER_PROGRESS_LINE: usize = 20_000;
/// Reading an archive of this size takes about a second.
const LARGE_FILE: u64 = 8 << 20;
/// The broker's limit, in bytes.
const MAX_REASON: usize = 256;
const UNSUPPORTED_HASH: &str = "has password hashes that brokerd does not accept, such as MD5, SHA-1 or hashes without \
                                a salt: import a file with the passwords, and the rest with --only bans,rules";

#[derive(Serialize)]
struct ArchiveJson {
    #[serde(flatten)]
    users: ImportJson,
    rules: usize,
    bans: usize,
    /// Number of users, bans and lists of rules that are left out or became stricter.
    problems: usize,
}

/// Keeps the first lines, and counts all.
#[derive(Default)]
struct Problems {
    first: Vec<String>,
    count: usize,
}

impl Problems {
    fn add(&mut self, line: String) {
        self.count += 1;
        if self.first.len() < MAX_LISTED {
            self.first.push(line);
        }
    }

    fn print(&self, err: &mut dyn Write) -> Result<(), Failure> {
        for line in &self.first {
            writeln!(err, "{}", printable(line))?;
        }
        if self.count > self.first.len() {
            writeln!(err, "and {} more", self.count - self.first.len())?;
        }
        Ok(())
    }
}

#[derive(Default)]
struct Chunk {
    rows: Vec<ImportEntry>,
    bytes: usize,
}

impl Chunk {
    /// Returns the rows when there are enough.
    fn push(&mut self, row: ImportEntry) -> Option<Vec<ImportEntry>> {
        self.bytes += row.size();
        self.rows.push(row);
        (self.rows.len() == CHUNK_ROWS || self.bytes > CHUNK_BYTES).then(|| std::mem::take(self).rows)
    }
}

struct Importer<'a> {
    options: &'a Import,
    source: &'a Source,
    api: Api,
    err: &'a mut dyn Write,
    users: usize,
    kept: usize,
    bans: usize,
    problems: Problems,
    unresponsive: BTreeMap<String, Told>,
}

pub(super) async fn import(options: &Import, session: &mut CommandContext<'_>) -> Result<(), Failure> {
    if options.file.metadata().is_ok_and(|file| file.len() > LARGE_FILE) {
        writeln!(session.err, "checking the archive")?;
    }
    let mut source = Source::open(&options.file, options.chain.as_deref())?;
    source.is_by_client_id |= options.by == NameKind::ClientId;
    let wants = |part| options.only.is_empty() || options.only.contains(&part);
    let has_users = wants(Part::Users) && source.user_count() > 0;
    let hash = match (&options.hash, &source.hash) {
        (Some(hash), _) | (None, Some(HashSetting::Supported(hash))) => Some(hash.as_str()),
        (None, Some(HashSetting::Unsupported)) if has_users => {
            return Err(Failure::Failed(format!("`{}` {UNSUPPORTED_HASH}", options.file.display())));
        }
        (None, _) => None,
    };
    let mut api = Api::connect(&session.global).await?;
    let groups: Vec<String> = options.groups.iter().chain(&options.superusers).cloned().collect();
    require_groups(&mut api, &options.whose.tenant, &groups).await?;
    let (users, kept, bans, problems, unresponsive) = Default::default();
    let mut importer =
        Importer { options, source: &source, api, err: session.err, users, kept, bans, problems, unresponsive };
    let (mut notes, mut rules) = (source.notes(), 0);
    // With --replace, an empty list takes the earlier rules away.
    let mut has_rules =
        wants(Part::Rules) && (source.survey.rule_count > 0 || options.replace && source.survey.has_rule_table);
    if has_rules {
        match source.obstacle_for_rules() {
            Some(why) => {
                notes.push(format!("the rules are left out, because {why}. `migrate emqx` writes them"));
                has_rules = false;
            }
            None => rules = source.survey.rule_count,
        }
    }
    if has_users {
        importer.check_first_users(hash).await?;
        notes.extend(superuser_note(options, &source));
    }
    if has_rules {
        importer.import_rules(true).await?;
    }
    if wants(Part::Bans) && source.survey.bans + source.survey.pattern_bans > 0 {
        importer.import_bans().await?;
    }
    if has_rules && !options.dry_run {
        importer.import_rules(false).await?;
    }
    if has_users {
        importer.import_users(hash).await?;
    }
    let Importer { users, kept, bans, problems, unresponsive, .. } = importer;
    for note in &notes {
        writeln!(session.err, "{}", printable(note))?;
    }
    problems.print(session.err)?;
    let users = ImportJson { imported: users - kept, kept, groups: 0, dry_run: options.dry_run };
    let document = ArchiveJson { users, rules, bans, problems: problems.count };
    session.print(&document, &document.summary())?;
    ensure_replicated(unresponsive.values())?;
    if problems.count == 0 { Ok(()) } else { Err(Failure::Warning) }
}

fn superuser_note(options: &Import, source: &Source) -> Option<String> {
    let count = source.survey.chains.get(&source.chain)?.superuser_count;
    let what = "rules apply to superusers here. `migrate emqx` writes a rule for each, or see --superusers";
    (count > 0 && options.superusers.is_none()).then(|| format!("{}: {what}", pluralize(count, "superuser")))
}

impl ArchiveJson {
    fn summary(&self) -> String {
        let ImportJson { imported, kept, dry_run, .. } = self.users;
        let (users, rules) = (pluralize(imported, "user"), pluralize(self.rules, "rule"));
        let would = if dry_run { "could be imported" } else { "imported" };
        let kept = if kept == 0 { String::new() } else { format!(", {kept} existed already and are unchanged") };
        format!("{users}, {rules} and {} {would}{kept}", pluralize(self.bans, "ban"))
    }
}

impl Importer<'_> {
    async fn upload(&mut self, rows: &[ImportEntry], kind: &str, is_trial: bool) -> Result<UploadResult, Failure> {
        let options = self.options;
        let mut result = upload_all(&self.api, rows, |rows| options.request(rows, kind, is_trial)).await?;
        self.unresponsive.append(&mut result.unresponsive);
        Ok(result)
    }

    /// Prints the mistakes, and returns the error that ends the import.
    fn stop(&mut self, mistakes: &Problems, is_trial: bool, remedy: &str) -> Failure {
        let part = if is_trial { "nothing" } else { "only a part" };
        let why = format!("{part} was imported from `{}`: {remedy}", self.options.file.display());
        mistakes.print(self.err).err().unwrap_or(Failure::Failed(why))
    }

    fn show_progress(&mut self, done: usize, step: usize, total: usize, what: &str) -> Result<(), Failure> {
        if done / ROWS_PER_PROGRESS_LINE > (done - step) / ROWS_PER_PROGRESS_LINE {
            writeln!(self.err, "{done} of {total} {what}")?;
        }
        Ok(())
    }

    async fn import_rules(&mut self, is_trial: bool) -> Result<(), Failure> {
        let (mut lists, mut chunks) = (self.source.rules(), BTreeMap::<&str, Chunk>::new());
        let (mut done, mut mistakes) = (0, Problems::default());
        while let Some((place, list)) = lists.next().await? {
            if list.is_exact && list.lines.is_empty() && !self.options.replace {
                continue;
            }
            if is_trial && !list.is_exact {
                let whose = if list.kind == "all" { "all".to_owned() } else { format!("{} {}", list.kind, list.name) };
                self.problems.add(format!("the rules of {whose} now allow less or deny more"));
            }
            done += 1;
            if done % ROWS_PER_PROGRESS_LINE == 0 {
                writeln!(self.err, "{done} lists of rules {}", if is_trial { "checked" } else { "imported" })?;
            }
            let row = ImportEntry::with_rules(place, &list.name, list.lines);
            if let Some(rows) = chunks.entry(list.kind).or_default().push(row) {
                self.upload(&rows, list.kind, is_trial).await?.errors.into_values().for_each(|why| mistakes.add(why));
            }
        }
        // The rules for all come last, because the others contain their exceptions.
        for (kind, chunk) in chunks.into_iter().rev() {
            self.upload(&chunk.rows, kind, is_trial).await?.errors.into_values().for_each(|why| mistakes.add(why));
        }
        let remedy = "the broker refuses some rules. If `migrate emqx` has written them, add --only users,bans";
        if mistakes.count == 0 { Ok(()) } else { Err(self.stop(&mistakes, is_trial, remedy)) }
    }

    async fn import_bans(&mut self) -> Result<(), Failure> {
        let (mut bans, existing) = (self.source.bans(), ExistingBans::read(&mut self.api).await?);
        while let Some((place, Ban { subject, reason, until })) = bans.next().await? {
            let Some((kind, who)) = subject else {
                self.problems.add(format!("{place}: left out: brokerd cannot ban by a regular expression"));
                continue;
            };
            let mut reason: String = reason.replace(|c: char| c.is_control() || files::is_hidden(c), " ");
            reason.truncate(reason.floor_char_boundary(MAX_REASON));
            let tenant = self.options.whose.tenant.clone();
            if kind == "ip" && !tenant.is_empty() {
                let remedy = format!("To ban it for all, run `brokerctl banned add ip {who}`");
                self.problems.add(format!("{place}: left out: an address cannot be banned for one tenant. {remedy}"));
                continue;
            }
            let order =
                BanOrder { kind: kind.into(), who, until, reason, tenant, is_sure: true, ..BanOrder::default() };
            let refusal = if existing.outlast(&order) { None } else { self.ban(order).await? };
            match refusal {
                Some(why) => self.problems.add(format!("{place}: left out: {why}")),
                None => self.bans += 1,
            }
            if self.bans > 0 && self.bans.is_multiple_of(1000) {
                writeln!(self.err, "{} of {} bans", self.bans, self.source.survey.bans)?;
            }
        }
        Ok(())
    }

    /// Returns why the broker refuses the ban.
    async fn ban(&mut self, order: BanOrder) -> Result<Option<String>, Failure> {
        if self.options.dry_run {
            return Ok(None);
        }
        let question = if order.tenant.is_empty() { Question::Ban } else { Question::BanOfTenant };
        match self.api.clone().ask_local(question(order)).await {
            Ok(Answer::IdentitiesChanged(changed)) => {
                self.unresponsive.extend(failed_nodes(changed.nodes));
                Ok(changed.rows.into_iter().map(|row| row.why).find(|why| !why.is_empty()))
            }
            Ok(_) => Err(Failure::unexpected()),
            Err(Failure::Failed(why) | Failure::Usage(why)) => Ok(Some(why)),
            Err(failure) => Err(failure),
        }
    }

    fn entry(&self, place: String, mut user: files::users::User, hash: Option<&str>) -> Result<ImportEntry, String> {
        // With `salt_position = disable`, EMQX stores a salt that it does not use.
        if hash == Some("plain") && !user.password_hash.contains(&user.salt) {
            user.salt.clear();
        }
        let has_capitals = user.password_hash.contains(|c: char| c.is_ascii_uppercase());
        if self.source.needs_lower_case_hashes() && has_capitals && !matches!(hash, None | Some("bcrypt" | "plain")) {
            return Err(format!("{place}: left out: this release of EMQX refuses a hash with capital letters"));
        }
        user.is_superuser &= self.options.superusers.is_some();
        let (mut row, password) =
            emqx::identity(user, hash, self.options.superusers.as_deref()).map_err(|why| format!("{place}: {why}"))?;
        self.options.complete(&mut row, if self.source.is_by_client_id { NameKind::ClientId } else { NameKind::Name });
        Ok(ImportEntry { place, row, password })
    }

    /// Stops before the first change if none of the first users is valid, as with a wrong algorithm.
    async fn check_first_users(&mut self, hash: Option<&str>) -> Result<(), Failure> {
        let (mut users, mut mistakes) = (self.source.users(), Problems::default());
        while mistakes.count < MAX_LISTED
            && let Some((place, user)) = users.next().await?
        {
            let mistake = match self.entry(place, user, hash) {
                Ok(row) => self.upload(&[row], "identity", true).await?.errors.into_values().next(),
                Err(why) => Some(why),
            };
            let Some(why) = mistake else { return Ok(()) };
            mistakes.add(why);
        }
        mistakes.first.truncate(3);
        Err(self.stop(&mistakes, true, "the broker refuses its first users. Check --hash"))
    }

    async fn import_users(&mut self, hash: Option<&str>) -> Result<(), Failure> {
        let (mut users, mut chunk) = (self.source.users(), Chunk::default());
        while let Some((place, user)) = users.next().await? {
            match self.entry(place, user, hash).map(|row| chunk.push(row)) {
                Ok(Some(rows)) => self.store_users(rows).await?,
                Ok(None) => {}
                Err(why) => self.problems.add(why),
            }
        }
        self.store_users(chunk.rows).await
    }

    async fn store_users(&mut self, mut rows: Vec<ImportEntry>) -> Result<(), Failure> {
        let mut result = self.upload(&rows, "identity", true).await?;
        let has_refusals = !result.errors.is_empty();
        let mut refusals = (0..).map(|at| result.errors.remove(&at));
        rows.retain(|_| refusals.next().flatten().map(|why| self.problems.add(why)).is_none());
        let is_trial = self.options.dry_run;
        if !is_trial {
            plain::hash_all(&mut rows, self.err).await?;
        }
        // The broker does not look at the other rows of a request with a mistake.
        if !is_trial || has_refusals {
            result = self.upload(&rows, "identity", is_trial).await?;
        }
        if !result.errors.is_empty() {
            let mut mistakes = Problems::default();
            result.errors.into_values().for_each(|why| mistakes.add(why));
            return Err(self.stop(&mistakes, is_trial, "the broker has refused users. Repeat the import"));
        }
        self.users += rows.len();
        self.kept += result.existing.len();
        self.show_progress(self.users, rows.len(), self.source.user_count(), "users")
    }
}
