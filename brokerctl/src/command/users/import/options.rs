//! The options and the result of `users import`, whatever the kind of its file is.

use std::path::PathBuf;

use proto::admin::{IdentityImport, ImportedIdentity};
use serde::Serialize;

use super::parsed::ImportEntry;
use crate::command::users::changes::TenantArg;

/// The options of `users import`.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Import {
    /// File to import
    pub(super) file: PathBuf,
    /// Hash algorithm of an EMQX file, such as sha256:prefix, sha512:suffix, pbkdf2:sha256:4096,
    /// bcrypt or plain [default: as in EMQX's archive]
    #[arg(long, value_name = "ALGORITHM")]
    pub(super) hash: Option<String>,
    /// Group for EMQX users with `is_superuser`, to whom no rules apply in EMQX
    #[arg(long, value_name = "GROUP")]
    pub(super) superusers: Option<String>,
    /// Group for all imported users; may be repeated
    #[arg(long = "group", value_name = "GROUP")]
    pub(super) groups: Vec<String>,
    /// How to interpret the names in the file (with client-id, a device must use the name as its
    /// client id and may use any user name)
    #[arg(long, value_enum, default_value = "name")]
    pub(super) by: NameKind,
    /// Replace existing users, and revoke their previous credentials. Disabled users stay disabled.
    /// A repeated import changes nothing, except that plain-text passwords are hashed again. With
    /// EMQX's archive, the users and rules that it lacks are kept and listed
    #[arg(long)]
    pub(super) replace: bool,
    #[command(flatten)]
    pub(super) whose: TenantArg,
    /// Import only these parts of EMQX's archive [default: all]
    #[arg(long, value_enum, value_name = "PART,...", value_delimiter = ',')]
    pub(super) only: Vec<Part>,
    /// Import the users of this listener from EMQX's archive, as in tcp:internal
    #[arg(long, value_name = "LISTENER")]
    pub(super) chain: Option<String>,
    /// Show the result without importing anything
    #[arg(long)]
    pub(super) dry_run: bool,
}

/// By what a device is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum NameKind {
    #[default]
    Name,
    ClientId,
}

#[derive(Serialize)]
pub(super) struct ImportJson {
    pub(super) imported: usize,
    /// Number of users that existed already.
    pub(super) kept: usize,
    pub(super) groups: usize,
    pub(super) dry_run: bool,
}

/// A part of EMQX's archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Part {
    Users,
    Rules,
    Bans,
}

impl Import {
    pub(super) fn wants(&self, part: Part) -> bool {
        self.only.is_empty() || self.only.contains(&part)
    }

    /// Adds what the options say about every user.
    pub(super) fn complete(&self, user: &mut ImportedIdentity, by: NameKind) {
        let about = user.about.get_or_insert_default();
        about.groups.extend(self.groups.iter().cloned());
        if by == NameKind::ClientId {
            about.client_ids = vec![user.name.clone()];
        }
    }

    pub(super) fn request(&self, rows: &[ImportEntry], kind: &str, is_trial: bool) -> IdentityImport {
        IdentityImport {
            rows: rows.iter().map(|one| one.row.clone()).collect(),
            kind: kind.into(),
            is_trial,
            groups: Vec::new(),
            replaces: self.replace,
            tenant: self.whose.tenant.clone(),
            source: format!("file {}", self.file.display()),
        }
    }
}
