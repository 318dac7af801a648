//! Tries a login backend for `doctor`, without its caches.

use std::sync::Arc;

use super::{LoginBackend, Strictness, response};
use crate::auth::Credentials;
use crate::auth::backend::Placeholders;

pub(in crate::auth) async fn run(
    login: Arc<LoginBackend>,
    client: Credentials,
    strictness: Strictness,
) -> Result<(), String> {
    let reply = login.backend.probe(&Placeholders { client: &client, scope: None, topic: None }).await?;
    match response::parse_reply(&reply, &login.settings, &client, strictness)? {
        response::LoginReply::Unclear(why) => Err(why),
        _ => Ok(()),
    }
}
