//! Runs a broker in this process, passes one message through it, and stops it.
//!
//! `cargo run -p brokerd --example embed`

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use brokerd::broker::Broker;
use brokerd::config::{self, Bind, Sources};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let path = directory.path().display();
    // The same settings as with `brokerd --set`. Port 0 lets the kernel choose.
    let set = vec![
        "listeners.tcp.default.bind=127.0.0.1:0".to_owned(),
        format!("node.data_dir={path}/data"),
        format!("admin.listen=unix:{path}/admin.sock"),
    ];
    let sources = Sources { set, node_name: Some("embedded".into()), ..Sources::default() };
    let config = config::load(&sources).map_err(|problems| anyhow!("invalid configuration: {problems:?}"))?;

    let broker = timeout(TIMEOUT, Broker::start(&config, |_| {})).await.context("the broker did not start")??;
    let listener = broker.listeners().iter().next().context("the broker has no listener")?;
    let Bind::Address(bound) = &listener.config.bind else { bail!("the listener has no TCP address") };
    let outcome = timeout(TIMEOUT, round_trip(bound.address())).await;
    broker.stop().await;

    outcome.context("the broker did not answer")??;
    println!("the broker on {} delivered the message", bound.address());
    Ok(())
}

/// Subscribes to `demo`, and publishes `hello` there, in MQTT 3.1.1. A real program would use a client library.
async fn round_trip(address: SocketAddr) -> Result<()> {
    const PUBLISH: &[u8] = b"\x30\x0b\x00\x04demohello";
    let steps: [(&str, &[u8], &[u8]); 3] = [
        ("CONNECT", b"\x10\x13\x00\x04MQTT\x04\x02\x00\x3c\x00\x07example", b"\x20\x02\x00\x00"),
        ("SUBSCRIBE", b"\x82\x09\x00\x01\x00\x04demo\x00", b"\x90\x03\x00\x01\x00"),
        ("PUBLISH", PUBLISH, PUBLISH),
    ];
    let mut stream = TcpStream::connect(address).await?;
    for (name, packet, expected) in steps {
        stream.write_all(packet).await?;
        let mut answer = vec![0; expected.len()];
        stream.read_exact(&mut answer).await.with_context(|| format!("no answer to {name}"))?;
        ensure!(answer == expected, "unexpected answer to {name}: {answer:02x?}");
    }
    Ok(stream.write_all(b"\xe0\x00").await?) // DISCONNECT
}
