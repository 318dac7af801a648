use mqtt::Qos;

use super::*;

pub(super) fn republish(arguments: Value) -> Value {
    json!([{"function": "republish", "args": arguments}])
}

/// Returns the outcome, and the verdicts as text.
pub(super) fn run(definitions: Vec<Definition>, message: &Message) -> (Outcome, Vec<String>) {
    let set = RuleSet::new(definitions.into_iter().map(|it| Arc::new(Rule::compile(it, &sinks()).unwrap())).collect());
    let mut verdicts = Vec::new();
    let outcome =
        set.run(Input::Message(&publication(message, "pump")), "n1", Limits::default(), &mut |place, verdict| {
            verdicts.push(format!("{} {verdict:?}", set.rules()[place].id()));
        });
    (outcome, verdicts)
}

pub(super) fn topics(outcome: &Outcome) -> Vec<&str> {
    outcome.outputs.iter().map(|output| output.message.topic()).collect()
}

pub(super) fn forward(id: &str, from: &str, to: &str) -> Definition {
    definition(id, &format!("SELECT * FROM \"{from}\""), republish(json!({"topic": to})))
}

#[test]
fn republish_keeps_payload_and_qos_but_not_retain() {
    let mut message = Message::new("a", &[], br#"{"x": 1}"#);
    (message.qos, message.retain) = (Qos::ExactlyOnce, true);
    let rule = definition("r", "SELECT payload.x FROM \"a\"", republish(json!({"topic": "b/${payload.x}"})));
    let output = run(vec![rule], &message).0.outputs.remove(0).message;
    assert_eq!(
        (output.topic(), output.payload(), output.qos, output.retain),
        ("b/1", message.payload(), Qos::ExactlyOnce, false)
    );
}

#[test]
fn republish_sets_flags_and_properties() {
    let arguments = json!({
        "topic": "b", "payload": "", "qos": "${q}", "retain": true, "user_properties": "${u}",
        "mqtt_properties": {"Content-Type": "text/${clientid}", "Message-Expiry-Interval": 60, "Response-Topic": "${none}"},
    });
    let rule = definition("r", "SELECT 1 AS q, 5 AS u.k FROM \"a\"", republish(arguments));
    let Output { message, expires_in, .. } = run(vec![rule], &Message::new("a", &[], b"")).0.outputs.remove(0);
    assert_eq!((message.qos, message.retain, expires_in), (Qos::AtLeastOnce, true, Some(60)));
    assert_eq!(message.payload(), br#"{"q":1,"u":{"k":5}}"#);
    assert_eq!(message.properties(), b"\x03\x00\x09text/pump\x26\x00\x01k\x00\x015");
}

#[test]
fn device_cannot_choose_a_reserved_topic() {
    for (topic, client_id, payload, why) in [
        ("${payload}", "pump", "$SYS/x", "first level"),
        ("$${payload}", "pump", "SYS/x", "first level"),
        ("$delayed/1/${payload}", "pump", "$rule/shop/x", "delayed topic"),
        ("a/${payload}", "pump", "#", "wildcard"),
        ("a/${payload}", "pump", "\0", "control character"),
        ("a/${clientid}", "x/y", "", "would add a level"),
    ] {
        let compiled = Rule::compile(forward("r", "t", topic), &sinks());
        let message = Message::new("t", &[], payload.as_bytes());
        let found = compiled.map_or_else(
            |it| Some(it.why),
            |it| it.test(Input::Message(&publication(&message, client_id)), <_>::default()).error,
        );
        assert!(found.as_ref().is_some_and(|found| found.contains(why)), "{topic}: {found:?}");
    }
}

#[test]
fn invalid_action_is_refused() {
    for (actions, wanted) in [
        (json!(["http:shp"]), "actions: action 1: there is no bridge `shp`: did you mean `shop`?"),
        (json!(["console", "kafka:shop"]), "action 2: `shop` is not of the type `kafka`: write \"http:shop\""),
        (json!(["mqtt:cloud"]), "republish to a topic"),
        (json!(["drop"]), "is no action"),
        (json!(["republish"]), "has no topic"),
        (republish(json!({"topic": "a/+"})), "wildcard"),
        (republish(json!({"topic": "$rule/shop/x"})), "no rule may publish"),
        (republish(json!({"topic": "a", "qos": 3})), "write 0, 1, 2"),
        (republish(json!({"topic": "a", "retian": true})), "`retian` is unknown"),
        (republish(json!({"topic": "${rooom}"})), "did you mean `room`?"),
    ] {
        let found = compile_error("SELECT 1 AS room FROM \"t\"", actions);
        assert!(found.contains(wanted), "{found}");
    }
    assert!(compile_error("SELECT * FROM \"$events/#\"", json!(["reject"])).contains("cannot be rejected"));
}

#[test]
fn failed_row_sends_the_original_to_on_error() {
    let mut each = definition("a", "FOREACH payload DO 1 div item AS n FROM \"t\"", json!(["http:shop"]));
    each.on_error = Some("errors".into());
    let (outcome, verdicts) = run(vec![each, forward("b", "t", "copy")], &Message::new("t", &[], b"[1, 0]"));
    assert_eq!(topics(&outcome), ["$rule/shop/t", "errors", "copy"]);
    assert_eq!(outcome.outputs[1].message.payload(), b"[1, 0]");
    assert!(verdicts[0].contains("division by zero") && verdicts[1] == "b Passed { actions: 1 }", "{verdicts:?}");
}

#[test]
fn republish_chains_are_bounded() {
    let message = Message::new("0", &[], b"");
    assert_eq!(topics(&run(vec![forward("a", "0", "1"), forward("b", "1", "0")], &message).0), ["1", "0"]);
    let long = (0..10).map(|at| forward(&format!("r{at}"), &at.to_string(), &(at + 1).to_string()));
    let (outcome, verdicts) = run(long.collect(), &message);
    assert!(outcome.outputs.len() == 8 && verdicts[8].contains("8 rules have already"), "{verdicts:?}");
    let direct = definition("a", "SELECT * FROM \"0\"", republish(json!({"topic": "1", "direct_dispatch": true})));
    assert_eq!(topics(&run(vec![direct, forward("b", "1", "2")], &message).0), ["1"]);
    let storm = (0..50).map(|at| forward(&format!("r{at}"), "#", "0"));
    let (outcome, verdicts) = run(storm.collect(), &message);
    assert!(outcome.outputs.len() < 10_000 && verdicts.len() < 30_000, "{}", verdicts.len());
}

#[test]
fn reject_discards_outputs_of_other_rules() {
    let actions = json!(["reject", {"function": "republish", "args": {"topic": "invalid"}}]);
    let rules =
        vec![forward("a", "t", "copy"), definition("z", "SELECT * FROM \"t\" WHERE NOT is_json(payload)", actions)];
    let (outcome, _) = run(rules.clone(), &Message::new("t", &[], b"{"));
    assert_eq!((topics(&outcome), outcome.rejected_by), (vec!["invalid"], Some(0)));
    let (outcome, _) = run(rules, &Message::new("t", &[], b"{}"));
    assert_eq!((topics(&outcome), outcome.rejected_by), (vec!["copy"], None));
}

#[test]
fn only_enabled_rules_run_and_once() {
    let twice = definition("a", "SELECT qos FROM \"t/#\", \"t/+\"", json!(["postgres:db"]));
    let (outcome, _) =
        run(vec![twice, Definition { enable: false, ..forward("b", "#", "x") }], &Message::new("t/1", &[], b""));
    assert_eq!(topics(&outcome), ["$rule/db/t/1"]);
    assert_eq!(Request::of_output(&outcome.outputs[0].message).unwrap().body.unwrap(), br#"{"qos":0}"#);
}

#[test]
fn output_inherits_bridge_loop_markers() {
    let marks = bridge::Marks { own: "b".into(), siblings: vec![] };
    let marked = |payload: &[u8]| {
        let mut properties = Vec::new();
        marks.write(bridge::Direction::In, &Message::new("t", &[], payload), "t", &mut properties);
        Message::new("t", &properties, payload)
    };
    let rule = definition("r", "SELECT * FROM \"t\"", republish(json!({"topic": "u", "payload": "new"})));
    assert_eq!(run(vec![rule], &marked(b"old")).0.outputs[0].message.properties(), marked(b"new").properties());
}

#[test]
fn may_match_agrees_with_topic_matching() {
    let topics = ["a", "b", "a/", "/a", "/", "a/b", "a/b/c", "b/a", "é/ß", "$own/a"];
    for filter in ["a", "a/#", "a/+", "+/a", "+", "#", "/#", "+/", "a/+/c", "é/ß", "$own/+"] {
        let set = RuleSet::new(vec![Arc::new(rule(&format!("SELECT * FROM \"{filter}\""), json!(["console"])))]);
        for topic in topics {
            assert_eq!(set.may_match(topic, || false), mqtt::topic::matches(filter, topic), "{filter} and {topic}");
        }
    }
}
