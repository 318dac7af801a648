//! Redis servers under Sentinel. Sentinel detects that the primary does not answer, promotes the replica, and demotes
//! the old primary when it returns. The tests never trigger a failover directly.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use tempfile::TempDir;

use super::pairs::{Demoted, Replicated, wait_until};
use super::redis::{self, Server};
use super::replicas::free_port;

#[derive(Debug)]
pub struct Watched {
    server: Server,
    sentinel: Arc<Sentinel>,
}

#[derive(Debug)]
struct Sentinel {
    directory: TempDir,
    process: Child,
}

impl Sentinel {
    /// A single Sentinel decides, after half a second of silence.
    fn watch(port: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("sentinel.sock");
        let lines = [
            format!("port {}\nbind 127.0.0.1\nunixsocket {}", free_port(), socket.display()),
            format!("sentinel monitor watched 127.0.0.1 {port} 1"),
            "sentinel down-after-milliseconds watched 500\nsentinel failover-timeout watched 3000\n".to_owned(),
        ];
        let file = directory.path().join("sentinel.conf");
        std::fs::write(&file, lines.join("\n")).unwrap();
        let mut command = Command::new("redis-server");
        command.arg(file).arg("--sentinel").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let process = command.spawn().expect("redis-server is missing: apt-get install redis-server");
        let sentinel = Self { directory, process };
        wait_until("Sentinel answers", || std::os::unix::net::UnixStream::connect(&socket).is_ok());
        sentinel.send_command("SENTINEL DEBUG info-period 200 ask-period 200");
        sentinel
    }

    fn send_command(&self, command: &str) -> String {
        redis::send_command(&self.directory.path().join("sentinel.sock"), command)
    }
}

impl Drop for Sentinel {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

impl Replicated for Watched {
    fn primary() -> Self {
        let server = Server::primary();
        let sentinel = Arc::new(Sentinel::watch(server.port()));
        Self { server, sentinel }
    }

    fn replica(&self) -> Self {
        let server = self.server.replica();
        let line = format!("127.0.0.1:{}", server.port());
        wait_until("Sentinel knows the replica", || {
            self.sentinel.send_command("SENTINEL REPLICAS watched").contains(&line)
        });
        Self { server, sentinel: self.sentinel.clone() }
    }

    /// Pauses writes before the primary stops, because Redis acknowledges changes that no replica has.
    fn take_over(&self, before: &Self) {
        self.server.catch_up(&before.server);
        before.server.stop();
        let is_told =
            || self.sentinel.send_command("SENTINEL GET-MASTER-ADDR-BY-NAME watched").contains(self.server.port());
        wait_until("Sentinel says that the replica is the primary", is_told);
    }

    /// Sentinel makes the server a replica when it returns.
    fn demote(&mut self, to: Demoted) {
        match to {
            Demoted::IsCutOff => self.server.go_on(),
            Demoted::IsKilled => self.server.kill(),
        }
    }

    fn socket(&self) -> PathBuf {
        self.server.socket()
    }
}
