//! What brokerctl and the HTTP API check before they hash an imported password.

/// Whether a text has the form of a hash that names its algorithm. Databases often have hashes in a column `password`.
/// Imported as plain text, the hash itself would log in.
#[must_use]
pub fn looks_like_hash(text: &str) -> bool {
    const PREFIXES: [&str; 6] = ["PBKDF2$", "pbkdf2_sha1$", "pbkdf2_sha256$", "$argon2id$", "$argon2i$", "$argon2d$"];
    let text = text.trim();
    let is_bcrypt = text.len() == 60 && text.starts_with("$2");
    let is_of_mosquitto = text.len() > 60 && (text.starts_with("$6$") || text.starts_with("$7$"));
    is_bcrypt || is_of_mosquitto || PREFIXES.iter().any(|prefix| text.starts_with(prefix))
}
