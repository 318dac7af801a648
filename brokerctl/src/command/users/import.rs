//! `brokerctl users import`: imports users of other brokers. Reads the whole file, and lets the broker check it, before
//! the first row is written. Errors give their location, but never the text there, which may be a password.

mod archive;
mod archive_names;
mod ban_plan;
mod dynsec;
mod emqx;
mod emqx4;
mod options;
pub(super) mod parsed;
mod passwords;
mod plain;
mod problems;
pub(super) mod upload;

use std::collections::BTreeMap;

use files::Others;
use files::users::DEMOTED;
use proto::admin::IdentityImport;

pub(crate) use self::options::Import;
use self::options::ImportJson;
use crate::api::{Api, ensure_replicated};
use crate::command::names::require_groups;
use crate::command::users::superusers;
use crate::failure::Failure;
use crate::session::CommandContext;
use files::words::{pluralize, printable};
use migrate::archive::is_archive;
use parsed::{ImportEntry, ParsedImport};
use upload::{duplicate_names, print_errors, upload_all};

/// Enough for about two million users.
const MAX_FILE_SIZE: u64 = 256 << 20;

impl Import {
    pub(super) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        if self.file.extension().is_some_and(|it| ["xls", "xlsx", "ods"].iter().any(|kind| it == *kind)) {
            return Err(Failure::Usage(format!("`{}` is a workbook: save it as CSV", self.file.display())));
        }
        if is_archive(&self.file) {
            return archive::import(&self, session).await;
        }
        if !self.only.is_empty() || self.chain.is_some() {
            let why = "--only and --chain need the archive of `emqx ctl data export`";
            return Err(Failure::Usage(format!("`{}` is not an archive: {why}", self.file.display())));
        }
        let text = files::read_text(&self.file, MAX_FILE_SIZE, Others::ReadAndWrite);
        let text = text.map_err(|why| Failure::Usage(format!("`{}` {why}", self.file.display())))?;
        if files::lines(&text).next().is_none() {
            return Err(Failure::Usage(format!("`{}` contains no users", self.file.display())));
        }
        let mut found = self.read(&text);
        for one in &mut found.users {
            self.complete(&mut one.row, self.by);
        }
        found.errors.extend(duplicate_names(&found.users));
        self.fail_on_errors(session, &found.errors, true)?;
        let mut api = Api::connect(&session.global).await?;
        let superusers = superusers::read(&mut api, &self.whose.tenant).await?;
        let demoted = found.ordinary_users.iter().filter(|(_, name)| superusers.contains(name));
        let demoted: Vec<_> = demoted.map(|(place, _)| format!("{place}: {DEMOTED}")).collect();
        self.fail_on_errors(session, &demoted, true)?;
        let coming: Vec<String> = found.groups.iter().map(|one| one.row.name.clone()).collect();
        let is_used = |group: &&String| {
            found.users.iter().filter_map(|one| one.row.about.as_ref()).any(|about| about.groups.contains(group))
        };
        let named = self.groups.iter().chain(self.superusers.iter().filter(is_used));
        let existing: Vec<String> = named.filter(|group| !coming.contains(group)).cloned().collect();
        require_groups(&mut api, &self.whose.tenant, &existing).await?;
        let tell = |rows: &[ImportEntry], kind: &str, is_trial| IdentityImport {
            groups: coming.clone(),
            ..self.request(rows, kind, is_trial)
        };
        let (mut kept, mut without_rights, mut nodes) = (0, 0, BTreeMap::new());
        for is_trial in [true, false].into_iter().filter(|is_trial| *is_trial || !self.dry_run) {
            if !is_trial {
                plain::hash_all(&mut found.users, session.err).await?;
            }
            let ParsedImport { users, groups, clients, all_clients, .. } = &found;
            let mut mistakes = Vec::new();
            // Users come last, so that their rules apply from the first moment.
            for (kind, rows) in [("group", groups), ("client", clients), ("all", all_clients), ("identity", users)] {
                let asked = upload_all(&api, rows, |rows| tell(rows, kind, is_trial)).await?;
                (kept, without_rights) = (asked.existing.len(), asked.without_group);
                nodes.extend(asked.unresponsive);
                mistakes.extend(asked.errors.into_values());
            }
            self.fail_on_errors(session, &mistakes, is_trial)?;
        }
        self.report(session, &found, kept)?;
        if without_rights > 0 {
            let who = if without_rights == 1 { "user has" } else { "users have" };
            let what = "no group: only rules for their names or for all clients apply. Import with --group, or run";
            writeln!(session.err, "{without_rights} {who} {what}: brokerctl users edit --group GROUP NAME")?;
        }
        ensure_replicated(nodes.values())
    }

    fn read(&self, text: &str) -> ParsedImport {
        let start = text.trim_start();
        if start.starts_with('{') && emqx4::USER_KEYS.iter().any(|name| text.contains(name)) {
            emqx4::read(text, self.superusers.as_deref())
        } else if start.starts_with('{') {
            dynsec::read(text)
        } else if let Some(file) = files::users::read(text) {
            emqx::convert(file, self.hash.as_deref(), self.superusers.as_deref())
        } else if files::users::has_columns(text) {
            let why = "the table has no header with a column `user_id`: begin it with the line `user_id,password`";
            ParsedImport { errors: vec![why.to_owned()], ..ParsedImport::default() }
        } else {
            passwords::read(text)
        }
    }

    fn fail_on_errors(
        &self,
        session: &mut CommandContext<'_>,
        mistakes: &[String],
        is_trial: bool,
    ) -> Result<(), Failure> {
        if mistakes.is_empty() {
            return Ok(());
        }
        let many = print_errors(session.err, mistakes)?;
        // The user database may have changed since the dry run.
        let part = if is_trial { "nothing" } else { "only a part" };
        Err(Failure::Failed(format!("{part} was imported from `{}`, which has {many}", self.file.display())))
    }

    fn report(&self, session: &mut CommandContext<'_>, found: &ParsedImport, kept: usize) -> Result<(), Failure> {
        for note in &found.notes {
            writeln!(session.err, "{}", printable(note))?;
        }
        let imported = found.users.len() - kept;
        let document = ImportJson { imported, kept, groups: found.groups.len(), dry_run: self.dry_run };
        let would = if self.dry_run { "could be imported" } else { "imported" };
        let kept = if kept == 0 { String::new() } else { format!(", {kept} existed already and are unchanged") };
        session.print(&document, &format!("{} {would}{kept}", pluralize(imported, "user")))
    }
}
