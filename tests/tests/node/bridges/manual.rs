//! The examples of `docs/bridges.md` and `docs/presence.md`, with only their addresses and logins replaced.

use store::contract::servers::{Kind, Server};
use tests::node::{Node, NodeOptions};
use tests::packet::Connect;
use tests::raw::Raw;
use tests::wait::{MAX_WAIT, eventually};
use tests::webhook::Webhook;

const BRIDGES_PAGE: &str = concat!(
    include_str!("../../../../docs/bridges.md"),
    include_str!("../../../../docs/webhooks.md"),
    include_str!("../../../../docs/databases.md"),
    include_str!("../../../../docs/reference/bridges.md")
);
const PRESENCE_PAGE: &str = include_str!("../../../../docs/presence.md");

fn code_blocks(page: &'static str, language: &str) -> Vec<&'static str> {
    page.split("```").filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

fn example(page: &'static str, section: &str, address: &str) -> String {
    let block = code_blocks(page, "toml").into_iter().find(|block| block.starts_with(section)).expect(section);
    let line =
        |line: &str| if line.starts_with("address") { format!("address = '{address}'\n") } else { format!("{line}\n") };
    block
        .lines()
        .filter(|line| !["remote_", "user ", "password_file"].iter().any(|key| line.starts_with(key)))
        .map(line)
        .collect()
}

#[test]
fn every_example_is_a_valid_configuration() {
    let (file, password) = (tempfile::NamedTempFile::new().unwrap(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&password, "secret\n").unwrap();
    let all = [code_blocks(BRIDGES_PAGE, "toml"), code_blocks(PRESENCE_PAGE, "toml")].concat().concat();
    let with_own_file = |line: &str| match line.split_once(" = ") {
        Some((key, _)) if key.ends_with("password_file") => format!("{key} = '{}'", password.path().display()),
        _ => line.to_owned(),
    };
    let lines: Vec<_> = all.lines().map(with_own_file).collect();
    std::fs::write(&file, lines.join("\n")).unwrap();
    let mut command = std::process::Command::new(tests::binaries::brokerd());
    let output = command.args(["--check-config", "--config"]).arg(file.path()).output().unwrap();
    assert!(tests::binaries::has_accepted_config(&output), "{}", String::from_utf8_lossy(&output.stderr));
}

#[tokio::test]
async fn examples_deliver_after_a_reload() {
    let (hub, mut shop) = (Node::start(NodeOptions::single("hub")).await, Webhook::start().await);
    let server = tokio::task::spawn_blocking(|| Server::start(Kind::Postgres)).await.unwrap();
    for table in [code_blocks(BRIDGES_PAGE, "sql"), code_blocks(PRESENCE_PAGE, "sql")].concat() {
        server.tell(table).expect("a table");
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    let node = Node::start(NodeOptions {
        config_file: Some(file.path().into()),
        ..NodeOptions::single("b1").set("mqtt.presence", "true")
    })
    .await;
    let mut device = Raw::connect(node.mqtt(), &Connect::v5("device")).await;
    let mut office = Raw::connect(hub.mqtt(), &Connect::v5("office")).await;
    office.subscribe("sensors/#", 1).await;
    let database = format!("postgres:///postgres?host={}", server.address());
    let examples = [
        example(BRIDGES_PAGE, "[bridges.cloud]", &format!("mqtt://{}", hub.mqtt())),
        example(BRIDGES_PAGE, "[bridges.shop]", &format!("http://{}/mqtt", shop.address())),
        example(BRIDGES_PAGE, "[bridges.history]", &database),
        example(PRESENCE_PAGE, "[bridges.presence]", &database),
    ];
    std::fs::write(&file, examples.concat()).unwrap();
    for command in code_blocks(BRIDGES_PAGE, "sh").concat().lines() {
        let words: Vec<_> = command.split('#').next().unwrap().split_whitespace().skip(1).collect();
        eventually(MAX_WAIT, command, async || {
            let ran = node.ctl().run(&words).await;
            if ran.code == 0 { Ok(()) } else { Err(ran.stderr) }
        })
        .await;
    }
    device.publish("sensors/a", b"21.5\0", 0).await;
    assert_eq!(office.receive().await.text(), "21.5\0");
    office.publish("orders/1", b"hello", 1).await;
    assert_eq!(shop.messages().await[0]["payload"], "hello");
    let _again = Raw::connect(node.mqtt(), &Connect::v5("device")).await;
    for (query, wanted) in [
        ("SELECT encode(payload, 'hex') FROM log", "32312e3500"),
        ("SELECT string_agg(event, ' ' ORDER BY \"order\") FROM presence", "disconnected connected"),
    ] {
        eventually(MAX_WAIT, query, async || {
            server.tell(query).filter(|rows| rows == wanted).ok_or("other rows".to_owned())
        })
        .await;
    }
}
