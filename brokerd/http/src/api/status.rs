//! Whether the node is running. Scripts wait for this.

use hyper::StatusCode;
use serde_json::json;

use crate::answer::{self, Answer, Refusal};
use crate::call::Call;
use crate::node::Node;

pub(super) async fn status(node: &Node, call: &Call) -> Result<Answer, Refusal> {
    if let Some(why) = node.subject.why_not_ready() {
        return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "NOT_READY", why));
    }
    let name = node.asker.name();
    match call.one("format")? {
        None | Some("text") => {
            let text = format!("Node {name} is started\nbrokerd is running");
            Ok(answer::of(StatusCode::OK, "text/plain; charset=utf-8", text))
        }
        Some("json") => Ok(answer::ok(&json!({
            "node_name": name,
            "broker_status": "started",
            "app_status": "running",
            "rel_vsn": env!("CARGO_PKG_VERSION"),
        }))),
        Some(_) => Err(Refusal::parameter("`format` must be json or text")),
    }
}
