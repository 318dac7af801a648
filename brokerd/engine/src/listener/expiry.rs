//! Finds reasons why clients refuse a certificate in use, now or soon, and expired revocation lists.

use std::sync::Arc;
use std::time::Duration;

use files::pem::{Facts, Purpose, Revocations};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, Error, RootCertStore};

use crate::transport;

const DAY: i64 = 86_400;
/// Automatic renewal usually happens when a third of the lifetime is left. If less than a sixth is left, it has failed.
/// For certificates valid for years, the warning comes two weeks before expiry.
const LIFETIME_DIVISOR: i64 = 6;
const WARN_BEFORE: i64 = 14 * DAY;

/// Why clients refuse a chain, now or soon, with the remedy. Ignores the root, because clients use their own copy.
pub(super) fn cert_warning(chain: &[CertificateDer<'_>], now: i64) -> Option<String> {
    let all = chain.iter().filter_map(|it| Facts::of(it)).enumerate();
    let matter = all.filter(|(at, it)| *at == 0 || it.issuer != it.subject);
    let judged = matter.filter_map(|(at, it)| check_validity(&it, now).or_else(|| check_usage(&it, at == 0)));
    judged.chain(check_chain(chain, now)).min_by_key(|(order, _)| *order).map(|(_, what)| what)
}

/// Reports an expired revocation list. The list stays active, because a late CA must not lock out all clients.
pub(super) fn crl_warning(revocations: &Revocations, now: i64) -> Option<String> {
    let (next_update, name) = revocations.next_update().filter(|(at, _)| *at < now)?;
    let what =
        format!("the revocation list of `{name}` expired {} ago", format_duration(now.saturating_sub(next_update)));
    Some(format!("{what}, and may lack later revocations: replace it with a new list from that CA"))
}

/// Problems with the key, signature or purpose, in the same words as for client certificates.
fn check_usage(it: &Facts<'_>, is_own: bool) -> Option<(i64, String)> {
    let name = it.name();
    if is_own && !it.is_for(Purpose::Server) {
        let why = "is not for servers (extendedKeyUsage lacks serverAuth), and clients refuse it";
        return Some((1, format!("the certificate of `{name}` {why}: issue one for a server")));
    }
    if let Some(key) = it.unfit_key() {
        let why = format!("has a key of {key}, which many clients refuse: {}", files::pem::FIT_KEYS);
        return Some((2, format!("the certificate of `{name}` {why}")));
    }
    let how = it.unfit_signature().filter(|_| it.issuer != it.subject)?;
    let why = format!("is signed with {how}, which many clients refuse: have it signed again with SHA-256");
    Some((2, format!("the certificate of `{name}` {why}")))
}

/// Problems between the certificates of a chain: wrong signatures, or names that a CA may not certify.
fn check_chain(chain: &[CertificateDer<'_>], now: i64) -> Option<(i64, String)> {
    let (own, above) = chain.split_first()?;
    let mut roots = RootCertStore::empty();
    roots.add(above.last()?.clone().into_owned()).ok()?;
    let provider = Arc::new(files::tls::provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().ok()?;
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now.try_into().ok()?));
    let any = ServerName::try_from("localhost").ok()?; // the name is checked last
    let Err(Error::InvalidCertificate(why)) = verifier.verify_server_cert(own, above, &any, &[], now) else {
        return None;
    };
    let fault = match &why {
        CertificateError::BadSignature => "is signed with another key than that of the certificate above it",
        // OpenSSL creates server certificates with CA:true by default, and accepts them.
        CertificateError::Other(other) if other.to_string() != "CaUsedAsEndEntity" => {
            transport::explain_webpki(&other.to_string())?
        }
        _ => return None,
    };
    let name = Facts::of(own)?.name();
    Some((1, format!("the certificate of `{name}` {fault}, and clients refuse it: issue a new one")))
}

/// Returns a problem with its rank. The lowest rank is reported.
fn check_validity(it: &Facts<'_>, now: i64) -> Option<(i64, String)> {
    let (begin, end) = (*it.in_force.start(), *it.in_force.end());
    let (name, left) = (it.name(), end.saturating_sub(now));
    let renew = "put a new one in the file, which is read again within a minute";
    if left < 0 {
        let ago = format_duration(-left);
        return Some((0, format!("the certificate of `{name}` expired {ago} ago, and clients refuse it: {renew}")));
    }
    if begin > now {
        let wait = format_duration(begin - now);
        let what = format!("the certificate of `{name}` is not valid for another {wait}, and clients refuse it");
        return Some((1, format!("{what}: check the clocks of this machine and of the issuer")));
    }
    if left < WARN_BEFORE.min(end.saturating_sub(begin) / LIFETIME_DIVISOR) {
        return Some((2, format!("the certificate of `{name}` expires in {}: {renew}", format_duration(left))));
    }
    (it.version < 3).then(|| {
        let what = format!("the certificate of `{name}` is of version 1, which many clients refuse");
        let how = "`openssl x509 -req -extfile FILE`, where FILE has `subjectAltName=DNS:` and its name";
        (3, format!("{what}: issue it again with {how}"))
    })
}

fn format_duration(seconds: i64) -> String {
    match seconds {
        0..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} hours", seconds / 3_600),
        _ => format!("{} days", seconds / DAY),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn chain(begin: i64, end: i64) -> Vec<CertificateDer<'static>> {
        let made = |name: &str, begin: i64, end: i64| {
            let mut params = rcgen::CertificateParams::default();
            params.distinguished_name.push(rcgen::DnType::CommonName, name);
            params.not_before = rcgen::date_time_ymd(1970, 1, 1) + std::time::Duration::from_secs((begin * DAY) as u64);
            params.not_after = rcgen::date_time_ymd(1970, 1, 1) + std::time::Duration::from_secs((end * DAY) as u64);
            params
        };
        let (root, key) = (made("root", 0, 1), rcgen::KeyPair::generate().unwrap());
        let issuer = rcgen::Issuer::from_params(&root, &key);
        let own = made("pump", begin, end).signed_by(&rcgen::KeyPair::generate().unwrap(), &issuer).unwrap();
        vec![own.der().clone(), root.self_signed(&key).unwrap().der().clone()]
    }

    #[test]
    fn unsuitable_server_certificate_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let script = r"
        new='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
        openssl req -x509 $new -subj /CN=ca -keyout ca.key -out ca.pem
        openssl req $new -subj /CN=own -keyout own.key -out own.csr
        openssl req -newkey rsa:1024 -nodes -subj /CN=small -keyout small.key -out small.csr
        sign='openssl x509 -req -CA ca.pem -CAkey ca.key -days 90'
        echo basicConstraints=CA:false >any.ext
        echo extendedKeyUsage=clientAuth >client.ext
        $sign -in own.csr -extfile any.ext -out good.pem
        $sign -in own.csr -extfile any.ext -sha1 -out sha1.pem
        $sign -in own.csr -extfile client.ext -out client.pem
        $sign -in small.csr -extfile any.ext -out small.pem
        printf 'basicConstraints=CA:true\nnameConstraints=permitted;DNS:example.org\n' >middle.ext
        $sign -in own.csr -extfile middle.ext -out middle.pem
        echo subjectAltName=DNS:example.net >names.ext
        openssl x509 -req -CA middle.pem -CAkey own.key -days 90 -in small.csr -extfile names.ext -out names.pem
        ";
        let made = std::process::Command::new("sh").args(["-ec", script]).current_dir(&directory).output().unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let read = |name: &str| files::pem::certificates(&directory.path().join(format!("{name}.pem"))).unwrap();
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs() as i64;
        for (chain, wanted) in [
            (["good", "ca"], None),
            (["sha1", "ca"], Some("`own` is signed with SHA-1, which many clients refuse")),
            (["client", "ca"], Some("`own` is not for servers")),
            (["small", "ca"], Some("`small` has a key of RSA with 1024 bits")),
            (["names", "middle"], Some("`small` has a name that its CA may not certify")),
        ] {
            let said = cert_warning(&chain.map(read).concat(), now);
            assert_eq!(said.is_some(), wanted.is_some(), "{chain:?}: {said:?}");
            assert!(said.is_none_or(|said| said.contains(wanted.unwrap())), "{chain:?}");
        }
    }

    #[test]
    fn certificate_expiry_is_reported() {
        for (begin, end, today, wanted) in [
            (10, 100, 9, Some("is not valid for another 24 hours")),
            (10, 100, 10, None),
            (10, 100, 85, None),
            (10, 100, 87, Some("`pump` expires in 13 days: put a new one in the file")),
            (10, 4_000, 3_985, None),
            (10, 4_000, 3_987, Some("expires in 13 days")),
            (10, 16, 14, None), // some certificates are valid for six days only
            (10, 100, 103, Some("expired 3 days ago, and clients refuse it")),
        ] {
            let said = cert_warning(&chain(begin, end), today * DAY);
            let is_right = match (&said, wanted) {
                (Some(said), Some(wanted)) => said.contains(wanted),
                (None, None) => true,
                _ => false,
            };
            assert!(is_right, "{begin} to {end} on {today}: {said:?}, not {wanted:?}");
        }
    }
}
