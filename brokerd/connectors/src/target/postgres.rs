//! Sends messages to PostgreSQL, with one run of the configured statement for each batch.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bridge::{Failure, Kind};
use brokerd_base::escape_for_log;
use brokerd_config::{Bridge, BridgeAddress};
use store::{Insertion, Login, NotInserted};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::message::{BinaryFormat, json_array};
use super::progress::Meter;
use super::{Progress, Record, Stream, password, stream, tls};

/// The same default as for `persistence.postgres.user`.
const DEFAULT_USER: &str = "brokerd";
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Postgres {
    session: Arc<Session>,
    meter: Meter,
    binary: BinaryFormat,
    is_broken: bool,
}

struct Session {
    insertion: Insertion,
    bridge: Bridge,
    address: BridgeAddress,
    /// The IP address or the socket directory. A cancel request must reach the same server, whatever DNS says then.
    peer: String,
}

impl Postgres {
    pub(super) async fn connect(
        bridge: &Bridge,
        address: &BridgeAddress,
        database: &str,
        statement: &str,
    ) -> Result<Self, Failure> {
        let at = |kind, why: &str| Failure::new(kind, format!("PostgreSQL at {}: {why}", address.shown()));
        let failed = |error| match error {
            NotInserted::Failed(why) | NotInserted::Lost(why) => at(Kind::Later(None), &escape_for_log(&why)),
            // No message is involved yet.
            NotInserted::Refused(why) | NotInserted::Denied(why) | NotInserted::Misconfigured(why) => {
                at(Kind::Misconfigured, &escape_for_log(&why))
            }
        };
        let password = password(bridge).await?;
        let login =
            Login { database, user: bridge.username.as_deref().unwrap_or(DEFAULT_USER), password: password.as_deref() };
        let (stream, peer) = open(bridge, address, &address.host).await.map_err(|it| at(it.kind, &it.why))?;
        let meter = Meter::default();
        let insertion = Insertion::open(meter.wrap(stream), login, statement).await.map_err(failed)?;
        let session = Arc::new(Session { insertion, bridge: bridge.clone(), address: address.clone(), peer });
        cancel_on_drop(&session, session.insertion.check()).await.map_err(failed)?;
        let binary = if ignores_binary_payload(statement) { BinaryFormat::Hex } else { BinaryFormat::Base64 };
        Ok(Self { session, meter, binary, is_broken: false })
    }

    pub(super) async fn insert(&mut self, batch: &[Record], progress: &Progress) -> Result<(), Failure> {
        let json = json_array(batch, self.binary);
        self.meter.report_to(progress);
        let Err(error) = cancel_on_drop(&self.session, self.session.insertion.run(&json)).await else { return Ok(()) };
        // After a failover, another address may have the writable database.
        self.is_broken |= matches!(error, NotInserted::Misconfigured(_) | NotInserted::Lost(_));
        let (kind, subject, why) = match error {
            NotInserted::Refused(why) => (Kind::Refused, "PostgreSQL refuses the data", why),
            NotInserted::Denied(why) => (Kind::Unclear, "PostgreSQL", why),
            NotInserted::Misconfigured(why) => (Kind::Misconfigured, "PostgreSQL", why),
            NotInserted::Failed(why) | NotInserted::Lost(why) => (Kind::Later(None), "PostgreSQL", why),
        };
        Err(Failure::new(kind, format!("{subject}: {}", escape_for_log(&why))))
    }

    pub(super) fn is_broken(&self) -> bool {
        self.is_broken || self.session.insertion.is_closed()
    }
}

/// Whether the statement would store NULL for a payload in `payload_base64`.
fn ignores_binary_payload(statement: &str) -> bool {
    let words = || statement.split(|c: char| !c.is_alphanumeric() && c != '_');
    let has = |wanted| words().any(|word| word.eq_ignore_ascii_case(wanted));
    has("payload") && !has("payload_base64")
}

/// Returns a stream that is ready for the first message, and the value for [`Session::peer`].
async fn open(bridge: &Bridge, address: &BridgeAddress, host: &str) -> Result<(Box<dyn Stream>, String), Failure> {
    let failed = |error: io::Error| Failure::later(format!("cannot connect: {error}"));
    if host.starts_with('/') {
        let socket = UnixStream::connect(format!("{host}/.s.PGSQL.{}", address.port)).await.map_err(failed)?;
        return Ok((Box::new(socket), host.to_owned()));
    }
    let trust = tls::client_config(bridge, address).await?;
    let mut tcp = stream::connect(host, address.port).await?;
    let peer = tcp.socket().peer_addr().map_err(failed)?.ip().to_string();
    let Some(trust) = trust else { return Ok((Box::new(tcp), peer)) };
    tcp.write_all(&SSL_REQUEST).await.map_err(failed)?;
    match tcp.read_u8().await.map_err(failed)? {
        b'S' => Ok((Box::pin(tls::handshake(tcp, trust, bridge, address)).await?, peer)),
        b'N' => Err(Failure::misconfigured(
            "the server does not support TLS: turn it on there, or add ?sslmode=disable to the address",
        )),
        _ => Err(Failure::later("the server does not answer the request for TLS: check the port and its log")),
    }
}

/// PostgreSQL does not notice a closed connection while a statement waits for a lock. Without a cancel request, each
/// timeout would leave one more server process behind.
async fn cancel_on_drop<T>(session: &Arc<Session>, statement: impl Future<Output = T>) -> T {
    let mut running = CancelGuard(Some(session));
    let result = statement.await;
    running.0 = None;
    result
}

struct CancelGuard<'a>(Option<&'a Arc<Session>>);

impl Drop for CancelGuard<'_> {
    fn drop(&mut self) {
        let (Some(session), Ok(runtime)) = (self.0.cloned(), Handle::try_current()) else { return };
        // The task keeps the connection open, because PgBouncer cancels only for clients that it still has.
        runtime.spawn(brokerd_base::boxed(async move {
            if !matches!(timeout(CANCEL_TIMEOUT, session.cancel()).await, Ok(Ok(()))) {
                tracing::debug!(bridge = session.bridge.name, "PostgreSQL has not confirmed a cancel request");
            }
        }));
    }
}

impl Session {
    async fn cancel(&self) -> io::Result<()> {
        let (mut stream, _) = open(&self.bridge, &self.address, &self.peer).await.map_err(io::Error::other)?;
        stream.write_all(&self.insertion.cancel_request().await).await?;
        stream.flush().await?;
        // The server closes the connection when it is done. With TLS, that may look like an error.
        let _ = stream.read_u8().await;
        Ok(())
    }
}
