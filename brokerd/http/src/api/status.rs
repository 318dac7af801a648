//! Whether the node is running. Scripts wait for this.

use hyper::StatusCode;
use serde_json::json;

use crate::answer::{self, Answer, ApiError};
use crate::call::Call;
use crate::node::Node;

pub(super) async fn status(node: &Node, call: &Call) -> Result<Answer, ApiError> {
    if let Some(why) = node.subject.why_not_ready() {
        return Err(ApiError::unavailable("NOT_READY", why));
    }
    let name = node.asker.name();
    match call.param("format")? {
        None | Some("text") => {
            let text = format!("Node {name} is started\nbrokerd is running");
            Ok(answer::with_bytes(StatusCode::OK, "text/plain; charset=utf-8", text))
        }
        Some("json") => Ok(answer::ok(&json!({
            "node_name": name,
            "broker_status": "started",
            "app_status": "running",
            "rel_vsn": env!("CARGO_PKG_VERSION"),
        }))),
        Some(_) => Err(ApiError::bad_param("`format` must be json or text")),
    }
}
