//! A proxy in front of a server, like a pooler. It passes everything on unchanged, or answers in place of the server.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;

/// Returns the answer to bytes from a client, whose connection then closes. `None` passes the bytes on.
type Interceptor = Box<dyn Fn(&[u8]) -> Option<Vec<u8>> + Send>;

pub(crate) struct Relay {
    directory: TempDir,
    name: String,
    rule: Arc<Mutex<Interceptor>>,
    _task: JoinSet<()>,
}

impl Relay {
    pub(crate) fn start(server: &Path) -> Self {
        let (directory, name) =
            (tempfile::tempdir().unwrap(), server.file_name().unwrap().to_str().unwrap().to_owned());
        let listener = UnixListener::bind(directory.path().join(&name)).unwrap();
        let rule: Arc<Mutex<Interceptor>> = Arc::new(Mutex::new(Box::new(|_| None)));
        let (server, known, mut task) = (server.to_owned(), rule.clone(), JoinSet::new());
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                connections.spawn(forward(client, server.clone(), known.clone()));
            }
        });
        Self { directory, name, rule, _task: task }
    }

    pub(crate) fn directory(&self) -> String {
        self.directory.path().display().to_string()
    }

    pub(crate) fn socket(&self) -> String {
        self.directory.path().join(&self.name).display().to_string()
    }

    pub(crate) fn intercept(&self, rule: impl Fn(&[u8]) -> Option<Vec<u8>> + Send + 'static) {
        *self.rule.lock() = Box::new(rule);
    }

    pub(crate) fn pass_all(&self) {
        self.intercept(|_| None);
    }
}

async fn forward(mut client: UnixStream, server: PathBuf, rule: Arc<Mutex<Interceptor>>) -> Option<()> {
    let mut server = UnixStream::connect(server).await.ok()?;
    let (mut asked, mut answered) = (vec![0; 64 << 10], vec![0; 64 << 10]);
    loop {
        tokio::select! {
            read = client.read(&mut asked) => {
                let asked = &asked[..read.ok().filter(|read| *read > 0)?];
                let answer = rule.lock()(asked);
                if let Some(answer) = answer {
                    return client.write_all(&answer).await.ok();
                }
                server.write_all(asked).await.ok()?;
            }
            read = server.read(&mut answered) => {
                client.write_all(&answered[..read.ok().filter(|read| *read > 0)?]).await.ok()?;
            }
        }
    }
}

/// A fatal ErrorResponse of PostgreSQL's protocol.
pub(crate) fn postgres_error(code: &str, message: &str) -> Vec<u8> {
    let fields = format!("SFATAL\0VFATAL\0C{code}\0M{message}\0\0");
    [b"E", &(fields.len() as u32 + 4).to_be_bytes()[..], fields.as_bytes()].concat()
}

/// An ERR packet of MySQL's protocol, as the answer to a first packet.
pub(crate) fn mysql_error(code: u16, message: &str) -> Vec<u8> {
    let body = [&[0xff][..], &code.to_le_bytes(), b"#HY000", message.as_bytes()].concat();
    [&(body.len() as u32).to_le_bytes()[..3], &[1], &body].concat()
}
