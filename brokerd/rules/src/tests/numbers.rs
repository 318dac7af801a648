//! A number that is only passed on keeps its digits.

use super::actions::republish;
use super::random::{Random, cases};
use super::*;

#[test]
fn digits_survive_rows_and_templates() {
    let template = republish(json!({"topic": "n/${n}", "payload": r#"[${n},"${n}",${again}]"#}));
    let sql = "SELECT payload.a[3] AS n, json_decode(json_encode([n])) AS again FROM \"#\"";
    let (rule, mut random) = (rule(sql, json!(["postgres:db", template[0]])), Random::new());
    let mut digits =
        |most| (0..=random.below(most)).map(|_| random.pick(&["0", "0", "1", "7", "9"])).collect::<String>();
    let made = (0..cases() / 20).flat_map(|_| {
        [format!("9{}", digits(50)), format!("-1{}.{}", digits(15), digits(9)), format!("0.{}", digits(25))]
    });
    for n in made.chain(["-0", "-0.0", "1E3", "1e-400", "0.00001", "18446744073709551615"].map(String::from)) {
        let outputs = report(&rule, format!(r#"{{"1.5\"2\\": -3, "a": [true, 0.5, {n}, 4]}}"#)).outputs;
        assert_eq!(outputs[0].payload, Some(format!(r#"{{"n":{n},"again":[{n}]}}"#)));
        assert_eq!(outputs[1].payload, Some(format!(r#"[{n},"{n}",[{n}]]"#)));
        assert_eq!(outputs[1].topic, Some(format!("n/{n}")));
    }
}

#[test]
fn long_integers_are_exact() {
    assert_values(
        r#"json_decode('89000000000000000001') IN (89000000000000000000, 89000000000000000002) => false
        '89000000000000000001' = 89000000000000000001 => true
        [9223372036854775807 < 9223372036854775808, -89000000000000000002 < -89000000000000000001] => [true, true]
        str(round(abs(int('-89000000000000000001'))) + 1) => "89000000000000000002"
        [89000000000000000017 mod 100, bitand(18446744073709551615, 255), is_int(18446744073709551615)] => [17, 255, true]
        subbits(hexstr2bin('FFFFFFFFFFFFFFFE'), 64) => 18446744073709551614
        [json_decode('1.50') * 2, is_float(json_decode('1e3')), str(json_decode('1.50'))] => [3.0, true, "1.5"]"#,
    );
}
