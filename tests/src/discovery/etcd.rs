//! A real etcd with one member, from Debian's package etcd-server. Killed on drop.

use std::fs::File;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::ports;
use crate::wait::{MAX_WAIT, eventually};

#[derive(Debug)]
pub struct Etcd {
    client_addr: SocketAddr,
    peer_addr: SocketAddr,
    child: Option<Child>,
    directory: tempfile::TempDir,
}

impl Etcd {
    /// Reserves the address without starting etcd.
    #[must_use]
    pub fn prepare() -> Self {
        let directory = tempfile::Builder::new().prefix("brokerd-test").tempdir().expect("a directory");
        Self { client_addr: ports::free(), peer_addr: ports::free(), child: None, directory }
    }

    pub async fn start() -> Self {
        let mut etcd = Self::prepare();
        etcd.launch().await;
        etcd
    }

    /// For `cluster.etcd.endpoints`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.client_addr)
    }

    /// Starts etcd with the data of its previous run, and waits until it serves.
    pub async fn launch(&mut self) {
        let log = File::options().create(true).append(true).open(self.log_path()).expect("a file");
        let (clients, peers) = (self.url(), format!("http://{}", self.peer_addr));
        let mut command = Command::new(program());
        command.args(["--name", "one", "--initial-cluster", &format!("one={peers}")]);
        command.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
        command.args(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers]);
        // Elects a leader quickly, and allows leases of two seconds.
        command.args(["--heartbeat-interval", "50", "--election-timeout", "500", "--data-dir"]);
        command.arg(self.directory.path().join("data"));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).kill_on_drop(true);
        let child = command.spawn();
        self.child = Some(child.unwrap_or_else(|error| panic!("{command:?}: {error}; tests/run installs it")));
        eventually(MAX_WAIT * 2, "etcd serves", async || {
            let health = self.health().await?;
            if health.contains("\"true\"") { Ok(()) } else { Err(format!("{health}\n{}", self.log())) }
        })
        .await;
    }

    /// Kills etcd, but keeps its data.
    pub async fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().await.expect("a signal to our own child");
        }
    }

    /// Makes etcd reject writes, as if its database had reached its maximum size.
    pub async fn set_full(&self) {
        let body = r#"{"action":"ACTIVATE","memberID":"0","alarm":"NOSPACE"}"#;
        let head = format!("POST /v3/maintenance/alarm HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len());
        let answer = self.request(&(head + body)).await.expect("an answer");
        assert!(answer.starts_with("HTTP/1.0 200"), "{answer}");
    }

    /// Enables authentication, with `root` and this password as the only user.
    pub async fn enable_auth(&self, password: &str) {
        let steps = [
            ("role/add", r#"{"name":"root"}"#.to_owned()),
            ("user/add", format!(r#"{{"name":"root","password":"{password}"}}"#)),
            ("user/grant", r#"{"user":"root","role":"root"}"#.to_owned()),
            ("enable", "{}".to_owned()),
        ];
        for (step, body) in steps {
            let head = format!("POST /v3/auth/{step} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len());
            let answer = self.request(&(head + &body)).await.expect("an answer");
            assert!(answer.starts_with("HTTP/1.0 200"), "{step}: {answer}");
        }
    }

    async fn health(&self) -> Result<String, String> {
        self.request("GET /health HTTP/1.0\r\n\r\n").await
    }

    async fn request(&self, request: &str) -> Result<String, String> {
        let wrong = |error: std::io::Error| error.to_string();
        let mut stream = TcpStream::connect(self.client_addr).await.map_err(wrong)?;
        stream.write_all(request.as_bytes()).await.map_err(wrong)?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.map_err(wrong)?;
        Ok(answer)
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    fn log_path(&self) -> std::path::PathBuf {
        self.directory.path().join("log")
    }
}

fn program() -> &'static str {
    ["/usr/bin/etcd", "/usr/local/bin/etcd"].into_iter().find(|path| Path::new(path).exists()).unwrap_or("etcd")
}
