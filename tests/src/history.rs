//! Reads message histories with brokerctl.

use serde_json::Value;

use crate::cluster::CONVERGE_TIMEOUT;
use crate::node::Node;
use crate::wait::eventually;

/// The rows of `brokerctl history` with these arguments, which spaces separate.
pub async fn rows(node: &Node, arguments: &str) -> Vec<Value> {
    let words: Vec<&str> = ["history"].into_iter().chain(arguments.split_whitespace()).collect();
    node.ctl().run(&words).await.ok().as_array().expect("an array").clone()
}

/// The payloads of a search, which must be numbers.
pub async fn numbers(node: &Node, arguments: &str) -> Vec<u32> {
    let number = |row: &Value| row["payload"].as_str().and_then(|text| text.parse().ok()).expect("a number");
    rows(node, arguments).await.iter().map(number).collect()
}

/// Waits until the first history in the list meets the condition, and returns its row. An empty list gives `Null`.
pub async fn wait_for(node: &Node, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
    eventually(CONVERGE_TIMEOUT, what, async || {
        let history = rows(node, "").await.into_iter().next().unwrap_or_default();
        if condition(&history) { Ok(history) } else { Err(history.to_string()) }
    })
    .await
}
