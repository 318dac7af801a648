//! Imports the archive of `emqx ctl data export`, a few thousand rows at a time. Bans and rules come before the users, so
//! that they apply from the first login.
//!
//! Nobody can edit an archive, so a user that the broker refuses is left out and listed. A refused rule or ban stops the
//! import, because a client would gain a permission.

use std::collections::BTreeMap;
use std::io::Write;

use files::users::DEMOTED;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use proto::admin::{BanOrder, Told};
use serde::Serialize;

use super::archive_names::{ArchiveNames, Lists, Stored};
use super::ban_plan::{BanPlan, BanStep};
use super::options::{Import, ImportJson, NameKind, Part};
use super::parsed::ImportEntry;
use super::problems::Problems;
use super::upload::{MAX_LISTED, UploadResult, upload_all};
use super::{emqx, plain};
use crate::api::{Api, ensure_replicated};
use crate::command::identities;
use crate::command::names::require_groups;
use crate::command::users::changes::failed_nodes;
use crate::command::users::superusers;
use crate::failure::Failure;
use crate::session::CommandContext;
use files::words::{pluralize, printable, shell_quote};
use migrate::archive::import::{HashSetting, Source};

const CHUNK_ROWS: usize = 4000;
const CHUNK_BYTES: usize = 4 << 20;
const ROWS_PER_PROGRESS_LINE: usize = 20_000;
/// Reading an archive of this size takes about a second.
const LARGE_FILE: u64 = 8 << 20;
const MISSING_BANS: &str = "clients that EMQX bans could log in. Ban them in another way. Then import the other bans with \
                            --only bans, and the rest with --only users,rules";
const NAMESPACE_USERS: &str = "the users of namespaces are left out. EMQX keeps the imported users out of these \
                               namespaces: see \"Namespaces\" in docs/reference/emqx.md";
const UNSUPPORTED_HASH: &str = "has password hashes that brokerd does not accept, such as MD5, SHA-1 or hashes without \
                                a salt: import a file with the passwords, and the rest with --only bans,rules";

#[derive(Serialize)]
struct ArchiveJson {
    #[serde(flatten)]
    users: ImportJson,
    rules: usize,
    bans: usize,
    /// Number of users, bans and lists of rules that are left out, became stricter, or are no longer in the archive.
    problems: usize,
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

/// What the archive has, and the options ask for.
struct Parts {
    has_users: bool,
    has_bans: bool,
    lists: Lists,
}

impl Parts {
    fn select(options: &Import, source: &Source, notes: &mut Vec<String>) -> Self {
        let survey = &source.survey;
        // With --replace, an empty list takes the earlier rules away.
        let has_rules = survey.rule_count > 0 || options.replace && survey.has_rule_table;
        let lists = match source.obstacle_for_rules() {
            _ if !options.wants(Part::Rules) => Lists::Ignored,
            _ if !has_rules => Lists::LeftOut,
            Some(why) => {
                notes.push(format!("the rules are left out, because {why}. `migrate emqx` writes them"));
                Lists::LeftOut
            }
            None => Lists::Imported,
        };
        let has_users = options.wants(Part::Users) && source.user_count() > 0;
        if has_users {
            notes.extend(superuser_note(options, source));
            notes.extend(hash_note(options, source));
        }
        if options.replace && lists == Lists::Ignored && survey.has_rule_table {
            notes.push("the earlier rules still apply. If they have changed in EMQX, repeat `migrate emqx`".into());
        }
        Self { has_users, has_bans: options.wants(Part::Bans) && survey.bans + survey.pattern_bans > 0, lists }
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
    /// Number of users and lists of rules that the cluster has beyond the archive.
    leftovers: usize,
    unresponsive: BTreeMap<String, Told>,
}

pub(super) async fn import(options: &Import, session: &mut CommandContext<'_>) -> Result<(), Failure> {
    if options.file.metadata().is_ok_and(|file| file.len() > LARGE_FILE) {
        writeln!(session.err, "checking the archive")?;
    }
    let mut source = Source::open(&options.file, options.chain.as_deref())?;
    source.is_by_client_id |= options.by == NameKind::ClientId;
    let mut notes = source.notes();
    let parts = Parts::select(options, &source, &mut notes);
    let hash = match (&options.hash, &source.hash) {
        (Some(hash), _) | (None, Some(HashSetting::Supported(hash))) => Some(hash.as_str()),
        (None, Some(HashSetting::Unsupported)) if parts.has_users => {
            return Err(Failure::Failed(format!("`{}` {UNSUPPORTED_HASH}", options.file.display())));
        }
        (None, _) => None,
    };
    let mut api = Api::connect(&session.global).await?;
    let groups: Vec<String> = options.groups.iter().chain(&options.superusers).cloned().collect();
    require_groups(&mut api, &options.whose.tenant, &groups).await?;
    let (users, kept, bans, problems, leftovers, unresponsive) = Default::default();
    let err = &mut *session.err;
    let mut importer =
        Importer { options, source: &source, api, err, users, kept, bans, problems, leftovers, unresponsive };
    if parts.has_users && source.survey.has_namespace_users {
        importer.problems.add(NAMESPACE_USERS.to_owned());
    }
    importer.run(&parts, hash).await?;
    let rules = if parts.lists == Lists::Imported { source.survey.rule_count } else { 0 };
    let Importer { users, kept, bans, problems, leftovers, unresponsive, .. } = importer;
    for note in &notes {
        writeln!(session.err, "{}", printable(note))?;
    }
    problems.print(session.err)?;
    let users = ImportJson { imported: users - kept, kept, groups: 0, dry_run: options.dry_run };
    let document = ArchiveJson { users, rules, bans, problems: problems.count + leftovers };
    session.print(&document, &document.summary())?;
    ensure_replicated(unresponsive.values())?;
    if document.problems == 0 { Ok(()) } else { Err(Failure::Warning) }
}

/// `emqx.conf` can override the archive, so a difference may be right.
fn hash_note(options: &Import, source: &Source) -> Option<String> {
    let (Some(named), Some(HashSetting::Supported(found))) = (&options.hash, &source.hash) else { return None };
    let remedy = "If logins fail, repeat the import with --replace and without --hash";
    (named != found).then(|| format!("--hash is {named}, but the archive's configuration has {found}. {remedy}"))
}

fn superuser_note(options: &Import, source: &Source) -> Option<String> {
    let count = source.survey.chains.get(&source.chain)?.superuser_count;
    let what = "rules apply to those that `authz.superusers` does not name. `migrate emqx` sets that key";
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
    async fn run(&mut self, parts: &Parts, hash: Option<&str>) -> Result<(), Failure> {
        let has_rules = parts.lists == Lists::Imported;
        if parts.has_users {
            self.check_first_users(hash).await?;
            self.check_superusers().await?;
        }
        if has_rules {
            self.import_rules(true).await?;
        }
        if parts.has_bans {
            self.import_bans(parts.has_users || has_rules).await?;
        }
        if has_rules && !self.options.dry_run {
            self.import_rules(false).await?;
        }
        if self.options.replace {
            self.review_stored(self.options.wants(Part::Users), parts.lists).await?;
        }
        if parts.has_users {
            self.import_users(hash).await?;
        }
        Ok(())
    }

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

    /// With `admits_clients`, the import goes on to store users or rules. A missing ban would let its client use them,
    /// so it stops the import.
    async fn import_bans(&mut self, admits_clients: bool) -> Result<(), Failure> {
        let plan = BanPlan::read(&mut self.api, &self.options.whose.tenant).await?;
        if admits_clients {
            let impossible = plan.impossible(self.source.bans()).await?;
            if impossible.count > 0 {
                return Err(self.stop(&impossible, true, MISSING_BANS));
            }
        }
        let (mut bans, mut missing) = (self.source.bans(), Problems::default());
        while let Some((place, ban)) = bans.next().await? {
            let refusal = match plan.step(ban) {
                BanStep::Store(order) => self.ban(order).await?,
                BanStep::Exists => None,
                BanStep::Impossible(why) => Some(why),
            };
            if let Some(why) = refusal {
                if admits_clients { &mut missing } else { &mut self.problems }.add(format!("{place}: left out: {why}"));
                continue;
            }
            self.bans += 1;
            if self.bans.is_multiple_of(1000) {
                writeln!(self.err, "{} of {} bans", self.bans, self.source.survey.bans)?;
            }
        }
        if missing.count == 0 { Ok(()) } else { Err(self.stop(&missing, false, MISSING_BANS)) }
    }

    /// Makes `--replace` take away what EMQX no longer has, or list it.
    async fn review_stored(&mut self, with_users: bool, lists: Lists) -> Result<(), Failure> {
        if !with_users && lists == Lists::Ignored {
            return Ok(());
        }
        writeln!(self.err, "comparing the user database with the archive")?;
        let names = ArchiveNames::read(self.source, lists).await?;
        if with_users {
            self.review_kind(&names, "identity").await?;
        }
        let kinds = if self.options.whose.tenant.is_empty() { &["client", "user", "all"][..] } else { &["user"] };
        if lists != Lists::Ignored {
            for kind in kinds {
                self.review_kind(&names, kind).await?;
            }
        }
        Ok(())
    }

    /// Each of these is a permission that EMQX no longer gives, so the list is never cut.
    fn list_kept(&mut self, line: &str) -> Result<(), Failure> {
        self.leftovers += 1;
        Ok(writeln!(self.err, "{}", printable(line))?)
    }

    async fn review_kind(&mut self, names: &ArchiveNames, kind: &str) -> Result<(), Failure> {
        let mut question = identities::first_page_query(kind, &self.options.whose.tenant);
        let mut cleared = Problems::default();
        let verb = if self.options.dry_run { "would be" } else { "were" };
        loop {
            let page = identities::page(&mut self.api, question.clone()).await?;
            let mut empty_lists = Vec::new();
            for row in page.rows {
                match names.compare(kind, &row) {
                    Stored::Current => {}
                    Stored::Kept(line) => self.list_kept(&line)?,
                    Stored::Replaced => {
                        let whose = format!("{kind} {}", row.name);
                        cleared
                            .add(format!("the rules of {whose} {verb} removed, because the archive has none for it"));
                        empty_lists.push(ImportEntry::with_rules(whose, &row.name, Vec::new()));
                    }
                }
            }
            let mut mistakes = Problems::default();
            let result = self.upload(&empty_lists, kind, self.options.dry_run).await?;
            result.errors.into_values().for_each(|why| mistakes.add(why));
            if mistakes.count > 0 {
                return Err(self.stop(&mistakes, false, "the broker has kept earlier rules. Repeat the import"));
            }
            if page.next.is_empty() {
                return cleared.print(self.err);
            }
            question.after = page.next;
        }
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
        user.is_superuser = user.is_superuser.filter(|_| self.options.superusers.is_some());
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

    /// Stops before the first change if a user would be a superuser only here.
    async fn check_superusers(&mut self) -> Result<(), Failure> {
        let superusers = superusers::read(&mut self.api, &self.options.whose.tenant).await?;
        if superusers.is_empty() {
            return Ok(());
        }
        let (mut users, mut demoted) = (self.source.users(), Problems::default());
        while let Some((_, user)) = users.next().await? {
            if user.is_demoted(&superusers) {
                demoted.add(format!("user {} {DEMOTED}", shell_quote(&user.user_id)));
            }
        }
        let why = "the archive has fewer superusers than this node";
        if demoted.count == 0 { Ok(()) } else { Err(self.stop(&demoted, true, why)) }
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
