//! Mutual authentication of nodes. Each node creates a certificate at start, and any certificate is accepted. Both
//! sides then prove that they have the cluster secret, bound to this TLS session.

use std::sync::Arc;

use aws_lc_rs::hmac;
use platform::watch;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, ServerConfig, SignatureScheme};

use crate::secret::{KeyId, Keys, Ring};

const EXPORTER: &[u8] = b"brokerd peer v1";

/// The side that authenticates. The role is part of the proof, which prevents reflection attacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Dialer = 1,
    Acceptor = 2,
}

pub(crate) struct Identity {
    pub(crate) node: String,
    pub(crate) cluster: String,
    /// Changes when the operator replaces the secret.
    ring: watch::Sender<Ring>,
    pub(crate) client: Arc<ClientConfig>,
    pub(crate) server: Arc<ServerConfig>,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot create the TLS identity for peers: {0}")]
pub struct IdentityError(String);

impl Identity {
    pub(crate) fn new(node: &str, cluster: &str, ring: Ring) -> Result<Self, IdentityError> {
        let wrong = |error: &dyn std::fmt::Display| IdentityError(error.to_string());
        let made = rcgen::generate_simple_self_signed(vec!["brokerd".to_owned()]).map_err(|error| wrong(&error))?;
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(made.signing_key.serialize_der()));
        let crypto = Arc::new(files::tls::provider());
        let mut server = ServerConfig::builder_with_provider(crypto.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|error| wrong(&error))?
            .with_no_client_auth()
            .with_single_cert(vec![made.cert.der().clone()], key)
            .map_err(|error| wrong(&error))?;
        // A resumed session would rely on the proof of another node.
        server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        let mut client = ClientConfig::builder_with_provider(crypto.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|error| wrong(&error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyCertificate(crypto)))
            .with_no_client_auth();
        client.resumption = rustls::client::Resumption::disabled();
        Ok(Self {
            node: node.to_owned(),
            cluster: cluster.to_owned(),
            ring: watch::Sender::new(ring),
            client: Arc::new(client),
            server: Arc::new(server),
        })
    }

    pub(crate) fn ring(&self) -> Ring {
        self.ring.borrow().clone()
    }

    pub(crate) fn watch_ring(&self) -> watch::Receiver<Ring> {
        self.ring.subscribe()
    }

    /// Replaces the secrets. Links that were authenticated by a removed secret end.
    pub(crate) fn set_ring(&self, ring: Ring) {
        self.ring.send_replace(ring);
    }

    /// Completes when this secret is no longer the one with which this node authenticates.
    pub(crate) async fn await_superseded(&self, id: KeyId) {
        self.await_ring(|ring| ring.current().id() != id).await;
    }

    /// Completes when this node no longer accepts this secret.
    pub(crate) async fn await_secret_dropped(&self, id: KeyId) {
        self.await_ring(|ring| ring.find(id).is_none()).await;
    }

    async fn await_ring(&self, is_so: impl Fn(&Ring) -> bool) {
        let _ = self.watch_ring().wait_for(is_so).await; // it cannot fail: this identity owns the sender
    }

    /// A node's proof for one TLS session, from these keys and the session's exporter.
    pub(crate) fn proof(&self, keys: &Keys, exporter: &[u8; 32], role: Role, node: &str, generation: u64) -> Vec<u8> {
        hmac::sign(keys.peer_proof(), &self.signed_data(exporter, role, node, generation)).as_ref().to_vec()
    }

    /// Returns the accepted secret that matches the other side's proof. Compares in constant time.
    pub(crate) fn verify_proof(
        &self,
        exporter: &[u8; 32],
        role: Role,
        node: &str,
        generation: u64,
        proof: &[u8],
    ) -> Option<Keys> {
        let said = self.signed_data(exporter, role, node, generation);
        let ring = self.ring.borrow();
        ring.iter().find(|keys| hmac::verify(keys.peer_proof(), &said, proof).is_ok()).cloned()
    }

    fn signed_data(&self, exporter: &[u8; 32], role: Role, node: &str, generation: u64) -> Vec<u8> {
        let mut said = exporter.to_vec();
        said.push(role as u8);
        for part in [node, &self.cluster] {
            said.extend_from_slice(&(part.len() as u64).to_be_bytes());
            said.extend_from_slice(part.as_bytes());
        }
        said.extend_from_slice(&generation.to_be_bytes());
        said
    }
}

/// The exported keying material of a TLS session. Both ends have the same value, and no intermediary can know it.
pub(crate) fn exporter<D>(connection: &rustls::ConnectionCommon<D>) -> Result<[u8; 32], rustls::Error> {
    connection.export_keying_material([0; 32], EXPORTER, None)
}

/// Accepts any certificate if the peer signs the handshake with its key.
#[derive(Debug)]
struct AnyCertificate(Arc<CryptoProvider>);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, signed, &self.0.signature_verification_algorithms)
    }
    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, signed, &self.0.signature_verification_algorithms)
    }
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn proof_binds_session_role_node_and_secret() {
        let ours = identity(OLD, &[]);
        let proof = ours.proof(ours.ring().current(), &[1; 32], Role::Dialer, "a", 7);
        assert!(ours.verify_proof(&[1; 32], Role::Dialer, "a", 7, &proof).is_some());
        assert!(ours.verify_proof(&[2; 32], Role::Dialer, "a", 7, &proof).is_none());
        assert!(ours.verify_proof(&[1; 32], Role::Acceptor, "a", 7, &proof).is_none());
        assert!(ours.verify_proof(&[1; 32], Role::Dialer, "b", 7, &proof).is_none());
        assert!(ours.verify_proof(&[1; 32], Role::Dialer, "a", 8, &proof).is_none());
        assert!(identity(NEW, &[]).verify_proof(&[1; 32], Role::Dialer, "a", 7, &proof).is_none());
    }

    const OLD: &str = "a secret of 16 bytes";
    const NEW: &str = "another secret, as long";

    fn identity(secret: &str, accepted: &[&str]) -> Identity {
        Identity::new("a", "c", Ring::derive(secret, accepted.iter().copied(), "c")).unwrap()
    }

    #[test]
    fn old_secret_is_accepted_until_dropped() {
        let (old, ours) = (identity(OLD, &[]), identity(NEW, &[OLD]));
        let proof = old.proof(old.ring().current(), &[1; 32], Role::Dialer, "a", 7);
        let by = ours.verify_proof(&[1; 32], Role::Dialer, "a", 7, &proof).map(|keys| keys.id());
        assert_eq!(by, Some(old.ring().current().id()));
        ours.set_ring(Ring::derive(NEW, [], "c"));
        assert!(ours.verify_proof(&[1; 32], Role::Dialer, "a", 7, &proof).is_none());
    }

    #[test]
    fn replaced_or_dropped_secret_is_signalled() {
        let ours = identity(OLD, &[NEW]);
        let old = ours.ring().current().id();
        let (mut superseded, mut dropped) =
            (Box::pin(ours.await_superseded(old)), Box::pin(ours.await_secret_dropped(old)));
        let mut context = Context::from_waker(Waker::noop());
        assert!(superseded.as_mut().poll(&mut context).is_pending());
        assert!(dropped.as_mut().poll(&mut context).is_pending());
        ours.set_ring(Ring::derive(NEW, [OLD], "c"));
        assert!(superseded.as_mut().poll(&mut context).is_ready());
        assert!(dropped.as_mut().poll(&mut context).is_pending());
        ours.set_ring(Ring::derive(NEW, [], "c"));
        assert!(dropped.as_mut().poll(&mut context).is_ready());
    }
}
