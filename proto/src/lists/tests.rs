#![allow(clippy::unwrap_used, clippy::expect_used)]
use std::collections::BTreeSet;

use super::*;
use crate::admin::Client;

fn client(client_id: &str) -> Client {
    Client {
        client_id: client_id.into(),
        enqueued_msgs: 7,
        connected: true,
        connected_at: 1_684_736_435_155,
        ..Client::default()
    }
}

fn matches(filter: &str, row: &Client) -> bool {
    let filter = Filter::parse(&CLIENTS, &[filter.to_owned()]).unwrap_or_else(|why| panic!("{filter}: {why}"));
    filter.matches(row, "n1")
}

#[test]
fn name_filter_needs_no_other_columns() {
    let of_names = |text: &str| Filter::parse(&CLIENTS, &[text.to_owned()]).unwrap().of_column("clientid");
    let only_named = |client_id: &str| Client { client_id: client_id.into(), ..Client::default() };
    let filter = of_names("connected=true && clientid=pump* && clientid!=*9");
    assert!(filter.matches(&only_named("pump-1"), ""));
    assert!(!filter.matches(&only_named("pump-9"), "") && !filter.matches(&only_named("valve-1"), ""));
    assert!(of_names("connected=true").is_empty());
}

#[test]
fn filter_syntax_variants_match() {
    let row = client("pump-17 b");
    for wanted in [
        "enqueued_msgs>0",
        " enqueued_msgs >= 7 && connected = true",
        "ENQUEUED_MSGS==7&&node==\"n1\"",
        "node!=n2",
        "clientid=pump*",
        "clientid='pump-17 b'",
        "clientid=*-1*b",
        "clientid!=*x*",
        "username=",
        "username=undefined",
        "username!=ann",
        "connected_at>2023-05-22T06:20",
        "connected_at=2023-05-22*",
        "connected_at>2022",
        "connected_at<1684736435156",
        "disconnected_at!=2023*",
    ] {
        assert!(matches(wanted, &row), "{wanted}");
    }
    for unwanted in [
        "enqueued_msgs>7",
        "enqueued_msgs>0&&connected=false",
        "clientid=pump",
        "clientid='*7 b*c'",
        "clientid=pump-17",
        "username=ann",
        "username>a",
        "connected_at<2023-05-22",
        "disconnected_at<2030-01-01",
        "disconnected_at>0000-01-01",
    ] {
        assert!(!matches(unwanted, &row), "{unwanted}");
    }
}

#[test]
fn invalid_filter_suggests_a_fix() {
    for (filter, told) in [
        ("enqueud_msgs>0", "did you mean `enqueued_msgs`? there are clientid, username"),
        ("queue>0", "no column is called `queue`: did you mean `enqueued_msgs`?"),
        ("", "there are clientid"),
        ("enqueued_msgs", "as in enqueued_msgs>0"),
        ("connected", "as in connected=true"),
        ("connected=yes", "`connected` is true or false, not `yes`"),
        ("enqueued_msgs>many", "`enqueued_msgs` is a number, and `many` is none"),
        ("clientid=my sensor", "`sensor` cannot stand behind a condition: join conditions by &&"),
        ("clientid='my sensor", "has no second '"),
        ("connected=true &&", "there are clientid"),
    ] {
        let why = Filter::parse(&CLIENTS, &[filter.to_owned()]).err().unwrap_or_else(|| panic!("`{filter}` was taken"));
        assert!(why.contains(told), "`{filter}`: {why}");
    }
}

#[test]
fn ties_sort_by_node_and_name() {
    let rows = [("n2", client("a")), ("n1", client("b")), ("n1", Client { enqueued_msgs: 9, ..client("c") })];
    let sorted = |by: &str| {
        let order = Order::parse(&CLIENTS, by).unwrap();
        let mut rows: Vec<_> = rows.iter().map(|(node, row)| (*node, row)).collect();
        rows.sort_by(|a, b| order.compare(*a, *b));
        rows.into_iter().map(|(_, row)| row.client_id.as_str()).collect::<String>()
    };
    assert_eq!([sorted(""), sorted("enqueued_msgs"), sorted("-enqueued_msgs")], ["bca", "bac", "cba"]);
    assert!(Order::parse(&CLIENTS, "-enqueued").is_err_and(|why| why.contains("did you mean `enqueued_msgs`?")));
}

/// Checks that names are unique, tables show only existing columns, and values have the type of their column.
fn check<R: Default>(list: &List<R>) {
    let names: BTreeSet<&str> = list.columns.iter().map(|column| column.name).collect();
    assert_eq!(names.len(), list.columns.len(), "{}: a name is there twice", list.name);
    assert!(list.shown.iter().all(|name| names.contains(name)), "{}", list.name);
    assert!(list.narrow.iter().all(|name| list.shown.contains(name)), "{}", list.name);
    let row = R::default();
    for column in list.columns {
        let is_right = match column.read(&row, "n1") {
            Value::Text(_) | Value::Renamed { .. } | Value::Numbers(_) => column.kind == Kind::Text,
            Value::Number(_) | Value::Seconds(_) => column.kind == Kind::Number,
            Value::Flag(_) => column.kind == Kind::Flag,
            Value::Time(_) => column.kind == Kind::Time,
            Value::Absent(_) | Value::LeftOut => true,
        };
        assert!(is_right, "{}: `{}` is not what it says", list.name, column.name);
    }
}

#[test]
fn every_list_is_well_formed() {
    check(&CLIENTS);
    check(&SESSIONS);
    check(&SUBSCRIPTIONS);
    check(&TOPICS);
    check(&RETAINED);
    check(&LISTENERS);
    check(&BRIDGES);
    check(&SETTINGS);
}
