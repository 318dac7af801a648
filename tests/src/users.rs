//! The password file and the ACL file of one node.

use std::path::PathBuf;

use argon2::password_hash::phc::PasswordHash;
use argon2::{Algorithm, Argon2, Params, PasswordHasher, Version};

use crate::node::NodeOptions;

/// Argon2 memory in KiB and passes, for a fast password check.
const FAST_ARGON2_PARAMS: (u32, u32) = (8, 1);
/// Argon2 parameters for a password check that takes about a second of CPU time.
const SLOW_ARGON2_PARAMS: (u32, u32) = (64 * 1024, 16);

#[derive(Debug)]
pub struct AuthFiles {
    directory: tempfile::TempDir,
}

impl AuthFiles {
    /// The users' passwords are their names.
    #[must_use]
    pub fn new(users: &[&str], rules: &str) -> Self {
        let files = Self { directory: tempfile::tempdir().expect("a directory") };
        files.write_users(users);
        files.write_rules(rules);
        files
    }

    /// Users that are in the file already keep their hash, and so their connections.
    pub fn write_users(&self, users: &[&str]) {
        let text = std::fs::read_to_string(self.passwords()).unwrap_or_default();
        let line = |name: &&str| {
            let former = text.split_inclusive('\n').find(|line| line.starts_with(&format!("{name}:")));
            former.map_or_else(|| password_line(name, FAST_ARGON2_PARAMS), str::to_owned)
        };
        self.write_password_file(&users.iter().map(line).collect::<String>());
    }

    /// Adds a user whose password takes about a second to check.
    pub fn add_slow_user(&self, name: &str) {
        let text =
            std::fs::read_to_string(self.passwords()).expect("a file") + &password_line(name, SLOW_ARGON2_PARAMS);
        self.write_password_file(&text);
    }

    /// Gives a user another hash, and leaves the other lines as they are.
    pub fn rehash_user(&self, name: &str) {
        let text = std::fs::read_to_string(self.passwords()).expect("a file");
        let others = text.split_inclusive('\n').filter(|line| !line.starts_with(&format!("{name}:")));
        self.write_password_file(&(others.collect::<String>() + &password_line(name, FAST_ARGON2_PARAMS)));
    }

    fn write_password_file(&self, text: &str) {
        use std::os::unix::fs::PermissionsExt;
        std::fs::write(self.passwords(), text).expect("a file");
        std::fs::set_permissions(self.passwords(), std::fs::Permissions::from_mode(0o600)).expect("a mode");
    }

    pub fn write_rules(&self, rules: &str) {
        std::fs::write(self.rules(), rules).expect("a file");
    }

    /// `auth.password_file`
    #[must_use]
    pub fn passwords(&self) -> PathBuf {
        self.directory.path().join("passwords")
    }

    /// `auth.acl_file`
    #[must_use]
    pub fn rules(&self) -> PathBuf {
        self.directory.path().join("acl.conf")
    }

    #[must_use]
    pub fn node(&self) -> NodeOptions {
        NodeOptions::single("n1")
            .set("auth.password_file", &self.passwords().display().to_string())
            .set("auth.acl_file", &self.rules().display().to_string())
    }
}

fn password_line(name: &str, (memory, passes): (u32, u32)) -> String {
    let params = Params::new(memory, passes, 1, None).expect("parameters that argon2id has");
    let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
    let hash: PasswordHash = argon2.hash_password(name.as_bytes()).expect("a hash");
    format!("{name}:{hash}\n")
}
