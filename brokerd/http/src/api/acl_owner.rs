//! The owners of EMQX's access rules: users, client ids or everybody, and also groups, which EMQX lacks. Maps them to
//! rows in the user database.

use brokerd_access::auth::check_client_id as check_name;
use proto::admin::identity_order::What;
use proto::admin::{Identity, IdentityAbout, IdentityOrder, IdentityQuestion};
use serde::{Deserialize, Serialize};

use super::acl_rule::Rule;
use super::users::{check_result, execute, of_tenant, query_users};
use crate::answer::ApiError;
use crate::call::excerpt;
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

    pub(super) fn to_rules<'r>(self, name: &str, lines: impl IntoIterator<Item = &'r String>) -> Rules {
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
    /// The kinds and rows that have its rules. The first one gets new rules.
    rows: Vec<(&'static str, Identity)>,
}

impl Owner {
    /// Users that are not in the table can have rules too, because another source may know them. These rules belong to
    /// the name, and stay in force if the user is created later.
    pub(super) async fn find(node: &Node, whose: OwnerKind, tenant: &str, name: &str) -> Result<Self, ApiError> {
        check_name(name)
            .map_err(|why| ApiError::bad_request(format!("nothing was done: `{}`: {why}", excerpt(name))))?;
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

    /// Its rules in the order in which they apply.
    pub(super) fn to_rules(&self) -> Rules {
        self.kind.to_rules(&self.name, self.rows.iter().rev().flat_map(|(_, row)| own_rules(row)))
    }

    /// Deletes the rules, and the group if they belong to one.
    pub(super) async fn remove(self, node: &Node) -> Result<(), ApiError> {
        if self.kind != OwnerKind::Groups {
            return self.set_rules(node, Vec::new()).await;
        }
        let fill = |order: &mut IdentityOrder| order.kind = self.kind.kind().into();
        check_result(execute(node, &self.tenant, What::Delete, &self.name, fill).await?)
    }

    pub(super) async fn set_rules(self, node: &Node, rules: Vec<String>) -> Result<(), ApiError> {
        let mut rules = Some(rules);
        for (kind, row) in self.rows {
            let rules = match rules.take() {
                Some(rules) => rules,
                None if own_rules(&row).is_empty() => continue,
                None => Vec::new(),
            };
            let about = IdentityAbout { rules, ..row.about.unwrap_or_default() };
            let fill = |order: &mut IdentityOrder| {
                (order.about, order.seen, order.kind) = (Some(about), row.edited, kind.into());
            };
            check_result(execute(node, &self.tenant, What::Edit, &row.name, fill).await?)?;
        }
        Ok(())
    }
}
