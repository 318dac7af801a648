//! Explains why a client certificate is refused. The trust decision is webpki's, except for revocation.

use std::sync::Arc;

use files::pem::{self, Facts, Revocations};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme};

/// TLS 1.3 clients send no certificate with an algorithm that the server does not request. Requesting this one makes
/// such certificates visible, so that the log can explain the refusal.
const EXTRA_SCHEME: SignatureScheme = SignatureScheme::ED448;

/// Delegates to webpki, and replaces its missing or misleading error messages.
#[derive(Debug)]
pub(super) struct ExplainingVerifier {
    pub(super) inner: Arc<dyn ClientCertVerifier>,
    pub(super) authorities: Vec<CertificateDer<'static>>,
    pub(super) revocations: Arc<Revocations>,
}

/// Continues a message after the words `its certificate`.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct RejectReason(String);

impl From<RejectReason> for Error {
    fn from(unfit: RejectReason) -> Self {
        CertificateError::Other(OtherError(Arc::new(unfit))).into()
    }
}

impl ExplainingVerifier {
    /// Explains the error, and names the CA if its certificate is at fault.
    fn explain(&self, error: Error, own: &CertificateDer<'_>, others: &[CertificateDer<'_>], now: UnixTime) -> Error {
        let Error::InvalidCertificate(why) = &error else { return error };
        let known: Vec<&[u8]> = others.iter().chain(&self.authorities).map(AsRef::as_ref).collect();
        let path = pem::path(own, &known);
        let fault = match why {
            CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. } => {
                explain_ca_validity(&path, i64::try_from(now.as_secs()).unwrap_or(i64::MAX))
            }
            CertificateError::BadSignature
            | CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
                Some(explain_signature(&path))
            }
            _ => None,
        };
        fault.map_or(error, |why| RejectReason(why).into())
    }
}

/// Finds a CA outside its validity period. webpki's error already covers the client's own certificate.
fn explain_ca_validity(path: &[Facts<'_>], now: i64) -> Option<String> {
    let (own, above) = path.split_first()?;
    let it = above.iter().find(|it| own.in_force.contains(&now) && !it.in_force.contains(&now))?;
    let what = if *it.in_force.end() < now { "has expired" } else { "is not valid yet" };
    Some(format!("is valid, but the certificate of its CA `{}` {what}", it.name()))
}

fn explain_signature(path: &[Facts<'_>]) -> String {
    for (at, it) in path.iter().enumerate() {
        let whose = if at == 0 { String::new() } else { format!("has a CA, `{}`, which ", it.name()) };
        if let Some(key) = it.unfit_key() {
            return format!("{whose}has a key of {key}: {}", pem::FIT_KEYS);
        }
        // CAs in `client_ca` are trusted regardless of their signature.
        if let Some(how) = it.unfit_signature().filter(|_| it.issuer != it.subject) {
            return format!("{whose}is signed with {how}, which is not supported: have it signed again with SHA-256");
        }
    }
    let authority = path.get(1).map(Facts::name).unwrap_or_default();
    format!("was not signed with the key of `{authority}`: if that CA was recreated, update client_ca")
}

impl ClientCertVerifier for ExplainingVerifier {
    fn offer_client_auth(&self) -> bool {
        self.inner.offer_client_auth()
    }
    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }
    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.authorities.is_empty() {
            return Err(RejectReason(
                "has no trusted CA, because new CAs need a usable `crl`: correct that file".into(),
            )
            .into());
        }
        if let Some(facts) = Facts::of(own) {
            // RFC 8446, 4.4.2.2: such a certificate gets the alert `unsupported_certificate`.
            if facts.version != 3 {
                return Err(CertificateError::InvalidPurpose.into());
            }
            if let Some(key) = facts.unfit_key() {
                return Err(RejectReason(format!("has a key of {key}: {}", pem::FIT_KEYS)).into());
            }
        }
        let verified = self.inner.verify_client_cert(own, others, now);
        let verified = verified.map_err(|error| self.explain(error, own, others, now))?;
        let chain = || std::iter::once(own).chain(others).map(AsRef::as_ref);
        // Identities, tickets and revocation all depend on our reading of the chain.
        if chain().any(|der| Facts::of(der).is_none()) {
            return Err(RejectReason("or one in its chain cannot be read: issue a new one".into()).into());
        }
        if self.revocations.revokes(chain()) {
            return Err(CertificateError::Revoked.into());
        }
        Ok(verified)
    }
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls12_signature(message, own, signed)
    }
    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.inner.verify_tls13_signature(message, own, signed)
    }
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = self.inner.supported_verify_schemes();
        // If certificates are optional, a client with an unsupported one may connect without it.
        if self.client_auth_mandatory() {
            schemes.push(EXTRA_SCHEME);
        }
        schemes
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::path::Path;
    use std::process::Stdio;

    use brokerd_base::tickets::Tickets;
    use brokerd_config::{self as config, Kind};
    use rustls::ServerConfig;
    use tokio::net::TcpListener;

    use super::super::certificate;
    use super::*;
    use crate::transport::epoll::with_epoll;
    use crate::transport::{StdSocket, Transport};

    /// A certificate `own` signed by `ca`, and variants that the server must refuse.
    const CERTIFICATES: &str = r"
    new='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
    sign='openssl x509 -req -in own.csr -CA ca.pem -CAkey ca.key -days 9'
    openssl req -x509 $new -subj /CN=ca -keyout ca.key -out ca.pem
    openssl req $new -subj /CN=own -keyout own.key -out own.csr
    echo basicConstraints=CA:false >any.ext
    echo extendedKeyUsage=serverAuth >server.ext
    $sign -set_serial 2 -extfile any.ext -out good.pem
    $sign -set_serial 3 -out version1.pem
    $sign -set_serial 4 -extfile server.ext -out server.pem
    openssl req -x509 -key own.key -subj /CN=own -out authority.pem
    openssl req -x509 $new -subj /CN=other -keyout other.key -out other.pem
    openssl x509 -req -in own.csr -CA other.pem -CAkey other.key -set_serial 5 -extfile any.ext -out stranger.pem
    ";

    /// Certificates with weak keys, old signatures or faulty CAs, as found on real devices.
    const FAULTY_CERTIFICATES: &str = r"
    sign='openssl x509 -req -CA ca.pem -CAkey ca.key -extfile any.ext'
    request() { openssl req -new -key $1.key -subj /CN=$1 -out $1.csr; }
    openssl genrsa -out rsa.key 1024 && request rsa && $sign -in rsa.csr -days 9 -out rsa.pem
    openssl ecparam -name secp521r1 -genkey -noout -out p521.key && request p521 && $sign -in p521.csr -days 9 -sha512 -out p521.pem
    $sign -in own.csr -days 9 -sha1 -out sha1.pem
    printf 'basicConstraints=CA:true\nnameConstraints=permitted;DNS:example.org\n' >authority.ext
    cp own.key middle.key && request middle
    openssl x509 -req -CA ca.pem -CAkey ca.key -in middle.csr -days 5 -extfile authority.ext -out middle.pem
    printf 'basicConstraints=CA:false\nsubjectAltName=DNS:example.net\n' >names.ext
    openssl x509 -req -CA middle.pem -CAkey middle.key -in own.csr -days 20 -extfile names.ext -out names.pem
    openssl x509 -req -CA middle.pem -CAkey middle.key -in own.csr -days 20 -extfile any.ext -out below.pem
    openssl req -x509 -key own.key -subj /CN=ca -out new-ca.pem
    openssl x509 -req -CA new-ca.pem -CAkey own.key -in own.csr -days 9 -extfile any.ext -out renewed.pem
    ";

    fn run_script(directory: &Path, script: &str) {
        let made = std::process::Command::new("sh").args(["-ec", script]).current_dir(directory).output().unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    }

    fn mtls_config(directory: &Path) -> ServerConfig {
        let at = |name: &str| directory.join(name);
        let tls = config::Tls {
            certificate: at("ca.pem"),
            key: at("ca.key"),
            client_ca: Some(at("ca.pem")),
            crl: None,
            require_client_certificate: true,
            max_handshakes: 1,
            common_name: <_>::default(),
        };
        (*certificate::load(Kind::Tls, &tls, &Tickets::default(), None).unwrap().config).clone()
    }

    /// The server's result for an OpenSSL client with these arguments, and the number of the alert that the client
    /// received.
    async fn handshake(
        config: Arc<ServerConfig>,
        directory: &Path,
        arguments: &[&str],
    ) -> (Result<(), String>, Option<u8>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut client = tokio::process::Command::new("openssl");
        client.args(["s_client", "-ign_eof", "-connect", &address, "-key", "own.key"]).args(arguments);
        client.current_dir(directory).stdin(Stdio::null()).kill_on_drop(true);
        let server = async {
            let (socket, _) = listener.accept().await.unwrap();
            let server = Transport::plain(StdSocket::Tcp(socket.into_std().unwrap())).unwrap();
            let server = server.secured(config, Vec::new()).unwrap();
            while server.is_handshaking() {
                server.readable().await.map_err(|error| error.to_string())?;
                server.shake_hands().map_err(|error| error.to_string())?;
            }
            server.close();
            Ok(())
        };
        let (outcome, said) = tokio::join!(server, client.output());
        let said = String::from_utf8_lossy(&said.unwrap().stderr).into_owned();
        let alert = said.split("SSL alert number ").nth(1).and_then(|it| it.split_whitespace().next()?.parse().ok());
        (outcome, alert)
    }

    #[tokio::test]
    async fn refused_certificate_has_alert_and_log() {
        with_epoll(async {
            let directory = tempfile::tempdir().unwrap();
            run_script(directory.path(), CERTIFICATES);
            let config = Arc::new(mtls_config(directory.path()));
            let mut late = (*config).clone();
            late.time_provider = Arc::new(FutureClock);
            for version in ["-tls1_2", "-tls1_3"] {
                for (config, shown, alert, why) in [
                    (config.clone(), "good.pem", None, None),
                    (config.clone(), "version1.pem", Some(43), Some("its certificate has version 1")),
                    (config.clone(), "server.pem", Some(43), Some("its certificate is not a client certificate")),
                    (config.clone(), "authority.pem", Some(46), Some("its certificate is a CA certificate")),
                    (
                        config.clone(),
                        "stranger.pem",
                        Some(48),
                        Some("its certificate is from a CA that is not in client_ca"),
                    ),
                    (Arc::new(late.clone()), "good.pem", Some(45), Some("its certificate has expired")),
                ] {
                    let (outcome, told) = handshake(config, directory.path(), &[version, "-cert", shown]).await;
                    assert_eq!(told, alert, "{version} {shown}: {outcome:?}");
                    assert_eq!(outcome.is_ok(), why.is_none(), "{version} {shown}: {outcome:?}");
                    assert!(outcome.err().is_none_or(|said| said.contains(why.unwrap())), "{version} {shown}");
                }
                let unsure = [version, "-cert", "good.pem", "-verify_return_error"];
                let said = handshake(config.clone(), directory.path(), &unsure).await.0.unwrap_err();
                assert!(said.contains("it does not know the CA of the listener's certificate"), "{version}: {said}");
            }
        })
        .await;
    }

    #[tokio::test]
    async fn refused_certificate_gets_its_real_reason() {
        with_epoll(async {
            let directory = tempfile::tempdir().unwrap();
            run_script(directory.path(), CERTIFICATES);
            run_script(directory.path(), FAULTY_CERTIFICATES);
            let config = Arc::new(mtls_config(directory.path()));
            let mut late = mtls_config(directory.path());
            late.time_provider = Arc::new(FutureClock);
            let late = Arc::new(late);
            for version in ["-tls1_2", "-tls1_3"] {
                let rare = [version, "-cert", "p521.pem", "-key", "p521.key"];
                assert!(handshake(config.clone(), directory.path(), &rare).await.0.is_ok(), "{version}");
                for (config, name, key, why) in [
                    (&config, "rsa", "rsa.key", "has a key of RSA with 1024 bits: use P-256"),
                    (&config, "sha1", "own.key", "is signed with SHA-1"),
                    (&config, "names", "own.key", "has a name that its CA may not certify"),
                    (&late, "below", "own.key", "is valid, but the certificate of its CA `middle` has expired"),
                    (&config, "renewed", "own.key", "was not signed with the key of `ca`"),
                ] {
                    let file = format!("{name}.pem");
                    let arguments = [version, "-cipher", "ALL:@SECLEVEL=0", "-cert", &file, "-key", key];
                    let with_chain = [&arguments[..], &["-cert_chain", "middle.pem"]].concat();
                    let said = handshake(config.clone(), directory.path(), &with_chain).await.0.unwrap_err();
                    assert!(
                        said.contains(&format!("its certificate {why}")) && said.len() < 250,
                        "{version} {name}: {said}"
                    );
                }
            }
        })
        .await;
    }

    #[derive(Debug)]
    struct FutureClock;

    impl rustls::time_provider::TimeProvider for FutureClock {
        fn current_time(&self) -> Option<UnixTime> {
            let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
            Some(UnixTime::since_unix_epoch(now + std::time::Duration::from_secs(10 * 86_400)))
        }
    }
}
