//! The certificates of the listeners, with their expiry. EMQX has no such list.

use proto::admin::node_question::Question;
use proto::admin::{Certificate, Nothing};
use serde_json::json;

use super::time::nonzero;
use crate::answer::{self, Answer, ApiError};
use crate::call::Call;
use crate::node::{Node, Target};

pub(super) async fn list(node: &Node, _: &Call) -> Result<Answer, ApiError> {
    let row = |(of, row): (String, Certificate)| {
        let expires = nonzero(u64::try_from(row.expires).unwrap_or(0).saturating_mul(1000));
        json!({ "listener": row.listener, "node": of, "file": row.file, "expires": expires })
    };
    let rows = node.rows(Question::Certificates(Nothing {}), Target::All).await?;
    Ok(answer::ok(&Vec::from_iter(rows.into_iter().map(row))))
}
