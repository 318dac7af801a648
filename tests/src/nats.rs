//! Runs nats-server as a third-party MQTT 3.1.1 broker. It is killed on drop.

use std::net::SocketAddr;
use std::process::Stdio;

use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::ports;
use crate::wait::{MAX_WAIT, eventually};

#[derive(Debug)]
pub struct Nats {
    _process: Child,
    _directory: tempfile::TempDir,
    pub mqtt: SocketAddr,
}

impl Nats {
    pub async fn start() -> Self {
        let (directory, mqtt) = (tempfile::tempdir().expect("a directory"), ports::free());
        let (file, store) = (directory.path().join("nats.conf"), directory.path().display());
        // MQTT needs a server name and JetStream. The kernel chooses the port for the NATS protocol.
        let lines = format!(
            "server_name: hub\nhost: 127.0.0.1\nport: -1\njetstream {{ store_dir: '{store}' }}\nmqtt {{ listen: '{mqtt}' }}\n"
        );
        std::fs::write(&file, lines).expect("a file");
        let mut command = Command::new("nats-server");
        let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default());
        command.env("PATH", path).arg("-c").arg(file).stdin(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
        let process = command.spawn().expect("nats-server is installed");
        eventually(MAX_WAIT, "nats-server listens", async || {
            TcpStream::connect(mqtt).await.map(drop).map_err(|error| error.to_string())
        })
        .await;
        Self { _process: process, _directory: directory, mqtt }
    }
}
