//! Tries an authorization backend for `doctor`.

use std::sync::Arc;

use super::answer;
use crate::auth::Credentials;
use crate::auth::backend::{Backend, Topic, Values};

pub(in crate::auth) async fn run(backend: Arc<Backend>, client: Credentials) -> Result<(), String> {
    let topic = Topic { name: &client.client_id, is_publish: true, qos: 0, retain: false };
    let values = Values { client: &client, topic: Some(topic) };
    let reply = backend.probe(&values).await?;
    match answer::read(&reply, backend.settings.kind, &values)? {
        answer::Answer::Unclear(why) => Err(why.into()),
        _ => Ok(()),
    }
}
