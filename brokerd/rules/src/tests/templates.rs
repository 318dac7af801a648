use super::*;

const HOSTILE: &str = "a\",\"admin\":true,\"b\":\"\\ ${x} /..%2F?&=#'";

/// What a webhook with these templates gets for `SELECT payload.v AS v`.
fn webhook_output(text: ShapeText<'_>, value: &Value) -> Result<ShownOutput, String> {
    let sinks = [("out".to_owned(), sink(SinkKind::Http, text))].into();
    let rule = Rule::compile(
        definition("r", "SELECT payload.v AS v, payload.no AS no FROM \"#\"", json!(["http:out"])),
        &sinks,
    );
    let mut report = report(&rule.map_err(|mistake| mistake.to_string())?, json!({"v": value}).to_string());
    report.error.map_or_else(|| Ok(report.outputs.remove(0)), Err)
}

fn body(template: &str, value: Value) -> Result<String, String> {
    webhook_output(ShapeText { body: Some(template), ..ShapeText::default() }, &value).map(|it| it.payload.unwrap())
}

fn line(template: &str, value: Value) -> Result<String, String> {
    let text = ShapeText { body: Some(template), format: Some(Format::Lines), ..ShapeText::default() };
    webhook_output(text, &value).map(|it| it.payload.unwrap())
}

#[test]
fn text_is_escaped_in_json() {
    let template = r#"{"whole": "${v}", "part": "\"<${v}${v}>", "bare": ${v}, "${v}": 1}"#;
    let read: Value = serde_json::from_str(&body(template, HOSTILE.into()).unwrap()).unwrap();
    assert_eq!(read, json!({"whole": HOSTILE, "part": format!("\"<{HOSTILE}{HOSTILE}>"), "bare": HOSTILE, HOSTILE: 1}));
}

#[test]
fn json_template_keeps_types() {
    assert_eq!(body(r#"[${v}, "${v}", ${no}, "${no}"]"#, 1e-12.into()).unwrap(), r#"[1e-12, "1e-12", null, null]"#);
    assert_eq!(body(r#"[${payload}, "${v}"]"#, json!(["a"])).unwrap(), r#"[{"v":["a"]}, "[\"a\"]"]"#);
    assert_eq!(body("${.}", 1.into()).unwrap(), r#"{"v":1,"no":null}"#);
}

#[test]
fn plain_template_fails_on_missing_value() {
    assert_eq!(body("${$}${.clientid} ${payload.v[2]}: ${v}", json!([1, "x"])).unwrap(), "$pump x: [1,\"x\"]");
    assert_eq!(body("${v}", HOSTILE.into()).unwrap(), HOSTILE);
    assert!(body("is ${no}", 1.into()).unwrap_err().contains("body: `${no}`: the value is missing"));
    assert!(body("${celsius}", 1.into()).unwrap_err().contains("bridges.out.body: `${celsius}` is no field"));
}

#[test]
fn text_is_escaped_in_urls() {
    let path =
        |value: &str| webhook_output(ShapeText { path: Some("/d/${v}?q=${v}"), ..ShapeText::default() }, &value.into());
    assert_eq!(path("a/b?c=d&é #").unwrap().path.unwrap().split_once("?q=").unwrap().1, "a%2Fb%3Fc%3Dd%26%C3%A9%20%23");
    assert!(path("..").unwrap_err().contains("another path"));
    let form =
        ShapeText { body: Some("m=${v}"), content_type: Some("application/x-www-form-urlencoded"), ..<_>::default() };
    assert_eq!(webhook_output(form, &"a&b".into()).unwrap().payload.unwrap(), "m=a%26b");
}

#[test]
fn text_is_escaped_in_line_protocol() {
    let template = "${v},room=${v} raw=${v},note=\"${v}!\" ${timestamp}\n";
    let wanted = format!(r#"a\,b=c\ "d,room=a\,b\=c\ "d raw="a,b=c \"d",note="a,b=c \"d!" {NOW}"#);
    assert_eq!(line(template, "a,b=c \"d".into()).unwrap(), wanted);
    assert_eq!(line("m a=${v},b=${v}i", "21".into()).unwrap(), "m a=21,b=21i");
    assert_eq!(line("m a=${v}", "\\".into()).unwrap(), r#"m a="\\""#);
    for (template, value, why) in [
        ("m a=\"${v}\"", json!("x\nm a=1"), "line break"),
        ("${v};${v}", json!("x\ry"), "line break"),
        ("m,t=${v} a=1", json!("x\\"), "backslash"),
        ("${v} a=1", json!("#"), "comment"),
        ("m a=${v}i", json!("1i,b=2"), "expected a number"),
        ("m a=1 ${v}", json!("1 2"), "expected a number"),
        ("m a=${v}", Value::Null, "no null"),
        ("m,t=${v} a=1", "".into(), "cannot be empty"),
    ] {
        assert!(line(template, value).unwrap_err().contains(why), "{template}");
    }
    assert_eq!(line("{\n\"a\": ${v}}", "[\n1]".into()).unwrap(), "{ \"a\": [ 1]}");
}

#[test]
fn invalid_template_is_refused() {
    let body = |body| ShapeText { body: Some(body), ..ShapeText::default() };
    for (kind, text, wanted) in [
        (SinkKind::Http, body("a ${b"), "body: line 1, column 6: expected `}`"),
        (SinkKind::Http, body("${a[0]}"), "a position from 1"),
        (SinkKind::Http, body("{\"a\": ${b},}"), "begins like JSON"),
        (SinkKind::Http, body("[\"\\u00${b}0\"]"), "escape sequence"),
        (SinkKind::Postgres, body("text"), "write JSON"),
        (SinkKind::Mqtt, body("text"), "is only for webhooks"),
        (SinkKind::Http, ShapeText { path: Some("${topic}"), ..ShapeText::default() }, "must begin with /"),
        (SinkKind::Http, ShapeText { key: Some("k"), ..ShapeText::default() }, "is only for Kafka"),
    ] {
        let found = Shape::new(kind, text).unwrap_err().to_string();
        assert!(found.contains(wanted), "{found}");
    }
}

#[test]
fn bridge_templates_apply_without_a_rule() {
    let text = ShapeText { body: Some("${payload}"), key: Some("${clientid}"), ..ShapeText::default() };
    let message = Message::new("t", &[], &[0xff, 0]);
    let request = Shape::new(SinkKind::Kafka, text).unwrap().request(&publication(&message, "pump")).unwrap();
    assert_eq!(request, Request { body: Some(vec![0xff, 0]), path: None, key: Some(b"pump".to_vec()) });
}
