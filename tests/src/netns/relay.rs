//! A relay in front of a node, to which `cluster.advertise` points. Delays all traffic, but keeps its order and rate.
//! For kernels without `tc netem`.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Maximum number of delayed chunks on one connection. At this limit, the relay stops reading.
const MAX_CHUNKS: usize = 1024;

#[derive(Debug)]
pub(super) struct Relay(#[expect(dead_code, reason = "its drop ends the tasks")] JoinSet<()>);

impl Relay {
    pub(super) async fn open(at: SocketAddr, to: SocketAddr, delay: Duration) -> Self {
        let tcp = TcpListener::bind(at).await.expect("a port of the network");
        let udp = Arc::new(UdpSocket::bind(at).await.expect("a port of the network"));
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((near, _)) = tcp.accept().await {
                connections.spawn(relay_tcp(near, to, delay));
                while connections.try_join_next().is_some() {}
            }
        });
        tasks.spawn(relay_udp(udp, to, delay));
        Self(tasks)
    }
}

async fn relay_tcp(near: TcpStream, to: SocketAddr, delay: Duration) {
    let Ok(far) = TcpStream::connect(to).await else { return };
    let _ = (near.set_nodelay(true), far.set_nodelay(true));
    let ((near_reads, near_writes), (far_reads, far_writes)) = (near.into_split(), far.into_split());
    tokio::select! {
        () = copy_delayed(near_reads, far_writes, delay) => {}
        () = copy_delayed(far_reads, near_writes, delay) => {}
    }
}

async fn copy_delayed(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, delay: Duration) {
    let (piece_tx, mut pieces) = mpsc::channel::<(Instant, Vec<u8>)>(MAX_CHUNKS);
    let read = async move {
        let mut buffer = vec![0; 16 * 1024];
        while let Ok(size @ 1..) = from.read(&mut buffer).await {
            if piece_tx.send((Instant::now() + delay, buffer[..size].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let write = async move {
        while let Some((due, piece)) = pieces.recv().await {
            tokio::time::sleep_until(due).await;
            if to.write_all(&piece).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(read, write);
}

/// Each sender gets its own socket towards the node, so that replies reach the right sender.
async fn relay_udp(front: Arc<UdpSocket>, to: SocketAddr, delay: Duration) {
    let mut senders: HashMap<SocketAddr, Arc<UdpSocket>> = HashMap::new();
    let mut tasks = JoinSet::new();
    let mut buffer = vec![0; 65_536];
    while let Ok((size, from)) = front.recv_from(&mut buffer).await {
        if let std::collections::hash_map::Entry::Vacant(entry) = senders.entry(from) {
            let back = UdpSocket::bind("0.0.0.0:0").await.expect("a port of the network");
            back.connect(to).await.expect("a host of the network");
            let back = entry.insert(Arc::new(back)).clone();
            tasks.spawn(relay_replies(back, front.clone(), from, delay));
        }
        let (back, datagram) = (senders[&from].clone(), buffer[..size].to_vec());
        tasks.spawn(async move {
            tokio::time::sleep(delay).await;
            let _ = back.send(&datagram).await; // datagrams may be lost
        });
        while tasks.try_join_next().is_some() {}
    }
}

async fn relay_replies(back: Arc<UdpSocket>, front: Arc<UdpSocket>, to: SocketAddr, delay: Duration) {
    let mut tasks = JoinSet::new();
    let mut buffer = vec![0; 65_536];
    loop {
        let Ok(size) = back.recv(&mut buffer).await else {
            tokio::task::yield_now().await; // refused: the node is not running
            continue;
        };
        let (front, datagram) = (front.clone(), buffer[..size].to_vec());
        tasks.spawn(async move {
            tokio::time::sleep(delay).await;
            let _ = front.send_to(&datagram, to).await;
        });
        while tasks.try_join_next().is_some() {}
    }
}
