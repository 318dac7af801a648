//! The salts for SCRAM passwords. Every name has one, whether the name exists or not, and it is the same on all nodes.
//! So a salt does not reveal which names exist.
//!
//! The salts are derived from a key, which is created for the first request. The key is in a row of kind `Ban`, because
//! no list shows such a row without a ban.

use aws_lc_rs::hmac;
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;

use super::{Identities, Key, Kind, Refusal, bans, row_exists};

const ROW_NAME: &str = "salts";
const KEY_LEN: usize = 32;
/// In bytes. This length needs no padding in base64.
const SALT_LEN: usize = 15;

impl Identities {
    /// The salt for this [full name](super::full_name). `None` if the system gives no random numbers, or while other
    /// nodes may have the key but have not answered.
    pub async fn salt(&self, name: &str) -> Option<Vec<u8>> {
        let key = match self.salt_key() {
            Some(key) => key,
            None => self.create_salt_key().await?,
        };
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), name.as_bytes());
        tag.as_ref().get(..SALT_LEN).map(<[u8]>::to_vec)
    }

    fn salt_key(&self) -> Option<Vec<u8>> {
        let about = self.get(&Key::new(Kind::Ban, ROW_NAME).ok()?)?.about?;
        BASE64_STANDARD_NO_PAD.decode(about.reason).ok()
    }

    async fn create_salt_key(&self) -> Option<Vec<u8>> {
        if !self.is_whole() {
            return None;
        }
        let mut random = [0; KEY_LEN];
        SystemRandom::new().fill(&mut random).ok()?;
        let key = Key::new(Kind::Ban, ROW_NAME).ok()?;
        // Another client may have caused its creation meanwhile.
        let made = self.change(&key, |row, stamp| match row_exists(row) {
            true => Err(Refusal::Taken),
            false => bans::ban(row, stamp, 0, BASE64_STANDARD_NO_PAD.encode(random)),
        });
        let _ = made.await;
        self.salt_key()
    }
}
