//! CAs, client certificates and revocation lists in a temporary directory, as OpenSSL creates them.

use std::process::Command;

/// The configuration of `openssl ca`. Without `crlnumber` and extensions, it writes version 1 CRLs.
const OPENSSL_CONFIG: &str = "[ca]
default_ca = own
[own]
database = index.txt
default_md = sha256
default_crl_days = 30
[numbered]
database = index.txt
default_md = sha256
default_crl_days = 30
crlnumber = number.txt
[version2]
authorityKeyIdentifier = keyid
issuingDistributionPoint = critical, @point
[point]
fullname = URI:http://127.0.0.1/ca.crl
[delta]
2.5.29.27 = critical, DER:02:01:01
";

/// Each certificate is in `NAME.pem`, and its key in `NAME.key`. `server` is a self-signed one for 127.0.0.1.
pub struct Pki(tempfile::TempDir);

impl Default for Pki {
    fn default() -> Self {
        Self::new()
    }
}

impl Pki {
    #[must_use]
    pub fn new() -> Self {
        let pki = Self(tempfile::tempdir().unwrap());
        let server = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
        pki.write("server.pem", server.cert.pem());
        pki.write("server.key", server.signing_key.serialize_pem());
        pki.write("ca.cnf", OPENSSL_CONFIG);
        pki
    }

    #[must_use]
    pub fn file(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    #[must_use]
    pub fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.file(name)).unwrap()
    }

    /// Replaces the file atomically, because a node may read it at any time.
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.file("new"), content).unwrap();
        std::fs::rename(self.file("new"), self.file(name)).unwrap();
    }

    /// Creates a CA. Its common name is `name` up to the first `+`, so that two CAs can share a common name.
    pub fn ca(&self, name: &str, issuer: Option<&str>, serial: u32) {
        self.issue(name, issuer, serial, true);
    }

    pub fn client(&self, name: &str, issuer: &str, serial: u32) {
        self.issue(name, Some(issuer), serial, false);
    }

    fn issue(&self, name: &str, issuer: Option<&str>, serial: u32, is_ca: bool) {
        let common_name = name.split('+').next().unwrap();
        let issuer = issuer.map(|ca| format!("-CA {ca}.pem -CAkey {ca}.key")).unwrap_or_default();
        self.openssl(&format!(
            "req -x509 -config ca.cnf -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={common_name} \
             {issuer} -set_serial {serial} -addext basicConstraints=CA:{is_ca} -keyout {name}.key -out {name}.pem"
        ));
    }

    /// A revocation list in PEM. `options` are for `openssl ca`, such as `-crlexts version2` or `-crlexts delta`.
    #[must_use]
    pub fn crl(&self, ca: &str, serials: impl IntoIterator<Item = u32>, options: &str) -> String {
        let line = |serial| format!("R\t491231000000Z\t200101000000Z\t{serial:08X}\tunknown\t/CN={serial}\n");
        self.write("index.txt", serials.into_iter().map(line).collect::<String>());
        self.openssl(&format!("ca -config ca.cnf -gencrl -cert {ca}.pem -keyfile {ca}.key {options}"))
    }

    /// A CRL with a CRL number, issued on this day of January 2020.
    #[must_use]
    pub fn numbered_crl(&self, ca: &str, serials: &[u32], number: u8, day: u8) -> String {
        self.write("number.txt", format!("{number:02X}\n"));
        self.crl(ca, serials.iter().copied(), &format!("-name numbered -crl_lastupdate 202001{day:02}000000Z"))
    }

    pub fn openssl(&self, arguments: &str) -> String {
        let output = Command::new("openssl").args(arguments.split_whitespace()).current_dir(&self.0).output().unwrap();
        assert!(output.status.success(), "openssl {arguments}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }
}
