//! Runs the programs of mosquitto as users do. Servers and subscribers are killed on drop.

use std::net::SocketAddr;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::ports;
use crate::wait::{MAX_WAIT, eventually, within_max_wait};

#[derive(Debug)]
pub struct Server {
    process: Child,
    directory: tempfile::TempDir,
    address: SocketAddr,
}

impl Server {
    /// Starts mosquitto with these lines in its configuration, besides an open listener.
    pub async fn start(lines: &str) -> Self {
        let (directory, address) = (tempfile::tempdir().expect("a directory"), ports::free());
        let listener = format!("listener {} {}\nallow_anonymous true\n", address.port(), address.ip());
        std::fs::write(directory.path().join("mosquitto.conf"), listener + lines).expect("a file");
        let process = Self::spawn(&directory);
        let server = Self { process, directory, address };
        server.wait_until_ready().await;
        server
    }

    fn spawn(directory: &tempfile::TempDir) -> Child {
        let mut command = Command::new("mosquitto");
        let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default());
        command.env("PATH", path).arg("-c").arg(directory.path().join("mosquitto.conf"));
        command.stdin(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
        command.spawn().expect("mosquitto is installed")
    }

    async fn wait_until_ready(&self) {
        eventually(MAX_WAIT, "mosquitto listens", async || {
            tokio::net::TcpStream::connect(self.address).await.map(drop).map_err(|error| error.to_string())
        })
        .await;
    }

    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    pub async fn kill(&mut self) {
        self.process.kill().await.expect("a signal to our own child");
    }

    /// Stops mosquitto with SIGTERM, so that it saves its sessions if persistence is configured.
    pub async fn stop(&mut self) {
        let process = self.process.id().and_then(|id| Pid::from_raw(id.cast_signed())).expect("a running child");
        kill_process(process, Signal::TERM).expect("a signal to our own child");
        within_max_wait("mosquitto ends", self.process.wait()).await.expect("an exit code");
    }

    /// Restarts mosquitto at the same address.
    pub async fn start_again(&mut self) {
        self.process = Self::spawn(&self.directory);
        self.wait_until_ready().await;
    }
}

#[derive(Debug)]
pub struct Subscriber {
    _child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Subscriber {
    /// Starts the program and waits for SUBACK, which `-d` makes it print.
    pub async fn start(broker: SocketAddr, arguments: &[&str]) -> Self {
        // A pipe would delay the output until its buffer is full.
        let mut command = Command::new("stdbuf");
        command
            .args(["-oL", "mosquitto_sub", "-d"])
            .args(["-h", &broker.ip().to_string(), "-p", &broker.port().to_string()])
            .args(arguments);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::inherit()).kill_on_drop(true);
        let mut child = command.spawn().expect("mosquitto_sub is installed");
        let stdout = child.stdout.take().expect("a pipe");
        let mut subscriber = Self { _child: child, lines: BufReader::new(stdout).lines() };
        subscriber.wait_for_line("received SUBACK").await;
        subscriber.wait_for_line("Subscribed").await;
        subscriber
    }

    /// The next line that contains this text. Skips other lines, such as the program's log of packets.
    pub async fn wait_for_line(&mut self, text: &str) -> String {
        within_max_wait(&format!("mosquitto_sub prints `{text}`"), async {
            loop {
                let line = self.lines.next_line().await.expect("a line");
                let line = line.unwrap_or_else(|| panic!("mosquitto_sub ended before it printed `{text}`"));
                if line.contains(text) {
                    return line;
                }
            }
        })
        .await
    }

    /// The next message. Skips the program's log of packets.
    pub async fn message(&mut self) -> String {
        within_max_wait("mosquitto_sub prints a message", async {
            loop {
                let line = self.lines.next_line().await.expect("a line").expect("mosquitto_sub runs");
                let is_account = ["Client ", "Subscribed "].iter().any(|start| line.starts_with(start));
                if !is_account {
                    return line;
                }
            }
        })
        .await
    }
}

pub async fn publish(broker: SocketAddr, arguments: &[&str]) {
    let mut command = Command::new("mosquitto_pub");
    command.args(["-h", &broker.ip().to_string(), "-p", &broker.port().to_string()]).args(arguments);
    let output = within_max_wait("mosquitto_pub ends", command.stdin(Stdio::null()).kill_on_drop(true).output()).await;
    let output = output.expect("mosquitto_pub is installed");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "mosquitto_pub {arguments:?}: {}: {said}", output.status);
}
