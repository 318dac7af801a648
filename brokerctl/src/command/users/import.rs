//! `brokerctl users import`: imports users of other brokers. Reads the whole file, and lets the broker check it, before
//! the first row is written. Errors give their location, but never the text there, which may be a password.

mod dynsec;
mod emqx;
mod emqx4;
pub(super) mod parsed;
mod passwords;
mod plain;
mod table;
pub(super) mod upload;

use std::collections::BTreeMap;
use std::path::PathBuf;

use files::Others;
use proto::admin::IdentityImport;
use serde::Serialize;

use super::changes::TenantArg;
use crate::api::{Api, ensure_replicated};
use crate::command::names::require_groups;
use crate::failure::Failure;
use crate::session::CommandContext;
use crate::text::{pluralize, printable};
use parsed::{ImportEntry, ParsedImport};
use upload::{duplicate_names, print_errors, upload_all};

/// Enough for about two million users.
const MAX_FILE_SIZE: u64 = 256 << 20;

/// The options of `users import`.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Import {
    /// File to import
    file: PathBuf,
    /// Hash algorithm of an EMQX file, such as sha256:prefix, sha512:suffix, pbkdf2:sha256:4096,
    /// bcrypt or plain
    #[arg(long, value_name = "ALGORITHM")]
    hash: Option<String>,
    /// Group for EMQX users with `is_superuser`, to whom no rules apply in EMQX
    #[arg(long, value_name = "GROUP")]
    superusers: Option<String>,
    /// Group for all imported users; may be repeated
    #[arg(long = "group", value_name = "GROUP")]
    groups: Vec<String>,
    /// How to interpret the names in the file (with client-id, a device must use the name as its
    /// client id and may use any user name)
    #[arg(long, value_enum, default_value = "name")]
    by: NameKind,
    /// Replace existing users, and revoke their previous credentials. Disabled users stay disabled.
    /// A repeated import changes nothing, except that plain-text passwords are hashed again
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    whose: TenantArg,
    /// Show the result without importing anything
    #[arg(long)]
    dry_run: bool,
}

/// By what a device is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
enum NameKind {
    #[default]
    Name,
    ClientId,
}

#[derive(Serialize)]
struct ImportJson {
    imported: usize,
    /// Number of users that existed already.
    kept: usize,
    groups: usize,
    dry_run: bool,
}

impl Import {
    pub(super) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        if self.file.extension().is_some_and(|it| ["xls", "xlsx", "ods"].iter().any(|kind| it == *kind)) {
            return Err(Failure::Usage(format!("`{}` is a workbook: save it as CSV", self.file.display())));
        }
        let text = files::read_text(&self.file, MAX_FILE_SIZE, Others::ReadAndWrite);
        let text = text.map_err(|why| Failure::Usage(format!("`{}` {why}", self.file.display())))?;
        if files::lines(&text).next().is_none() {
            return Err(Failure::Usage(format!("`{}` contains no users", self.file.display())));
        }
        let mut found = self.read(&text);
        for one in &mut found.users {
            let about = one.row.about.get_or_insert_default();
            about.groups.extend(self.groups.iter().cloned());
            if self.by == NameKind::ClientId {
                about.client_ids = vec![one.row.name.clone()];
            }
        }
        found.errors.extend(duplicate_names(&found.users));
        self.fail_on_errors(session, &found.errors, true)?;
        let mut api = Api::connect(&session.global).await?;
        let coming: Vec<String> = found.groups.iter().map(|one| one.row.name.clone()).collect();
        let is_used = |group: &&String| {
            found.users.iter().filter_map(|one| one.row.about.as_ref()).any(|about| about.groups.contains(group))
        };
        let named = self.groups.iter().chain(self.superusers.iter().filter(is_used));
        let existing: Vec<String> = named.filter(|group| !coming.contains(group)).cloned().collect();
        require_groups(&mut api, &self.whose.tenant, &existing).await?;
        let tell = |rows: &[ImportEntry], kind: &str, is_trial| {
            let rows = rows.iter().map(|one| one.row.clone()).collect();
            let (replaces, tenant) = (self.replace, self.whose.tenant.clone());
            let source = format!("file {}", self.file.display());
            IdentityImport { rows, kind: kind.into(), is_trial, groups: coming.clone(), replaces, tenant, source }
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
        } else if start.starts_with('[') || table::Table::find(text).is_some() {
            emqx::read(text, self.hash.as_deref(), self.superusers.as_deref())
        } else if table::has_columns(text) {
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
