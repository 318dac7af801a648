//! `brokerctl authz rules`: rules for client ids, for user names and for all clients, however a client authenticated.

use std::path::PathBuf;

use clap::Subcommand;
use proto::admin::identity_order::What;
use proto::admin::{Identity, IdentityAbout, IdentityOrder};
use serde::Serialize;

use crate::api::Api;
use crate::args::Format;
use crate::command::users::changes::{self, TenantArg};
use crate::command::{identities, names};
use crate::failure::Failure;
use crate::output::json;
use crate::rules;
use crate::session::CommandContext;
use files::words::printable;

/// Table labels for the rules of client ids, of user names, and for those that apply to all clients.
const CLIENT: &str = "client";
const USER: &str = "user";
const ALL: &str = "all";

/// Show or set the rules for a client id, a user name or all clients
///
/// The first matching rule wins. Rules are checked in this order: `auth.acl_file`, client id, user
/// name, user (`users rules`), groups of the user, all clients.
///
/// The rules apply on all nodes, and require `auth.identities = true`.
#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  brokerctl authz rules client pump-7 pump-7.acl
  brokerctl authz rules user ann ann.acl
  brokerctl authz rules all everybody.acl
  brokerctl authz rules list")]
pub(crate) enum Rules {
    /// Set the rules for a client id, or show them if no file is given
    ///
    /// The file has the format of `auth.acl_file`. Here, `all` means every user with this client
    /// id. If neither these rules nor later ones match, access is denied. An empty file removes the
    /// rules.
    #[command(after_help = "Examples:
  brokerctl authz rules client pump-7 pump-7.acl
  brokerctl authz rules client pump-7")]
    Client {
        /// Client id
        id: String,
        /// File with one rule per line
        file: Option<PathBuf>,
    },
    /// Set the rules for a user name, or show them if no file is given
    ///
    /// They apply regardless of how the user authenticated: by `auth.password_file`, a token, an
    /// HTTP service or the user database. The user need not exist. The file has the format of
    /// `auth.acl_file`. If neither these rules nor later ones match, access is denied. An empty
    /// file removes the rules, and so does `users delete`.
    #[command(after_help = "Examples:
  brokerctl authz rules user ann ann.acl
  brokerctl authz rules user ann")]
    User {
        /// User name
        name: String,
        /// File with one rule per line
        file: Option<PathBuf>,
        #[command(flatten)]
        whose: TenantArg,
    },
    /// Set the rules for all clients, or show them if no file is given
    ///
    /// These rules are checked last. The file has the format of `auth.acl_file`. If no rule
    /// matches, access is denied. An empty file removes the rules.
    #[command(after_help = "Examples:
  brokerctl authz rules all everybody.acl
  brokerctl authz rules all")]
    All {
        /// File with one rule per line
        file: Option<PathBuf>,
    },
    /// List all of these rules, or only a tenant's user name rules
    #[command(after_help = "Examples:
  brokerctl -o json authz rules list
  brokerctl authz rules list --tenant acme")]
    List(TenantArg),
}

#[derive(Serialize)]
struct RulesJson<'a> {
    /// `client`, `user` or `all`
    of: &'a str,
    /// `null` for other rules.
    client_id: Option<&'a str>,
    /// `null` for other rules.
    user: Option<&'a str>,
    rules: &'a [String],
}

impl Rules {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let (kind, name, file, TenantArg { tenant }) = match self {
            Self::Client { id, file } => (CLIENT, id, file, TenantArg::default()),
            Self::User { name, file, whose } => (USER, name, file, whose),
            Self::All { file } => (ALL, ALL.to_owned(), file, TenantArg::default()),
            Self::List(TenantArg { tenant }) => return list(session, &tenant).await,
        };
        let Some(file) = file else { return show(session, kind, name, tenant).await };
        let about = IdentityAbout { rules: rules::read(&file)?, ..IdentityAbout::default() };
        if about.rules.is_empty() && kind != ALL {
            let mut api = Api::connect(&session.global).await?;
            if identities::find(&mut api, kind, &tenant, &name).await?.is_none() {
                let list = "`brokerctl authz rules list` shows the names that have rules";
                return Err(Failure::NotFound(format!("{kind} `{name}` has no rules to remove: {list}")));
            }
        }
        let order = IdentityOrder {
            what: What::Edit.into(),
            kind: kind.into(),
            tenant,
            names: vec![name],
            about: Some(about),
            ..IdentityOrder::default()
        };
        changes::apply(session, order).await
    }
}

fn rules_of(row: &Identity) -> &[String] {
    row.about.as_ref().map_or(&[], |about| &about.rules)
}

fn document<'a>(of: &'a str, row: &'a Identity) -> RulesJson<'a> {
    let name = |kind| (of == kind).then_some(row.name.as_str());
    RulesJson { of, client_id: name(CLIENT), user: name(USER), rules: rules_of(row) }
}

async fn show(session: &mut CommandContext<'_>, kind: &str, name: String, tenant: String) -> Result<(), Failure> {
    let mut api = Api::connect(&session.global).await?;
    let found = identities::find(&mut api, kind, &tenant, &name).await?;
    let row = found.unwrap_or_else(|| Identity { name, ..Identity::default() });
    if session.global.output == Format::Json {
        return json(session.out, &document(kind, &row));
    }
    if rules_of(&row).is_empty() {
        writeln!(session.err, "no rules")?;
    }
    for rule in rules_of(&row) {
        writeln!(session.out, "{}", printable(rule))?;
    }
    Ok(())
}

async fn list(session: &mut CommandContext<'_>, tenant: &str) -> Result<(), Failure> {
    let mut api = Api::connect(&session.global).await?;
    let mut rows = Vec::new();
    let kinds = if tenant.is_empty() { &[CLIENT, USER, ALL][..] } else { &[USER] };
    for kind in kinds.iter().copied() {
        let all = identities::all(&mut api, kind, tenant).await?;
        rows.extend(all.into_iter().filter(|row| !rules_of(row).is_empty()).map(|row| (kind, row)));
    }
    if rows.is_empty() {
        names::require_tenant(&mut api, tenant).await?;
    }
    if session.global.output == Format::Json {
        let rows: Vec<_> = rows.iter().map(|(kind, row)| document(kind, row)).collect();
        return json(session.out, &rows);
    }
    if rows.is_empty() {
        writeln!(session.err, "no rules: `brokerctl authz rules client ID FILE` sets rules for a client id")?;
    }
    let mut table = session.table(&["OF", "CLIENT ID", "RULES", "USER"]);
    for (kind, row) in &rows {
        let RulesJson { client_id, user, rules, .. } = document(kind, row);
        let name = |name: Option<&str>| name.unwrap_or_default().to_owned();
        table.push(vec![(*kind).to_owned(), name(client_id), rules.len().to_string(), name(user)])?;
    }
    table.flush()
}
