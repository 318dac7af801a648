//! API keys from a file with lines `key:secret` or `key:secret:role`, like EMQX's `bootstrap_file`. Keeps only hashes
//! of the secrets.

use std::collections::HashMap;
use std::path::Path;

use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use brokerd_admin::grpc::Role;

/// Limit for the file in bytes, enough for about ten thousand keys.
const MAX_FILE_SIZE: u64 = 1 << 20;

pub(super) struct Keys {
    /// Random for each process, so that hashes in memory are useless elsewhere.
    pepper: hmac::Key,
    known: HashMap<String, (hmac::Tag, Role)>,
}

impl Keys {
    pub(super) fn load(path: Option<&Path>) -> Result<Self, String> {
        let Some(path) = path else { return Self::parse("") };
        let text = files::read_text(path, MAX_FILE_SIZE, files::Others::Nothing);
        text.and_then(|text| Self::parse(&text)).map_err(|why| {
            format!("`http.api_key_file` = `{}`: {why}", brokerd_config::printable(&path.to_string_lossy()))
        })
    }

    /// Error messages must never contain a line, because it has a secret.
    fn parse(text: &str) -> Result<Self, String> {
        let pepper = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new())
            .map_err(|_| "the system provides no random numbers".to_owned())?;
        let mut known = HashMap::new();
        for (number, line) in files::lines(text) {
            let mut parts = line.splitn(3, ':').map(str::trim);
            let (key, secret, role) =
                (parts.next().unwrap_or_default(), parts.next().unwrap_or_default(), parts.next());
            if key.is_empty() || secret.is_empty() {
                return Err(format!("line {number}: expected KEY:SECRET or KEY:SECRET:ROLE"));
            }
            let role = match role {
                None => Role::Administrator,
                Some(name) => Role::parse(name).ok_or_else(|| {
                    let names: Vec<_> = Role::ALL.iter().map(|role| role.name()).collect();
                    format!("line {number}: the role must be one of {}; secrets cannot contain `:`", names.join(", "))
                })?,
            };
            if known.insert(key.to_owned(), (hmac::sign(&pepper, secret.as_bytes()), role)).is_some() {
                return Err(format!("line {number}: the key is defined twice"));
            }
        }
        Ok(Self { pepper, known })
    }

    /// The role of a key, if the secret is correct. Takes constant time, even for unknown keys.
    pub(super) fn role(&self, key: &str, secret: &str) -> Option<Role> {
        let known = self.known.get(key);
        let nobody = hmac::sign(&self.pepper, b"");
        let tag = known.map_or(&nobody, |(tag, _)| tag);
        let is_right = hmac::verify(&self.pepper, secret.as_bytes(), tag.as_ref()).is_ok();
        known.filter(|_| is_right).map(|(_, role)| *role)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    #[test]
    fn key_requires_its_own_secret() {
        let keys = Keys::parse("# of scripts\n\nci:s3cret\n grafana : t0p : viewer \n").unwrap();
        assert_eq!(keys.role("ci", "s3cret"), Some(Role::Administrator));
        assert_eq!(keys.role("grafana", "t0p"), Some(Role::Viewer));
        for (key, secret) in
            [("ci", "s3creT"), ("ci", ""), ("ci", "t0p"), ("nobody", ""), ("", ""), ("nobody", "s3cret")]
        {
            assert_eq!(keys.role(key, secret), None, "{key}:{secret}");
        }
    }

    #[test]
    fn errors_give_line_number_but_no_secret() {
        for (line, wanted) in [
            ("hunter2", "expected KEY:SECRET"),
            (":hunter2", "expected KEY"),
            ("a:hunter2:boss", "the role must be one of"),
            ("ci:hunter2", "twice"),
        ] {
            let told = Keys::parse(&format!("ci:x\n{line}\n")).err().unwrap();
            assert!(
                told.starts_with("line 2: ") && told.contains(wanted) && !told.contains("hunter2"),
                "{line}: {told}"
            );
        }
    }
}
