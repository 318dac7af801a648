//! Tries an authorization backend for `doctor`.

use std::sync::Arc;

use super::response;
use crate::auth::Credentials;
use crate::auth::backend::{Backend, Placeholders, TopicAccess};

pub(in crate::auth) async fn run(backend: Arc<Backend>, client: Credentials, is_strict: bool) -> Result<(), String> {
    let topic = TopicAccess { name: &client.client_id, is_publish: true, qos: 0, retain: false };
    let values = Placeholders { client: &client, scope: None, topic: Some(topic) };
    let reply = backend.probe(&values).await?;
    match response::parse_reply(&reply, backend.settings.kind, &values, is_strict)? {
        response::AuthzReply::Unclear(why) => Err(why.into()),
        _ => Ok(()),
    }
}
