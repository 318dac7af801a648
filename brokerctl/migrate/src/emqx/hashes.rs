//! `password_hash_algorithm` of EMQX's built-in database.

use super::node::Node;
use super::values::number;

/// [`hash_option`] of an authenticator, which may rely on EMQX's default.
pub(super) fn hash_option_of(node: &Node, is_hardened: bool) -> Option<String> {
    match node.get("password_hash_algorithm") {
        Some(algorithm) => hash_option(algorithm),
        None => (!is_hardened).then(|| "sha256:prefix".to_owned()),
    }
}

/// The value for `users import --hash`. `None` if brokerd would refuse such hashes.
fn hash_option(algorithm: &Node) -> Option<String> {
    let text = |key, default| algorithm.get(key).map_or(Some(default), Node::text);
    match text("name", "sha256")? {
        name @ ("sha256" | "sha512") => {
            let position = text("salt_position", "prefix").filter(|it| matches!(*it, "prefix" | "suffix"))?;
            Some(format!("{name}:{position}"))
        }
        "pbkdf2" => {
            let function = text("mac_fun", "").filter(|it| matches!(*it, "sha256" | "sha512"))?;
            let rounds = text("iterations", "").and_then(number(1..=1_000_000))?;
            text("dk_length", "32").and_then(number(16..=u64::MAX)).map(|_| format!("pbkdf2:{function}:{rounds}"))
        }
        "bcrypt" => text("salt_rounds", "10").and_then(number(4..=14)).map(|_| "bcrypt".to_owned()),
        "plain" => Some("plain".to_owned()),
        _ => None,
    }
}
