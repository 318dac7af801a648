//! The peer port. Admits nodes that prove the cluster secret, and limits the cost of unauthenticated connections.

use std::sync::Arc;
use std::time::Duration;

use brokerd_base::LogLimit;
use brokerd_base::metrics::Counter;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::{handshake, serve};
use crate::links::port::PeerListener;
use crate::members::core::Core;

/// Limit for concurrent handshakes. Further connections are closed.
const MAX_HANDSHAKES: usize = 128;

/// Accepts connections until it is dropped, which also closes the links.
pub(crate) async fn run(core: Arc<Core>, mut listener: PeerListener) {
    let handshakes = Arc::new(Semaphore::new(MAX_HANDSHAKES));
    let mut links = JoinSet::new();
    let quiet = LogLimit::default();
    let accept_log = LogLimit::default();
    loop {
        let accepted = tokio::select! {
            biased;
            Some(refused) = links.join_next() => {
                if let Ok(Some(refused)) = refused {
                    core.parts.counters.add(Counter::PeerRefused, 1);
                    if let Some(count) = quiet.record() {
                        tracing::warn!(count, "closed a connection to the peer port: {refused}");
                    }
                }
                continue;
            }
            accepted = listener.accept() => accepted,
        };
        let socket = match accepted {
            Ok(socket) => socket,
            Err(error) => {
                // For example, no more file descriptors. This may pass, or needs the operator.
                if let Some(count) = accept_log.record() {
                    tracing::error!(count, "cannot accept connections of peers: {error}");
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let Ok(permit) = handshakes.clone().try_acquire_owned() else {
            core.parts.counters.add(Counter::PeerRefused, 1);
            continue;
        };
        let core = core.clone();
        links.spawn(brokerd_base::boxed(async move {
            let admitted = Box::pin(handshake::admit(&core, socket)).await;
            drop(permit);
            match admitted {
                Ok(Some(admitted)) => {
                    serve::serve(core, admitted).await;
                    None
                }
                Ok(None) => None,
                Err(error) => Some(error),
            }
        }));
    }
}
