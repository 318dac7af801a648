use super::*;

#[test]
fn paths_select_payload_values() {
    assert_values(
        r#"payload.o.k => 1
        payload.'a-b' => 7
        payload.no.deeper => null
        payload.s.x => null
        payload.j.x[1] => 1
        payload.a[1] => 10
        payload.a[-1] => 30
        payload.a[4] => null
        payload.a[payload.n - 3] => 20
        payload.a[2..9] => [20, 30]
        payload.a[-2..-1] => [20, 30]
        payload.a[3..1] => !ends before it begins
        payload.no[1..2] => !expected an array
        [1, 'it''s', [2..4]] => [1, "it's", [2, 3, 4]]"#,
    );
}

#[test]
fn comparisons_match_emqx() {
    assert_values(
        r#"payload.no != 1 => false
        NOT (payload.no = 1) => true
        payload.no = undefined => true
        NOT payload.no => false
        payload.d = 5 => true
        payload.d > '10' => true
        payload.n = 5.0 => true
        payload.b = 'true' => true
        payload.s > 4 => !text that is no number
        payload.z > 30 OR payload.b > 30 OR payload.o > 30 OR payload.z > '30' => false
        payload.z != 30 => true
        payload.o = json_decode('{"k": 1.0}') => true
        payload.n IN (1, 'x', 5.0) => true
        payload.d IN (5) => false
        payload.n NOT IN (1) => true
        topic =~ 't/+/air' AND NOT topic =~ 't/+' => true
        true OR false AND false => true
        payload.n AND true => !expected a boolean"#,
    );
}

#[test]
fn arithmetic_is_checked() {
    assert_values(
        r#"1 + 2 * 3 - -4 => 11
        10 - 2 - 3 => 5
        4 / 2 => 2.0
        -7 div 2 => -3
        -7 mod 2 => -1
        -payload.f => -2.5
        payload.d + 1 => "51"
        payload.d * 2 => !expected a number, but got text
        payload.no + 1 => !`payload.no + 1`: expected a number, but got a missing value
        1 / 0 => !division by zero
        170141183460469231731687303715884105727 + 1 => !128 bits
        -170141183460469231731687303715884105728 div -1 => !128 bits
        1e308 * 10 => !not a finite number
        CASE payload.n WHEN 4 THEN 'a' WHEN 5 THEN 'b' END => "b"
        case when payload.no > 1 then 1 else 2 end => 2"#,
    );
}

#[test]
fn fields_build_a_row() {
    let row =
        |fields: &str| rows(fields, "", r#"{"a": {"b": 1, "c": 2}, "x": 0.30000000000000004}"#).unwrap()[0].clone();
    assert_eq!(
        row("SELECT payload.a.b/* one,\n -- two */, /**/qos -- comment\n"),
        json!({"payload": {"a": {"b": 1}}, "qos": 0})
    );
    assert_eq!(row("SELECT 1 AS p.x, 2 AS p.y, p.x + p.y AS sum"), json!({"p": {"x": 1, "y": 2}, "sum": 3}));
    assert_eq!(row("SELECT 'new' AS topic, topic AS again"), json!({"topic": "new", "again": "new"}));
    assert_eq!(row("SELECT payload.x AS x")["x"], 0.1 + 0.2);
    assert_eq!(row("SELECT payload, 3 AS payload.a.d")["payload"]["a"], json!({"b": 1, "c": 2, "d": 3}));
    let all = row("SELECT 9 AS qos, *");
    assert_eq!((&all["qos"], &all["peername"], &all["timestamp"]), (&9.into(), &"127.0.0.1:5000".into(), &NOW.into()));
    assert_eq!((&all["flags"]["retain"], &all["event"]), (&false.into(), &"message.publish".into()));
}

#[test]
fn where_runs_before_unneeded_fields() {
    assert_eq!(rows("SELECT 1 / 0 AS bad, payload.n AS n", "WHERE n > 5", PAYLOAD), Ok(json!([])));
    assert_eq!(rows("SELECT payload.n", "WHERE payload.b", PAYLOAD), Ok(json!([{"payload": {"n": 5}}])));
    assert_eq!(rows("SELECT qos", "WHERE payload > 20", "21.5"), Ok(json!([{"qos": 0}])));
    let report = report(&rule("SELECT qos FROM \"t/#\" WHERE payload.n > 30", json!([])), PAYLOAD);
    assert_eq!(report.reasons, ["`payload.n > 30` is false for 5 and 30"]);
}

#[test]
fn foreach_has_a_row_for_each_element() {
    let each = "FOREACH payload.n AS n, payload.a AS a DO a + n AS sum INCASE a > 10";
    assert_eq!(rows(each, "WHERE length(a) = 3", PAYLOAD), Ok(json!([{"sum": 25}, {"sum": 35}])));
    assert_eq!(rows("FOREACH payload DO item", "", "[1, 2]"), Ok(json!([{"item": 1}, {"item": 2}])));
    assert_eq!(rows("FOREACH payload.n DO item", "", PAYLOAD), Ok(json!([])));
    let whole = rows("FOREACH payload.a", "", PAYLOAD).unwrap();
    assert_eq!((&whole[2]["item"], &whole[2]["clientid"]), (&30.into(), &"pump".into()));
}

#[test]
fn invalid_json_fails_only_when_read() {
    let deep = "[".repeat(10_000);
    let wide = format!("[{}1]", "[],".repeat(200_000));
    for (payload, why) in [("on", "not JSON"), (&deep, "nested more than 64"), (&wide, "too large")] {
        assert!(rows("SELECT payload.a", "", payload).unwrap_err().contains(why), "{why}");
        let answer = rows("SELECT is_json(payload) AS ok", "", payload).ok();
        assert_eq!(answer, (payload != deep).then(|| json!([{"ok": payload == wide}])));
    }
    assert_eq!(rows("SELECT payload.a AS a", "", r#"{"a": 1, "a": 2}"#), Ok(json!([{"a": 2}])));
    let binary = report(&rule("SELECT payload FROM \"#\"", json!([])), [0xff]);
    assert_eq!(binary.rows, [json!({"payload_base64": "/w=="})]);
}

#[test]
fn work_is_bounded() {
    let doubling: String = (0..20).map(|at| format!(", [a{at}, a{at}] AS a{}", at + 1)).collect();
    assert!(rows(&format!("SELECT 1 AS a0{doubling}"), "WHERE a20 = a20", "").unwrap_err().contains("100000 steps"));
    assert_values(
        "[1..9223372036854775807] => !steps
        pad('a', 9223372036854775807) => !bytes
        replace(pad('', 3000), ' ', pad('', 3000)) => !bytes",
    );
    let many = report(&rule("FOREACH [1..20000] DO item FROM \"#\"", json!(["console"])), "");
    assert!(many.error.unwrap().contains("stopped at row") && (3000..6000).contains(&many.outputs.len()));
}

#[test]
fn sql_error_has_position_reason_and_remedy() {
    let (deep, chain) = ("(".repeat(40), (0..70).map(|at| format!(", a{at} AS a{}", at + 1)).collect::<String>());
    for (sql, wanted) in [
        ("", "line 1, column 1: expected SELECT or FOREACH, but found the end"),
        (
            "SELECT\n  clientId FROM \"t\"",
            "line 2, column 3: `clientId` is no field of a message or event: did you mean `clientid`?",
        ),
        ("SELECT celsius FROM \"t\"", "write payload.celsius for a key"),
        ("SELECT * FROM \"t\" WHERE topic = \"abc\"", "write text in single quotes, as in 'abc'"),
        ("SELECT payload.a-b AS c FROM \"t\"", "payload.'a-b'"),
        ("SELECT payload.a[0] AS a FROM \"t\"", "the first is 1"),
        ("SELECT qos + 1 FROM \"t\"", "add AS"),
        ("SELECT uper(topic) AS t FROM \"t\"", "did you mean `upper`?"),
        ("SELECT jq('.', payload) AS t FROM \"t\"", "`jq` is no function"),
        ("SELECT nth(1) AS t FROM \"t\"", "takes 2 arguments"),
        ("SELECT regex_match(topic, '(?=a)') AS t FROM \"t\"", "look-around"),
        ("SELECT regex_match(topic, payload) AS t FROM \"t\"", "write it as a text"),
        ("SELECT regex_match(topic, '(a{999}){999}') AS t FROM \"t\"", "size limit"),
        ("SELECT 'a FROM \"t\"", "has no end"),
        ("SELECT qos /* FROM \"t\"", "add */"),
        ("// note\n{}", "JSON has none"),
        ("SELECT qos, FROM \"t\"", "expected a field"),
        ("SELECT * FROM \"t\" WHERE qos IS NULL", "use is_null(x)"),
        ("SELECT * FROM \"a/#/b\"", "is not a topic filter"),
        ("SELECT * FROM \"$events/message_delivered\"", "the events are $events/client/connected"),
        ("SELECT * FROM \"$bridges/mqtt:clod\"", "did you mean `cloud`?"),
        ("FOREACH payload.a DO item AS x INCASE x > 1 FROM \"t\"", "`x` is no field"),
        (&format!("SELECT {deep}"), "nested too deeply"),
        (&format!("SELECT 1 AS a0{chain} FROM \"t\""), "nested too deeply"),
        (&" ".repeat(20_000), "at most 16384"),
    ] {
        let found = compile_error(sql, json!([]));
        assert!(found.starts_with("sql: ") && found.contains(wanted), "{found}");
    }
}

#[test]
fn sources_name_events_in_both_spellings() {
    let sources = |from: &str| rule(&format!("SELECT * FROM {from}"), json!([])).sources().to_vec();
    assert_eq!(sources("\"$events/#\""), Event::ALL.map(Source::Event));
    assert_eq!(
        sources("\"$events/client_connected\", 'a/+'"),
        [Source::Event(Event::Connected), Source::Topic("a/+".into())]
    );
    assert_eq!(sources("\"$events/session/+\"").len(), 2);
}

#[test]
fn rule_with_a_wrong_example_is_refused() {
    let compile = |rows: &str| {
        let examples = vec![Example { topic: "t".into(), payload: "{\"n\": 1}".into(), rows: rows.into() }];
        let sql = "SELECT payload.n + 1 AS n, timestamp FROM \"t\"";
        Rule::compile(Definition { examples, ..definition("r", sql, json!([])) }, &sinks()).map(drop)
    };
    assert_eq!(compile("[{\"n\": 2}]"), Ok(()));
    assert!(compile("[{\"n\": 3}]").unwrap_err().why.contains("the rows are [{\"n\":2,"));
    assert!(compile("[]").is_err());
}

#[test]
fn json_may_have_a_byte_order_mark_or_a_trailing_nul() {
    for payload in ["\u{feff}{\"a\": 1.5}", "{\"a\": 1.5}\r\n\0\0"] {
        assert_eq!(rows("SELECT payload.a AS a", "WHERE is_json(payload)", payload), Ok(json!([{"a": 1.5}])));
    }
    assert!(rows("SELECT payload.a", "", "{}\0{}").is_err());
}

#[test]
fn description_may_be_null() {
    let read: Definition = serde_json::from_value(json!({"name": null, "description": null})).unwrap();
    assert_eq!(read, Definition::default());
}

#[test]
fn large_payload_is_read_like_a_small_one() {
    let query = "SELECT CASE WHEN is_json(payload) THEN [payload.a, payload.b.c] END AS r";
    let valid = [r#"{_}"#, r#" {"a":1,_"\u0061" : 2.5 , "b":{"c":"}"}} "#, r#"{"a":true,_"b":null}"#, "[_]"];
    let invalid = [r#"{"a":1,_}"#, r#"{,_"a":1}"#, r#"{"a":1_"b":2}"#, r#"{"a":_1}}"#, r#"{1:_1}"#, r#"{"a":[_"#, "_"];
    for payload in valid.into_iter().chain(invalid) {
        let [small, large] = [1, 70_000].map(|size| rows(query, "", &payload.replace('_', &" ".repeat(size))).unwrap());
        assert!(small == large && large[0]["r"].is_array() == valid.contains(&payload), "{payload}: {large}");
    }
}
