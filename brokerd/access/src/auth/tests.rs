#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use argon2::password_hash::PasswordHasher;
use argon2::password_hash::phc::PasswordHash;

use super::*;

fn password_line(name: &str, password: &str) -> String {
    let cheap = argon2::Params::new(8, 1, 1, None).unwrap();
    let argon2 = argon2::Argon2::new(argon2::Algorithm::Argon2id, argon2::Version::V0x13, cheap);
    let hash: PasswordHash = argon2.hash_password(password.as_bytes()).unwrap();
    format!("{name}:{hash}\n")
}

fn write(path: &Path, text: &str) {
    std::fs::write(path, text).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).unwrap();
}

struct Fixture {
    dir: tempfile::TempDir,
    access: Access,
}

impl Fixture {
    fn new(passwords: &str, acl: Option<&str>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (password_file, acl_file) = (dir.path().join("passwords"), dir.path().join("acl"));
        write(&password_file, passwords);
        write(&acl_file, acl.unwrap_or_default());
        let config = config::Auth {
            identities: false,
            password_file: Some(password_file),
            acl_file: acl.map(|_| acl_file),
            hash_threads: 1,
            hash_queue: 8,
            cache_size: 8,
            ..Default::default()
        };
        Self { access: Access::load(&config).unwrap(), dir }
    }

    async fn login(
        &self,
        name: Option<&str>,
        password: Option<&str>,
        may_be_anonymous: bool,
    ) -> Result<Principal, Denied> {
        let credentials = Credentials {
            username: name.map(Into::into),
            password: password.map(|password| password.as_bytes().into()),
            may_be_anonymous,
            ..Default::default()
        };
        self.access.authenticate(credentials).await
    }
}

fn user(name: &str) -> Principal {
    Principal::User(name.into())
}

#[tokio::test]
async fn only_the_correct_password_logs_in() {
    let fixture = Fixture::new(&password_line("ann", "right"), None);
    let bad = Err(Denied::BadUserNameOrPassword);
    for _ in 0..2 {
        assert_eq!(fixture.login(Some("ann"), Some("right"), false).await, Ok(user("ann")));
        assert_eq!(fixture.login(Some("ann"), Some("wrong"), true).await, bad);
    }
    assert_eq!(fixture.login(Some("ann"), Some(""), true).await, bad);
    assert_eq!(fixture.login(Some("ann"), None, true).await, bad);
    assert_eq!(fixture.login(Some("bob"), Some("right"), true).await, bad, "the decoy's own password lets nobody in");
    assert_eq!(fixture.login(Some(""), Some("right"), true).await, bad);
}

#[tokio::test]
async fn anonymous_login_depends_on_the_listener() {
    let fixture = Fixture::new(&password_line("ann", "right"), None);
    assert_eq!(fixture.login(None, None, false).await, Err(Denied::NotAuthorized));
    assert_eq!(fixture.login(None, None, true).await, Ok(Principal::Anonymous));
}

#[tokio::test]
async fn changed_password_invalidates_the_cache() {
    let fixture = Fixture::new(&password_line("ann", "old"), None);
    assert_eq!(fixture.login(Some("ann"), Some("old"), false).await, Ok(user("ann")));
    write(&fixture.dir.path().join("passwords"), &password_line("ann", "new"));
    assert_eq!(fixture.access.reload().unwrap(), Loaded { users: 1, rules: 0 });
    assert_eq!(fixture.login(Some("ann"), Some("old"), false).await, Err(Denied::BadUserNameOrPassword));
    assert_eq!(fixture.login(Some("ann"), Some("new"), false).await, Ok(user("ann")));
}

#[tokio::test]
async fn invalid_acl_reload_removes_but_adds_no_users() {
    let fixture = Fixture::new(&password_line("ann", "right"), Some("allow all all a"));
    let identity = Identity::new(user("ann"), [127, 0, 0, 1].into());
    write(&fixture.dir.path().join("passwords"), &password_line("bob", "right"));
    write(&fixture.dir.path().join("acl"), "allow all all b\nrubbish\n");
    let told = fixture.access.reload().unwrap_err().to_string();
    assert!(told.contains("`auth.acl_file`") && told.contains("line 2: "), "{told}");
    let rules = fixture.access.rules();
    assert!(!rules.knows(&user("ann")) && !rules.knows(&user("bob")));
    assert!(rules.authorize("c", &identity, Action::Publish("a")));
    write(&fixture.dir.path().join("acl"), "allow all all b\n");
    assert_eq!(fixture.access.reload().unwrap(), Loaded { users: 1, rules: 1 });
    let rules = fixture.access.rules();
    assert!(!rules.knows(&user("ann")) && rules.knows(&user("bob")));
    assert!(
        !rules.authorize("c", &identity, Action::Publish("a")) && rules.authorize("c", &identity, Action::Publish("b"))
    );
}

/// CVE-2017-7652: a reload without a free file descriptor removed all restrictions.
#[tokio::test]
async fn failed_reload_changes_nothing() {
    for (file, key) in [("passwords", "`auth.password_file`"), ("acl", "`auth.acl_file`")] {
        let fixture = Fixture::new(&password_line("ann", "right"), Some("allow all all a"));
        let path = fixture.dir.path().join(file);
        std::fs::remove_file(&path).unwrap();
        let gone = fixture.access.reload().unwrap_err().to_string();
        std::fs::create_dir(&path).unwrap();
        let folder = fixture.access.reload().unwrap_err().to_string();
        std::fs::remove_dir(&path).unwrap();
        std::fs::write(&path, b"\xff\xff").unwrap();
        let no_text = fixture.access.reload().unwrap_err().to_string();
        for told in [gone, folder, no_text] {
            assert!(told.contains(key) && told.contains(&*path.to_string_lossy()), "{told}");
        }
        let rules = fixture.access.rules();
        let identity = Identity::new(user("ann"), [127, 0, 0, 1].into());
        assert!(rules.knows(&user("ann")), "{file}: the users are gone");
        assert!(rules.authorize("c", &identity, Action::Publish("a")), "{file}: the rules are gone");
        assert!(!rules.authorize("c", &identity, Action::Publish("b")), "{file}: everything is open");
        assert_eq!(fixture.login(None, None, false).await, Err(Denied::NotAuthorized), "{file}: strangers come in");
        assert_eq!(fixture.login(Some("ann"), Some("right"), false).await, Ok(user("ann")));
    }
}

#[test]
fn clients_cannot_publish_to_sys_topics() {
    let fixture = Fixture::new("", Some("allow all all $SYS/# #"));
    let identity = Identity::new(Principal::Anonymous, [127, 0, 0, 1].into());
    for rules in [fixture.access.rules(), Arc::default()] {
        assert!(!rules.authorize("c", &identity, Action::Publish("$SYS/x")));
        assert!(!rules.authorize("c", &identity, Action::Publish("$SYS")));
        assert!(rules.authorize("c", &identity, Action::Publish("x")));
        assert!(rules.authorize("c", &identity, Action::Subscribe("$SYS/#")));
    }
}

#[test]
fn subscribers_are_unrestricted_without_files() {
    let config = config::Auth {
        password_file: None,
        identities: false,
        acl_file: None,
        hash_threads: 0,
        hash_queue: 1,
        cache_size: 1,
        ..Default::default()
    };
    let rules = Access::load(&config).unwrap().rules();
    assert!(!rules.restricts_subscribers() && rules.knows(&Principal::Anonymous));
}

/// If no client has a user name, a rule that denies something to a user would not stop that user.
#[test]
fn ineffective_user_rules_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("acl");
    let config = |users: Option<&Path>| {
        let (password_file, acl_file) = (users.map(Path::to_owned), Some(path.clone()));
        config::Auth {
            password_file,
            identities: false,
            acl_file,
            hash_threads: 1,
            hash_queue: 1,
            cache_size: 1,
            ..Default::default()
        }
    };
    write(&path, "allow user ann all a\n\ndeny user bob all secret/#\nallow all all #\n");
    let told = Access::load(&config(None)).err().expect("loaded").to_string();
    assert!(told.contains("line 3: denies access to a user") && told.contains("without auth.password_file"), "{told}");
    assert_eq!(Access::problems(&config(None)).len(), 1);
    let users = dir.path().join("users");
    write(&users, &(password_line("ann", "") + &password_line("Bob", "")));
    let told = Access::warnings(&config(Some(&users)));
    assert_eq!(told, ["auth.acl_file: rules have no effect for users who are not in auth.password_file: `bob`"]);
    write(&users, &(password_line("ann", "") + &password_line("bob", "")));
    assert!(Access::load(&config(Some(&users))).is_ok() && Access::warnings(&config(Some(&users))).is_empty());
    write(&path, "allow user ann all a\nallow all all u/%u\nallow all all #\n");
    let told = Access::warnings(&config(None)).concat();
    assert!(told.starts_with("auth.acl_file: rules for users have no effect"), "{told}");
}

#[test]
fn empty_files_and_shadowed_rules_cause_warnings() {
    let dir = tempfile::tempdir().unwrap();
    let (users, rules) = (dir.path().join("users"), dir.path().join("acl"));
    let (password_file, acl_file) = (Some(users.clone()), Some(rules.clone()));
    let config = config::Auth {
        password_file,
        identities: false,
        acl_file,
        hash_threads: 1,
        hash_queue: 1,
        cache_size: 1,
        ..Default::default()
    };
    for (of_users, of_rules, wanted) in [
        (
            "# nobody yet\n",
            "allow all all #\n",
            "auth.password_file has no users, so nobody can log in: add one with `brokerctl passwd ",
        ),
        (&*password_line("ann", ""), "\n", "auth.acl_file has no rules, so all access is denied"),
        (
            &*password_line("ann", ""),
            "allow all all #\ndeny user ann all secret/#\n",
            "line 2 has no effect, because line 1 already allows the same",
        ),
    ] {
        write(&users, of_users);
        write(&rules, of_rules);
        let told = Access::warnings(&config);
        assert!(told.len() == 1 && told[0].contains(wanted), "{told:?}");
    }
}

#[test]
fn unusable_file_error_names_key_and_cause() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("passwords");
    let told = |path: &Path| {
        let (password_file, acl_file) = (Some(path.to_owned()), None);
        let config = config::Auth {
            password_file,
            acl_file,
            hash_threads: 1,
            hash_queue: 1,
            cache_size: 1,
            ..Default::default()
        };
        Access::load(&config).err().expect("loaded").to_string()
    };
    assert!(told(&path).contains("cannot be read: No such file"), "{}", told(&path));
    assert!(told(dir.path()).contains("is not a regular file"));
    write(&path, "");
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
    assert!(
        told(&path).contains("`auth.password_file`") && told(&path).contains("(mode 0644): run `chmod o-rw` on it")
    );
    write(&path, "ann:hunter2\n");
    assert!(told(&path).contains("line 1: ") && !told(&path).contains("hunter2"), "{}", told(&path));
}
