//! The handshake of a link: TLS, then both sides prove the cluster secret. An unauthenticated peer costs at most five
//! seconds and four kilobytes, and changes nothing. No request in a hello has an effect before the proof.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use platform::simulation;
use platform::tcp::{self, WatchedStream};
use proto::peer::frame::Body;
use proto::peer::refused::Reason;
use proto::peer::{Hello, Link, Refused, Welcome};
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::ReadHalf;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::Instant;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::links::fence::LinkPermit;
use crate::links::frames::{FrameReader, FrameWriter, MAX_CONTROL_FRAME, MAX_MESSAGES_FRAME};
use crate::links::identity::{Role, exporter};
use crate::links::port::Incoming;
use crate::links::{Stream, Writer};
use crate::members::core::{Core, PeerHello, Refusal};
use crate::members::liveness::LinkRefusal;
use crate::members::peer::Peer;
use crate::secret::{KeyId, Keys};
use crate::versions;

/// The deadline from the connection to the welcome.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// Simulated connections have no TLS session to which a proof could be bound.
const NO_EXPORTER: [u8; 32] = [0; 32];
const MAX_NAME: usize = 256;

pub(crate) type Reader = FrameReader<ReadHalf<Stream>>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("no answer within {} s", TIMEOUT.as_secs())]
    Timeout,
    #[error("it does not speak the peer protocol")]
    NotAPeer,
    #[error("it does not hold the cluster secret")]
    BadProof,
    #[error("it refused: {}", .0.text)]
    Refused(Refused),
    #[error("refused: {}", .0.1)]
    Rejected(Refusal),
}

impl From<rustls::Error> for HandshakeError {
    fn from(error: rustls::Error) -> Self {
        Self::Io(io::Error::other(error))
    }
}

impl HandshakeError {
    /// The reason for a missing link, if the other side answered.
    pub(crate) fn link_refusal(&self) -> Option<LinkRefusal> {
        match self {
            Self::Refused(refused) => Some(LinkRefusal { reason: refused.reason(), is_remote: true }),
            Self::Rejected(Refusal(reason, _)) => Some(LinkRefusal { reason: *reason, is_remote: false }),
            Self::BadProof => Some(LinkRefusal { reason: Reason::Secret, is_remote: false }),
            Self::Io(_) | Self::Timeout | Self::NotAPeer => None,
        }
    }
}

pub(crate) struct DialedLink {
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
    pub(crate) welcome: Welcome,
}

pub(crate) struct AdmittedLink {
    pub(crate) peer: Arc<Peer>,
    pub(crate) link: Link,
    pub(crate) generation: u64,
    /// The secret that the peer has proven.
    pub(crate) key: KeyId,
    pub(crate) permit: LinkPermit,
    pub(crate) reader: Reader,
    pub(crate) writer: Writer,
}

pub(crate) async fn dial(core: &Core, to: SocketAddr, link: Link, session: u64) -> Result<DialedLink, HandshakeError> {
    dial_node(core, ("", to), link, session).await
}

/// Names the node that should answer, so that another node at its address keeps its own links.
pub(crate) async fn dial_node(
    core: &Core,
    (node, to): (&str, SocketAddr),
    link: Link,
    session: u64,
) -> Result<DialedLink, HandshakeError> {
    let dialing = async {
        let (stream, exporter) = connect_tls(core, to, link).await?;
        let (reader, writer) = tokio::io::split(stream);
        let (mut reader, mut writer) = (FrameReader::new(reader), FrameWriter::new(writer));
        let hello = Hello { to: node.to_owned(), ..hello(core, link, session, &exporter) };
        writer.send(core.parts.clock.now(), Body::Hello(hello)).await?;
        let frame = reader.next().await?.ok_or(HandshakeError::NotAPeer)?;
        let welcome = match frame.body {
            Some(Body::Welcome(welcome)) => welcome,
            Some(Body::Refused(refused)) => return Err(HandshakeError::Refused(refused)),
            _ => return Err(HandshakeError::NotAPeer),
        };
        let Welcome { node, generation, proof, .. } = &welcome;
        let proven = core.parts.identity.verify_proof(&exporter, Role::Acceptor, node, *generation, proof);
        proven.ok_or(HandshakeError::BadProof)?;
        if let Err(why) = versions::check_peer(&welcome.version, welcome.protocol, welcome.protocol) {
            return Err(HandshakeError::Rejected(Refusal(Reason::Protocol, format!("`{node}`: {why}"))));
        }
        if let Err(error) = core.parts.clock.hear(frame.hlc) {
            return Err(HandshakeError::Rejected(Refusal(Reason::Clock, error.to_string())));
        }
        reader.set_limit(MAX_CONTROL_FRAME);
        Ok(DialedLink { reader, writer, welcome })
    };
    tokio::time::timeout(TIMEOUT, dialing).await.unwrap_or(Err(HandshakeError::Timeout))
}

/// Opens a TLS session, and returns it with its exporter.
async fn connect_tls(core: &Core, to: SocketAddr, link: Link) -> Result<(Stream, [u8; 32]), HandshakeError> {
    let user_timeout = (link == Link::Control).then_some(core.parts.settings.peer_timeout);
    if let Some(connecting) = simulation::with(|machine| machine.connect(to, user_timeout)) {
        return Ok((connecting.await?, NO_EXPORTER));
    }
    let socket = WatchedStream::new(connect(core.parts.settings.bind, to).await?)?;
    socket.socket().set_nodelay(true)?;
    if let Some(user_timeout) = user_timeout {
        set_user_timeout(socket.socket(), user_timeout)?;
    }
    let name = ServerName::try_from("brokerd").map_err(io::Error::other)?;
    let stream = TlsConnector::from(core.parts.identity.client.clone()).connect(name, socket).await?;
    let exporter = exporter(stream.get_ref().1)?;
    Ok((Box::new(stream), exporter))
}

/// Accepts a TLS session, and returns it with its exporter and its source address.
async fn accept_tls(core: &Core, incoming: Incoming) -> Result<(Stream, [u8; 32], IpAddr), HandshakeError> {
    let socket = match incoming {
        Incoming::Tcp(socket) => socket,
        Incoming::Simulated((stream, from)) => return Ok((stream, NO_EXPORTER, from.ip())),
    };
    socket.set_nodelay(true)?;
    // The dialing node sends no keepalives while this one is too busy to read its messages.
    tcp::set_keepalive(&socket)?;
    let from = socket.peer_addr()?.ip();
    let stream = TlsAcceptor::from(core.parts.identity.server.clone()).accept(socket).await?;
    let exporter = exporter(stream.get_ref().1)?;
    Ok((Box::new(stream), exporter, from))
}

/// Lets the kernel detect a dead connection within `patience`, even while datagrams still arrive. Keepalives wake neither
/// process. Not for the messages link, where a busy peer may read nothing for longer.
fn set_user_timeout(socket: &TcpStream, patience: Duration) -> io::Result<()> {
    const SECOND: Duration = Duration::from_secs(1); // the kernel counts whole seconds
    let socket = SockRef::from(socket);
    let idle = patience.clamp(SECOND, tcp::KEEPALIVE_IDLE);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(idle).with_interval(SECOND))?;
    socket.set_tcp_user_timeout(Some(patience))
}

/// Connects from the address in `cluster.bind`, like gossip, so that the source address identifies the node.
async fn connect(bound: SocketAddr, to: SocketAddr) -> io::Result<TcpStream> {
    let from = bound.ip();
    if from.is_unspecified() || from.is_ipv4() != to.is_ipv4() || from.is_loopback() != to.ip().is_loopback() {
        return TcpStream::connect(to).await;
    }
    let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.bind(SocketAddr::new(from, 0))?;
    socket.connect(to).await
}

fn hello(core: &Core, link: Link, session: u64, exporter: &[u8; 32]) -> Hello {
    let own = core.local.lock().clone();
    let identity = &core.parts.identity;
    let proof = identity.proof(identity.ring().current(), exporter, Role::Dialer, &identity.node, own.generation);
    Hello {
        protocol: versions::PROTOCOL,
        oldest: versions::PROTOCOL,
        cluster: core.parts.identity.cluster.clone(),
        node: core.parts.identity.node.clone(),
        generation: own.generation,
        link: link.into(),
        session,
        address: own.address.to_string(),
        to: String::new(),
        version: core.parts.version.clone(),
        proof: proof.into(),
    }
}

/// Accepts a connection. Returns `None` after a successful probe.
pub(crate) async fn admit(core: &Core, socket: Incoming) -> Result<Option<AdmittedLink>, HandshakeError> {
    tokio::time::timeout(TIMEOUT, admit_inner(core, socket)).await.unwrap_or(Err(HandshakeError::Timeout))
}

async fn admit_inner(core: &Core, socket: Incoming) -> Result<Option<AdmittedLink>, HandshakeError> {
    let (stream, exporter, from) = accept_tls(core, socket).await?;
    let (reader, writer) = tokio::io::split(stream);
    let (mut reader, mut writer) = (FrameReader::new(reader), FrameWriter::new(writer));
    let frame = reader.next().await?.ok_or(HandshakeError::NotAPeer)?;
    let Some(Body::Hello(hello)) = frame.body else {
        return Err(HandshakeError::NotAPeer);
    };
    let outcome = match authenticate(core, &hello, &exporter, frame.hlc) {
        Ok(by) => register_link(core, &hello, from).await.map(|entered| (by, entered)),
        Err(refusal) => Err(refusal),
    };
    let (by, entered) = match outcome {
        Ok(admitted) => admitted,
        Err(Refusal(reason, text)) => {
            if reason == Reason::Secret {
                core.record_wrong_secret(from, Instant::now());
            }
            let seen = core.peer(&hello.node).filter(|_| reason == Reason::OldGeneration);
            // A node recognises its own generation, and thus that it has dialed itself.
            let own = if reason == Reason::SameName { core.generation() } else { 0 };
            let refused = Refused {
                reason: reason.into(),
                text: text.clone(),
                cluster: core.parts.identity.cluster.clone(),
                generation: seen.map_or(own, |peer| peer.status.lock().generation),
            };
            writer.send(core.parts.clock.now(), Body::Refused(refused)).await?;
            return Err(HandshakeError::Rejected(Refusal(reason, text)));
        }
    };
    let generation = core.generation();
    // Use the peer's secret, because the peer may not yet have the one that this node uses.
    let proof = core.parts.identity.proof(&by, &exporter, Role::Acceptor, &core.parts.identity.node, generation);
    let received = entered.as_ref().map_or(0, |(peer, _)| peer.received.lock().resume_point(hello.generation));
    let welcome = Welcome {
        node: core.parts.identity.node.clone(),
        generation,
        version: core.parts.version.clone(),
        proof: proof.into(),
        received,
        protocol: versions::PROTOCOL,
        takes_ids: true,
    };
    writer.send(core.parts.clock.now(), Body::Welcome(welcome)).await?;
    let Some((peer, permit)) = entered else {
        return Ok(None);
    };
    reader.set_limit(if hello.link() == Link::Messages { MAX_MESSAGES_FRAME } else { MAX_CONTROL_FRAME });
    let (link, generation, key) = (hello.link(), hello.generation, by.id());
    Ok(Some(AdmittedLink { peer, link, generation, key, permit, reader, writer }))
}

/// Checks whether a hello is from a member of the cluster, and returns the secret that it proves. An unauthenticated
/// node learns only why it is refused.
fn authenticate(core: &Core, hello: &Hello, exporter: &[u8; 32], stamp: u64) -> Result<Keys, Refusal> {
    let identity = &core.parts.identity;
    if hello.cluster != identity.cluster {
        return Err(Refusal(Reason::Cluster, format!("this node belongs to cluster `{}`", identity.cluster)));
    }
    let is_named = !hello.node.is_empty() && hello.node.len() <= MAX_NAME;
    let proven = identity.verify_proof(exporter, Role::Dialer, &hello.node, hello.generation, &hello.proof);
    let Some(by) = proven.filter(|_| is_named) else {
        return Err(Refusal(Reason::Secret, "it has another cluster secret".to_owned()));
    };
    if let Err(why) = versions::check_peer(&hello.version, hello.oldest, hello.protocol) {
        return Err(Refusal(Reason::Protocol, format!("`{}`: {why}", hello.node)));
    }
    if let Err(error) = core.parts.clock.hear(stamp) {
        let why = format!("`{}`: {error}", hello.node);
        return Err(Refusal(Reason::Clock, why));
    }
    Ok(by)
}

async fn register_link(core: &Core, hello: &Hello, from: IpAddr) -> Result<Option<(Arc<Peer>, LinkPermit)>, Refusal> {
    core.refuse_own_name(&hello.node)?;
    if !hello.to.is_empty() && hello.to != core.parts.identity.node {
        return Ok(None);
    }
    core.check_active()?;
    let address = address_of(hello, from)?;
    let version = hello.version.chars().take(MAX_NAME).collect();
    let visitor = PeerHello { name: hello.node.clone(), generation: hello.generation, address, version };
    if hello.link() == Link::Probe {
        core.refuse_same_name(&visitor, Instant::now())?;
        return Ok(None);
    }
    let peer = core.on_hello(&visitor, Instant::now())?;
    let entered = peer.fence.admit(hello.link(), hello.generation, hello.session).await;
    let permit = entered.ok_or_else(|| Refusal(Reason::OldSession, "a newer link replaced this one".to_owned()))?;
    Ok(Some((peer, permit)))
}

/// The address for dialing a node. If the hello has an unspecified address, its source address is used.
pub(crate) fn address_of(hello: &Hello, from: IpAddr) -> Result<SocketAddr, Refusal> {
    let unreadable = || {
        let said: String = hello.address.chars().take(MAX_NAME).collect();
        Refusal(Reason::Unspecified, format!("`{said}` is not an address"))
    };
    let mut address: SocketAddr = hello.address.parse().map_err(|_| unreadable())?;
    if address.ip().is_unspecified() {
        address.set_ip(from);
    }
    Ok(address)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The source address that a peer listening at `to` sees for a node bound to `bound`.
    async fn source_address(bound: &str, to: &str) -> IpAddr {
        let peer = tokio::net::TcpListener::bind(to).await.unwrap();
        let _dialed = connect(bound.parse().unwrap(), peer.local_addr().unwrap()).await.unwrap();
        peer.accept().await.unwrap().1.ip()
    }

    #[tokio::test]
    async fn dial_uses_the_bound_address() {
        assert_eq!(source_address("127.0.0.2:7946", "127.0.0.3:0").await.to_string(), "127.0.0.2");
        assert_eq!(source_address("127.0.0.3:7946", "127.0.0.2:0").await.to_string(), "127.0.0.3");
    }

    #[tokio::test]
    async fn unusable_source_address_is_left_to_kernel() {
        assert_eq!(source_address("0.0.0.0:7946", "127.0.0.3:0").await.to_string(), "127.0.0.1");
        assert_eq!(source_address("192.0.2.1:7946", "127.0.0.3:0").await.to_string(), "127.0.0.1");
        assert_eq!(source_address("[::1]:7946", "127.0.0.3:0").await.to_string(), "127.0.0.1");
    }
}
