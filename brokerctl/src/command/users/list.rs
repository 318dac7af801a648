use std::time::Duration;

use proto::admin::{Identities, Identity, IdentityCredential, IdentityQuestion};
use serde::Serialize;

use super::superusers;
use crate::api::Api;
use crate::args::{Format, lasting};
use crate::command::{identities, names, tenants};
use crate::failure::Failure;
use crate::output::{json, print_key_values};
use crate::session::CommandContext;
use crate::table::{self, Layout};
use crate::text::escaped;
use crate::time::{millis, rfc3339};

/// The options of `users list`.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct List {
    /// Show only members of this group
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(super) group: String,
    /// Show only users that have not used their newest secret or password yet
    #[arg(long = "never-used")]
    pub(super) not_adopted: bool,
    /// Show only users with a secret or password that expires within this time
    #[arg(long = "expires-within", value_name = "TIME", value_parser = lasting)]
    pub(super) ends_within: Option<Duration>,
    /// Show the users of this tenant, instead of those without a tenant
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(super) tenant: String,
}

#[derive(Serialize)]
struct User<'a> {
    name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    tenant: &'a str,
    disabled: bool,
    /// No rule applies to the user, who may therefore do everything. See `auth.unrestricted_users`.
    unrestricted: bool,
    label: &'a str,
    groups: &'a [String],
    rules: &'a [String],
    client_ids: &'a [String],
    /// Per second and connection; 0 means no limit.
    messages_rate: u32,
    bytes_rate: u64,
    /// Milliseconds since 1970, like all times here.
    made: u64,
    /// `null` if no tokens were revoked.
    tokens_before: Option<u64>,
    credentials: Vec<Credential<'a>>,
}

#[derive(Serialize)]
struct ShownUser<'a> {
    #[serde(flatten)]
    user: User<'a>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    superuser: bool,
}

#[derive(Serialize)]
struct Credential<'a> {
    id: &'a str,
    kind: &'a str,
    state: &'a str,
    label: &'a str,
    made: u64,
    /// `null` if it was never used.
    first_used: Option<u64>,
    /// `null` if it does not expire.
    ends: Option<u64>,
}

impl<'a> User<'a> {
    fn new(one: &'a Identity) -> Self {
        let (label, groups, rules, client_ids) = match &one.about {
            Some(about) => (&*about.label, &*about.groups, &*about.rules, &*about.client_ids),
            None => Default::default(),
        };
        Self {
            name: &one.name,
            tenant: &one.tenant,
            disabled: one.is_disabled,
            unrestricted: one.is_unrestricted,
            label,
            groups,
            rules,
            client_ids,
            messages_rate: one.about.as_ref().map_or(0, |about| about.messages_rate),
            bytes_rate: one.about.as_ref().map_or(0, |about| about.bytes_rate),
            made: one.made,
            tokens_before: (one.tokens_before != 0).then_some(one.tokens_before),
            credentials: one.credentials.iter().map(Credential::new).collect(),
        }
    }

    fn cells(&self) -> Vec<String> {
        let is_valid = |one: &&Credential| one.state == "valid";
        let valid = self.credentials.iter().filter(is_valid).map(|one| one.id).collect::<Vec<_>>().join(" ");
        let unused = self.credentials.iter().rfind(is_valid).is_some_and(|one| one.first_used.is_none());
        let state = if self.disabled {
            "disabled"
        } else if unused {
            "never used"
        } else if self.unrestricted {
            "unrestricted"
        } else {
            ""
        };
        vec![self.name.to_owned(), self.groups.join(" "), valid, state.to_owned(), self.label.to_owned()]
    }
}

impl<'a> Credential<'a> {
    fn new(one: &'a IdentityCredential) -> Self {
        let known = |time| (time != 0).then_some(time);
        Self {
            id: &one.id,
            kind: &one.kind,
            state: &one.state,
            label: &one.label,
            made: one.made,
            first_used: known(one.adopted),
            ends: known(one.ends),
        }
    }
}

impl List {
    pub(super) const fn is_filtered(&self) -> bool {
        !self.group.is_empty() || self.not_adopted || self.ends_within.is_some()
    }

    /// The next page, which starts after the name `after`.
    pub(super) async fn page(&self, api: &mut Api, after: String) -> Result<Identities, Failure> {
        let question = IdentityQuestion {
            tenant: self.tenant.clone(),
            after,
            group: self.group.clone(),
            not_adopted: self.not_adopted,
            ends_within_ms: self.ends_within.map_or(0, millis),
            ..IdentityQuestion::default()
        };
        identities::page(api, question).await
    }

    /// Fails if the tenant or the group does not exist. A deleted group counts while it has members.
    pub(super) async fn require_tenant_and_group(&self, api: &mut Api) -> Result<(), Failure> {
        names::require_tenant(api, &self.tenant).await?;
        let Err(unknown) = names::require_groups(api, &self.tenant, std::slice::from_ref(&self.group)).await else {
            return Ok(());
        };
        let members = Self { group: self.group.clone(), tenant: self.tenant.clone(), ..Self::default() };
        let mut page = members.page(api, String::new()).await?;
        while page.rows.is_empty() && !page.next.is_empty() {
            page = members.page(api, page.next).await?;
        }
        if page.rows.is_empty() { Err(unknown) } else { Ok(()) }
    }

    pub(super) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let mut api = Api::connect(&session.global).await?;
        self.require_tenant_and_group(&mut api).await?;
        let most = session.global.limit.filter(|limit| *limit > 0).unwrap_or(u64::MAX);
        let is_json = session.global.output == Format::Json;
        let columns = ["NAME", "GROUPS", "CREDENTIALS", "STATE", "LABEL"];
        let (mut shown, mut after, mut is_cut) = (0, String::new(), false);
        loop {
            let is_first_page = after.is_empty();
            let page = self.page(&mut api, after).await?;
            // A table without rows has no header, but CSV has.
            let is_first = if session.global.csv { is_first_page } else { shown == 0 };
            let layout = Layout { has_header: !session.global.no_headers && is_first, ..session.layout() };
            let mut table = table::Writer::new(session.out, &columns, layout);
            let mut lines = Vec::new();
            for one in &page.rows {
                is_cut = shown == most;
                if is_cut {
                    break;
                }
                if is_json {
                    let begin = if shown == 0 { "[\n" } else { ",\n" };
                    lines.push(format!("{begin}{}", escaped(&serde_json::to_string(&User::new(one))?)));
                } else {
                    table.push(User::new(one).cells())?;
                }
                shown += 1;
            }
            table.flush()?;
            write!(session.out, "{}", lines.concat())?;
            after = page.next;
            if after.is_empty() || shown == most {
                break;
            }
        }
        match (is_json, shown) {
            (true, 0) => writeln!(session.out, "[]")?,
            (true, _) => writeln!(session.out, "\n]")?,
            (false, 0) if self.is_filtered() => writeln!(session.err, "no such users")?,
            (false, 0) => writeln!(session.err, "no users: `brokerctl users add NAME` adds one")?,
            _ => {}
        }
        if is_cut || !after.is_empty() {
            writeln!(session.err, "there are more: --limit 0 lists all")?;
        }
        if self.tenant.is_empty() {
            tenants::hints::print_hidden(session, &mut api, "users", |tenant| tenant.users).await?;
        }
        Ok(())
    }
}

pub(super) async fn find_user(api: &mut Api, name: &str, tenant: &str) -> Result<Identity, Failure> {
    let found = identities::find(api, "", tenant, name).await?; // no kind means users
    found.ok_or_else(|| Failure::NotFound(format!("there is no user `{name}`")))
}

pub(super) async fn show(session: &mut CommandContext<'_>, name: &str, tenant: &str) -> Result<(), Failure> {
    let mut api = Api::connect(&session.global).await?;
    let one = find_user(&mut api, name, tenant).await?;
    let user = User::new(&one);
    let is_superuser = superusers::read(&mut api, tenant).await?.contains(name);
    if session.global.output == Format::Json {
        return json(session.out, &ShownUser { user, superuser: is_superuser });
    }
    let state = if user.disabled { "disabled" } else { "enabled" };
    let some = |rate: u64| if rate == 0 { String::new() } else { rate.to_string() };
    let may = match (is_superuser, user.unrestricted) {
        (true, _) => "everything, because `authz.superusers` names it",
        (false, true) => "everything, because no rule applies to it",
        (false, false) => "",
    };
    let lines = [
        ("name", user.name.to_owned()),
        ("state", state.to_owned()),
        ("may do", may.to_owned()),
        ("label", user.label.to_owned()),
        ("groups", user.groups.join(" ")),
        ("client ids", user.client_ids.join(" ")),
        ("rules", user.rules.join("; ")),
        ("messages a second", some(user.messages_rate.into())),
        ("bytes a second", some(user.bytes_rate)),
        ("made", rfc3339(user.made)),
        ("revoked tokens", user.tokens_before.map(|at| format!("issued before {}", rfc3339(at))).unwrap_or_default()),
    ];
    print_key_values(session.out, lines.into_iter().filter(|(_, value)| !value.is_empty()))?;
    writeln!(session.out)?;
    let time = |time: Option<u64>| time.map_or_else(|| "-".to_owned(), rfc3339);
    let columns = ["CREDENTIAL", "KIND", "STATE", "FIRST USED", "ENDS"];
    let mut table = session.table(&columns);
    for one in &user.credentials {
        let words = [one.id, one.kind, one.state].map(str::to_owned);
        table.push(words.into_iter().chain([time(one.first_used), time(one.ends)]).collect())?;
    }
    table.flush()
}
