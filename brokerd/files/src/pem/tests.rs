//! Tests every form that openssl writes and people produce. Each run generates its own keys and certificates.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::path::Path;
use std::process::Command;

use super::*;

/// `root` signs `between`, which signs `leaf`. `other` is self-signed.
const CREATE_CERTS: &str = r"
ec='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
printf 'basicConstraints=critical,CA:true\n' >ca.ext
printf 'subjectAltName=DNS:localhost\n' >leaf.ext
openssl req -x509 $ec -days 30 -subj /CN=root -keyout root.key -out root.pem
openssl req -x509 $ec -days 30 -subj /CN=other -keyout other.key -out other.pem
openssl req $ec -subj /CN=between -keyout between.key -out between.csr
openssl x509 -req -in between.csr -CA root.pem -CAkey root.key -set_serial 2 -days 30 -extfile ca.ext -out between.pem
openssl req $ec -subj /CN=leaf -keyout leaf.key -out leaf.csr
openssl x509 -req -in leaf.csr -CA between.pem -CAkey between.key -set_serial 3 -days 30 -extfile leaf.ext -out leaf.pem
";

fn run_script(directory: &Path, commands: &str) {
    let made = Command::new("sh").args(["-ec", commands]).current_dir(directory).output().unwrap();
    assert!(made.status.success(), "{commands}\n{}", String::from_utf8_lossy(&made.stderr));
}

fn load_chain(directory: &Path, certificate: &str, key: &str) -> Result<Vec<String>, String> {
    let certified = certified(certificates(&directory.join(certificate))?, &directory.join(key))?;
    Ok(certified.cert.iter().map(|it| Facts::of(it).unwrap().name()).collect())
}

/// Asserts that a message contains no part of a key, neither as text nor as printed bytes.
fn assert_no_key_leak(directory: &Path, said: &str) {
    for file in std::fs::read_dir(directory).unwrap() {
        let path = file.unwrap().path();
        let text = String::from_utf8_lossy(&std::fs::read(&path).unwrap()).into_owned();
        let secret = text.split(|character: char| !character.is_ascii_alphanumeric()).filter(|word| word.len() > 11);
        for word in secret {
            assert!(!said.contains(word), "{} is shown: {said}", path.display());
        }
    }
}

#[test]
fn common_pem_and_der_forms_are_read() {
    let directory = tempfile::tempdir().unwrap();
    run_script(directory.path(), CREATE_CERTS);
    let chain = &["leaf", "between"][..];
    for (form, commands, names) in [
        ("as openssl writes them", "cat leaf.pem between.pem >c; cp leaf.key k", chain),
        (
            "in the wrong order, with the root",
            "cat root.pem between.pem leaf.pem >c; cp leaf.key k",
            &["leaf", "between", "root"],
        ),
        (
            "without a line end between them",
            "for it in leaf between; do tr -d '\\n' <$it.pem >>c; done; cp leaf.key k",
            chain,
        ),
        (
            "with typed line ends",
            "for it in leaf.key leaf.pem; do awk '{printf \"%s\\\\n\", $0}' $it >$it.1; done; mv leaf.pem.1 c; mv leaf.key.1 k",
            &["leaf"],
        ),
        ("with blanks for line ends", "tr '\\n' ' ' <leaf.pem >c; tr '\\n' ' ' <leaf.key >k", &["leaf"]),
        (
            "with marks, one within",
            "for it in leaf between; do printf '\\357\\273\\277' >>c; cat $it.pem >>c; done; (printf '\\357\\273\\277'; cat leaf.key) >k",
            chain,
        ),
        (
            "in UTF-16",
            "for it in leaf.pem leaf.key; do (printf '\\377\\376'; iconv -t UTF-16LE $it) >$it.16; done; mv leaf.pem.16 c; mv leaf.key.16 k",
            &["leaf"],
        ),
        (
            "with lines of Windows, indented",
            "sed 's/^/  /; s/$/\\r/' leaf.pem >c; sed 's/^/\\t/; s/$/\\r/' leaf.key >k",
            &["leaf"],
        ),
        (
            "as trusted certificates",
            "openssl x509 -in leaf.pem -trustout -addtrust serverAuth -out c; cp leaf.key k",
            &["leaf"],
        ),
        (
            "with text before and behind",
            "openssl x509 -in leaf.pem -text -out c; echo '# ours' >>c; (echo 'Bag Attributes: <No Attributes>'; cat leaf.key; openssl pkey -in leaf.key -noout -text) >k",
            &["leaf"],
        ),
        (
            "beside one that is commented out",
            "(sed 's/^/#/' other.pem; cat leaf.pem) >c; (sed 's/^/# /' other.key; cat leaf.key) >k",
            &["leaf"],
        ),
        ("in one file", "cat leaf.key leaf.pem between.pem >c; cp c k", chain),
        ("among other keys", "cp leaf.pem c; cat other.key root.key leaf.key >k", &["leaf"]),
        (
            "with the parameters of the curve",
            "cp leaf.pem c; (openssl ecparam -name prime256v1; openssl ec -in leaf.key) >k",
            &["leaf"],
        ),
        (
            "as DER",
            "openssl x509 -in leaf.pem -outform DER -out c; openssl pkey -in leaf.key -outform DER -out k",
            &["leaf"],
        ),
        (
            "of version 1",
            "openssl x509 -req -in leaf.csr -CA root.pem -CAkey root.key -set_serial 4 -out c; cp leaf.key k",
            &["leaf"],
        ),
        (
            "with RSA, as PKCS#1",
            "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=rsa -keyout rsa.key -out c; openssl rsa -in rsa.key -traditional -out k",
            &["rsa"],
        ),
        ("with Ed25519", "openssl req -x509 -newkey ed25519 -nodes -subj /CN=ed -keyout k -out c", &["ed"]),
        (
            "with a new certificate behind the old one",
            "openssl x509 -req -in leaf.csr -CA root.pem -CAkey root.key -set_serial 5 -days 3 -out c; cat leaf.pem between.pem >>c; cp leaf.key k",
            chain,
        ),
        ("in base64, as Kubernetes shows them", "base64 -w 0 leaf.pem >c; base64 leaf.key >k", &["leaf"]),
        (
            "without their first and last lines",
            "sed /-----/d leaf.pem >c; sed /-----/d leaf.key | tr -d '\\n' >k",
            &["leaf"],
        ),
        (
            "with a curve that is written out",
            "cp leaf.pem c; openssl pkey -in leaf.key -ec_param_enc explicit -out k",
            &["leaf"],
        ),
        (
            "without the public half, as Java writes keys",
            "cp leaf.pem c; openssl ec -in leaf.key -no_public | openssl pkcs8 -topk8 -nocrypt -out k; test $(wc -c <k) -lt 170",
            &["leaf"],
        ),
        (
            "the same of P-384",
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-384 -nodes -subj /CN=large -keyout l.key -out c; openssl ec \
             -in l.key -no_public -out k",
            &["large"],
        ),
        (
            "as text of JSON that escapes more than it has to",
            "for it in leaf.pem leaf.key; do awk '{printf \"%s\\\\n\", $0}' $it | sed 's:/:\\\\/:g; s:+:\\\\u002b:g; s:=:\\\\u003d:g' >$it.json; done; mv leaf.pem.json c; mv leaf.key.json k",
            &["leaf"],
        ),
        (
            "out of PKCS#12",
            "openssl pkcs12 -export -inkey leaf.key -in leaf.pem -passout pass:x -out p; openssl pkcs12 -in p -nodes -passin pass:x -out c; cp c k",
            &["leaf"],
        ),
    ] {
        run_script(directory.path(), &format!("rm -f c k; {commands}"));
        let read = load_chain(directory.path(), "c", "k");
        assert_eq!(
            read.as_deref().map(|names| names.iter().map(String::as_str).collect::<Vec<_>>()),
            Ok(names.to_vec()),
            "{form}"
        );
    }
}

#[test]
fn unusable_pem_is_refused_with_remedy() {
    let directory = tempfile::tempdir().unwrap();
    run_script(directory.path(), CREATE_CERTS);
    let key = |commands: &str| format!("cp leaf.pem c; {commands}");
    for (commands, wanted) in [
        (key("cp other.key k"), "does not match the certificate: `openssl pkey"),
        (key("openssl pkey -in leaf.key -aes256 -passout pass:x -out k"), "an encrypted private key"),
        (key("openssl ec -in leaf.key -aes256 -passout pass:x -out k"), "`openssl pkey -in FILE -out open.key`"),
        (key("cp leaf.pem k"), "contains no private key, but a certificate"),
        (key("openssl ec -in other.key -no_public -out k"), "does not match the certificate"),
        (key("openssl pkey -in leaf.key -pubout -out k"), "contains no private key, but a public key"),
        (key("echo nothing >k"), "contains no private key"),
        (key("echo '-----BEGIN OPENSSH PRIVATE KEY-----b3BlbnNzaC1rZXktdjE=-----END OPENSSH PRIVATE KEY-----' >k"), "OpenSSH format: convert a copy to PEM with `ssh-keygen -p -m PEM"),
        (key("openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-224 -out k"), "an unsupported key, P-224: use P-256"),
        (key("openssl ecparam -name secp521r1 -genkey -noout -out k"), "does not match the certificate"),
        (key("openssl ecparam -name secp256k1 -genkey -noout -out k"), "an unsupported key, secp256k1:"),
        (key("openssl genpkey -algorithm ed448 -out k"), "an unsupported key, Ed448:"),
        (key("openssl genrsa -out k 1024"), "an unsupported key, RSA with 1024 bits: use P-256"),
        (key("openssl genrsa -traditional -out k 1023"), "an unsupported key, RSA with 1023 bits:"),
        (key("head -n 3 leaf.key >k"), "has a block in line 1 whose -----BEGIN or -----END line is missing or incomplete"),
        (key("(echo; head -n 2 leaf.key; cat leaf.key) >k"), "has a block in line 2 whose -----BEGIN or -----END line is missing or incomplete"),
        (key("sed '2s/^./*/' leaf.key >k"), "has a block in line 1 with characters that are not base64"),
        (key("openssl genpkey -algorithm ed25519 -outform DER | head -c 40 >k"), "is neither text nor complete DER"),
        (key("sed '1s/-----$//' leaf.key | head -n 3 >k"), "whose -----BEGIN or -----END line is missing or incomplete"),
        ("cp leaf.key c; cp leaf.pem k".into(), "contains no certificate, but a private key"),
        ("cp leaf.csr c; cp leaf.key k".into(), "contains no certificate, but a certificate request"),
        (
            "openssl crl2pkcs7 -nocrl -certfile leaf.pem -out c; cp leaf.key k".into(),
            "it is PKCS#7. `openssl pkcs7 -in FILE -print_certs -out chain.pem`",
        ),
        ("openssl crl2pkcs7 -nocrl -certfile leaf.pem -outform DER -out c; cp leaf.key k".into(), "it is PKCS#7."),
        (
            "openssl pkcs12 -export -inkey leaf.key -in leaf.pem -passout pass:x -out c; cp c k".into(),
            "it is PKCS#12. `openssl pkcs12 -in FILE -nodes -out all.pem`",
        ),
        (key("sed 's/-----/—–/' leaf.key >k"), "has a BEGIN without five hyphens before it in line 1"),
        ("(cat leaf.pem; sed 's/-----/–––––/g' between.pem) >c; cp leaf.key k".into(), "a BEGIN without five hyphens"),
        ("printf '\\376\\355\\376\\355\\0\\0\\0\\2' >c; cp c k".into(), "it is a Java key store. `keytool -importkeystore"),
        // `certutil -encode` puts these lines around any input.
        (
            "(echo -----BEGIN CERTIFICATE-----; openssl crl2pkcs7 -nocrl -certfile leaf.pem -outform DER | base64; echo \
             -----END CERTIFICATE-----) >c; cp leaf.key k"
                .into(),
            "it is PKCS#7.",
        ),
    ] {
        run_script(directory.path(), &format!("rm -f c k; {commands}"));
        let said = load_chain(directory.path(), "c", "k").expect_err(&commands);
        assert!(said.contains(wanted), "{commands}: {said}");
        assert_no_key_leak(directory.path(), &said);
    }
}

#[test]
fn suggested_commands_produce_usable_files() {
    let directory = tempfile::tempdir().unwrap();
    run_script(directory.path(), CREATE_CERTS);
    for (made, command, certificate, key) in [
        (
            "openssl ec -in leaf.key -aes256 -passout pass:x -out FILE",
            "openssl pkey -in FILE -passin pass:x -out out",
            "leaf.pem",
            "out",
        ),
        (
            "openssl crl2pkcs7 -nocrl -certfile leaf.pem -out FILE",
            "openssl pkcs7 -in FILE -print_certs -out out",
            "out",
            "leaf.key",
        ),
        (
            "openssl pkcs12 -export -inkey leaf.key -in leaf.pem -passout pass:x -out FILE",
            "openssl pkcs12 -in FILE -nodes -passin pass:x -out out",
            "out",
            "out",
        ),
    ] {
        run_script(directory.path(), &format!("rm -f FILE out; {made}; {command}"));
        assert_eq!(load_chain(directory.path(), certificate, key), Ok(vec!["leaf".to_owned()]), "{command}");
    }
}

#[test]
fn written_pem_round_trips() {
    let directory = tempfile::tempdir().unwrap();
    run_script(directory.path(), CREATE_CERTS);
    run_script(directory.path(), "cat leaf.pem root.pem >both.pem");
    let both = certificates(&directory.path().join("both.pem")).unwrap();
    assert_eq!(write(&both), std::fs::read_to_string(directory.path().join("both.pem")).unwrap());
    assert_eq!(certificates_in(write(&both).into_bytes()).unwrap(), both);
}

#[test]
fn unreadable_certificate_counts_as_revoked() {
    let (params, key) = (rcgen::CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
    let list = rcgen::CertificateRevocationListParams {
        this_update: rcgen::date_time_ymd(2020, 1, 1),
        next_update: rcgen::date_time_ymd(2090, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: Vec::new(),
        key_identifier_method: rcgen::KeyIdMethod::Sha256,
    };
    let (ca, file) = (params.self_signed(&key).unwrap().der().clone(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, list.signed_by(&rcgen::Issuer::from_params(&params, &key)).unwrap().der()).unwrap();
    let lists = Revocations::read(file.path(), std::slice::from_ref(&ca)).unwrap();
    assert!(!lists.revokes([&ca[..]]));
    assert!(lists.revokes([&ca[..100]]) && lists.revokes([&ca[..], &ca[..100]]));
    for (at, byte) in (0..ca.len()).flat_map(|at| [0, 0x39, 0x80, 0xff].map(|byte| (at, byte))) {
        let mut damaged = ca.to_vec();
        damaged[at] = byte;
        let facts =
            Facts::of(&damaged).map(|it| (it.unfit_key(), it.is_for(Purpose::Client), distinguished_name(it.subject)));
        assert!(lists.revokes([&damaged[..]]) || facts.is_some(), "byte {at}");
    }
}
