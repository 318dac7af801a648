//! Accepts a session ticket only while the client's certificate is valid. Resumption skips certificate verification, so
//! an expired or revoked certificate requires a full handshake.

use std::sync::Arc;

use brokerd_base::time;
use files::pem::{Facts, Revocations};
use rustls::server::ProducesTickets;

#[derive(Debug)]
pub(super) struct ValidatingTicketer {
    pub(super) tickets: Arc<dyn ProducesTickets>,
    pub(super) revocations: Arc<Revocations>,
    pub(super) needs_certificate: bool,
}

impl ProducesTickets for ValidatingTicketer {
    fn enabled(&self) -> bool {
        self.tickets.enabled()
    }
    fn lifetime(&self) -> u32 {
        self.tickets.lifetime()
    }
    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.tickets.encrypt(plain)
    }
    fn decrypt(&self, cipher: &[u8]) -> Option<Vec<u8>> {
        let now = i64::try_from(time::wall().as_secs()).unwrap_or(i64::MAX);
        let session = self.tickets.decrypt(cipher)?;
        let chain: Vec<_> = certificates(&session).collect();
        let is_missing = self.needs_certificate && chain.is_empty();
        let has_expired = chain.iter().any(|(_, it)| *it.in_force.end() <= now);
        let is_revoked = self.revocations.revokes(chain.iter().map(|(der, _)| *der));
        (!is_missing && !has_expired && !is_revoked).then_some(session)
    }
}

/// The certificates in a session, each with the bytes from its start on. The session format is private to rustls, but
/// contains the client's chain unchanged. So every byte sequence that parses as a certificate counts.
fn certificates(session: &[u8]) -> impl Iterator<Item = (&[u8], Facts<'_>)> {
    const SEQUENCE: u8 = 0x30;
    let starts = session.iter().enumerate().filter(|(_, byte)| **byte == SEQUENCE);
    starts.filter_map(|(at, _)| Some((&session[at..], Facts::of(&session[at..])?)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::path::Path;

    use brokerd_base::tickets::Tickets;
    use brokerd_config::{self as config, Kind};
    use rustls::pki_types::UnixTime;
    use rustls::sign::SingleCertAndKey;
    use rustls::time_provider::TimeProvider;
    use rustls::{ClientConfig, ClientConnection, HandshakeKind, RootCertStore, ServerConfig, ServerConnection};

    use super::super::certificate;
    use super::*;

    #[derive(Debug)]
    struct PastClock;

    impl TimeProvider for PastClock {
        fn current_time(&self) -> Option<UnixTime> {
            Some(UnixTime::since_unix_epoch(std::time::Duration::from_secs(951_868_800)))
        }
    }

    /// Writes a self-signed certificate, valid until the end of `last_year`, and its key.
    fn issue(directory: &Path, name: &str, last_year: i32) -> rcgen::Certificate {
        let (key, mut params) = (rcgen::KeyPair::generate().unwrap(), rcgen::CertificateParams::default());
        params.subject_alt_names = vec![rcgen::SanType::DnsName("localhost".try_into().unwrap())];
        params.not_after = rcgen::date_time_ymd(last_year, 12, 31);
        let certificate = params.self_signed(&key).unwrap();
        std::fs::write(directory.join(format!("{name}.pem")), certificate.pem()).unwrap();
        std::fs::write(directory.join(format!("{name}.key")), key.serialize_pem()).unwrap();
        certificate
    }

    fn handshake(client: &Arc<ClientConfig>, server: &Arc<ServerConfig>) -> HandshakeKind {
        let mut client = ClientConnection::new(client.clone(), "localhost".try_into().unwrap()).unwrap();
        let mut server = ServerConnection::new(server.clone()).unwrap();
        while client.wants_write() || server.wants_write() {
            let (mut out, mut back) = (Vec::new(), Vec::new());
            while client.wants_write() {
                client.write_tls(&mut out).unwrap();
            }
            let mut out = &out[..];
            while !out.is_empty() {
                server.read_tls(&mut out).unwrap();
                server.process_new_packets().unwrap();
            }
            while server.wants_write() {
                server.write_tls(&mut back).unwrap();
            }
            let mut back = &back[..];
            while !back.is_empty() {
                client.read_tls(&mut back).unwrap();
                client.process_new_packets().unwrap();
            }
        }
        assert!(server.peer_certificates().is_some(), "whose connection it is must be known, resumed or not");
        server.handshake_kind().unwrap()
    }

    #[test]
    fn tls_session_ends_with_client_certificate() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        let mut roots = RootCertStore::empty();
        roots.add(issue(directory.path(), "server", 2090).der().clone()).unwrap();
        for (last_year, then) in [(2090, HandshakeKind::Resumed), (2001, HandshakeKind::Full)] {
            issue(directory.path(), "client", last_year);
            let tls = config::Tls {
                certificate: at("server.pem"),
                key: at("server.key"),
                client_ca: Some(at("client.pem")),
                crl: None,
                require_client_certificate: true,
                max_handshakes: 1,
                common_name: <_>::default(),
            };
            let mut server = (*certificate::load(Kind::Tls, &tls, &Tickets::default(), None).unwrap().config).clone();
            server.time_provider = Arc::new(PastClock); // it accepts certificates that have expired by today
            let server = Arc::new(server);
            for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
                let provider = Arc::new(files::tls::provider());
                let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[version]).unwrap();
                let certificates = files::pem::certificates(&at("client.pem")).unwrap();
                let own = files::pem::certified(certificates, &at("client.key")).unwrap();
                let builder = builder.with_root_certificates(roots.clone());
                let client = Arc::new(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))));
                assert_eq!(handshake(&client, &server), HandshakeKind::Full);
                assert_eq!(handshake(&client, &server), then, "{version:?}, until {last_year}");
            }
        }
    }
}
