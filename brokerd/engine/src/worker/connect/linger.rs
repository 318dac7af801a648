//! Closes sockets gracefully. Closing a socket with unread data resets the connection, and the client may lose the
//! final DISCONNECT or CONNACK. So the worker only shuts down the sending side, then discards input until the client
//! closes or a limit is reached.

use std::future::poll_fn;
use std::io;
use std::time::Duration;

use tokio::time::timeout;

use crate::transport::Transport;
use crate::worker::handle::ShardHandle;
use crate::worker::parts::intake::MAX_LINGERING;

/// Long enough for the client to receive and read the last packet over a slow network.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout while the node stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(500);
/// A client that is sending an oversized packet reads nothing before it has sent all of it.
const MAX_DISCARDED_BYTES: usize = 16 << 20;

/// Closes the transport of a client without a session. A separate task lingers on its socket.
pub(crate) fn close_without_session(shard: &ShardHandle, transport: Transport) {
    transport.close();
    tokio::task::spawn_local(lingering_close(shard.clone(), transport));
}

pub(crate) async fn lingering_close(shard: ShardHandle, transport: Transport) {
    let places = shard.borrow_no_clock().intake_mut().linger_permits.clone();
    if let Ok(_place) = places.try_acquire() {
        transport.end(); // only after all other work for the closed connection is done
        let _ = timeout(TIMEOUT, discard_input(&shard, &transport)).await;
    }
}

pub(crate) async fn await_lingering(shard: &ShardHandle) {
    let places = shard.borrow_no_clock().intake_mut().linger_permits.clone();
    let _ = timeout(SHUTDOWN_TIMEOUT, places.acquire_many(MAX_LINGERING)).await;
}

async fn discard_input(shard: &ShardHandle, transport: &Transport) -> io::Result<()> {
    let mut left = MAX_DISCARDED_BYTES;
    loop {
        poll_fn(|cx| transport.poll_socket_ready(cx)).await?;
        let read = transport.skip(&mut shard.borrow_no_clock().intake_mut().buffer);
        match read {
            Ok(0) => return Ok(()),
            Ok(read) => left = left.checked_sub(read).ok_or(io::ErrorKind::FileTooLarge)?,
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
            Err(error) => return Err(error),
        }
        tokio::task::yield_now().await; // let other tasks run first
    }
}
