//! Measures the cost of a rule that matches: `cargo bench -p rules --bench select`.

use std::hint::black_box;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, anyhow, ensure};
use mqtt::Message;
use rules::{Definition, Input, Limits, Publication, Rule, RuleSet, Sinks, Verdict};
use serde_json::{Value, json};

// The allocator of the broker.
#[cfg(not(target_env = "musl"))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const PAYLOAD: &str = concat!(
    r#"{"device":"pump-0017","site":"north-hall","celsius":31.5,"humidity":48,"pressure":1013.25,"battery":87,"#,
    r#""running":true,"firmware":"2.14.1","position":{"x":12.5,"y":7.25},"at":1700000000123,"ok":true}"#
);
const SQL: &str = "SELECT payload.device AS device, payload.celsius AS celsius, payload.humidity AS humidity, \
    payload.battery AS battery, payload.at AS at FROM \"sensors/+/air\"";
const ROUNDS: u32 = 50;
const RUNS: u32 = 10_000;

fn main() -> Result<()> {
    println!("five fields of {} bytes of JSON; the fastest of {ROUNDS} rounds", PAYLOAD.len());
    let republish = json!({"function": "republish", "args": {"topic": "out", "payload": "${.}"}});
    for (name, actions) in [("selected", Vec::new()), ("and republished as JSON", vec![republish])] {
        println!("{name:24} {:.2} µs", microseconds(actions)?);
    }
    Ok(())
}

fn microseconds(actions: Vec<Value>) -> Result<f64> {
    let definition = Definition { id: "five".into(), sql: SQL.into(), actions, ..Definition::default() };
    let rule = Rule::compile(definition, &Sinks::new()).map_err(|mistake| anyhow!("{mistake}"))?;
    let (set, message) = (RuleSet::new(vec![Arc::new(rule)]), Message::new("sensors/7/air", &[], PAYLOAD.as_bytes()));
    let publication = Publication {
        message: &message,
        topic: message.topic(),
        id: 1,
        publisher: None,
        ip: None,
        port: None,
        bridge: None,
        at: 0,
        expires_in: None,
        node: "n1",
    };
    let (mut passed, mut fastest) = (0, f64::MAX);
    let mut count = |_, verdict: Verdict<'_>| passed += u32::from(matches!(verdict, Verdict::Passed { .. }));
    for _ in 0..ROUNDS {
        let start = Instant::now();
        for _ in 0..RUNS {
            black_box(set.run(Input::Message(black_box(&publication)), "n1", Limits::default(), &mut count));
        }
        fastest = fastest.min(start.elapsed().as_secs_f64() * 1e6 / f64::from(RUNS));
    }
    ensure!(passed == ROUNDS * RUNS, "the rule has passed only {passed} times");
    Ok(fastest)
}
