//! Reports the messages that no other node would repeat, while the disk is down or may lack the space for them.
//! docs/contributing/decisions/0071-a-backlog-stays-with-its-sender-until-it-is-stored.md

use std::sync::Arc;

use brokerd_base::router::{GroupTarget, Outbound, Share, Subscriber, Target};
use mqtt::Qos;
use mqtt::message::SharedMessage;
use store::State;

use crate::worker::parts::sources::KeepUntil;
use crate::worker::shard::Shard;

/// With this much space, the message fits behind all changes that wait for the store.
const ENOUGH_SPACE: u64 = 128 << 20;

pub(super) fn is_reporting(shard: &Shard) -> bool {
    let store = shard.shared.store.as_ref().filter(|_| !shard.journal.moves.is_store_shared);
    store.is_some_and(|store| store.space_for_due_messages() < ENOUGH_SPACE || matches!(store.state(), State::Down(_)))
}

/// For a message that is routed now. Another program may take all space before its commit.
#[cold]
pub(super) fn keep_until(shard: &Shard) -> KeepUntil {
    if is_reporting(shard) { KeepUntil::WrittenOrCopied } else { KeepUntil::Written }
}

#[cold]
#[inline(never)]
pub(super) fn report(
    shard: &Shard,
    message: &SharedMessage,
    key: u64,
    subscribers: &[Subscriber],
    groups: &[GroupTarget],
) {
    if message.qos == Qos::AtMostOnce || !is_reporting(shard) {
        return;
    }
    let local_groups = groups.iter().filter(|chosen| matches!(chosen.target, Target::Here(_)));
    let serve: Vec<_> = local_groups.map(|chosen| chosen.group.clone()).collect();
    if subscribers.is_empty() && serve.is_empty() {
        return;
    }
    let share = Some(Arc::new(Share { serve, key, only_groups: subscribers.is_empty(), ..Share::default() }));
    shard.shared.forward.copy_if_unstored(Outbound { message: message.clone(), ticket: None, share, retained_at: 0 });
}

/// Whether a routed message has yet to reach some sessions. The store then cannot tell whether its copy is needed.
pub(crate) fn is_delivering(shard: &Shard) -> bool {
    !shard.fan_outs.is_empty()
}
