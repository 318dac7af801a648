//! Commands and queries for the user database. Converts them; `identities` makes the decisions.

use brokerd_access::auth::{check_hash, check_rules, command, scram_salt, scram_verifier};
use brokerd_access::identities::credential::Kind as CredentialKind;
use brokerd_access::identities::{
    self, About, BadName, EVERYBODY, Identities, Key, Kind, NewCredential, NodeResult, Overlap, Refusal, Row, Secret,
    Stamp, orders, tokens,
};
use brokerd_base::time::wall_millis;
use brokerd_config::printable;
use proto::admin as wire;
use proto::admin::identity_order::What;
use proto::admin::node_answer::Answer;
use proto::admin::{IdentityOrder, NodeAnswer, ScramQuestion};

use super::answer::{UNSUPPORTED, refusal, single_page};

/// Limit for the names in a command, and for the rows in an answer.
pub(super) const MAX_ROWS: usize = 1000;
pub(super) const NO_USER_DB: &str = "this node has no user database: set `auth.identities = true` on every node, and restart it. Clients then need a \
     login and a rule";

pub(super) fn parse_kind(text: &str) -> Option<Kind> {
    match text {
        "" | "identity" => Some(Kind::Identity),
        "group" => Some(Kind::Group),
        "client" => Some(Kind::Client),
        "user" => Some(Kind::UserName),
        EVERYBODY => Some(Kind::Everybody),
        _ => None,
    }
}

/// Executes a command on all nodes. `may_be_free` is `auth.unrestricted_users`.
pub(super) async fn handle_command(table: Identities, order: IdentityOrder, may_be_free: bool) -> NodeAnswer {
    execute(&table, order, may_be_free).await.unwrap_or_else(|why| refusal(&why))
}

async fn execute(table: &Identities, mut order: IdentityOrder, may_be_free: bool) -> Result<NodeAnswer, String> {
    let kind = parse_kind(&order.kind).ok_or(UNSUPPORTED)?;
    let what = What::try_from(order.what).map_err(|_| UNSUPPORTED)?;
    if order.names.len() > MAX_ROWS {
        return Err("a request can have at most 1,000 names".into());
    }
    let proof = check(table, &order).await?;
    check_clients(kind, what, &order)?;
    if order.tokens_before == 0 {
        order.tokens_before = wall_millis(); // assumes that the token issuer's clock agrees
    }
    let wrong = |name: &str, why: BadName| format!("`{}`: {why}", printable(name));
    let key = |name: &str| match what {
        What::RevokeTokens => tokens::key(&order.tenant, name),
        _ => Key::of_tenant(kind, &order.tenant, name),
    };
    let named = order.names.iter();
    let mut keys = named.map(|name| key(name).map_err(|why| wrong(name, why))).collect::<Result<Vec<Key>, _>>()?;
    if kind == Kind::Identity && what == What::Delete {
        keys.extend(user_name_rule_keys(table, &keys));
    }
    let (done, told) = table
        .change_all(&keys, |key, row, stamp| apply_command(&order, what, proof.as_ref(), key, row, stamp, may_be_free))
        .await;
    let changed = done.iter().take(order.names.len()).filter(|done| done.is_ok()).count();
    if let Some(first) = order.names.first().filter(|_| changed > 0) {
        let (order, kind) = (what.as_str_name(), &*order.kind);
        tracing::info!(order, kind, changed, first = first.as_str(), "an operator changed the user database");
    }
    let changed = |(name, done): (&String, Result<wire::IdentityChanged, Refusal>)| {
        let name = name.clone();
        match done {
            Ok(mut changed) => {
                if table.has_name_rules(&identities::full_name(&order.tenant, &name)) {
                    changed.note.clear(); // the note says that the user has no permissions
                }
                wire::IdentityChanged { name, ..changed }
            }
            Err(why) => {
                let is_unknown = matches!(why, Refusal::Unknown | Refusal::NoCredential(_));
                wire::IdentityChanged { name, why: why.to_string(), is_unknown, ..Default::default() }
            }
        }
    };
    let rows = order.names.iter().zip(done).map(changed).collect();
    Ok(single_page(Answer::IdentitiesChanged(wire::IdentitiesChanged { rows, nodes: node_results(told) })))
}

pub(super) fn node_results(told: identities::NodeResults) -> Vec<wire::Told> {
    let heard = |NodeResult { node, error, closed }| wire::Told { node, error: error.unwrap_or_default(), closed };
    told.into_iter().map(heard).collect()
}

type Verifier = (CredentialKind, Vec<u8>);

/// Refuses unusable credentials and other invalid commands, before anything is written. Returns what to store instead
/// of the secret.
async fn check(table: &Identities, order: &IdentityOrder) -> Result<Option<Verifier>, String> {
    if order.tokens_before > wall_millis() {
        return Err("this time is in the future, and would revoke tokens issued until then: use `now`".into());
    }
    if let Some(about) = &order.about {
        check_rules(&about.rules)?;
        check_groups(table, &order.tenant, &about.groups)?;
    }
    let texts = order.about.iter().map(|about| &about.label).chain([&order.label]);
    if let Some(what) = texts.filter_map(|text| files::hidden(text)).next() {
        return Err(format!("the label contains {what}"));
    }
    for (kind, print) in
        [(CredentialKind::Certificate, &order.certificate), (CredentialKind::PublicKey, &order.public_key)]
    {
        if print.is_empty() {
            continue;
        }
        if print.len() != identities::FINGERPRINT || order.names.len() != 1 {
            return Err("a certificate belongs to one user, and is given by its SHA-256".into());
        }
        if let Some(holder) = table.holder_of(print) {
            return Err(format!("this certificate already belongs to `{}`", holder.name));
        }
        return Ok(Some((kind, print.clone())));
    }
    if order.hash.is_empty() {
        return Ok(None);
    }
    let name = order.names.first().map(String::as_str).unwrap_or_default();
    if let Some(scram) = scram_verifier(table, &identities::full_name(&order.tenant, name), &order.hash).await {
        if order.names.len() != 1 {
            return Err("a salt belongs to one name".into());
        }
        return Ok(Some((CredentialKind::Scram, scram?)));
    }
    check_hash(&order.hash)?;
    Ok(Some((CredentialKind::Password, order.hash.clone().into())))
}

/// Refuses the names of groups that do not exist.
pub(super) fn check_groups<'a>(
    table: &Identities,
    tenant: &str,
    names: impl IntoIterator<Item = &'a String>,
) -> Result<(), String> {
    let is_there = |name: &String| Key::of_tenant(Kind::Group, tenant, name).is_ok_and(|key| table.get(&key).is_some());
    match names.into_iter().find(|name| !name.is_empty() && !is_there(name)) {
        Some(name) => Err(format!("there is no group `{name}`: check the name with `brokerctl groups list`")),
        None => Ok(()),
    }
}

/// The rules for the names of existing users, which end with the user. A later user of the same name must not inherit
/// them.
fn user_name_rule_keys(table: &Identities, users: &[Key]) -> Vec<Key> {
    let existing = users.iter().filter(|key| table.get(key).is_some());
    let rules = existing.map(|key| Key { kind: Kind::UserName, ..key.clone() });
    rules.filter(|key| table.get(key).is_some()).collect()
}

/// Rules for client ids apply to all tenants, and nobody can log in with them.
fn check_clients(kind: Kind, what: What, order: &IdentityOrder) -> Result<(), String> {
    if !matches!(kind, Kind::Client | Kind::UserName | Kind::Everybody) {
        return Ok(());
    }
    if !matches!(what, What::Add | What::Edit | What::Delete) {
        return Err("rules of clients can only be added, edited and deleted".into());
    }
    if kind != Kind::UserName && !order.tenant.is_empty() {
        return Err("rules for client ids and for all clients have no tenant".into());
    }
    if kind == Kind::Everybody && order.names != [EVERYBODY] {
        return Err(format!("the rules for everybody have the name `{EVERYBODY}`"));
    }
    Ok(())
}

fn apply_command(
    order: &IdentityOrder,
    what: What,
    proof: Option<&Verifier>,
    key: &Key,
    row: &mut Row,
    stamp: Stamp,
    may_be_free: bool,
) -> Result<wire::IdentityChanged, Refusal> {
    let former = row.about.clone().filter(|_| identities::row_exists(row));
    let about = || match about_from_wire(order.about.clone().unwrap_or_default()) {
        about if key.kind == Kind::Identity => identities::mark_restricted(about, former.as_ref(), may_be_free),
        about => about,
    };
    let mut changed = wire::IdentityChanged::default();
    match what {
        What::Add => {
            orders::make(row, stamp, about())?;
            if !order.has_none && key.kind == Kind::Identity {
                changed = add_credential(order, proof, row, stamp, None)?;
            }
            changed.note = no_group_hint(key, row);
        }
        What::Rotate => {
            orders::drop_unused(row, &order.label);
            let micros = |millis: u64| millis.saturating_mul(1000);
            let mut overlap = Overlap { keep_old: micros(order.keep_old_ms), until: micros(order.old_until) };
            if !order.hash.is_empty() && overlap == Overlap::default() {
                overlap.until = stamp.hlc; // a leaked password must not work until its owner logs in
            }
            changed = add_credential(order, proof, row, stamp, Some(overlap))?;
        }
        What::RollBack => changed.credential = orders::roll_back(row, stamp)?,
        What::Revoke => {
            orders::revoke(row, Some(&*order.credential).filter(|id| !id.is_empty()))?;
            changed.credential.clone_from(&order.credential);
        }
        What::RevokeTokens if key.kind == Kind::Ban => {
            tokens::revoke_before(row, order.tokens_before.saturating_mul(1000))?
        }
        What::Disable => orders::disable(row, stamp)?,
        What::Enable => orders::enable(row)?,
        What::Delete => orders::delete(row)?,
        What::Edit if key.kind != Kind::Identity && !identities::row_exists(row) => orders::make(row, stamp, about())?,
        What::Edit => {
            orders::edit(row, stamp, about(), parse_stamp(&order.seen)?)?;
            changed.note = no_group_hint(key, row);
        }
        What::Nothing | What::RevokeTokens => return Err(Refusal::Wrong(UNSUPPORTED.into())),
    }
    Ok(changed)
}

/// Whether neither a user's own rules nor its groups allow anything.
pub(super) fn has_no_permissions(row: &Row) -> bool {
    let has_none =
        |about: &About| identities::is_restricted(about) && about.groups.len() == 1 && about.rules.is_empty();
    row.about.as_ref().is_some_and(has_none)
}

fn no_group_hint(key: &Key, row: &Row) -> String {
    if key.kind != Kind::Identity || !has_no_permissions(row) {
        return String::new();
    }
    let next = command("brokerctl users edit --group GROUP", &key.tenant, &key.name);
    format!(
        "`{}` has no group, so only rules for its name or for all clients apply. To put it into one: {next}",
        key.name
    )
}

fn add_credential(
    order: &IdentityOrder,
    proof: Option<&Verifier>,
    row: &mut Row,
    stamp: Stamp,
    replaces: Option<Overlap>,
) -> Result<wire::IdentityChanged, Refusal> {
    let secret = Secret::generate().ok_or_else(no_randomness)?;
    let (mut new, mut text) = (secret.credential(), secret.text);
    if let Some((kind, check)) = proof.cloned() {
        new = NewCredential { kind, check, ..new };
        text = String::new();
    }
    let id = new.id.clone();
    orders::add(row, stamp, NewCredential { label: order.label.clone(), replaces, ..new })?;
    Ok(wire::IdentityChanged { credential: id, secret: text, ..Default::default() })
}

pub(super) fn password(hash: String) -> Result<NewCredential, Refusal> {
    let id = identities::new_id().ok_or_else(no_randomness)?;
    Ok(NewCredential { id, kind: CredentialKind::Password, check: hash.into_bytes(), ..NewCredential::default() })
}

pub(super) fn no_randomness() -> Refusal {
    Refusal::Wrong("the system provides no random numbers".into())
}

pub(super) fn about_from_wire(about: wire::IdentityAbout) -> About {
    let wire::IdentityAbout { label, groups, rules, client_ids, messages_rate, bytes_rate } = about;
    About { label, groups, rules, client_ids, messages_rate, bytes_rate, ..About::default() }
}

fn parse_stamp(text: &str) -> Result<Option<Stamp>, Refusal> {
    if text.is_empty() {
        return Ok(None);
    }
    let parts = text.split_once('-').and_then(|(hlc, node)| Some((hlc.parse().ok()?, node.parse().ok()?)));
    parts.map(|(hlc, node)| Some(Stamp { hlc, node })).ok_or(Refusal::Changed)
}

/// The parameters for hashing a password with SCRAM. Also answers for unknown names.
pub(super) async fn scram_parameters(table: Option<&Identities>, ask: &ScramQuestion) -> NodeAnswer {
    let Some(table) = table else { return refusal(NO_USER_DB) };
    if let Err(why) = Key::of_tenant(Kind::Identity, &ask.tenant, &ask.name) {
        return refusal(&why.to_string());
    }
    match scram_salt(table, &identities::full_name(&ask.tenant, &ask.name)).await {
        Some((rounds, salt)) => single_page(Answer::Scram(wire::Scram { rounds, salt })),
        None => refusal("this node has not compared its user database with the other nodes yet: try again"),
    }
}
