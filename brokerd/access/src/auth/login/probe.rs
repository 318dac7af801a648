//! Tries a login backend for `doctor`, without its caches.

use std::sync::Arc;

use super::{Login, answer};
use crate::auth::Credentials;
use crate::auth::backend::Values;

pub(in crate::auth) async fn run(login: Arc<Login>, client: Credentials) -> Result<(), String> {
    let reply = login.backend.probe(&Values { client: &client, topic: None }).await?;
    match answer::read(&reply, &login.settings, client.username.as_deref())? {
        answer::Said::Unclear(why) => Err(why),
        _ => Ok(()),
    }
}
