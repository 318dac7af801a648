#![allow(clippy::unwrap_used)]

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::*;

const DATA: &str = "spBv1.0/g/NDATA/n";

fn encode(metrics: Value) -> Vec<u8> {
    from_json(json!({ "metrics": metrics }).to_string().as_bytes()).unwrap()
}

fn line(payload: &[u8], birth: Option<&Birth>) -> String {
    Decoded::new(DATA, payload, birth).unwrap().line()
}

fn nested_metrics() -> Value {
    let properties = json!({"keys": ["unit"], "values": [{"type": 12, "string_value": "rpm"}]});
    let rows = json!([{"elements": [{"int_value": 255}, {"double_value": "-Infinity"}]}]);
    json!([
        {"name": "table", "alias": 1, "dataset_value": {"columns": ["a", "b"], "types": [1, 10], "rows": rows}},
        {"name": "motor", "alias": 2, "datatype": 19, "template_value": {
            "metrics": [{"name": "speed", "datatype": 2, "int_value": 65535, "properties": properties}],
            "parameters": [{"name": "ratio", "type": 9, "float_value": 0.1}],
        }},
        {"name": "bits", "datatype": 32, "bytes_value": "AwAAAKA=", "metadata": {"size": u64::MAX}},
    ])
}

#[test]
fn topics_name_their_births() {
    assert_eq!(birth_topic(DATA).unwrap(), "spBv1.0/g/NBIRTH/n");
    assert_eq!(birth_topic("t/a/spBv1.0/g/DCMD/NDATA/d").unwrap(), "t/a/spBv1.0/g/DBIRTH/NDATA/d");
    assert_eq!(birth_topic("spBv1.0/g/NBIRTH/n"), None);
    let certificate = Topic::parse("t/spBv1.0/g/NBIRTH/n").unwrap().certificate();
    assert_eq!(certificate, "t/$sparkplug/certificates/spBv1.0/g/NBIRTH/n");
    assert!(is_below_certificates(&certificate) && !is_below_certificates("x$sparkplug/certificates/a"));
    for other in ["spBv1.0/STATE/host", "spBv1.0/g/DDATA/n", "spBv1.0/g/NDATA/n/d", "xspBv1.0/g/NDATA/n"] {
        assert_eq!(Topic::parse(other), None, "{other}");
    }
}

#[test]
fn filters_for_certificates_have_originals() {
    for (filter, expected) in [
        ("$sparkplug/#", "spBv1.0/+/NBIRTH/+ spBv1.0/+/DBIRTH/+/+"),
        ("$sparkplug/+/+/g/+/n", "spBv1.0/g/NBIRTH/n"),
        ("x/$sparkplug/certificates/spBv1.0/g/DBIRTH/n/d/#", "x/spBv1.0/g/DBIRTH/n/d"),
        ("t/+/certificates/+/+/NBIRTH/#", "t/spBv1.0/+/NBIRTH/+"),
        ("t/+/+/+/+/+/#", "t/spBv1.0/+/NBIRTH/+"),
        ("t/+/#", ""),
        ("x/+/certificates/#", ""),
        ("+/certificates/#", ""),
        ("$sparkplug/other/#", ""),
    ] {
        assert_eq!(original_filters(filter, |prefix| prefix == ["t"]).join(" "), expected, "{filter}");
    }
}

#[test]
fn values_follow_their_datatype() {
    let bytes = |bytes: &[u8]| json!(STANDARD.encode(bytes));
    for (datatype, key, raw, expected) in [
        (1, "int_value", json!(0xfb), "-5"),
        (1, "int_value", json!(0xffff_fffb_u32), "-5"),
        (1, "int_value", json!(300), "300"),
        (3, "long_value", json!(u64::MAX), "-1"),
        (4, "long_value", json!(u32::MAX), "4294967295"),
        (8, "long_value", json!(u64::MAX), "18446744073709551615"),
        (9, "float_value", json!(21.1), "21.1"),
        (10, "double_value", json!("NaN"), r#""NaN""#),
        (3, "is_null", json!(true), "null"),
        (17, "bytes_value", bytes(b"\xff"), r#""/w==""#),
        (23, "bytes_value", bytes(b"\xfe\xff\x00\x01"), "[-2,256]"),
        (32, "bytes_value", bytes(b"\x03\0\0\0\x60"), "[false,true,true]"),
        (33, "bytes_value", bytes(b"a\0\0"), r#"["a",""]"#),
    ] {
        assert_eq!(line(&encode(json!([{"datatype": datatype, key: raw}])), None), format!("?={expected}"));
    }
}

#[test]
fn nested_values_round_trip_and_are_readable() {
    let payload = encode(nested_metrics());
    let json: Value = serde_json::from_slice(&to_json(&payload, None, 0).unwrap()).unwrap();
    assert_eq!(json["metrics"], nested_metrics());
    let metrics = View::new(&payload, None, 9999).unwrap().metrics;
    assert_eq!(metrics[0].value["rows"], json!([[-1, "-Infinity"]]));
    assert_eq!(metrics[1].value["parameters"], json!([{"name": "ratio", "type": "Float", "value": 0.1}]));
    let data = encode(json!([{"alias": 2, "template_value": {"metrics": [{"name": "speed", "int_value": 65534}]}}]));
    let view = View::new(&data, Birth::parse(&payload).ok().as_ref(), 9999).unwrap();
    assert_eq!(view.metrics[0].value, json!({"metrics": [{"name": "speed", "type": "Int16", "value": -2}]}));
}

#[test]
fn only_unambiguous_aliases_get_names() {
    let birth =
        json!([{"name": "a\n", "alias": 0, "datatype": 1}, {"name": "b", "alias": 1}, {"name": "c", "alias": 1}]);
    let birth = Birth::parse(&encode(birth)).unwrap();
    let data = encode((0..3).map(|alias| json!({"alias": alias, "int_value": 255})).collect());
    assert_eq!(line(&data, Some(&birth)), r#""a\n"=-1 #1=255 #2=255"#);
    assert_eq!(to_json(&data, Some(&birth), 1), Err(Error::TooLarge));
}

#[test]
fn cut_payload_shows_its_whole_metrics() {
    let data = encode(json!([{"name": "a", "int_value": 1}, {"name": "b", "int_value": 2}]));
    let start = &data[..data.len() - 1];
    assert_eq!(Decoded::of_start(DATA, start, data.len() as u64).unwrap().line(), "a=1 (truncated)");
    assert!(line(start, None).contains("ends in the middle"));
}

#[test]
fn bad_input_has_a_reason() {
    let array = |datatype| encode(json!([{"datatype": datatype, "bytes_value": "//////8="}]));
    for (payload, why) in [
        (b"{}".to_vec(), "not protobuf"),
        (b"hi".to_vec(), "none of the fields"),
        (b"\x12\x00".repeat(100_001), "more than 100000"),
        (array(24), "no Int32Array"),
        (array(32), "no BooleanArray"),
    ] {
        assert!(line(&payload, None).contains(why), "{why}");
    }
    let deep = (0..16).fold(json!({}), |inner, _| json!({"template_value": {"metrics": [inner]}}));
    for (metric, why) in [
        (deep, "more than 32 levels"),
        (json!({"value": 1}), "unknown field `value`"),
        (json!({"int_value": 1, "long_value": 1}), "two values"),
        (json!({"float_value": 1e39}), "in range"),
        (json!(["a", 1]), "an array"),
    ] {
        let error = from_json(json!({"metrics": [metric]}).to_string().as_bytes()).unwrap_err();
        assert!(error.to_string().contains(why), "{error}");
    }
}

#[test]
fn long_names_and_arrays_stay_within_the_size() {
    let birth = Birth::parse(&encode(json!([{"name": "n".repeat(4000), "alias": 1}]))).unwrap();
    let array = json!([{"datatype": 26, "bytes_value": STANDARD.encode([0; 5000])}]);
    for (metrics, shown) in [(json!(vec![json!({"alias": 1}); 100]), 2), (array, 0)] {
        let view = View::new(&encode(metrics), Some(&birth), 10_000).unwrap();
        assert_eq!((view.metrics.len(), view.truncated), (shown, true));
    }
}

#[test]
fn mutated_payloads_fail_or_round_trip() {
    let seed: u64 = std::env::var("BROKERD_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut state = seed;
    let mut random = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize
    };
    let (original, mut valid) = (encode(nested_metrics()), 0);
    for _ in 0..10_000 {
        let mut payload = original.clone();
        (0..=random() % 3).for_each(|_| payload[random() % original.len()] ^= 1 << (random() % 8));
        let shown = line(&payload, Birth::parse(&payload).ok().as_ref());
        let Ok(json) = to_json(&payload, None, 0) else { continue };
        let again = from_json(&json).unwrap();
        assert_eq!(to_json(&again, None, 0).unwrap(), json, "seed {seed}");
        assert_eq!(line(&again, Birth::parse(&again).ok().as_ref()), shown, "seed {seed}");
        valid += 1;
    }
    assert!((1000..9000).contains(&valid), "seed {seed}: {valid}");
}

#[test]
fn doubtful_values_are_marked() {
    let quality = |code: u32| json!({"keys": ["unit", "Quality"], "values": [{}, {"type": 3, "int_value": code}]});
    let payload = encode(json!([
        {"name": "good", "int_value": 1, "properties": quality(192)},
        {"name": "bad", "int_value": 2, "properties": quality(0)},
        {"name": "old", "int_value": 3, "is_historical": true, "properties": quality(u32::MAX)},
    ]));
    assert_eq!(line(&payload, None), "good=1 bad=2(quality=0) old=3(quality=-1,historical)");
    let view = json!(View::new(&payload, None, 1000).unwrap());
    assert_eq!(view["metrics"][2], json!({"name": "old", "value": 3, "quality": -1, "is_historical": true}));
}

fn compressed(algorithm: Option<&str>, payload: &[u8]) -> Vec<u8> {
    let (level, mut body) = (flate2::Compression::fast(), Vec::new());
    match algorithm {
        Some("GZIP") => std::io::copy(&mut flate2::read::GzEncoder::new(payload, level), &mut body),
        _ => std::io::copy(&mut flate2::read::ZlibEncoder::new(payload, level), &mut body),
    }
    .unwrap();
    let metrics = Vec::from_iter(algorithm.map(|name| json!({"name": "algorithm", "string_value": name})));
    let envelope = json!({"uuid": "SPBV1.0_COMPRESSED", "body": STANDARD.encode(body), "metrics": metrics});
    from_json(envelope.to_string().as_bytes()).unwrap()
}

#[test]
fn compressed_payloads_are_unpacked_within_a_limit() {
    let birth = encode(json!([{"name": "speed", "alias": 1, "datatype": 1}]));
    let data = encode(json!([{"alias": 1, "int_value": 251}]));
    for algorithm in [Some("GZIP"), Some("deflate"), None] {
        let birth = Birth::parse(&compressed(algorithm, &birth)).unwrap();
        assert_eq!(line(&compressed(algorithm, &data), Some(&birth)), "speed=-5");
    }
    assert!(line(&compressed(Some("LZ4"), &data), None).contains("use GZIP or DEFLATE"));
    assert!(line(&compressed(None, &compressed(None, &data)), None).contains("compressed twice"));
    assert_eq!(unpack(&compressed(None, &vec![0; (4 << 20) + 1])), Err(Error::UnpacksTooLarge));
    let mut damaged = compressed(None, &data);
    *damaged.last_mut().unwrap() ^= 1;
    assert!(line(&damaged, None).contains("damaged"));
}
