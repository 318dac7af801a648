//! Closes sockets gracefully. Closing a socket with unread data resets the connection, and the client may lose the
//! final DISCONNECT or CONNACK. So the worker only shuts down the sending side, then discards input until the client
//! closes or a limit is reached.

use std::future::poll_fn;
use std::io;
use std::time::Duration;

use tokio::time::timeout;

use crate::transport::Transport;
use crate::worker::handle::Handle;
use crate::worker::parts::intake::PARTING;

/// Long enough for the client to receive and read the last packet over a slow network.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout while the node stops.
const LAST_TIMEOUT: Duration = Duration::from_millis(500);
/// A client that is sending an oversized packet reads nothing before it has sent all of it.
const LIMIT: usize = 16 << 20;

/// Closes the transport of a client without a session. A separate task lingers on its socket.
pub(crate) fn close_without_session(shard: &Handle, transport: Transport) {
    transport.close();
    tokio::task::spawn_local(part(shard.clone(), transport));
}

pub(crate) async fn part(shard: Handle, transport: Transport) {
    let places = shard.look().intake_mut().parting.clone();
    if let Ok(_place) = places.try_acquire() {
        transport.end(); // only after all other work for the closed connection is done
        let _ = timeout(TIMEOUT, drop_rest(&shard, &transport)).await;
    }
}

pub(crate) async fn all_parted(shard: &Handle) {
    let places = shard.look().intake_mut().parting.clone();
    let _ = timeout(LAST_TIMEOUT, places.acquire_many(PARTING)).await;
}

async fn drop_rest(shard: &Handle, transport: &Transport) -> io::Result<()> {
    let mut left = LIMIT;
    loop {
        poll_fn(|cx| transport.poll_socket_ready(cx)).await?;
        let read = transport.skip(&mut shard.look().intake_mut().buffer);
        match read {
            Ok(0) => return Ok(()),
            Ok(read) => left = left.checked_sub(read).ok_or(io::ErrorKind::FileTooLarge)?,
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
            Err(error) => return Err(error),
        }
        tokio::task::yield_now().await; // let other tasks run first
    }
}
