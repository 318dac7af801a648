//! Requests about the tokens and logins of cluster administrators. Converts them; `identities` makes the decisions.

use brokerd_access::auth::check_hash;
use brokerd_access::identities::{
    self, About, Identities, Key, Kind, NodeResults, Refusal, Row, Secret, admins, orders,
};
use proto::admin as wire;
use proto::admin::admin_order::What;
use proto::admin::node_answer::Answer;
use proto::admin::{AdminOrder, Administrator, LoginOrder, NodeAnswer};

use super::answer::{UNSUPPORTED, refusal, single_page};
use super::identities::{NO_USER_DB, no_randomness, node_results, password};
use super::role::Role;

/// Each change reads all administrators, so their number is limited.
const MAX_ADMINS: usize = 1000;

pub(super) async fn handle_command(table: Option<&Identities>, order: AdminOrder) -> NodeAnswer {
    let Some(table) = table else { return refusal(NO_USER_DB) };
    let rows = all_admins(table);
    if order.what() == What::List {
        let rows = rows.into_iter().map(|(key, row)| to_wire(&key, row)).collect();
        return single_page(Answer::Admins(wire::Admins { rows, ..wire::Admins::default() }));
    }
    to_answer(apply_change(table, &order, None, rows.len()).await)
}

/// Adds a login with a password, or replaces the password of a login.
pub(super) async fn handle_login(table: Option<&Identities>, login: LoginOrder) -> NodeAnswer {
    let Some(table) = table else { return refusal(NO_USER_DB) };
    let LoginOrder { order: Some(order), hash } = login else {
        return refusal(UNSUPPORTED);
    };
    if let Err(why) = check_hash(&hash) {
        return refusal(&why);
    }
    let done = match order.what() {
        What::Add => apply_change(table, &order, Some(hash), all_admins(table).len()).await,
        What::Edit => replace_password(table, &order.name, hash).await,
        What::List | What::Delete => Err(Refusal::Wrong("a password can only be added or replaced".into())),
    };
    to_answer(done)
}

/// When this name was added, which tells it from a later one. `None` unless it has the role `administrator` now.
pub(super) fn administrator_since(table: &Identities, name: &str) -> Option<u64> {
    let row = table.get(&Key::new(Kind::Admin, name).ok()?)?;
    let about = row.about.as_ref().filter(|about| Role::parse(&about.role) == Some(Role::Administrator))?;
    let is_expired = about.until != 0 && about.until <= table.now();
    (identities::row_exists(&row) && !identities::is_disabled(&row) && !is_expired).then_some(row.made?.hlc)
}

fn to_answer(done: Result<(String, NodeResults), Refusal>) -> NodeAnswer {
    let answer = match done {
        Ok((token, told)) => wire::Admins { token, nodes: node_results(told), ..Default::default() },
        Err(why) => wire::Admins { is_unknown: why == Refusal::Unknown, why: why.to_string(), ..Default::default() },
    };
    single_page(Answer::Admins(answer))
}

/// Reads all pages. A page may have fewer rows than requested, because it skips deleted names.
fn all_admins(table: &Identities) -> Vec<(Key, Row)> {
    let (mut rows, mut after) = (Vec::new(), Some(String::new()));
    while let Some(name) = after {
        let (page, next) = table.page(Kind::Admin, "", &name, MAX_ADMINS);
        rows.extend(page);
        after = next;
    }
    rows
}

fn invalid(why: &str) -> Refusal {
    Refusal::Wrong(why.to_owned())
}

/// Also ends the active logins, because each login names its credential.
async fn replace_password(table: &Identities, name: &str, hash: String) -> Result<(String, NodeResults), Refusal> {
    let (key, new) = (Key::new(Kind::Admin, name).map_err(|why| invalid(&why.to_string()))?, password(hash)?);
    let change = table.change(&key, |row, stamp| {
        if identities::row_exists(row) && !admins::has_password(row) {
            return Err(invalid("it has a token, not a password: delete it, then add it with a password"));
        }
        orders::revoke(row, None)?;
        orders::add(row, stamp, new)
    });
    change.await.map(|((), told)| (String::new(), told))
}

/// A new administrator gets a token, unless `hash` has a password.
async fn apply_change(
    table: &Identities,
    order: &AdminOrder,
    hash: Option<String>,
    there: usize,
) -> Result<(String, NodeResults), Refusal> {
    if !admins::is_valid_name(&order.name) {
        return Err(invalid("the name must have 1 to 64 ASCII letters, digits and symbols, without spaces and `:`"));
    }
    let key = Key::new(Kind::Admin, &order.name).map_err(|why| invalid(&why.to_string()))?;
    if order.what() == What::Delete {
        return table.change(&key, |row, _| orders::delete(row)).await.map(|((), told)| (String::new(), told));
    }
    let given = order.about.clone().unwrap_or_default();
    let Some(role) = Role::parse(&given.role) else {
        return Err(invalid("the role must be viewer, operator, security, admin or publisher"));
    };
    if let Some(hidden) = files::hidden(&given.label) {
        return Err(Refusal::Wrong(format!("the label contains {hidden}")));
    }
    let until = given.ends.saturating_mul(1000);
    let about = About { label: given.label, role: role.name().into(), until, ..About::default() };
    let hold = |row: &mut Row, stamp| if given.is_disabled { orders::disable(row, stamp) } else { orders::enable(row) };
    if order.what() == What::Edit {
        let edit = table.change(&key, |row, stamp| {
            orders::edit(row, stamp, about, None)?;
            hold(row, stamp)
        });
        return edit.await.map(|((), told)| (String::new(), told));
    }
    if there >= MAX_ADMINS {
        return Err(invalid("the limit of 1,000 is reached: delete one first"));
    }
    let (new, token) = match hash {
        Some(hash) => (password(hash)?, String::new()),
        None => {
            let secret = Secret::generate().ok_or_else(no_randomness)?;
            (secret.credential(), admins::token(&order.name, &secret))
        }
    };
    let add = table.change(&key, |row, stamp| {
        orders::make(row, stamp, about)?;
        orders::add(row, stamp, new)?;
        hold(row, stamp)
    });
    add.await.map(|((), told)| (token, told))
}

fn to_wire(key: &Key, row: Row) -> Administrator {
    let (is_disabled, made) = (identities::is_disabled(&row), row.made.unwrap_or_default().hlc / 1000);
    let has_password = admins::has_password(&row);
    let About { label, role, until, .. } = row.about.unwrap_or_default();
    Administrator { name: key.name.to_string(), role, label, ends: until / 1000, is_disabled, made, has_password }
}
