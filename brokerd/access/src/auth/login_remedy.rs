//! Tells operators how to accept a client whose login is refused. The first source of a listener that knows a name
//! decides, so the advice concerns that source. A new user in an earlier source would lock out the clients of later ones.

use std::path::Path;

use brokerd_base::alarms::command_with_name;
use brokerd_config::{Authenticator, Listener};

use super::remedy::{format_names, with_tenant};
use super::{Access, Remedy, command};
use crate::identities::{self, Row};

impl Access {
    /// How to accept clients whose name, password, token or certificate was refused.
    #[must_use]
    pub fn login_remedy(&self, listener: &Listener, user: Option<&str>, client_id: &str) -> Remedy {
        self.remedy_for_sources(
            &listener.sources,
            listener.scope.tenant.fixed().map_or("", |name| name),
            user,
            client_id,
        )
    }

    pub(super) fn remedy_for_sources(
        &self,
        sources: &[Authenticator],
        tenant: &str,
        user: Option<&str>,
        client_id: &str,
    ) -> Remedy {
        let rules = self.rules();
        let asks = |source| sources.contains(&source);
        let has_file = asks(Authenticator::File) && tenant.is_empty() && rules.logins.files.passwords.is_some();
        let has_external = (asks(Authenticator::Jwt) && rules.logins.jwt.is_some())
            || sources.iter().filter_map(|it| it.backend()).any(|kind| rules.logins.backend(kind).is_some());
        let table =
            rules.user_db.as_ref().filter(|_| asks(Authenticator::Identities) || asks(Authenticator::Certificate));
        let row = |name: &str| table?.rows.identity(&identities::full_name(tenant, name));
        let by_name = user.and_then(|user| Some((user, row(user)?)));
        let is_its_own = |row: &Row| row.about.as_ref().is_some_and(|about| *about.client_ids == [client_id]);
        let known = by_name.or_else(|| Some((client_id, row(client_id).filter(is_its_own)?)));
        match (user, known) {
            (Some(user), _) if has_file && rules.is_in_password_file(user) => {
                self.password_file_remedy("Give the client its password", user)
            }
            (_, Some((name, row))) => known_user_remedy(tenant, name, &row, client_id, has_external),
            _ if has_external => Remedy::new(
                "Give the client a valid token or password: `auth.jwt`, `auth.http` or a database checks it. Do not add a user of \
                 this name here, because it would be checked instead.",
                trace_command(user, client_id),
            ),
            _ if table.is_some() => unknown_user_remedy(tenant, user, asks(Authenticator::Identities)),
            _ if has_file => self
                .password_file_remedy("Give the client an existing user name and its password", user.unwrap_or("NAME")),
            _ => Remedy::new(
                "No source of its listener can know this client: check `sources`.",
                "brokerctl conf show listeners",
            ),
        }
    }

    fn password_file_remedy(&self, what: &str, user: &str) -> Remedy {
        let rules = self.rules();
        let path = rules.logins.files.passwords.as_deref().map(Path::to_string_lossy).unwrap_or_default();
        let passwd = command_with_name(
            &command_with_name("brokerctl passwd", &path, "brokerctl passwd FILE"),
            user,
            "brokerctl passwd FILE NAME",
        );
        let what = format!(
            "{what}, or set a new one with `{passwd}` and reload `auth.password_file`. Clients with the old password \
             of this user are then refused."
        );
        Remedy::new(what, "brokerctl auth reload")
    }
}

fn trace_command(user: Option<&str>, client_id: &str) -> String {
    let (words, name) = user.map_or(("brokerctl trace client", client_id), |user| ("brokerctl trace user", user));
    command_with_name(words, name, "brokerctl clients list")
}

fn unknown_user_remedy(tenant: &str, user: Option<&str>, takes_secrets: bool) -> Remedy {
    let add = if takes_secrets { "brokerctl users add" } else { "brokerctl users add --certificate FILE" };
    match user {
        Some(user) => {
            Remedy::new("This user does not exist. If the client is yours, add it.", command(add, tenant, user))
        }
        None if takes_secrets => {
            Remedy::new("Give each client a user name and a secret.", with_tenant(add, tenant) + " NAME")
        }
        None => Remedy::new(
            "No enabled user has a valid credential for its certificate. If the client is new, add a user.",
            with_tenant(add, tenant) + " NAME",
        ),
    }
}

fn known_user_remedy(tenant: &str, user: &str, row: &Row, client_id: &str, has_external: bool) -> Remedy {
    let show = command("brokerctl users show", tenant, user);
    if identities::is_disabled(row) {
        let what = "The user is disabled. If it is meant to connect again, enable it.";
        return Remedy::new(what, command("brokerctl users enable", tenant, user));
    }
    let ids = row.about.as_ref().map_or(&[][..], |about| &about.client_ids);
    if !ids.is_empty() && !ids.iter().any(|id| id == client_id) {
        let what = format!(
            "The user is limited to the client id {}: change the client. Or run `brokerctl users edit` with \
             `--client-id` for each id, because ids that you leave out are refused from then on.",
            format_names(ids)
        );
        return Remedy::new(what, show);
    }
    if has_external {
        let what = "The user database has this name. If the client uses a secret, give it the current one. If it uses a \
                    token or `auth.http`, give it a valid one, and a user name that is not in the database.";
        return Remedy::new(what, show);
    }
    Remedy::new(
        "Give the client its current credential, or create a new secret. The old credential then expires 24 hours after \
         the first use of the new one, for all clients of this user.",
        command("brokerctl users rotate", tenant, user),
    )
}
