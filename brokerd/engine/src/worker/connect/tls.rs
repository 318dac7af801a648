//! Performs the TLS handshake of a connection. A client holds one of the listener's handshake permits only while the
//! node computes a step. Slow or silent clients therefore block nobody.

use std::io;
use std::io::ErrorKind;

use brokerd_base::metrics::Counter;

use crate::listener::Listener;
use crate::transport::Transport;
use crate::worker::handle::ShardHandle;
use crate::worker::parts::intake::PreConnectMemory;

/// Performs the handshake and counts its result.
///
/// # Errors
/// Returns the problem, or `None` if the client disconnected without sending anything, as port checks do.
pub(crate) async fn run_handshake(
    shard: &ShardHandle,
    transport: &Transport,
    listener: &Listener,
    pre_connect_memory: &mut PreConnectMemory,
) -> Result<(), Option<io::Error>> {
    let mut has_waited = false;
    let shaken = async {
        while transport.is_handshaking() {
            transport.readable().await?;
            let (place, is_late) = listener.place().await;
            has_waited |= is_late;
            // Yield while holding the permit. This bounds how many handshake steps run before the worker's other tasks.
            tokio::task::yield_now().await;
            transport.shake_hands()?;
            drop(place);
            pre_connect_memory.set_size(transport.held());
            shard.borrow_mut().evict_partial_packets();
        }
        Ok(())
    };
    let shaken: io::Result<()> = shaken.await;
    let shard = shard.borrow();
    let counters = shard.counters();
    if has_waited {
        counters.inc(Counter::TlsWaited);
    }
    counters.inc(match &shaken {
        Ok(()) if transport.is_resumed() => Counter::TlsResumed,
        Ok(()) => Counter::TlsFull,
        Err(_) => Counter::TlsFailed,
    });
    shaken.map_err(|error| match error.kind() {
        ErrorKind::InvalidData | ErrorKind::PermissionDenied => Some(error),
        _ if transport.has_begun_handshake() => {
            Some(io::Error::other("it ended the handshake without giving a reason"))
        }
        _ => None,
    })
}
