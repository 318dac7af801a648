//! Saves each kind of hand-written file again, as editors, Windows and people do. The result has the same meaning as
//! the original, or is refused with the number of the line.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use brokerd_access::auth::{Access, Action, Credentials, Identity, Principal};
use brokerd_config::{Auth, Config, FileText, Secret, Sources, load};
use brokerd_engine::listener::Listeners;
use tests::binaries;
use tests::users::AuthFiles;

/// The meaning of a file in words, or the reason for its refusal.
type LoadedContent = Result<String, String>;

struct FileKind {
    name: &'static str,
    clean: String,
    read: fn(&Path) -> LoadedContent,
}

fn auth(passwords: Option<&Path>, rules: Option<&Path>) -> Auth {
    let (password_file, acl_file) = (passwords.map(Path::to_owned), rules.map(Path::to_owned));
    Auth {
        password_file,
        identities: false,
        acl_file,
        hash_threads: 1,
        hash_queue: 8,
        cache_size: 0,
        ..Default::default()
    }
}

fn load_config(file: Option<&Path>, set: &[String]) -> Result<Config, String> {
    let told = |problem: &brokerd_config::Problem| problem.to_string();
    let file = file.map(FileText::read).transpose().map_err(|problem| told(&problem))?;
    let set = [set, &["node.data_dir=/nonexistent".into()]].concat();
    let sources = Sources { file, set, node_name: Some("n1".into()), ..Sources::default() };
    load(&sources).map_err(|problems| problems.iter().map(told).collect::<Vec<_>>().join("\n"))
}

fn configuration(path: &Path) -> LoadedContent {
    let config = load_config(Some(path), &[])?;
    Ok(format!("{} {} {:?}", config.mqtt.max_inflight, config.mqtt.response_information, config.rewrite))
}

/// The users who can log in. Each password is the user's name.
fn users(path: &Path) -> LoadedContent {
    let access = Access::load(&auth(Some(path), None)).map_err(|error| error.to_string())?;
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let may = |name: &&str| {
        let (username, password) = (Some((*name).into()), Some(name.as_bytes().into()));
        let credentials = Credentials { username, password, may_be_anonymous: false, ..Default::default() };
        runtime.block_on(access.authenticate(credentials)).is_ok()
    };
    Ok(["ann", "bob b", "zoë", ""].into_iter().filter(may).collect::<Vec<_>>().join(", "))
}

fn rules(path: &Path) -> LoadedContent {
    let access = Access::load(&auth(None, Some(path))).map_err(|error| error.to_string())?;
    let identity = Identity::new(Principal::Anonymous, [127, 0, 0, 1].into());
    let may = |topic: &&str| access.rules().authorize("c", &identity, Action::Subscribe(topic));
    Ok(["#", "secret/a", "secret/b", "öffentlich/a", "public/a"].into_iter().filter(may).collect::<Vec<_>>().join(", "))
}

fn cluster_secret(path: &Path) -> LoadedContent {
    let cluster = load_config(None, &[format!("cluster.secret_file={}", path.display())])?.cluster;
    Ok(cluster.secret.iter().chain(&cluster.accept_secrets).map(Secret::expose).collect::<Vec<_>>().join(", "))
}

fn store_password(path: &Path) -> LoadedContent {
    let redis = load_config(None, &[format!("persistence.redis.password_file={}", path.display())])?.persistence.redis;
    Ok(redis.password.as_ref().map_or("", Secret::expose).to_owned())
}

/// One file for everything that a listener needs.
fn certificate(path: &Path) -> LoadedContent {
    let of = |key: &str| format!("listeners.tls.a.{key}={}", path.display());
    let set = ["listeners.tls.a.bind=127.0.0.1:0".into(), of("certificate"), of("key"), of("client_ca")];
    match Listeners::problems(&load_config(None, &set)?.listeners).first() {
        Some(problem) => Err(problem.to_string()),
        None => Ok("served".into()),
    }
}

fn edited_users(path: &Path) -> LoadedContent {
    let mut passwd = Command::new(binaries::brokerctl());
    let output = passwd.args(["passwd", "--delete"]).arg(path).arg("ann").output().unwrap();
    if output.status.success() { users(path) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

fn kinds() -> Vec<FileKind> {
    let users_of = AuthFiles::new(&["ann", "bob b", "zoë"], "");
    let passwords = std::fs::read_to_string(users_of.passwords()).unwrap();
    let toml = "[mqtt]\nmax_inflight = 7\nresponse_information = \"ü\"\n[[rewrite]]\naction = \"all\"\nsource = \"a/#\"\n\
                destination = \"b\"\n";
    let secrets = "sixteen bytes or more\nanother one, as lông\n";
    let rules_of = "deny all subscribe secret/a secret/b\nallow all subscribe öffentlich/# public/#\n";
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let kind = |name, clean: &str, read| FileKind { name, clean: clean.to_owned(), read };
    vec![
        kind("configuration", toml, configuration),
        kind("users", &passwords, users),
        kind("users, edited", &passwords, edited_users),
        kind("rules", rules_of, rules),
        kind("secrets of the cluster", secrets, cluster_secret),
        kind("password of a store", "pässword\n", store_password),
        kind("certificate and key", &(made.cert.pem() + &made.signing_key.serialize_pem()), certificate),
    ]
}

fn utf_16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    format!("\u{feff}{text}").replace('\n', "\r\n").encode_utf16().flat_map(bytes).collect()
}

fn wrap_each_line(text: &str, before: &str, behind: &str) -> Vec<u8> {
    text.lines().map(|line| format!("{before}{line}{behind}\n")).collect::<String>().into_bytes()
}

type Rewrite = (&'static str, fn(&str) -> Vec<u8>);

/// Rewrites that preserve the meaning of a file.
const HARMLESS_REWRITES: [Rewrite; 12] = [
    ("a byte-order mark", |text| format!("\u{feff}{text}").into_bytes()),
    ("a byte-order mark before a comment", |text| format!("\u{feff}# mine\r\n{text}").into_bytes()),
    ("UTF-16", |text| utf_16(text, u16::to_le_bytes)),
    ("UTF-16, the other way", |text| utf_16(text, u16::to_be_bytes)),
    ("lines of Windows", |text| text.replace('\n', "\r\n").into_bytes()),
    ("lines of old Macs", |text| text.replace('\n', "\r").into_bytes()),
    ("no last line end", |text| text.trim_end().into()),
    ("blanks behind lines", |text| wrap_each_line(text, "", " \t ")),
    ("blanks before lines", |text| wrap_each_line(text, "\t  ", "")),
    ("lines of blanks", |text| wrap_each_line(text, "  \n\t\n", "\n   ")),
    ("comments before and behind", |text| format!("# of site A\n\n{text}\n  # the end\n").into_bytes()),
    ("comments between", |text| wrap_each_line(text, "# the next one\n", "")),
];

/// Rewrites that preserve the meaning, or cause a refusal with the number of the line.
const REFUSABLE_REWRITES: [Rewrite; 4] = [
    ("a comment in each line", |text| wrap_each_line(text, "", "  # mine, (since March)")),
    ("non-breaking spaces", |text| text.replace(' ', "\u{a0}").into_bytes()),
    ("a non-breaking space behind lines", |text| wrap_each_line(text, "", "\u{a0}")),
    ("Latin-1", |text| text.chars().map(|c| u8::try_from(c).unwrap_or(b'?')).collect()),
];

#[test]
fn saved_file_keeps_its_meaning() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("file");
    let mut wrong = Vec::new();
    for FileKind { name, clean, read } in kinds() {
        let read_as = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
            read(&path)
        };
        let meant = read_as(clean.as_bytes()).unwrap_or_else(|why| panic!("{name}, as it is: {why}"));
        assert!(!meant.is_empty(), "{name}");
        let ways =
            HARMLESS_REWRITES.map(|way| (way, false)).into_iter().chain(REFUSABLE_REWRITES.map(|way| (way, true)));
        for ((way, save), may_be_refused) in ways {
            let found = read_as(&save(&clean));
            let has_line = |why: &String| why.contains("line ") || why.contains("file:");
            let is_right = found.as_ref().map_or_else(|why| may_be_refused && has_line(why), |found| *found == meant);
            if !is_right {
                wrong.push(format!("{name}, {way}: {found:?} instead of {meant:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
