//! Connects clients with persistent sessions to the nodes of a sandbox.

use super::Sandbox;
use crate::packet::Connect;
use crate::raw::Raw;
use crate::wait::MAX_WAIT;

impl Sandbox {
    /// Connects with a persistent session, and returns the client and Session Present.
    pub async fn connect(&self, node: usize, client: &str) -> (Raw, bool) {
        let connect = Connect::v5(client).persistent();
        let (raw, connack) = Raw::connect_with_ack(self.nodes[node].mqtt, &connect).await;
        (raw.timeout(MAX_WAIT * 3), connack.session_present)
    }

    /// Resumes a session.
    ///
    /// # Panics
    /// If it does not exist.
    pub async fn resume_session(&self, node: usize, client: &str) -> Raw {
        let (raw, session_present) = self.connect(node, client).await;
        assert!(session_present, "the session of {client} followed to node {node}");
        raw
    }

    /// Starts a new session.
    ///
    /// # Panics
    /// If there was one before.
    pub async fn new_session(&self, node: usize, client: &str) -> Raw {
        let (raw, session_present) = self.connect(node, client).await;
        assert!(!session_present, "{client} had no session");
        raw
    }
}
