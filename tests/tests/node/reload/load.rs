//! Many reloads of a cluster under QoS 1 traffic.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tests::seed::Rng;
use tests::tokens::Tokens;
use tests::users::AuthFiles;

use super::*;

/// Messages between two checks of whether the reloads are over.
const BATCH: u32 = 50;

struct Logins {
    files: [AuthFiles; 2],
    tokens: Tokens,
}

/// A configuration that allows all of the test's traffic. `changing` always exists, `passing` comes and goes.
fn configuration(seed: &mut Rng, logins: &Logins, has_passing: bool) -> String {
    let files = seed.pick(&logins.files);
    let mut lines = vec![
        format!("auth.password_file = '{}'", files.passwords().display()),
        seed.pick(&[String::new(), format!("auth.acl_file = '{}'", files.rules().display())]).clone(),
        format!("mqtt.max_inflight = {}", 10 + seed.below(100)),
        format!("mqtt.max_packet_size = {}", 1024 << seed.below(8)),
        format!("mqtt.write_buffer = {}", 1024 << seed.below(8)),
        format!("persistence.queue_depth = {}", 100_000 + seed.below(1000)),
        format!("persistence.queue_wait = '{}s'", seed.below(3)),
        format!("log.filter = '{}'", seed.pick(&["info", "warn", "info,brokerd::admin=debug"])),
        format!("node.drain_rate = {}", 500 + seed.below(2)),
        "listeners.tcp.changing.bind = '127.0.0.1:0'".to_owned(),
        format!("listeners.tcp.changing.max_connections = {}", 100 + seed.below(100)),
        format!("listeners.tcp.changing.messages_rate = {}", seed.pick(&[0, 100_000])),
        seed.pick(&[String::new(), logins.tokens.config_section()]).clone(),
        format!("[[queue]]\nclientid = 'reader-{}'", seed.below(4)),
    ];
    if has_passing {
        lines.push("[listeners.tcp.passing]\nbind = '127.0.0.1:0'".to_owned());
    }
    lines.join("\n")
}

async fn connect(address: SocketAddr, client_id: &str) -> Raw {
    Raw::connect(address, &Connect::v5(client_id).login("ann", "ann")).await
}

/// Sends numbers until `is_over`, and checks that each arrives once and in order. Any disconnection panics.
async fn send_and_check_numbers(mut writer: Raw, mut reader: Raw, topic: String, is_over: Arc<AtomicBool>) -> u32 {
    let mut sent = 0;
    while !is_over.load(Ordering::Relaxed) {
        let numbers = sent..sent + BATCH;
        let read = async {
            for number in numbers.clone() {
                assert_eq!(reader.receive().await.text(), number.to_string(), "{topic}");
            }
        };
        tokio::join!(writer.publish_numbers(&topic, numbers.clone()), read);
        sent += BATCH;
    }
    reader.expect_silence().await;
    writer.expect_silence().await;
    sent
}

#[tokio::test]
async fn reloads_under_load_keep_messages_and_clients() {
    let mut seed = Rng::from_env("reloads");
    let files = [AuthFiles::new(&["ann"], "allow all all #"), AuthFiles::new(&[], "allow user ann all #")];
    // Another hash would close the connections of `ann`.
    std::fs::copy(files[0].passwords(), files[1].passwords()).unwrap();
    files[1].write_users(&["ann", "bob"]);
    let logins = Logins { files, tokens: Tokens::default() };
    let nodes = ConfiguredNode::pair(&configuration(&mut seed, &logins, false)).await;
    let mut addresses = Vec::new();
    for it in &nodes {
        addresses.extend([it.node.mqtt(), it.address("changing").await]);
    }
    let (is_over, mut streams) = (Arc::new(AtomicBool::new(false)), Vec::new());
    // Each listener writes to the next one, within a node and between nodes.
    for (number, address) in addresses.iter().enumerate() {
        let topic = format!("numbers/{number}");
        let mut reader = connect(addresses[(number + 1) % addresses.len()], &format!("reader-{number}")).await;
        reader.subscribe(&topic, 1).await;
        let writer = connect(*address, &format!("writer-{number}")).await;
        streams.push(tokio::spawn(send_and_check_numbers(writer, reader, topic, is_over.clone())));
    }
    let mut passing: Option<Raw> = None;
    for _ in 0..tests::load::ci_or_nightly_size(20, 200) {
        let has_passing = seed.below(2) == 0;
        let text = configuration(&mut seed, &logins, has_passing);
        nodes[1].write(&text);
        let answer = nodes[0].reload(&text).await;
        assert!(answer["n1"]["applied"] == true && answer["n2"]["applied"] == true, "{answer}");
        match (&mut passing, has_passing) {
            (Some(client), true) => client.expect_silence().await,
            (Some(client), false) => {
                assert_eq!(client.expect_close().await, Some(SHUTTING_DOWN));
                passing = None;
            }
            (None, true) => passing = Some(connect(nodes[1].address("passing").await, "passing").await),
            (None, false) => {}
        }
    }
    is_over.store(true, Ordering::Relaxed);
    for stream in streams {
        let sent = stream.await.unwrap();
        println!("{sent} messages arrived");
        assert!(sent > BATCH, "there was no load");
    }
}
