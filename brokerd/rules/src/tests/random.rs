//! Seeded random rules, templates and payloads. None may panic, and a JSON template must produce JSON.

use super::*;

const ATOMS: &[&str] = &[
    "payload",
    "payload.a",
    "payload.o",
    "payload.s",
    "payload.no",
    "payload.a[-1]",
    "payload.a[1..2]",
    "topic",
    "pub_props",
    "0",
    "1",
    "-1",
    "64",
    "9223372036854775807",
    "-9223372036854775808",
    "-170141183460469231731687303715884105728",
    "json_decode('1.10')",
    "2.5",
    "1e308",
    "''",
    "'é/ß'",
    "'a.b'",
    "'(a)|'",
    "'%Y%3N%z'",
    "'second'",
    "'+08:00'",
    "'leading'",
    "'little'",
    "'float'",
    "'2020-01-01T00:00:00.5Z'",
    "true",
    "null",
    "[1..3]",
    "[]",
];
const OPERATORS: &[&str] = &["+", "-", "*", "/", "div", "mod", "=", "<", "!=", "=~", "AND", "OR"];
const SYNTAX_FRAGMENTS: &[&str] = &[
    "\"", "'", "\\", "${", "${r}", "${.}", "}", "{", "[", "]", "(", ",", ":", "..", "--", " ", "\n", "=", "é", "\0",
    "$", "-", "1e",
];

pub(super) struct Random(u64);

impl Random {
    pub(super) fn new() -> Self {
        Self(std::env::var("BROKERD_TEST_SEED").map_or(1, |seed| seed.parse().unwrap()))
    }

    pub(super) fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % limit
    }

    pub(super) fn pick(&mut self, choices: &[&'static str]) -> &'static str {
        choices[self.below(choices.len())]
    }

    fn expression(&mut self, depth: usize) -> String {
        match self.below(if depth == 0 { 1 } else { 5 }) {
            0 => self.pick(ATOMS).to_owned(),
            1 => format!("({} {} {})", self.expression(depth - 1), self.pick(OPERATORS), self.expression(depth - 1)),
            _ => {
                let function = crate::functions::all().nth(self.below(crate::functions::all().count())).unwrap();
                let count = (function.arguments.start() + self.below(5)).min(*function.arguments.end());
                format!(
                    "{}({})",
                    function.name,
                    (0..count).map(|_| self.expression(depth - 1)).collect::<Vec<_>>().join(", ")
                )
            }
        }
    }

    fn corrupt(&mut self, text: &str) -> String {
        let mut pieces: Vec<String> = text.chars().map(String::from).collect();
        for _ in 0..self.below(3) {
            let at = self.below(pieces.len());
            pieces[at] = self.pick(SYNTAX_FRAGMENTS).repeat(self.below(3));
        }
        pieces.concat()
    }
}

pub(super) fn cases() -> usize {
    std::env::var("RULES_CASES").map_or(5000, |cases| cases.parse().unwrap())
}

#[test]
fn random_rules_never_panic() {
    let (mut random, mut results) = (Random::new(), 0);
    for case in 0..cases() {
        let expression = random.expression(1 + case % 3);
        let sql = match case % 4 {
            0 => random.corrupt(&format!("FOREACH payload.a AS e DO {expression} AS r.s, * INCASE e > 1 FROM \"#\"")),
            _ => format!("SELECT {expression} AS r FROM \"#\""),
        };
        let Ok(rule) = Rule::compile(definition("r", &sql, json!(["console"])), &sinks()) else { continue };
        let report = report(&rule, if case % 8 == 1 { random.corrupt(PAYLOAD) } else { PAYLOAD.to_owned() });
        assert_eq!(report.rows.len(), report.outputs.len(), "each row is JSON: {sql}");
        results += usize::from(!report.rows.is_empty());
    }
    assert!(results > cases() / 10, "{results}");
}

#[test]
fn values_cannot_change_json_structure() {
    let (mut random, mut results) = (Random::new(), 0);
    for _ in 0..cases() / 4 {
        let template = random.corrupt(r#"{"a": "${r}", "b": ["x${r}\"", "${r}${r}"]}"#);
        let Ok(shape) = Shape::new(SinkKind::Http, ShapeText { body: Some(&template), ..ShapeText::default() }) else {
            continue;
        };
        let is_json = shape.is_json();
        let sinks = [("out".to_owned(), Sink { kind: SinkKind::Http, shape: Arc::new(shape) })].into();
        let Ok(rule) = Rule::compile(definition("r", "SELECT payload AS r FROM \"#\"", json!(["http:out"])), &sinks)
        else {
            continue;
        };
        let text: String = (0..6).map(|_| random.pick(SYNTAX_FRAGMENTS)).collect();
        let [hostile, harmless] = [format!("x{text}"), "x".to_owned()].map(|text| report(&rule, text).outputs.pop());
        if let (true, Some(hostile), Some(harmless)) = (is_json, hostile, harmless) {
            let read =
                |output: ShownOutput| serde_json::from_str::<Value>(&output.payload.unwrap()).ok().map(|it| size(&it));
            let sizes = (read(hostile), read(harmless));
            assert_eq!(sizes.0, sizes.1, "{template} with {text}");
            results += usize::from(sizes.0.is_some());
        }
    }
    assert!(results > cases() / 20, "{results}");
}

fn size(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(size).sum::<usize>(),
        Value::Object(entries) => 1 + entries.values().map(size).sum::<usize>(),
        _ => 1,
    }
}
