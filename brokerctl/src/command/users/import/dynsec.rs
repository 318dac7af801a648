//! The file of mosquitto's dynamic security plugin. A role becomes a group. A client gets the groups of its own roles,
//! then those of its groups' roles, each by priority. That is the plugin's order (`acl.c`, `clients.c` of
//! `plugins/dynamic-security`).
//!
//! The import never allows more than the plugin. A last group holds the plugin's defaults for requests that no rule
//! matches.

mod file;
mod rules;

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use proto::admin::{IdentityAbout, ImportedIdentity};

use super::parsed::{ImportEntry, ParsedImport};
use file::{Client, File, Group, PrioritizedName};
use rules::Rules;

/// The group for requests that no role decides.
const DEFAULT_GROUP: &str = "dynsec-default";

pub(super) fn read(text: &str) -> ParsedImport {
    let mut found = ParsedImport::default();
    let file = match File::parse(text) {
        Ok(file) => file,
        Err(errors) => return ParsedImport { errors, ..found },
    };
    if file.clients.is_empty() {
        found.errors.push("the file has no `clients`: it is not from mosquitto's dynamic security plugin".into());
    }
    let (mut rules, mut names) = (Rules::new(&file), HashSet::from([DEFAULT_GROUP]));
    for role in &file.roles {
        if !names.insert(&role.name) {
            found.errors.push(format!("role `{}`: this name is used twice", role.name));
        }
        match rules.for_role(role) {
            Ok(lines) => found.groups.push(ImportEntry::with_rules(format!("role `{}`", role.name), &role.name, lines)),
            Err(why) => found.errors.push(format!("role `{}`: {why}", role.name)),
        }
    }
    found.groups.push(ImportEntry::with_rules("`defaultACLAccess`".into(), DEFAULT_GROUP, rules.defaults()));
    found.notes = rules.notes();
    let members = GroupMemberships::new(&file);
    for (at, client) in (1..).zip(&file.clients) {
        let groups = members.groups(client, &names);
        found.users.push(ImportEntry::new(format!("client {at} of the list"), identity(client, groups)));
    }
    found
}

/// Names by descending priority, then by name. Of duplicates, only the first counts.
fn by_priority(named: &[PrioritizedName]) -> Vec<&str> {
    let mut seen = HashSet::new();
    let mut named: Vec<&PrioritizedName> = named.iter().filter(|one| seen.insert(&one.name)).collect();
    named.sort_by_key(|one| (Reverse(one.priority), &one.name));
    named.into_iter().map(|one| &*one.name).collect()
}

struct GroupMemberships<'f> {
    groups: HashMap<&'f str, &'f Group>,
    by_client: HashMap<&'f str, Vec<PrioritizedName>>,
}

impl<'f> GroupMemberships<'f> {
    fn new(file: &'f File) -> Self {
        let mut of: HashMap<&str, Vec<PrioritizedName>> = HashMap::new();
        for group in &file.groups {
            for client in &group.clients {
                let named = PrioritizedName { name: group.name.clone(), priority: client.priority };
                of.entry(&client.name).or_default().push(named);
            }
        }
        Self { groups: file.groups.iter().map(|group| (&*group.name, group)).collect(), by_client: of }
    }

    /// A client's roles as groups, in the order in which the plugin asks them. Missing roles grant nothing, as in the
    /// plugin.
    fn groups(&self, client: &Client, roles: &HashSet<&str>) -> Vec<String> {
        let of_groups = by_priority(self.by_client.get(&*client.username).map_or(&[], Vec::as_slice)).into_iter();
        let of_groups = of_groups.filter_map(|name| self.groups.get(name)).flat_map(|group| by_priority(&group.roles));
        let mut seen = HashSet::from([DEFAULT_GROUP]);
        let named = by_priority(&client.roles).into_iter().chain(of_groups);
        let asked = named.filter(|name| roles.contains(name) && seen.insert(name));
        asked.chain([DEFAULT_GROUP]).map(str::to_owned).collect()
    }
}

fn identity(client: &Client, groups: Vec<String>) -> ImportedIdentity {
    let Client { encoded_password, password, salt, iterations, .. } = client;
    let hash = match (&**encoded_password, iterations) {
        ("", 0) => String::new(),
        ("", _) if password.is_empty() || salt.is_empty() => String::new(),
        ("", _) => format!("$7${iterations}${salt}${password}"),
        (encoded, _) => encoded.to_owned(),
    };
    let client_ids = client.clientid.iter().cloned().collect();
    let about = IdentityAbout { label: client.label.clone(), groups, client_ids, ..IdentityAbout::default() };
    ImportedIdentity { name: client.username.clone(), hash, is_disabled: client.disabled, about: Some(about) }
}

#[cfg(test)]
mod tests;
