//! Recognizes messages that a bridge of this broker has sent, and that another broker sends back. The subscribers here
//! already have them.

use std::sync::Arc;

use brokerd_config::Target;
use brokerd_engine::worker::EchoCheck;
use mqtt::Message;

use super::{RunningBridge, Shared};

/// `None` if no bridge marks its messages. A standby node checks too, because the other broker may connect to any node.
pub(super) fn check(shared: &Shared, mut bridges: Vec<Arc<RunningBridge>>) -> Option<EchoCheck> {
    bridges.retain(|running| running.bridge.target == Target::Mqtt && running.bridge.is_v5);
    if bridges.is_empty() {
        return None;
    }
    let (retained, time) = (shared.retained.clone(), shared.time);
    Some(Arc::new(move |message: &Message| {
        let Some(sender) = bridges.iter().find(|running| running.settings.is_echo(message)) else { return false };
        // This broker may have lost its retained message. After one echo is accepted, later echoes must replace it.
        let is_needed = message.retain
            && match retained.get(message.topic(), time.now()) {
                Some(current) => sender.settings.is_echo(&current),
                None => !message.payload().is_empty(),
            };
        if !is_needed {
            sender.status.count_echo();
        }
        !is_needed
    }))
}
