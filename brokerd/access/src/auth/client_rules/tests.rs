//! Rules for client ids and for everybody, combined with those of users and groups.
#![allow(clippy::unwrap_used)]

use proptest::prelude::*;

use super::*;
use crate::auth::acl::Acl;
use crate::auth::user_db::UserDb;
use crate::auth::{Action, Principal};
use crate::identities::tests::table;
use crate::identities::{About, Credential, EVERYBODY, Identities, Refusal, Row, Stamp, orders};

const LINES: [&str; 7] = [
    "allow all all a/#",
    "deny all all a/#",
    "deny all publish a/b",
    "allow all subscribe a/b",
    "allow client c all %c/#",
    "deny user ann all +/b",
    "allow user bob all #",
];
const REQUESTED_TOPICS: [&str; 4] = ["a", "a/b", "c/b", "x"];

fn change(rows: &Identities, kind: Kind, name: &str, change: impl FnOnce(&mut Row, Stamp) -> Result<(), Refusal>) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(rows.change(&Key::new(kind, name).unwrap(), change)).unwrap();
}

/// A table with one list of rules each for client id `c`, the name `ann`, user `ann`, her group, and everybody.
fn policy_with(lists: [Vec<&str>; 5]) -> Policy {
    let rows = table("n1");
    let [client, name, own, group, all] = lists.map(|lines| lines.into_iter().map(str::to_owned).collect::<Vec<_>>());
    let put = |kind, name, rules: Vec<String>, groups| {
        let about = About { rules, groups, ..About::default() };
        change(&rows, kind, name, |row, stamp| orders::make(row, stamp, about));
    };
    put(Kind::Group, "g", group, Vec::new());
    put(Kind::Identity, "ann", own, vec!["g".into()]);
    if !client.is_empty() {
        put(Kind::Client, "c", client, Vec::new());
    }
    if !name.is_empty() {
        put(Kind::UserName, "ann", name, Vec::new());
    }
    if !all.is_empty() {
        put(Kind::Everybody, EVERYBODY, all, Vec::new());
    }
    Policy { user_db: Some(UserDb::new(rows)), ..Policy::default() }
}

fn log_in_ann(rules: &Policy) -> Identity {
    let table = rules.user_db.as_ref().unwrap();
    let credential = Credential { id: "abcdefgh".into(), adopted: 1, ..Credential::default() };
    let proven = table.admit("ann", &table.rows.identity("ann").unwrap(), &credential);
    let mut identity = Identity::proven(proven, [127, 0, 0, 1].into());
    rules.add_client_rules("c", &mut identity);
    identity
}

proptest! {
    #[test]
    fn rule_lists_decide_like_their_concatenation(
        lists in prop::array::uniform5(prop::collection::vec(0..7_usize, 0..4)),
        asked in 0..4_usize,
        publishes: bool,
    ) {
        let lists = lists.map(|lines| lines.into_iter().map(|at| LINES[at]).collect::<Vec<_>>());
        let text = lists.concat().join("\n");
        let one = Policy { acl: Some(Acl::parse(&text).unwrap().into()), ..Policy::default() };
        let action = if publishes { Action::Publish(REQUESTED_TOPICS[asked]) } else { Action::Subscribe(REQUESTED_TOPICS[asked]) };
        let rules = policy_with(lists.clone());
        let explain = |rules: &Policy| rules.explain("c", "ann", [127, 0, 0, 1].into(), action);
        let (explained, wanted) = (explain(&rules), explain(&one));
        prop_assert_eq!(explained.rule.as_ref().map(|rule| &rule.text), wanted.rule.as_ref().map(|rule| &rule.text));
        prop_assert_eq!(explained.is_allowed, wanted.is_allowed);
        prop_assert_eq!(rules.authorize("c", &log_in_ann(&rules), action), explained.is_allowed, "what its session holds");
    }
}

#[test]
fn client_rules_bind_anonymous_clients_until_deleted() {
    let rules = policy_with([vec!["deny all publish a"], vec![], vec![], vec![], vec!["allow all publish a x"]]);
    let mut guest = Identity::proven(Principal::Anonymous.into(), [127, 0, 0, 1].into());
    let may = |guest: &Identity| ["a", "b", "x"].map(|topic| rules.authorize("c", guest, Action::Publish(topic)));
    rules.add_client_rules("other", &mut guest);
    assert_eq!(may(&guest), [true, false, true]);
    for _ in 0..2 {
        rules.renew_client_rules("c", &mut guest);
        assert_eq!(may(&guest), [false, false, true], "the rules of its id come first");
    }
    let rows = &rules.user_db.as_ref().unwrap().rows;
    for (kind, name) in [(Kind::Client, "c"), (Kind::Everybody, EVERYBODY)] {
        change(rows, kind, name, |row, _| orders::delete(row));
    }
    rules.add_client_rules("c", &mut guest);
    assert_eq!(may(&guest), [false; 3]);
}

#[test]
fn rules_of_a_name_apply_to_users_of_other_sources() {
    let rules = policy_with([vec![], vec!["allow all publish a"], vec![], vec![], vec![]]);
    let mut others = Identity::proven(Principal::User("ann".into()).into(), [127, 0, 0, 1].into());
    let may = |identity: &Identity| ["a", "b"].map(|topic| rules.authorize("x", identity, Action::Publish(topic)));
    assert_eq!(may(&others), [false; 2]);
    rules.renew_client_rules("x", &mut others);
    assert_eq!(may(&others), [true, false]);
    let mut of_tenant = Identity::proven(Principal::User("acme\0ann".into()).into(), [127, 0, 0, 1].into());
    rules.renew_client_rules("x", &mut of_tenant);
    assert_eq!(may(&of_tenant), [false; 2], "another user");
}

#[test]
fn login_is_unchanged_without_client_rules() {
    let rules = policy_with([vec![], vec![], vec!["allow all all a"], vec![], vec![]]);
    let mut identity = log_in_ann(&rules);
    let former = identity.login.clone().unwrap();
    rules.add_client_rules("c", &mut identity);
    assert!(Arc::ptr_eq(&former, identity.login.as_ref().unwrap()));
}
