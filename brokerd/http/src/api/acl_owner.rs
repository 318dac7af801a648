//! The owners of EMQX's access rules: users, client ids or everybody, and also groups, which EMQX lacks. Maps them to
//! rows in the user database.

use std::collections::HashSet;

use brokerd_access::auth::check_client_id as check_name;
use brokerd_admin::grpc::etag_of_rows;
use hyper::StatusCode;
use hyper::header::IF_NONE_MATCH;
use proto::admin::identity_order::What;
use proto::admin::query_conditional_change::Resource;
use proto::admin::{Identity, IdentityAbout, IdentityOrder, IdentityQuestion};
use serde::{Deserialize, Serialize};

use super::acl_rule::{Rule, to_lines};
use super::precondition::Precondition;
use super::users::{check_result, execute_if, of_tenant, query_users};
use crate::answer::ApiError;
use crate::call::{Call, excerpt};
use crate::node::Node;

/// The word for all clients in paths and in the table.
pub(super) const EVERYBODY: &str = "all";
/// The kind of rows with rules for user names, whether or not the user exists.
pub(super) const USER_NAME: &str = "user";

#[derive(Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Rules {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) username: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) clientid: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) group: Option<String>,
    pub(super) rules: Vec<Rule>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OwnerKind {
    Users,
    Clients,
    Groups,
    Everybody,
}

impl OwnerKind {
    pub(super) fn parse(part: &str) -> Option<Self> {
        match part {
            "users" => Some(Self::Users),
            "clients" => Some(Self::Clients),
            "groups" => Some(Self::Groups),
            EVERYBODY => Some(Self::Everybody),
            _ => None,
        }
    }

    pub(super) const fn kind(self) -> &'static str {
        match self {
            Self::Users => "identity",
            Self::Clients => "client",
            Self::Groups => "group",
            Self::Everybody => EVERYBODY,
        }
    }

    pub(super) fn owner_name(self, given: &Rules) -> Result<Option<String>, ApiError> {
        match (self, &given.username, &given.clientid, &given.group) {
            (Self::Users, name, None, None) | (Self::Clients, None, name, None) | (Self::Groups, None, None, name) => {
                Ok(name.clone())
            }
            (Self::Everybody, None, None, None) => Ok(None),
            _ => {
                let why = "nothing was done: use `username` for users, `clientid` for clients, and `group` for groups";
                Err(ApiError::bad_request(why))
            }
        }
    }

    /// Whether a row belongs to this list. A group belongs to it even without rules.
    pub(super) fn includes(self, row: &Identity) -> bool {
        self == Self::Groups && row.made > 0 || !own_rules(row).is_empty()
    }

    fn to_rules<'r>(self, name: &str, lines: impl IntoIterator<Item = &'r String>) -> Rules {
        let rules = lines.into_iter().flat_map(|line| Rule::from_line(line)).collect();
        let name = |whose| (self == whose).then(|| name.to_owned());
        Rules { username: name(Self::Users), clientid: name(Self::Clients), group: name(Self::Groups), rules }
    }
}

pub(super) fn own_rules(row: &Identity) -> &[String] {
    row.about.as_ref().map_or(&[], |about| &about.rules)
}

/// The owner of some rules, which need not exist.
pub(super) struct Owner {
    pub(super) kind: OwnerKind,
    tenant: String,
    pub(super) name: String,
    /// The kinds and rows that have its rules. The row of a user comes before that of its name.
    rows: Vec<(&'static str, Identity)>,
}

impl Owner {
    /// Users that are not in the table can have rules too, because another source may know them. These rules belong to
    /// the name, and stay in force if the user is created later.
    pub(super) async fn find(node: &Node, whose: OwnerKind, tenant: &str, name: &str) -> Result<Self, ApiError> {
        check_name(name)
            .map_err(|why| ApiError::bad_request(format!("nothing was done: `{}`: {why}", excerpt(name))))?;
        Self::read(node, whose, tenant, name).await
    }

    /// Like [`Self::find`], for a name from the table.
    pub(super) async fn read(node: &Node, whose: OwnerKind, tenant: &str, name: &str) -> Result<Self, ApiError> {
        let find = async |kind: &str| {
            let question = IdentityQuestion { kind: kind.into(), name: name.to_owned(), ..of_tenant(tenant) };
            query_users(node, question).await.map(|(mut rows, _)| rows.pop())
        };
        let missing = || Identity { name: name.to_owned(), ..Identity::default() };
        let (own, mut rows) = (find(whose.kind()).await?, Vec::new());
        if whose != OwnerKind::Users || own.is_some() {
            rows.push((whose.kind(), own.unwrap_or_else(missing)));
        }
        if whose == OwnerKind::Users {
            rows.push((USER_NAME, find(USER_NAME).await?.unwrap_or_else(missing)));
        }
        Ok(Self { kind: whose, tenant: tenant.to_owned(), name: name.to_owned(), rows })
    }

    pub(super) fn is_listed(&self) -> bool {
        self.rows.iter().any(|(_, row)| self.kind.includes(row))
    }

    pub(super) fn has_rules(&self) -> bool {
        self.rows.iter().any(|(_, row)| !own_rules(row).is_empty())
    }

    pub(super) fn etag(&self) -> String {
        etag_of_rows(self.rows.iter().map(|(_, row)| row))
    }

    fn resource(&self) -> Resource {
        let kind = self.kind.kind().into();
        let question = IdentityQuestion { kind, name: self.name.clone(), ..of_tenant(&self.tenant) };
        if self.kind == OwnerKind::Users { Resource::UserRules(question) } else { Resource::Row(question) }
    }

    /// Fails if the rules have changed since the version in `If-Match`, or exist despite `If-None-Match: *`.
    pub(super) fn precondition(&self, call: &Call) -> Result<Option<Precondition>, ApiError> {
        if call.headers.get(IF_NONE_MATCH).is_none_or(|header| header != "*") {
            return Precondition::parse_and_check(call, self.resource(), &self.etag());
        }
        if self.has_rules() {
            let why = format!("nothing was done: `{}` already has rules: edit those", excerpt(&self.name));
            return Err(ApiError::new(StatusCode::PRECONDITION_FAILED, "ALREADY_EXISTS", why));
        }
        Ok(Some(Precondition { resource: self.resource(), etag: self.etag() }))
    }

    /// In the order in which they apply.
    fn lines(&self) -> impl Iterator<Item = &String> {
        self.rows.iter().rev().flat_map(|(_, row)| own_rules(row))
    }

    pub(super) fn to_rules(&self) -> Rules {
        self.kind.to_rules(&self.name, self.lines())
    }

    /// Checks the rules that are to replace its own.
    pub(super) fn to_lines(&self, rules: &[Rule]) -> Result<Vec<String>, ApiError> {
        to_lines(rules, self.lines())
    }

    /// Deletes the rules, and the group if they belong to one.
    pub(super) async fn remove(self, node: &Node, precondition: Option<Precondition>) -> Result<(), ApiError> {
        if self.kind != OwnerKind::Groups {
            return self.set_rules(node, precondition, Vec::new()).await;
        }
        let fill = |order: &mut IdentityOrder| order.kind = self.kind.kind().into();
        check_result(execute_if(node, precondition, &self.tenant, What::Delete, &self.name, fill).await?)
    }

    /// The rules for a user's name stay with the name, because a `deny` among them binds other login sources too.
    pub(super) async fn set_rules(
        self,
        node: &Node,
        mut precondition: Option<Precondition>,
        mut lines: Vec<String>,
    ) -> Result<(), ApiError> {
        let is_new_group = self.kind == OwnerKind::Groups && !self.is_listed();
        if self.lines().eq(&lines) && !is_new_group {
            return Ok(());
        }
        let split = match &*self.rows {
            [(_, user), (_, name)] => count_of_name(&lines, own_rules(name), own_rules(user)),
            _ => 0,
        };
        let of_first_row = lines.split_off(split);
        for ((kind, row), rules) in self.rows.into_iter().zip([of_first_row, lines]) {
            if rules == own_rules(&row) && !is_new_group {
                continue;
            }
            let about = IdentityAbout { rules, ..row.about.unwrap_or_default() };
            let fill = |order: &mut IdentityOrder| {
                (order.about, order.seen, order.kind) = (Some(about), row.edited, kind.into());
            };
            check_result(execute_if(node, precondition.take(), &self.tenant, What::Edit, &row.name, fill).await?)?;
        }
        Ok(())
    }
}

/// How many of the edited lines belong to a user's name. Those also apply to clients of other login sources. So a line
/// of the user never moves there, and a line of the name moves only if it was put behind one of the user.
fn count_of_name(lines: &[String], of_name: &[String], of_user: &[String]) -> usize {
    let (name_lines, user_lines): (HashSet<_>, HashSet<_>) = (of_name.iter().collect(), of_user.iter().collect());
    let is_only_of_user = |line: &String| user_lines.contains(line) && !name_lines.contains(line);
    let candidates = &lines[..lines.iter().position(is_only_of_user).unwrap_or(lines.len())];
    // A line that both have counts only once for the name.
    let mut unseen = name_lines.clone();
    let last_kept = candidates.iter().enumerate().filter(|(_, line)| unseen.remove(line)).map(|(at, _)| at + 1).max();
    // Changed lines take the places of those that are gone.
    last_kept.unwrap_or_default().max(of_name.len()).min(candidates.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edited_lines_stay_with_their_row() {
        let lines = |text: &str| text.chars().map(String::from).collect::<Vec<_>>();
        let cases = [("abxy", 2), ("Abxy", 2), ("aBxy", 2), ("abXy", 2), ("nabxy", 3), ("bxy", 1), ("xab", 0), ("", 0)];
        for (edited, count) in cases {
            assert_eq!(count_of_name(&lines(edited), &lines("ab"), &lines("xy")), count, "{edited}");
        }
        assert_eq!(count_of_name(&lines("aan"), &lines("a"), &lines("a")), 1);
        assert_eq!(count_of_name(&lines("nx"), &[], &lines("x")), 0);
    }
}
