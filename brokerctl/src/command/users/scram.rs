//! Credentials for SCRAM-SHA-256 (RFC 5802, 7677). The password stays on this machine.

use std::num::NonZeroU32;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::{hmac, pbkdf2};
use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use proto::admin::ScramQuestion;
use proto::admin::node_answer::Answer;
use proto::admin::node_question::Question;
use stringprep::saslprep;

use crate::api::Api;
use crate::command::passwd;
use crate::failure::Failure;
use crate::session::CommandContext;

/// Asks the node for the salt and the user for the password. Returns the hash that the node stores.
pub(super) async fn ask_and_hash(
    session: &mut CommandContext<'_>,
    tenant: &str,
    name: &str,
    from_stdin: bool,
) -> Result<String, Failure> {
    check_name(name)?;
    let mut api = Api::connect(&session.global).await?;
    let question = Question::Scram(ScramQuestion { tenant: tenant.to_owned(), name: name.to_owned() });
    let Answer::Scram(scram) = api.ask_local(question).await? else { return Err(Failure::unexpected()) };
    let rounds = NonZeroU32::new(scram.rounds).ok_or_else(Failure::unexpected)?;
    let password = passwd::ask(name, from_stdin, session.err)?;
    hash(&password, rounds, &scram.salt)
}

/// Clients send a name as SASLprep changes it, and the broker compares names by bytes.
fn check_name(name: &str) -> Result<(), Failure> {
    match saslprep(name) {
        Ok(sent) if sent == name => Ok(()),
        Ok(sent) => {
            Err(Failure::Usage(format!("`{name}`: SCRAM clients send this name as `{sent}`: use that instead")))
        }
        Err(_) => Err(Failure::Usage(format!("`{name}`: the name has characters that SCRAM does not allow"))),
    }
}

fn hash(password: &[u8], rounds: NonZeroU32, salt: &[u8]) -> Result<String, Failure> {
    let text = std::str::from_utf8(password).ok().and_then(|text| saslprep(text).ok());
    let text = text.filter(|text| !text.is_empty());
    let text = text.ok_or_else(|| Failure::Usage("the password has characters that SCRAM does not allow".into()))?;
    let mut salted = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, rounds, salt, text.as_bytes(), &mut salted);
    let key = hmac::Key::new(hmac::HMAC_SHA256, &salted);
    let stored = digest(&SHA256, hmac::sign(&key, b"Client Key").as_ref());
    let server = hmac::sign(&key, b"Server Key");
    let [salt, stored, server] = [salt, stored.as_ref(), server.as_ref()].map(|part| BASE64.encode(part));
    Ok(format!("SCRAM-SHA-256${rounds}:{salt}${stored}:{server}"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    /// Password and salt of the example in RFC 7677.
    #[test]
    fn hash_matches_rfc_7677() {
        let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let rounds = NonZeroU32::new(4096).unwrap();
        let text = hash(b"pencil", rounds, &salt).unwrap();
        let expected = "SCRAM-SHA-256$4096:W22ZaJ0SNY7soEsUEjb6gQ==$WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=:\
                        wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU=";
        assert_eq!(text, expected);
        assert_eq!(hash("I\u{ad}X".as_bytes(), rounds, &salt).unwrap(), hash(b"IX", rounds, &salt).unwrap());
        assert!(hash(b"\xff", rounds, &salt).is_err() && hash("a\u{7}".as_bytes(), rounds, &salt).is_err());
    }

    #[test]
    fn name_changed_by_saslprep_is_refused() {
        assert!(check_name("sensor-17").is_ok() && check_name("Zo\u{eb}").is_ok());
        assert!(check_name("Zoe\u{308}").is_err() && check_name("\u{2168}").is_err());
    }
}
