use super::*;

#[test]
fn functions_encode_and_decode() {
    assert_values(
        r#"
        bin2hexstr(spb_encode(json_decode('{"seq": 1, "metrics": [{"alias": 7}]}'))) => "120210071801"
        spb_decode(hexstr2bin('1205200150FB01')) => {"metrics": [{"datatype": 1, "int_value": 251}]}
        spb_metrics(hexstr2bin('1205200150FB01')) => [{"type": "Int8", "value": -5}]
        spb_decode(hexstr2bin('1204820101FF')) => {"metrics": [{"bytes_value": "/w=="}]}
        spb_decode(payload) => !not a valid Sparkplug B payload
        spb_encode(payload) => !expected an object
        spb_encode(payload.o) => !unknown field `k`
        sparkplug_decode(sparkplug_encode(json_decode('{"seq": 2}'))) => {"metrics":[],"seq":2}
        "#,
    );
}

#[test]
fn budget_limits_the_metrics() {
    let metric = json!({"name": "Line 1/Motor/Speed", "alias": 7, "timestamp": NOW, "datatype": 3, "int_value": 1,
        "properties": {"keys": ["Quality"], "values": [{"type": 3, "int_value": 192}]}});
    let metric = sparkplug::from_json(json!({"metrics": [metric]}).to_string().as_bytes()).unwrap();
    for metrics in ["spb_metrics(payload)", "map_get('metrics', spb_decode(payload))"] {
        let rule = rule(&format!("SELECT length({metrics}) AS r FROM 't/#'"), json!([]));
        assert_eq!(report(&rule, metric.repeat(5000)).rows, [json!({"r": 5000})]);
        assert!(report(&rule, b"\x12\x00".repeat(90_000)).error.unwrap().contains("300000 steps"));
    }
}
