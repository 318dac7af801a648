#![allow(clippy::unwrap_used)]

use std::net::Ipv4Addr;

use brokerd_config as config;
use store::lookup::{Cell, Rows};

use super::database_rules::DatabaseRules;
use super::*;
use crate::auth::{Access, Identity, Principal, Verdict};

const SERVICE: &str = "authz.http.url=http://127.0.0.1:1/";

fn policy(set: &[&str]) -> Arc<Policy> {
    let set = set.iter().chain(&["node.data_dir=/nonexistent"]).map(|it| (*it).to_owned()).collect();
    let config = config::load(&config::Sources { set, node_name: Some("n1".into()), ..<_>::default() }).unwrap();
    Access::load(&config.auth).unwrap().rules()
}

/// A connection whose queries the test answers.
struct Client {
    rules: Arc<Policy>,
    decisions: DecisionCache,
    queries: usize,
}

impl Client {
    fn new(set: &[&str]) -> Self {
        Self { rules: policy(&[set, &[SERVICE]].concat()), decisions: DecisionCache::default(), queries: 0 }
    }

    /// `answer` is `None` during an outage.
    fn publish(&mut self, topic: &str, second: u64, answer: Option<bool>) -> Verdict {
        let (identity, now) = (Identity::new(Principal::Anonymous, Ipv4Addr::LOCALHOST.into()), Time(second * 1000));
        let check = Check::new("c", &identity, Action::Publish(topic));
        if let Some(question) = self.rules.question(&check, CacheView::at(Some(&self.decisions), now)) {
            let answer =
                answer.map(|allows| if allows { AuthzReply::Allow } else { AuthzReply::Deny }).ok_or(Failure::Busy);
            self.rules.learn(
                &mut self.decisions,
                QueryResults(vec![QueryResult { question, answer, fallback: None }]),
                now,
            );
            self.queries += 1;
        }
        let verdict = self.rules.check(&check, CacheView::at(Some(&self.decisions), now));
        self.decisions.unpin();
        self.rules.trim(&mut self.decisions);
        verdict
    }
}

#[test]
fn answer_is_cached_until_it_expires_or_is_cleared() {
    let mut client = Client::new(&[]);
    assert_eq!(client.publish("a", 0, Some(true)), Verdict::Allow);
    assert_eq!(client.publish("a", 59, Some(false)), Verdict::Allow);
    assert_eq!(client.publish("a", 60, Some(false)), Verdict::Deny);
    client.rules.permissions.backends().for_each(|backend| backend.invalidate());
    assert_eq!((client.publish("a", 61, Some(true)), client.queries), (Verdict::Allow, 3));
}

#[test]
fn every_message_is_decided_without_a_cache() {
    let mut client = Client::new(&["authz.cache_for=0s", "authz.cache_size=1"]);
    let verdicts = [true, false, true].map(|allows| client.publish("a", 0, Some(allows)));
    assert_eq!(verdicts, [Verdict::Allow, Verdict::Deny, Verdict::Allow]);
}

#[test]
fn cache_is_bounded() {
    let mut client = Client::new(&[]);
    for number in 0..320 {
        client.publish(&(number % 32).to_string(), 0, Some(true));
    }
    assert_eq!(client.queries, 32, "topics that fit are asked once");
    for number in 0..1000 {
        assert_eq!(client.publish(&number.to_string(), 0, Some(true)), Verdict::Allow);
        assert!(client.decisions.len() <= 32);
    }
}

#[test]
fn outage_uses_old_answers_only_if_configured() {
    let mut strict = Client::new(&[]);
    strict.publish("a", 0, Some(true));
    assert_eq!(strict.publish("a", 60, None), Verdict::Failed);
    assert_eq!(strict.publish("a", 61, Some(true)), Verdict::Allow, "a failure is not cached for long");

    let mut client = Client::new(&["authz.on_down=cached"]);
    for topic in ["a", "b"] {
        client.publish(topic, 0, Some(true));
    }
    assert_eq!(client.publish("a", 3598, None), Verdict::Allow);
    assert_eq!(client.publish("new", 3598, None), Verdict::Failed);
    assert_eq!(client.publish("a", 3600, None), Verdict::Failed, "an outage does not prolong `stale_for`");
    client.rules.permissions.backends().for_each(|backend| backend.invalidate());
    assert_eq!(client.publish("b", 100, None), Verdict::Failed, "a cleared answer is gone");
}

fn database_rules(client_id: &str, columns: &[&str], lines: &[&[&str]]) -> Result<DatabaseRules, String> {
    let mut rows = Rows::default();
    rows.columns = columns.iter().map(|name| (*name).to_owned()).collect();
    for line in lines {
        rows.push(line.iter().map(|cell| Cell::Text(cell.as_bytes().to_vec())).collect()).unwrap();
    }
    let values = Placeholders {
        client: &Credentials { client_id: client_id.into(), ..<_>::default() },
        scope: None,
        topic: None,
    };
    if columns[0] == "field" {
        DatabaseRules::from_redis_hash(&rows, &values, false)
    } else {
        DatabaseRules::from_rows(&rows, &values, false)
    }
}

const COLUMNS: [&str; 5] = ["permission", "action", "topic", "qos", "retain"];

const fn topic(name: &str, is_publish: bool) -> TopicAccess<'_> {
    TopicAccess { name, is_publish, qos: 0, retain: false }
}

#[test]
fn long_list_decides_like_a_short_one() {
    const FILTERS: [&str; 10] = ["#", "+", "a", "a/#", "a/+", "a/b", "+/b", "+/+/#", "$a/b", "$a/#"];
    for filter in FILTERS.iter().flat_map(|it| [(*it).to_owned(), format!("eq {it}")]) {
        for (first, second) in [("allow", "deny"), ("deny", "allow")] {
            for action in ["publish", "subscribe", "all"] {
                let lines: [&[&str]; 2] = [&[first, action, &filter], &[second, "all", "a/+"]];
                let padded = [&[&["allow", "all", "unused"][..]; 70][..], &lines].concat();
                let [short, long] = [&lines[..], &padded].map(|lines| database_rules("c", &COLUMNS, lines).unwrap());
                for asked in FILTERS.iter().flat_map(|it| [topic(it, false), topic(it, !it.contains(['+', '#']))]) {
                    assert_eq!(long.allows(asked), short.allows(asked), "{lines:?} {}", asked.name);
                }
            }
        }
    }
}

#[test]
fn first_matching_row_decides() {
    let lines: [&[&str]; 5] = [
        &["deny", "publish", "a/#", "1,2"],
        &["deny", "all", "a/kept", "", "1"],
        &["deny", "subscribe", "a/secret"],
        &["allow", "all", "a/#"],
        &["allow", "subscribe", "eq b/+"],
    ];
    let rules = database_rules("c", &COLUMNS, &lines).unwrap();
    assert_eq!(rules.allows(topic("a/1", true)), Some(true));
    assert_eq!(rules.allows(TopicAccess { qos: 2, ..topic("a/1", true) }), Some(false));
    assert_eq!(rules.allows(topic("a/kept", true)), Some(true));
    assert_eq!(rules.allows(TopicAccess { retain: true, ..topic("a/kept", true) }), Some(false));
    assert_eq!(rules.allows(topic("a/+", false)), Some(false), "it includes a denied topic");
    assert_eq!([rules.allows(topic("b/+", false)), rules.allows(topic("b/1", false))], [Some(true), None]);
}

#[test]
fn rows_grant_no_more_than_they_say() {
    let rules = database_rules("c", &COLUMNS, &[&["allow", "all", "$share/g/a"], &["deny", "all", "#"]]).unwrap();
    assert_eq!([rules.allows(topic("a", false)), rules.allows(topic("$SYS/#", false))], [Some(false); 2]);
}

#[test]
fn client_id_is_literal_in_rules() {
    let allows = |client_id, filter| {
        let lines: [&[&str]; 2] = [&["allow", "all", "${clientid}/#"], &["allow", "all", "d/pump-${clientid}"]];
        database_rules(client_id, &COLUMNS, &lines).unwrap().allows(topic(filter, false))
    };
    assert_eq!([allows("7", "7/a"), allows("7", "d/pump-7"), allows("%u", "%u/a")], [Some(true); 3]);
    assert_eq!(allows("${username}", "d/pump-${username}"), Some(true));
    assert_eq!([allows("+", "x/a"), allows("#", "#"), allows("a/b", "a/b/c"), allows("$SYS", "$SYS/a")], [None; 4]);
}

#[test]
fn denial_without_its_value_still_denies() {
    for padding in [0, 70] {
        for filter in
            ["s/%c/set", "s/a${username}/set", "s/${client_attrs.x}/set", "$share/${tenant}/s/${cert_common_name}/set"]
        {
            let lines: [&[&str]; 2] = [&["deny", "all", filter], &["allow", "all", "#"]];
            let lines = [&vec![&["allow", "all", "unused"][..]; padding][..], &lines].concat();
            let rules = database_rules("a/b", &COLUMNS, &lines).unwrap();
            let asked = [topic("s/a/b/set", true), topic("s/+/+/set", false), topic("s/a/b/get", true)];
            assert_eq!(asked.map(|it| rules.allows(it)), [Some(false), Some(false), Some(true)], "{filter}");
        }
    }
}

#[test]
fn unreadable_rule_fails_the_list() {
    for (line, column) in [
        (&["refuse", "all", "a"][..], "permission"),
        (&["deny", "write", "a"], "action"),
        (&["deny", "all", "a/#/b"], "topic"),
        (&["deny", "all", "${peersni}"], "topic"),
        (&["deny", "all", "a", "3"], "qos"),
        (&["deny", "all", "a", "", "maybe"], "retain"),
    ] {
        let why = database_rules("c", &COLUMNS, &[&["allow", "all", "#"], line]).unwrap_err();
        assert!(why.contains(&format!("`{column}`")), "{why}");
    }
}

#[test]
fn redis_values_are_actions_or_json() {
    let hash = |value| database_rules("c", &["field", "value"], &[&["a/#", value]]);
    assert_eq!(hash("subscribe").unwrap().allows(topic("a/+", false)), Some(true));
    assert_eq!(hash("subscribe").unwrap().allows(topic("a/1", true)), None);
    let rules = hash(r#"{"action":"publish","qos":[1,2],"retain":false}"#).unwrap();
    assert_eq!([0, 1].map(|qos| rules.allows(TopicAccess { qos, ..topic("a", true) })), [None, Some(true)]);
    assert!(hash(r#"{"action":"all","permission":"deny"}"#).is_err());
}
