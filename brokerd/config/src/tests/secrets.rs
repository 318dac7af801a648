use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;

use super::*;
use crate::Secret;

fn secret_file(text: &[u8], mode: u32) -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("secret");
    std::fs::write(&path, text).unwrap();
    std::fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
    let assignment = format!("cluster.secret_file={}", path.display());
    (dir, assignment)
}

#[test]
fn typed_values_need_no_quotes() {
    for (typed, meant) in [
        ("1234567890123456", "1234567890123456"),
        ("0x12345678901234567", "0x12345678901234567"),
        ("[1, 2, 3, 4, 5, 6]", "[1, 2, 3, 4, 5, 6]"),
        ("\"in quotes, of TOML\"", "in quotes, of TOML"),
        ("no quotes = no harm", "no quotes = no harm"),
    ] {
        let by_flag = load_ok(&with_set_flags(&[&format!("cluster.secret={typed}")]));
        assert_eq!(by_flag.cluster.secret, Some(Secret::new(meant.into())), "{typed}");
        let by_variable = load_ok(&with_variables(&[("BROKERD_CLUSTER__SECRET", typed)]));
        assert_eq!(by_variable.cluster.secret, Some(Secret::new(meant.into())), "{typed}");
    }
}

#[test]
fn a_secret_file_is_read_without_its_line_end() {
    let (_dir, assignment) = secret_file(b"sixteen bytes or more\r\n", 0o640);
    let config = load_ok(&with_set_flags(&[&assignment]));
    assert_eq!(config.cluster.secret, Some(Secret::new("sixteen bytes or more".into())));
}

#[test]
fn readable_secret_file_is_refused() {
    let (_dir, assignment) = secret_file(b"sixteen bytes or more", 0o644);
    let told = load_err(&with_set_flags(&[&assignment]));
    assert!(told.contains("(mode 0644): run `chmod o-rw` on it"), "{told}");
}

#[test]
fn unusable_secret_file_is_explained() {
    let (dir, assignment) = secret_file(b"short\n", 0o600);
    assert!(load_err(&with_set_flags(&[&assignment])).contains("the secret has 5 bytes and needs at least 16"));
    let missing = format!("cluster.secret_file={}/none", dir.path().display());
    assert!(load_err(&with_set_flags(&[&missing])).contains("cannot be read: No such file"));
    let directory = format!("cluster.secret_file={}", dir.path().display());
    assert!(load_err(&with_set_flags(&[&directory])).contains("is not a regular file"));
    let (_dir, assignment) = secret_file(&[0xff; 32], 0o600);
    assert!(load_err(&with_set_flags(&[&assignment])).contains("is not UTF-8 text in line 1"));
    let (_dir, assignment) = secret_file(&[b'x'; 70_000], 0o600);
    assert!(load_err(&with_set_flags(&[&assignment])).contains("larger than 64 KiB"));
}

#[test]
fn secret_file_ignores_comments_and_blanks() {
    for text in
        ["# of site A\nsixteen bytes or more\n", "sixteen bytes or more \n\n", "\u{feff}sixteen bytes or more\n# of A"]
    {
        let (_dir, assignment) = secret_file(text.as_bytes(), 0o600);
        let cluster = load_ok(&with_set_flags(&[&assignment])).cluster;
        assert_eq!(
            (cluster.secret, cluster.accept_secrets),
            (Some(Secret::new("sixteen bytes or more".into())), vec![])
        );
    }
    let (_dir, assignment) = secret_file(b"# of site A\n", 0o600);
    assert!(load_err(&with_set_flags(&[&assignment])).contains("the secret has 0 bytes"));
}

#[test]
fn unexpanded_variable_is_refused_as_secret() {
    for key in ["cluster.secret", "cluster.accept_secrets", "persistence.redis.password", "persistence.mysql.password"]
    {
        for text in ["${CLUSTER_SECRET}", "$(CLUSTER_SECRET)", "{{ cluster_secret }}"] {
            let told = load_err(&with_set_flags(&["cluster.secret=sixteen bytes or more", &format!("{key}='{text}'")]));
            assert!(told.contains("variables are not expanded") && !told.contains(text), "{key}: {told}");
        }
    }
    load_ok(&with_set_flags(&["cluster.secret=$ixteen bytes {or} more"]));
}

#[test]
fn extra_lines_become_accepted_secrets() {
    let (_dir, assignment) = secret_file(b"sixteen bytes or more\nanother one, as long\r\n", 0o600);
    let config = load_ok(&with_set_flags(&[&assignment, "cluster.accept_secrets=and this third one"]));
    let expected = ["and this third one", "another one, as long"].map(|text| Secret::new(text.into()));
    assert_eq!(config.cluster.secret, Some(Secret::new("sixteen bytes or more".into())));
    assert_eq!(config.cluster.accept_secrets, expected);
}

#[test]
fn extra_secrets_have_length_and_count_limits() {
    let secret = "cluster.secret=sixteen bytes or more";
    let short = load_err(&with_set_flags(&[secret, "cluster.accept_secrets=short"]));
    assert!(short.contains("cluster.accept_secrets") && short.contains("the secret has 5 bytes"), "{short}");
    let (_dir, assignment) = secret_file(&b"sixteen bytes or more\n".repeat(5), 0o600);
    assert!(
        load_err(&with_set_flags(&[&assignment]))
            .contains("4 secrets are accepted besides the first, and at most 3 are allowed")
    );
    let alone = load_err(&with_set_flags(&["cluster.accept_secrets=sixteen bytes or more"]));
    assert!(alone.contains("clustering needs a secret"), "{alone}");
    let (_dir, assignment) = secret_file(b"sixteen bytes or more\n\n\n", 0o600);
    assert!(load_ok(&with_set_flags(&[&assignment])).cluster.accept_secrets.is_empty(), "empty lines at its end");
}

#[test]
fn secret_and_secret_file_conflict() {
    let (_dir, assignment) = secret_file(b"sixteen bytes or more", 0o600);
    let told = load_err(&with_set_flags(&[&assignment, "cluster.secret=sixteen bytes or more"]));
    assert!(told.contains("cluster.secret is set too"), "{told}");
}

#[test]
fn seeds_need_a_cluster_secret() {
    let told = load_err(&Sources { seeds: vec!["a:1".into()], ..base_sources() });
    assert!(told.contains("cluster.seeds = [\"a:1\"] (--seed)") && told.contains("brokerctl cluster keygen"), "{told}");
}

#[test]
fn wildcard_bind_needs_advertise() {
    let set = ["cluster.secret=sixteen bytes or more", "cluster.bind=0.0.0.0:7946"];
    assert!(load_err(&with_set_flags(&set)).contains("set cluster.advertise"));
    load_ok(&with_set_flags(&[set[0], set[1], "cluster.advertise=10.0.0.1:7946"]));
}

/// `docker --env-file` passes lines as they are.
#[test]
fn trailing_comment_in_secret_causes_warning() {
    for (value, is_told) in
        [("sixteen bytes or more # mine", true), ("\"sixteen bytes # more\"", false), ("sixteen#bytes#more", false)]
    {
        let config = load_ok(&with_variables(&[("BROKERD_CLUSTER__SECRET", value)]));
        let told: Vec<String> = config.warnings.iter().map(ToString::to_string).collect();
        assert_eq!(told.len(), usize::from(is_told), "{value}: {told:?}");
        assert!(
            told.iter().all(|told| told.starts_with("cluster.secret (BROKERD_CLUSTER__SECRET): the text after")),
            "{told:?}"
        );
    }
}

#[test]
fn no_message_shows_a_secret() {
    for sources in [
        with_set_flags(&["cluster.secret=hunter2"]),
        with_set_flags(&["cluster.secert=hunter2hunter2hunter2"]),
        with_set_flags(&["cluster.secret=hunter2hunter2hunter2", "cluster.secret_file=/x"]),
        with_set_flags(&["cluster.secret_file=hunter2hunter2hunter2"]),
        with_set_flags(&["persistence.redis.password_file=hunter2"]),
        with_file("[cluster]\nsecret = ['hunter2hunter2hunter2']"),
        with_set_flags(&["cluster.secret=sixteen bytes or more", "cluster.accept_secrets=hunter2"]),
        with_file("[cluster]\nsecret = 'sixteen bytes or more'\naccept_secrets = 'hunter2hunter2hunter2'"),
        with_variables(&[("BROKERD_CLUSTER_SECRET", "hunter2hunter2hunter2")]),
    ] {
        let told = load_err(&sources);
        assert!(!told.contains("hunter2"), "{told}");
    }
    let config = load_ok(&with_set_flags(&["cluster.secret=hunter2hunter2hunter2"]));
    assert!(!format!("{config:?}").contains("hunter2"));
}
