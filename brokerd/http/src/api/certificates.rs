//! The certificates of the listeners, with their expiry. EMQX has no such list.

use proto::admin::Nothing;
use proto::admin::node_answer::Answer as Reply;
use proto::admin::node_question::Question;
use serde_json::json;

use super::time::nonzero;
use crate::answer::{self, Answer, ApiError};
use crate::call::Call;
use crate::node::{Node, Target};

pub(super) async fn list(node: &Node, _: &Call) -> Result<Answer, ApiError> {
    let mut rows = Vec::new();
    for (of, said) in node.ask(Question::Certificates(Nothing {}), Target::All).await? {
        let Reply::Certificates(certificates) = said else { continue };
        let row = |row: proto::admin::Certificate| {
            let expires = nonzero(u64::try_from(row.expires).unwrap_or(0).saturating_mul(1000));
            json!({ "listener": row.listener, "node": of, "file": row.file, "expires": expires })
        };
        rows.extend(certificates.rows.into_iter().map(row));
    }
    Ok(answer::ok(&rows))
}
