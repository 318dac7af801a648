//! The network between nodes: connections that behave like TCP, and datagrams. Each direction between two nodes can be
//! blocked or delayed. A blocked path drops packets, or rejects them like a firewall.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use platform::simulation::{Accepted, Connecting};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;

use crate::clock::{self, Millis};
use crate::disk::Crash;
use crate::events::{Event, EventQueue};
use crate::random::Random;

const KEEP_ALIVE_INTERVAL: Millis = 500;
const DIALER_SIDE: usize = 0;

pub(crate) fn address(node: usize) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, node as u8 + 1], 7946))
}

pub(crate) fn node_at(address: SocketAddr) -> usize {
    let SocketAddr::V4(address) = address else { panic!("no node has the address {address}") };
    usize::from(address.ip().octets()[3]) - 1
}

#[derive(Clone)]
pub(crate) struct Network(Arc<Mutex<State>>);

/// One direction between two nodes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Path {
    pub(crate) is_down: bool,
    pub(crate) delay: Millis,
}

struct State {
    queue: EventQueue,
    random: Random,
    hosts: Vec<Host>,
    connections: BTreeMap<u64, Connection>,
    last_connection: u64,
    has_firewall: bool,
}

#[derive(Default)]
struct Host {
    is_off: bool,
    paths: Vec<Path>,
    listener: Option<mpsc::Sender<Accepted>>,
    datagrams: Option<mpsc::Sender<Vec<u8>>>,
}

struct Connection {
    ends: [ConnectionEnd; 2],
    user_timeout: Option<Millis>,
    /// When the dialer's kernel last had an answer.
    answered_at: Millis,
}

#[derive(Default)]
struct ConnectionEnd {
    node: usize,
    /// Whether a process has this end.
    is_owned: bool,
    is_connected: bool,
    received: VecDeque<u8>,
    /// What a read returns after the received bytes.
    ending: Option<Result<(), ErrorKind>>,
    reader: Option<Waker>,
    /// With their times of arrival. An event is queued while there are any.
    sent: VecDeque<(Millis, Segment)>,
}

enum Segment {
    Syn,
    SynAck,
    Data(Vec<u8>),
    Fin,
    Reset,
}

impl Network {
    pub(crate) fn new(nodes: usize, queue: EventQueue, random: Random) -> Self {
        let hosts = (0..nodes).map(|_| Host { paths: vec![Path::default(); nodes], ..Host::default() }).collect();
        queue.add(KEEP_ALIVE_INTERVAL, Event::KeepAlive);
        let connections = BTreeMap::new();
        Self(Arc::new(Mutex::new(State { queue, random, hosts, connections, last_connection: 0, has_firewall: false })))
    }

    /// Makes each blocked path answer with a reset, as the kernel of a dead process does.
    pub(crate) fn enable_firewall(&self) {
        self.0.lock().has_firewall = true;
    }

    pub(crate) fn set_path(&self, from: usize, to: usize, path: Path) {
        self.0.lock().hosts[from].paths[to] = path;
    }

    pub(crate) fn can_reach(&self, from: usize, to: usize) -> bool {
        self.0.lock().can_reach(from, to)
    }

    pub(crate) fn is_off(&self, node: usize) -> bool {
        self.0.lock().hosts[node].is_off
    }

    pub(crate) fn switch_on(&self, node: usize) {
        self.0.lock().hosts[node].is_off = false;
    }

    /// The kernel closes the connections of a dead process. A dead machine says nothing.
    pub(crate) fn crash(&self, node: usize, crash: Crash) {
        let state = &mut *self.0.lock();
        let host = &mut state.hosts[node];
        (host.is_off, host.listener, host.datagrams) = (crash == Crash::Machine, None, None);
        for id in state.connections.keys().copied().collect::<Vec<_>>() {
            for side in 0..2 {
                match (state.connection_end(id, side).filter(|end| end.node == node), crash) {
                    (Some(_), Crash::Process) => state.close(id, side),
                    (Some(end), Crash::Machine) => *end = ConnectionEnd { node, ..ConnectionEnd::default() },
                    (None, _) => {}
                }
            }
        }
    }

    pub(crate) fn listen(&self, node: usize) -> mpsc::Receiver<Accepted> {
        let (listener, accepted) = mpsc::channel(1024);
        self.0.lock().hosts[node].listener = Some(listener);
        accepted
    }

    pub(crate) fn connect(&self, from: usize, to: usize, user_timeout: Option<Millis>) -> Connecting {
        let state = &mut *self.0.lock();
        state.last_connection += 1;
        let id = state.last_connection;
        let ends = [
            ConnectionEnd { node: from, is_owned: true, ..ConnectionEnd::default() },
            ConnectionEnd { node: to, ..ConnectionEnd::default() },
        ];
        state.connections.insert(id, Connection { ends, user_timeout, answered_at: clock::now() });
        state.send(id, DIALER_SIDE, Segment::Syn);
        let stream = Stream { network: self.clone(), id, side: DIALER_SIDE };
        Box::pin(async move {
            std::future::poll_fn(|context| stream.poll_connected(context)).await?;
            Ok(Box::new(stream) as _)
        })
    }

    pub(crate) fn bind_datagrams(&self, node: usize) -> mpsc::Receiver<Vec<u8>> {
        let (socket, datagrams) = mpsc::channel(256);
        self.0.lock().hosts[node].datagrams = Some(socket);
        datagrams
    }

    pub(crate) fn send_datagram(&self, from: usize, to: usize, bytes: Vec<u8>) {
        let state = &mut *self.0.lock();
        let at = state.arrival_time(from, to);
        state.queue.add(at, Event::Datagram { from, to, bytes });
    }

    pub(crate) fn deliver_datagram(&self, from: usize, to: usize, bytes: Vec<u8>) {
        let state = self.0.lock();
        if let Some(socket) = state.hosts[to].datagrams.as_ref().filter(|_| state.can_reach(from, to)) {
            let _ = socket.try_send(bytes); // a full socket drops datagrams
        }
    }

    /// The node that gets the segments of one end, or their rejection.
    pub(crate) fn receiver(&self, id: u64, side: usize) -> Option<usize> {
        let mut state = self.0.lock();
        let (from, to) = (state.connection_end(id, side)?.node, state.connection_end(id, 1 - side)?.node);
        Some(if state.firewall_rejects(from, to) { from } else { to })
    }

    /// Delivers the due segments of one end, or sends them again later.
    pub(crate) fn deliver_segments(&self, id: u64, side: usize) {
        let (now, state) = (clock::now(), &mut *self.0.lock());
        let Some(connection) = state.connections.get(&id) else { return };
        let (from, to) = (connection.ends[side].node, connection.ends[1 - side].node);
        let Some((_, first)) = connection.ends[side].sent.front() else { return };
        if state.firewall_rejects(from, to) {
            state.connection_end(id, side).expect("it was just found").sent.clear();
            return state.receive(id, side, Segment::Reset);
        }
        if !state.can_reach(from, to) || (matches!(first, Segment::Syn) && !state.can_reach(to, from)) {
            let retransmission = now + state.random.within(200..1200);
            return state.queue.add(retransmission, Event::Segments { connection: id, side });
        }
        while let Some((_, segment)) =
            state.connection_end(id, side).and_then(|end| end.sent.pop_front_if(|(at, _)| *at <= now))
        {
            match segment {
                Segment::Syn => state.accept(id, self),
                segment => state.receive(id, 1 - side, segment),
            }
        }
        if let Some(at) = state.connection_end(id, side).and_then(|end| Some(end.sent.front()?.0)) {
            state.queue.add(at, Event::Segments { connection: id, side });
        }
    }

    /// Returns the connections that their dialer's kernel gives up now, with that node and the error.
    pub(crate) fn keep_alive(&self) -> Vec<(u64, usize, ErrorKind)> {
        let (now, state, mut failed) = (clock::now(), &mut *self.0.lock(), Vec::new());
        state.queue.add(now + KEEP_ALIVE_INTERVAL, Event::KeepAlive);
        let mut connections = std::mem::take(&mut state.connections);
        connections.retain(|_, connection| connection.ends.iter().any(|end| end.is_owned));
        for (id, Connection { ends: [dialer, acceptor], user_timeout, answered_at }) in &mut connections {
            let Some(timeout) = user_timeout.filter(|_| dialer.is_connected && dialer.ending.is_none()) else {
                continue;
            };
            if state.can_reach(dialer.node, acceptor.node) && state.can_reach(acceptor.node, dialer.node) {
                *answered_at = now;
                if !acceptor.is_owned && acceptor.sent.is_empty() {
                    failed.push((*id, dialer.node, ErrorKind::ConnectionReset));
                }
            } else if now > *answered_at + timeout + KEEP_ALIVE_INTERVAL {
                failed.push((*id, dialer.node, ErrorKind::TimedOut));
            }
        }
        state.connections = connections;
        failed
    }

    pub(crate) fn fail(&self, id: u64, error: ErrorKind) {
        if let Some(end) = self.0.lock().connection_end(id, DIALER_SIDE) {
            end.sent.clear();
            end.ending = Some(Err(error));
            end.reader.take().into_iter().for_each(Waker::wake);
        }
    }
}

impl State {
    fn can_reach(&self, from: usize, to: usize) -> bool {
        !self.hosts[to].is_off && !self.hosts[from].paths[to].is_down
    }

    fn firewall_rejects(&self, from: usize, to: usize) -> bool {
        self.has_firewall && self.hosts[from].paths[to].is_down
    }

    fn arrival_time(&mut self, from: usize, to: usize) -> Millis {
        clock::now() + self.hosts[from].paths[to].delay + self.random.within(1..4)
    }

    fn connection_end(&mut self, id: u64, side: usize) -> Option<&mut ConnectionEnd> {
        Some(&mut self.connections.get_mut(&id)?.ends[side])
    }

    fn send(&mut self, id: u64, side: usize, segment: Segment) {
        let Some(Connection { ends, .. }) = self.connections.get(&id) else { return };
        let (from, to, is_first) = (ends[side].node, ends[1 - side].node, ends[side].sent.is_empty());
        let at = self.arrival_time(from, to);
        if is_first {
            self.queue.add(at, Event::Segments { connection: id, side });
        }
        self.connection_end(id, side).expect("it was just found").sent.push_back((at, segment));
    }

    fn accept(&mut self, id: u64, network: &Network) {
        let [dialer, acceptor] = &mut self.connections.get_mut(&id).expect("its segment has arrived").ends;
        let listener = self.hosts[acceptor.node].listener.as_ref().filter(|_| dialer.is_owned);
        let answer = match listener.and_then(|listener| listener.try_reserve().ok()) {
            Some(slot) => {
                acceptor.is_owned = true;
                slot.send((
                    Box::new(Stream { network: network.clone(), id, side: 1 - DIALER_SIDE }),
                    address(dialer.node),
                ));
                Segment::SynAck
            }
            None => Segment::Reset,
        };
        self.send(id, 1 - DIALER_SIDE, answer);
    }

    fn receive(&mut self, id: u64, side: usize, segment: Segment) {
        let Some(end) = self.connection_end(id, side) else { return };
        match segment {
            Segment::Data(_) if !end.is_owned => return self.send(id, side, Segment::Reset),
            Segment::Data(_) if end.ending.is_some() => {}
            Segment::Data(bytes) => end.received.extend(bytes),
            Segment::Syn | Segment::SynAck => end.is_connected = true,
            Segment::Fin => end.ending = end.ending.or(Some(Ok(()))),
            Segment::Reset if side == DIALER_SIDE && !end.is_connected => {
                end.ending = Some(Err(ErrorKind::ConnectionRefused))
            }
            Segment::Reset => end.ending = Some(Err(ErrorKind::ConnectionReset)),
        }
        end.reader.take().into_iter().for_each(Waker::wake);
    }

    fn close(&mut self, id: u64, side: usize) {
        let Some(end) = self.connection_end(id, side).filter(|end| end.is_owned) else { return };
        end.is_owned = false;
        // A kernel that has given up says nothing more.
        if !matches!(end.ending, Some(Err(_))) {
            self.send(id, side, Segment::Fin);
        }
    }
}

/// One end of a connection. Its send buffer has no limit.
struct Stream {
    network: Network,
    id: u64,
    side: usize,
}

impl std::fmt::Debug for Stream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "connection {}", self.id)
    }
}

impl Stream {
    /// Waits until `check` has a result.
    fn poll(
        &self,
        context: &Context<'_>,
        check: impl FnOnce(&mut ConnectionEnd) -> Option<Result<(), ErrorKind>>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.network.0.lock();
        let Some(end) = state.connection_end(self.id, self.side) else {
            return Poll::Ready(Err(ErrorKind::NotConnected.into()));
        };
        let Some(result) = check(end) else {
            end.reader = Some(context.waker().clone());
            return Poll::Pending;
        };
        Poll::Ready(result.map_err(Into::into))
    }

    fn poll_connected(&self, context: &Context<'_>) -> Poll<io::Result<()>> {
        self.poll(context, |end| if end.is_connected { Some(Ok(())) } else { end.ending })
    }

    fn send(&self, segment: Segment) -> io::Result<()> {
        let mut state = self.network.0.lock();
        if state
            .connection_end(self.id, self.side)
            .is_none_or(|end| !end.is_owned || matches!(end.ending, Some(Err(_))))
        {
            return Err(ErrorKind::BrokenPipe.into());
        }
        state.send(self.id, self.side, segment);
        Ok(())
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.poll(context, |end| {
            let bytes = end.received.as_slices().0;
            if bytes.is_empty() {
                return end.ending;
            }
            let length = bytes.len().min(into.remaining());
            into.put_slice(&bytes[..length]);
            end.received.drain(..length);
            Some(Ok(()))
        })
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(self.send(Segment::Data(bytes.to_vec())).map(|()| bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.send(Segment::Fin))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.network.0.lock().close(self.id, self.side);
    }
}
