#![allow(clippy::unwrap_used, clippy::expect_used)]

use proto::admin::Client;

use super::*;
use crate::lists::{render, render_one};

fn rows() -> [(&'static str, Client); 2] {
    let pump = Client {
        tenant: None,
        disconnect_reason: None,
        client_id: "pump".into(),
        username: Some("ada".into()),
        peername: "127.0.0.1:59441".into(),
        listener: "tcp:default".into(),
        proto_ver: 5,
        clean_start: true,
        keepalive: 60,
        session_expiry_interval: 7200,
        subscriptions: 1,
        inflight: 2,
        awaiting_rel: 3,
        delivered_msgs: 4530,
        enqueued_msgs: 4,
        enqueued_bytes: 400,
        dropped_msgs: 5,
        received_msgs: 6,
        connected: true,
        created_at: 1_684_736_435_155,
        connected_at: 1_684_736_435_155,
        disconnected_at: 0,
        epoch: 9,
        kept: "memory".into(),
        expires_in: None,
    };
    let away = Client {
        client_id: "valve\u{1b}[31m".into(),
        username: None,
        connected: false,
        proto_ver: 4,
        disconnected_at: 1_684_736_436_000,
        ..pump.clone()
    };
    let pump = Client { tenant: Some("acme".into()), ..pump };
    [("n1", pump), ("n2", away)]
}

#[test]
fn table_shows_default_columns() {
    let expected = "\
CLIENTID         USERNAME   PEERNAME         NODE  PROTO_VER  CONNECTED  SUBSCRIPTIONS  INFLIGHT  DELIVERED_MSGS  ENQUEUED_MSGS  DROPPED_MSGS  TENANT
pump             ada        127.0.0.1:59441  n1    5          true       1              2         4530            4              5             acme
valve\\u{1b}[31m  undefined  127.0.0.1:59441  n2    4          false      1              2         4530            4              5             -
";
    assert_eq!(render(&CLIENTS, &rows(), "table"), expected);
}

#[test]
fn json_list_keeps_emqx_ctl_key_order() {
    let expected = r#"[
{"clientid":"pump","username":"ada","peername":"127.0.0.1:59441","clean_start":true,"keepalive":60,"session_expiry_interval":7200,"subscriptions":1,"inflight":2,"awaiting_rel":3,"delivered_msgs":4530,"enqueued_msgs":4,"dropped_msgs":5,"connected":true,"created_at":1684736435155,"connected_at":1684736435155,"node":"n1","proto_ver":5,"listener":"tcp:default","received_msgs":6,"enqueued_bytes":400,"epoch":9,"tenant":"acme"},
{"clientid":"valve\u001b[31m","username":null,"peername":"127.0.0.1:59441","clean_start":true,"keepalive":60,"session_expiry_interval":7200,"subscriptions":1,"inflight":2,"awaiting_rel":3,"delivered_msgs":4530,"enqueued_msgs":4,"dropped_msgs":5,"connected":false,"created_at":1684736435155,"connected_at":1684736435155,"disconnected_at":1684736436000,"node":"n2","proto_ver":4,"listener":"tcp:default","received_msgs":6,"enqueued_bytes":400,"epoch":9}
]
"#;
    assert_eq!(render(&CLIENTS, &rows(), "json"), expected);
    assert_eq!(render(&CLIENTS, &[], "json"), "[]\n");
}

#[test]
fn show_prints_every_field() {
    let [_, (node, away)] = rows();
    let expected = "\
clientid                : valve\\u{1b}[31m
username                : undefined
peername                : 127.0.0.1:59441
clean_start             : true
keepalive               : 60
session_expiry_interval : 7200
subscriptions           : 1
inflight                : 2
awaiting_rel            : 3
delivered_msgs          : 4530
enqueued_msgs           : 4
dropped_msgs            : 5
connected               : false
created_at              : 2023-05-22T06:20:35.155Z
connected_at            : 2023-05-22T06:20:35.155Z
disconnected_at         : 2023-05-22T06:20:36.000Z
node                    : n2
proto_ver               : 4
listener                : tcp:default
received_msgs           : 6
enqueued_bytes          : 400
epoch                   : 9
";
    assert_eq!(render_one(&CLIENTS, (node, &away), "table"), expected);
}

#[test]
fn show_in_json_is_one_object_with_the_fields_of_the_table() {
    let [_, (node, away)] = rows();
    let object: serde_json::Value = serde_json::from_str(&render_one(&CLIENTS, (node, &away), "json")).unwrap();
    let table = render_one(&CLIENTS, (node, &away), "table");
    let names: Vec<_> = table.lines().filter_map(|line| Some(line.split_once(" :")?.0.trim())).collect();
    assert_eq!(object.as_object().unwrap().len(), names.len());
    for name in names {
        assert!(object.get(name).is_some(), "{name} is missing");
    }
}

#[test]
fn counts_per_node_and_total() {
    let mut counts = ClientCounts { total: 5, connected: 3, ..ClientCounts::default() };
    counts.nodes.insert("n2".into(), NodeCount { total: 4, connected: 2 });
    counts.nodes.insert("n1".into(), NodeCount { total: 1, connected: 1 });
    let mut out = Vec::new();
    render_counts(&counts, Format::Table, Layout::FULL, &mut out).unwrap();
    let table = "NODE  TOTAL  CONNECTED\nn1    1      1\nn2    4      2\nall   5      3\n";
    assert_eq!(String::from_utf8(std::mem::take(&mut out)).unwrap(), table);
    render_counts(&counts, Format::Json, Layout::FULL, &mut out).unwrap();
    let expected = r#"{
  "total": 5,
  "connected": 3,
  "nodes": {
    "n1": {
      "total": 1,
      "connected": 1
    },
    "n2": {
      "total": 4,
      "connected": 2
    }
  }
}
"#;
    assert_eq!(String::from_utf8(out).unwrap(), expected);
}
