//! Turns the password columns of a user into what brokerd stores. EMQX's hashes do not name their algorithm, so the operator does.

use super::User;

/// EMQX's name for passwords in plain text.
const PLAIN: &str = "plain";

/// Not `Debug`, because it is secret.
pub enum Credential {
    /// Still to be hashed.
    Password(String),
    /// In a form that names its algorithm.
    Hash(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialError {
    Incomplete,
    Ambiguous,
    PasswordIsHash,
    NoAlgorithm,
    NotBcrypt,
    NotSalted,
}

impl CredentialError {
    /// `option` is how the operator names the algorithm, up to its value: `--hash ` or `hash=`.
    #[must_use]
    pub fn describe(self, option: &str) -> String {
        match self {
            Self::Incomplete => "has no user_id, or neither password nor password_hash".into(),
            Self::Ambiguous => "has both password and password_hash: leave out one of the columns".into(),
            Self::PasswordIsHash => format!(
                "its password looks like a hash: name its column password_hash, or give {option}plain if it is not one"
            ),
            Self::NoAlgorithm => format!(
                "the file does not name the hash algorithm: give it with {}, as in {option}sha256:prefix, EMQX's \
                 default (`password_hash_algorithm` in its configuration)",
                option.trim_end_matches([' ', '='])
            ),
            Self::NotBcrypt => "its hash is not a bcrypt hash".into(),
            Self::NotSalted => "its password_hash is not its salt with a password".into(),
        }
    }
}

impl User {
    /// `algorithm` is the one that the operator has named, such as `sha256:prefix`.
    pub fn credential(&self, algorithm: Option<&str>) -> Result<Credential, CredentialError> {
        let Self { user_id, password, password_hash: hash, salt, .. } = self;
        match algorithm {
            _ if user_id.is_empty() || password.is_empty() && hash.is_empty() => Err(CredentialError::Incomplete),
            _ if !password.is_empty() && !hash.is_empty() => Err(CredentialError::Ambiguous),
            _ if is_hashed(password, algorithm) => Err(CredentialError::PasswordIsHash),
            _ if !password.is_empty() => Ok(Credential::Password(password.clone())),
            Some(PLAIN) => without_salt(hash, salt).map(Credential::Password).ok_or(CredentialError::NotSalted),
            _ if hash.starts_with("$2") || names_algorithm(hash) => Ok(Credential::Hash(hash.clone())),
            Some("bcrypt") => Err(CredentialError::NotBcrypt),
            Some(algorithm) => Ok(Credential::Hash(format!("${algorithm}${salt}${hash}"))),
            None => Err(CredentialError::NoAlgorithm),
        }
    }
}

/// Databases often have hashes in a column `password`. Imported as plain text, the hash itself would log in. A bare
/// digest counts only if the operator has named an algorithm.
fn is_hashed(password: &str, algorithm: Option<&str>) -> bool {
    let is_digest = password.len() >= 32 && password.bytes().all(|byte| byte.is_ascii_hexdigit());
    algorithm != Some(PLAIN) && (names_algorithm(password) || is_digest && algorithm.is_some())
}

fn names_algorithm(text: &str) -> bool {
    const PREFIXES: [&str; 6] = ["PBKDF2$", "pbkdf2_sha1$", "pbkdf2_sha256$", "$argon2id$", "$argon2i$", "$argon2d$"];
    let text = text.trim();
    let is_bcrypt = text.len() == 60 && text.starts_with("$2");
    let is_of_mosquitto = text.len() > 60 && (text.starts_with("$6$") || text.starts_with("$7$"));
    is_bcrypt || is_of_mosquitto || PREFIXES.iter().any(|prefix| text.starts_with(prefix))
}

/// EMQX adds the salt before or after the password even in plain text.
fn without_salt(text: &str, salt: &str) -> Option<String> {
    text.strip_prefix(salt).or_else(|| text.strip_suffix(salt)).filter(|rest| !rest.is_empty()).map(str::to_owned)
}
