//! The password file: the users and their hashes.
//!
//! Each line is `name:hash`, as `brokerctl passwd` and mosquitto write it. Spaces around either part, empty lines, and
//! lines that begin with `#` are ignored. [`hash`](super::hash) lists the supported hashes.

use std::sync::{Arc, OnceLock};

use hashbrown::HashMap;

use super::digests::{Digest, digest_of};
use super::file::BadLine;
use super::hash::Hash;
use super::user_db::{LoginOrigin, LoginRecord};

/// The hash for unknown users if no user exists. No known password matches it, and the result is ignored.
pub(super) const DECOY_HASH: &str =
    "$argon2id$v=19$m=19456,t=2,p=1$bm9ib2R5IGF0IGFsbA$bm9ib2R5bm9ib2R5bm9ib2R5bm9ib2R5bm9ib2R5bm8";

#[derive(Debug, Default)]
pub(super) struct Users {
    /// The index in `hashes`.
    names: HashMap<Arc<str>, u32>,
    hashes: Vec<Arc<str>>,
    /// Counts the reloads of the file.
    version: u32,
    /// For each hash, the version since which its user has it. Empty before the first reload.
    unchanged_since: Vec<u32>,
    /// Shared by all clients that log in with this version.
    login: OnceLock<Arc<LoginRecord>>,
    digest: OnceLock<Digest>,
}

impl Users {
    /// An invalid line rejects the whole file. If it were skipped, a typo could lock out a user, or let one in.
    pub(super) fn parse(text: &str) -> Result<Self, BadLine> {
        let mut users = Self::default();
        for (number, line) in files::lines(text) {
            users.add(line).map_err(|why| BadLine { line: number, why })?;
        }
        Ok(users)
    }

    /// Errors never contain the line, because it may have a plain-text password.
    fn add(&mut self, line: &str) -> Result<(), String> {
        let is_json = line.starts_with(['{', '[']) && (line.contains('"') || !line.contains(':'));
        if is_json || line.starts_with("user_id,") {
            return Err(
                "this is a user file of EMQX or of mosquitto's dynamic security: set `auth.identities = true` and \
                 import it with `brokerctl users import FILE`"
                    .into(),
            );
        }
        if line.starts_with('"') && line.ends_with('"') && line.matches('"').count() == 2 {
            return Err("the line is in quotes, as spreadsheets write it: remove them".into());
        }
        let (name, hash) =
            line.split_once(':').ok_or("expected `name:$argon2id$...`, as `brokerctl passwd` writes it")?;
        let (name, hash) = (name.trim_end(), hash.trim_start());
        check_name(name)?;
        let again = |why: String| {
            let cure = if why.contains(": ") { "" } else { ": set a new password with `brokerctl passwd`" };
            format!("user `{name}`: {why}{cure}")
        };
        if hash.contains(char::is_whitespace) {
            return Err(format!("user `{name}`: unexpected text after the hash: put comments on their own line"));
        }
        Hash::parse(hash).map_err(again)?;
        let place = u32::try_from(self.hashes.len()).map_err(|_| "too many users")?;
        if self.names.insert(name.into(), place).is_some() {
            return Err(format!("user `{name}` is defined twice"));
        }
        self.hashes.push(hash.into());
        Ok(())
    }

    /// Records which passwords differ from those of the file that this one replaces.
    pub(super) fn after(mut self, former: Option<&Self>) -> Self {
        let Some(former) = former else { return self };
        self.version = former.version.saturating_add(1);
        self.unchanged_since = vec![self.version; self.hashes.len()];
        for (name, &place) in &self.names {
            let place = place as usize;
            if former.find(name).is_some_and(|(_, hash)| hash == self.hashes[place]) {
                self.unchanged_since[place] = former.password_version(name);
            }
        }
        self
    }

    fn password_version(&self, name: &str) -> u32 {
        self.names.get(name).and_then(|place| self.unchanged_since.get(*place as usize)).copied().unwrap_or(0)
    }

    pub(super) fn login(&self) -> Arc<LoginRecord> {
        let login = || LoginRecord { password_file: Some(self.version), ..LoginRecord::new(LoginOrigin::LOCAL) };
        self.login.get_or_init(|| Arc::new(login())).clone()
    }

    /// Whether the user has got another password since this login.
    pub(super) fn has_new_password(&self, name: &str, login: &LoginRecord) -> bool {
        login.password_file.is_some_and(|version| version < self.password_version(name))
    }

    pub(super) fn retain(&mut self, stays: impl Fn(&str) -> bool) {
        self.names.retain(|name, _| stays(name));
    }

    pub(super) fn len(&self) -> usize {
        self.names.len()
    }

    /// Only the names count, because the same password has another hash with each salt.
    pub(super) fn digest(&self) -> Digest {
        *self.digest.get_or_init(|| {
            let mut names: Vec<&str> = self.names.keys().map(|name| &**name).collect();
            names.sort_unstable();
            digest_of(names)
        })
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.names.contains_key(name)
    }

    pub(super) fn find(&self, name: &str) -> Option<(Arc<str>, Arc<str>)> {
        let (name, place) = self.names.get_key_value(name)?;
        Some((name.clone(), self.hashes.get(*place as usize)?.clone()))
    }

    /// The hash to check for an unknown user. Each name always has the same one, so that its timing looks like that of
    /// an existing user.
    pub(super) fn decoy(&self, number: u64) -> Arc<str> {
        let place = number.checked_rem(self.hashes.len() as u64).and_then(|place| usize::try_from(place).ok());
        place.and_then(|place| self.hashes.get(place)).cloned().unwrap_or_else(|| DECOY_HASH.into())
    }
}

/// Rejects names that no client sends, because their users would be locked out silently.
fn check_name(name: &str) -> Result<(), String> {
    if name.is_empty() || name.len() > mqtt::topic::MAX_TEXT {
        return Err("the name is empty or too long".into());
    }
    if let Some(what) = files::hidden(name) {
        return Err(format!("{what} is in the name: retype the name"));
    }
    if name.len() > 1 && ['"', '\''].iter().any(|mark| name.starts_with(*mark) && name.ends_with(*mark)) {
        return Err(format!("the name {name} is in quotes: remove them"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]

    use proptest::prelude::*;

    use super::*;

    const HASH: &str = "$argon2id$v=19$m=8,t=1,p=1$c29tZXNhbHQ$bm9ib2R5bm9ib2R5bm9ib2R5bm9ib2R5bm9ib2R5bm8";

    fn parse_error(text: &str) -> String {
        Users::parse(text).expect_err("accepted").to_string()
    }

    #[test]
    fn users_comments_and_empty_lines_are_read() {
        let text = format!("# people\n\nann:{HASH}\n  \t\n  # more\n bob b : {HASH} \n");
        let users = Users::parse(&text).unwrap();
        assert_eq!(
            (users.len(), users.contains("ann"), users.contains("bob b"), users.contains("people")),
            (2, true, true, false)
        );
    }

    #[test]
    fn invalid_line_is_reported_with_its_number() {
        let argon2i = HASH.replace("argon2id", "argon2i");
        for (line, wanted) in [
            ("junk", "expected `name:"),
            ("bob:", "not a hash"),
            ("bob:hunter2", "not a hash"),
            (&*format!(":{HASH}"), "the name is empty"),
            (&*format!("'bob':{HASH}"), "the name 'bob' is in quotes"),
            (&*format!("\"bob:{HASH}\""), "the line is in quotes"),
            ("user_id,password_hash,salt,is_superuser", "`brokerctl users import FILE`"),
            ("[{\"user_id\": \"ann\"}]", "`brokerctl users import FILE`"),
            (&*format!("bo\u{a0}b:{HASH}"), "the invisible character U+00A0 is in the name"),
            (&*format!(" ann :{HASH}"), "user `ann` is defined twice"),
            (&*format!("bob:{HASH} # the builder"), "put comments on their own line"),
            (&*format!("ann:{HASH}"), "user `ann` is defined twice"),
            (&*format!("bob:{argon2i}"), "begin with `$argon2i$`"),
            (&*format!("bob:{}", HASH.replace("v=19", "v=16")), "not argon2 version 19"),
            (&*format!("bob:{}", HASH.replace("m=8", "m=4000000000")), "more expensive"),
            (&*format!("bob:{}", HASH.replace("t=1", "t=4000000")), "more expensive"),
            (&*format!("bob:{}", HASH.replace("$bm9ib2R5bm9ib2R5bm9ib2R5bm9ib2R5bm9ib2R5bm8", "")), "truncated"),
            ("bob:$1$c2FsdA$aGFzaA", "user `bob`: hashes that begin with `$1$`"),
        ] {
            let told = parse_error(&format!("ann:{HASH}\n{line}\n"));
            assert!(told.starts_with("line 2: ") && told.contains(wanted), "{line}: {told}");
            assert!(!told.contains("hunter2"), "a password in the clear was shown: {told}");
        }
    }

    #[test]
    fn unknown_user_costs_a_hash_check() {
        let users = Users::parse(&format!("ann:{HASH}\n")).unwrap();
        assert_eq!(&*users.decoy(17), HASH);
        assert_eq!(&*Users::default().decoy(17), DECOY_HASH);
        assert!(Hash::parse(DECOY_HASH).is_ok());
    }

    proptest! {
        #[test]
        fn no_text_makes_the_parser_panic(text in "(\\PC|\n|[a:$=,0-9]|argon2id){0,80}") {
            let _ = Users::parse(&text);
            let _ = Users::parse(&format!("a:$argon2id$v=19${text}"));
        }
    }
}
