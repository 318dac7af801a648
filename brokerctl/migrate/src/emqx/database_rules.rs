//! Reads the access rules of EMQX's built-in database, as its HTTP API returns them: the lists `clients`, `users` and
//! `all`. A missing page could hide a denial, so an incomplete export is refused.

use std::path::Path;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};

use super::super::lines::read_text;
use super::super::report::Location;
use super::archive::is_archive;
use super::rules::MAX_RULES;
use super::term::Term;

const INCOMPLETE: &str = "does not have all pages of the lists `clients`, `users` and `all`, each once and in order";
const ARCHIVE: &str = "is a gzip archive, as `emqx ctl data export` writes: name it beside emqx.conf, without \
                       --database-rules";

type Rule = Map<String, Value>;

#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields)]
enum Response {
    Page {
        data: Vec<Owner>,
        meta: Meta,
    },
    All {
        rules: Vec<Rule>,
    },
    Error {
        code: String,
        #[serde(rename = "message")]
        _message: Option<IgnoredAny>,
    },
}

#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields)]
enum Owner {
    Client { clientid: String, rules: Vec<Rule> },
    User { username: String, rules: Vec<Rule> },
}

#[derive(Deserialize)]
struct Meta {
    page: usize,
    count: Option<usize>,
    hasnext: Option<bool>,
}

/// `file` is the name for the report.
pub(super) fn read(path: &Path, file: &str) -> Result<Vec<(Location, Term)>, String> {
    parse(&read_text(path).map_err(|why| if is_archive(path) { ARCHIVE.into() } else { why })?, file)
}

/// Returns the rules in the order of `emqx_authz_mnesia:authorize`: those of client ids, of user names, and for all.
fn parse(text: &str, file: &str) -> Result<Vec<(Location, Term)>, String> {
    let (mut lists, mut for_all, mut list, mut page) = (Vec::new(), Vec::new(), Vec::new(), 1);
    for response in serde_json::Deserializer::from_str(text).into_iter() {
        match response.map_err(|_| "is not a series of JSON responses of EMQX's API")? {
            Response::Error { code, .. } => {
                let code: String = code.chars().take(64).collect();
                return Err(format!("has the error `{}` of EMQX's API instead of rules", code.escape_debug()));
            }
            Response::All { rules } => for_all.push(rules),
            Response::Page { data, meta } if meta.page == page => {
                list.extend(data);
                page += 1;
                if meta.hasnext != Some(true) && meta.count.map_or(meta.hasnext.is_some(), |it| it == list.len()) {
                    lists.push(std::mem::take(&mut list));
                    page = 1;
                }
            }
            Response::Page { .. } => return Err(INCOMPLETE.into()),
        }
    }
    let is_user = |owner: &Owner| matches!(owner, Owner::User { .. });
    let ([one, other], [for_all], 1) = (&lists[..], &for_all[..], page) else { return Err(INCOMPLETE.into()) };
    if one.first().zip(other.first()).is_some_and(|(a, b)| is_user(a) == is_user(b)) {
        return Err(INCOMPLETE.into());
    }
    let mut owners: Vec<&Owner> = one.iter().chain(other).collect();
    owners.sort_by_key(|owner| is_user(owner));
    let mut terms = Vec::new();
    let mut add = |owner: String, who: Term, rules: &[Rule]| {
        let place = |number| Location { file: format!("{file}, rule {number} of {owner}"), line: 0 };
        terms.extend((1..).zip(rules).map(|(number, rule): (usize, _)| (place(number), term(who.clone(), rule))));
    };
    for owner in owners {
        let (kind, name, rules) = match owner {
            Owner::Client { clientid, rules } => ("client", clientid, rules),
            Owner::User { username, rules } => ("user", username, rules),
        };
        add(format!("{kind} {name}"), Term::Tuple(vec![atom(kind), Term::Text(name.clone())]), rules);
    }
    add("all".into(), atom("all"), for_all);
    if terms.len() > MAX_RULES { Err(format!("has more than {MAX_RULES} rules")) } else { Ok(terms) }
}

fn atom(name: &str) -> Term {
    Term::Atom(name.to_owned())
}

/// The rule as `acl.conf` would have it. An unknown part becomes an unknown term, which allows less and denies more.
fn term(who: Term, rule: &Rule) -> Term {
    let text = |key: &str| rule.get(key).and_then(Value::as_str);
    let (mut conditions, mut details) = (vec![who], Vec::new());
    for (key, value) in rule {
        let has_qos = |qos: u8| value.as_array().is_some_and(|all| all.contains(&qos.into()));
        let pattern = |kind, text: &str| {
            Term::Tuple(vec![atom(kind), Term::Tuple(vec![atom("re"), Term::Text(text.to_owned())])])
        };
        match (&**key, value.as_str()) {
            ("permission" | "action" | "topic", _) | ("retain", Some("all")) => {}
            ("qos", _) if (0..=2).all(has_qos) => {}
            ("qos" | "retain", _) => details.push(atom(key)),
            ("ipaddr", Some(network)) => conditions.push(Term::Tuple(vec![atom(key), Term::Text(network.into())])),
            ("clientid_re", Some(text)) => conditions.push(pattern("client", text)),
            ("username_re", Some(text)) => conditions.push(pattern("user", text)),
            _ => conditions.push(atom("unknown")),
        }
    }
    let word = |key| atom(text(key).filter(|it| !it.is_empty()).unwrap_or("unknown"));
    Term::Tuple(vec![
        word("permission"),
        Term::Tuple(vec![atom("and"), Term::List(conditions)]),
        Term::Tuple(vec![word("action"), Term::List(details)]),
        text("topic").map_or_else(|| atom("unknown"), |topic| Term::Text(topic.to_owned())),
    ])
}

#[test]
fn incomplete_export_is_refused() {
    let page =
        |owner: &str, meta: &str| format!(r#"{{"data": [{{"{owner}": "a", "rules": []}}], "meta": {{{meta}}}}}"#);
    let (last, all) = (r#""page": 1, "hasnext": false"#, r#"{"rules": []}"#);
    let (users, clients) = (page("username", last), page("clientid", last));
    let first = page("username", r#""page": 1, "count": 2, "hasnext": true"#);
    let second = page("username", r#""page": 2, "count": 2, "hasnext": false"#);
    for (parts, is_complete) in [
        (&[&*users, &clients, all][..], true),
        (&[all, &first, &second, &clients], true),
        (&[&users, &clients], false),
        (&[&users, all], false),
        (&[&users, &users, all], false),
        (&[&clients, &first, all], false),
        (&[&clients, &second, all], false),
        (&[&clients, &page("username", r#""page": 1, "count": 2"#), all], false),
        (&[&users, &clients, all, r#"{"code": "BAD_API_KEY_OR_SECRET"}"#], false),
    ] {
        assert_eq!(parse(&parts.concat(), "f").is_ok(), is_complete, "{parts:?}");
    }
}
