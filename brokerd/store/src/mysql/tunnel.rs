//! TLS for MySQL. The driver accepts neither a verifier nor a stream, so it connects to a Unix socket of this process,
//! and the tunnel encrypts. docs/contributing/decisions/0048-one-parser-and-one-verifier-for-certificates.md

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use mysql_async::consts::CapabilityFlags;
use mysql_async::{Conn, Error, IoError, Opts, OptsBuilder};
use rustls::ClientConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, split};
use tokio::net::{UnixListener, UnixStream};

use crate::stream::{self, Stream};

/// MySQL blocks an address after `max_connect_errors` broken handshakes in a row, by default 100.
const MAX_TLS_PAUSE: Duration = Duration::from_secs(60);
const MAX_LOGIN_PACKET: usize = 64 << 10;
/// A request for TLS is the start of the login packet, up to the user name.
const TLS_REQUEST_LENGTH: usize = 32;
/// The flag in the second byte of the capabilities.
const TLS_FLAG: u8 = CapabilityFlags::CLIENT_SSL.bits().to_le_bytes()[1];
const OK: u8 = 0;
const ERROR: u8 = 0xff;
/// `caching_sha2_password` has accepted the password, and OK follows without a reply.
const FAST_AUTH_SUCCESS: &[u8] = &[1, 3];

struct Packet {
    sequence: u8,
    payload: Vec<u8>,
}

impl Packet {
    async fn read(from: &mut dyn Stream) -> io::Result<Self> {
        let header = from.read_u32_le().await?;
        let length = (header & 0xff_ffff) as usize;
        if length > MAX_LOGIN_PACKET {
            return Err(io::Error::other("the answer is not from MySQL: check the port"));
        }
        let mut payload = vec![0; length];
        from.read_exact(&mut payload).await?;
        Ok(Self { sequence: header.to_le_bytes()[3], payload })
    }

    /// `shift` corrects the sequence number, because only the server counts the request for TLS.
    async fn write(&self, to: &mut dyn Stream, shift: i8) -> io::Result<()> {
        let [a, b, c, ..] = self.payload.len().to_le_bytes();
        to.write_all(&[&[a, b, c, self.sequence.wrapping_add_signed(shift)], &self.payload[..]].concat()).await?;
        to.flush().await
    }
}

/// The longest pause before the next connection, if TLS itself has failed.
pub(super) fn max_pause(error: &Error) -> Option<Duration> {
    matches!(error, Error::Io(IoError::Io(it)) if it.kind() == ErrorKind::InvalidData).then_some(MAX_TLS_PAUSE)
}

pub(super) async fn connect(options: Opts, trust: Arc<ClientConfig>) -> Result<Conn, Error> {
    let name = format!("\0brokerd-mysql-{:016x}", platform::random()); // an abstract socket needs no file
    let listener = UnixListener::bind(&name)?;
    let tunnel = async {
        let mut driver = accept_from_this_process(&listener).await?;
        let server = log_in(&mut driver, &options, trust).await?;
        tokio::spawn(relay(driver, server));
        Ok(())
    };
    let driver = Conn::new(OptsBuilder::from_opts(options.clone()).socket(Some(name)));
    tokio::try_join!(tunnel, driver).map(|((), connection)| connection)
}

/// Accepts only a connection from this process, because any process can connect to an abstract socket.
async fn accept_from_this_process(listener: &UnixListener) -> io::Result<UnixStream> {
    loop {
        let (stream, _) = listener.accept().await?;
        if stream.peer_cred()?.pid() == Some(std::process::id().cast_signed()) {
            return Ok(stream);
        }
    }
}

/// Relays the login, and starts TLS before the user name is sent.
async fn log_in(driver: &mut UnixStream, options: &Opts, trust: Arc<ClientConfig>) -> io::Result<impl Stream + use<>> {
    let mut plain = stream::tcp((options.ip_or_hostname(), options.tcp_port())).await?;
    let greeting = Packet::read(&mut plain).await?;
    greeting.write(driver, 0).await?;
    let mut login = Packet::read(driver).await?; // if the greeting is an error, the driver reports it instead
    if !offers_tls(&greeting.payload) {
        let why = "the server does not support TLS: turn it on there, or set tls = \"off\"";
        return Err(io::Error::new(ErrorKind::InvalidData, why));
    }
    let request = login.payload.first_chunk_mut::<TLS_REQUEST_LENGTH>().ok_or(ErrorKind::InvalidInput)?;
    request[1] |= TLS_FLAG;
    Packet { sequence: login.sequence, payload: request.to_vec() }.write(&mut plain, 0).await?;
    let mut server = stream::encrypt(plain, trust, options.ip_or_hostname()).await?;
    login.write(&mut server, 1).await?;
    loop {
        let answer = Packet::read(&mut server).await?;
        answer.write(driver, -1).await?;
        match &answer.payload[..] {
            [OK | ERROR, ..] => return Ok(server), // each command starts a new sequence
            FAST_AUTH_SUCCESS => {}
            _ => Packet::read(driver).await?.write(&mut server, 1).await?,
        }
    }
}

/// The capabilities follow the server's version, which ends with a zero, and 13 further bytes.
fn offers_tls(greeting: &[u8]) -> bool {
    greeting.iter().skip_while(|byte| **byte != 0).nth(15).is_some_and(|flags| flags & TLS_FLAG != 0)
}

/// Ends when the driver closes, or when the server does and its last bytes are relayed.
async fn relay(mut driver: UnixStream, server: impl Stream) {
    let ((mut from_driver, mut to_driver), (mut from_server, mut to_server)) = (driver.split(), split(server));
    tokio::select! {
        biased;
        _ = copy(&mut from_server, &mut to_driver) => {}
        _ = copy(&mut from_driver, &mut to_server) => {}
    }
}
