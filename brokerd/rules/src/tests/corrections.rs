//! Corrected templates apply to the outputs that wait in a queue.

use super::*;

fn webhook(path: Option<&str>, body: Option<&str>) -> Sink {
    sink(SinkKind::Http, ShapeText { path, body, ..ShapeText::default() })
}

fn queued(fields: &str, sink: &Sink, payload: &[u8]) -> Vec<Output> {
    let definition = definition("r", &format!("{fields} FROM \"t\""), json!([format!("{}:out", sink.kind.word())]));
    let set = RuleSet::new(vec![Arc::new(Rule::compile(definition, &[("out".into(), sink.clone())].into()).unwrap())]);
    let message = Message::new("t", &[], payload);
    set.run(Input::Message(&publication(&message, "pump")), "n1", Limits::default(), &mut |_, _| {}).outputs
}

fn rendered_request(message: &Message, sink: &Sink) -> Request {
    assert!(mqtt::codec::check_forwardable(message.properties()));
    sink.shape.request(&Publication { topic: "t", ..publication(message, "pump") }).unwrap()
}

#[track_caller]
fn assert_uses_new_template(fields: &str, payload: &[u8], wrong: &Sink, right: &Sink) {
    let wanted = Request::of_output(&queued(fields, right, payload)[0].message).unwrap();
    assert!(rendered_request(&queued(fields, wrong, payload)[0].message, right) == wanted, "{fields}: {right:?}");
}

#[test]
fn queued_output_gets_changed_templates() {
    let payload = "{\"a\": [1.10], \"b\": 89000000000000000001, \"c\": \"\\u0000\u{7f}\u{ffff}\"}".as_bytes();
    let sinks = [
        webhook(Some("/x/${clientid}"), Some("${payload}")),
        webhook(Some("/y/${payload.b}?${topic}"), None),
        webhook(None, Some(r#"{"c": "${payload.c}", "no": ${payload.no}, "at": ${timestamp}, "row": ${.}}"#)),
        webhook(None, None),
    ];
    for fields in ["SELECT *", "SELECT payload.a, 1 AS topic, payload.no AS no", "FOREACH payload.a DO item"] {
        for wrong in &sinks[..3] {
            sinks.iter().for_each(|right| assert_uses_new_template(fields, payload, wrong, right));
        }
    }
    sinks.iter().for_each(|right| assert_uses_new_template("SELECT *", payload, &sinks[3], right));
    let kafka = |key, body| sink(SinkKind::Kafka, ShapeText { key: Some(key), body: Some(body), ..<_>::default() });
    assert_uses_new_template("SELECT qos", &[0xff; 70_000], &kafka("a", "${payload}"), &kafka("${id}", "${payload}!"));
    assert_uses_new_template("SELECT qos", &[0xff; 2000], &kafka("a", "b"), &kafka("${id}", "${payload}"));
}

#[test]
fn large_messages_keep_the_values_of_their_placeholders() {
    let payload = json!({"site": "north", "rows": vec![1; 1200], "text": "x".repeat(1_000_000)}).to_string();
    let [wrong, right] = ["/x/${payload.site}", "/y/${payload.site}"].map(|path| webhook(Some(path), None));
    for (fields, rows) in [("SELECT *", 1), ("FOREACH payload.rows DO item", 1200)] {
        let outputs = queued(fields, &wrong, payload.as_bytes());
        assert_eq!(rendered_request(&outputs[rows - 1].message, &right).path.unwrap(), "/y/north");
    }
}

#[test]
fn unrenderable_template_keeps_queued_body() {
    let output = queued("SELECT 1 AS old", &webhook(Some("/x"), Some("[${old}]")), b"").remove(0);
    let request = rendered_request(&output.message, &webhook(Some("/y"), Some("[${new}]")));
    assert_eq!((request.path.unwrap(), request.body.unwrap()), ("/y".into(), b"[1]".into()));
}

#[test]
fn legacy_output_gets_corrected_path() {
    let message = Message::new("$rule/out/t", b"\x26\0\x03\x01by\0\x064:pump\x26\0\x04path\0\x08/x/alias", b"made");
    for (path, wanted) in [("/x/${clientid}", "/x/alias"), ("/y/${clientid}", "/y/pump"), ("/y/${room}", "/x/alias")] {
        let request = rendered_request(&message, &webhook(Some(path), Some("${payload}!")));
        assert_eq!((request.path.unwrap(), request.body.unwrap()), (wanted.into(), b"made".into()));
    }
}

#[test]
fn saved_values_stay_cheap_and_small() {
    let payload = json!({"n": 1, "rows": vec![json!({"v": 1, "text": "x".repeat(800)}); 1000]}).to_string();
    let outputs = |fields, body| queued(fields, &webhook(None, Some(body)), payload.as_bytes());
    assert_eq!(outputs("FOREACH payload.rows", "[${item.v}]").len(), 1000);
    let image = json!({"n": 1, "image": "x".repeat(100_000)}).to_string();
    assert!(
        queued("SELECT payload.n AS n", &webhook(None, Some("[${n}]")), image.as_bytes())[0].message.heap_size() < 1000
    );
}
