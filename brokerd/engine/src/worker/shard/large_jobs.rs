//! Finds another member for a job that exceeds the Maximum Packet Size of the chosen one. Nodes do not announce these sizes,
//! so the job visits the group's nodes in the order of their names.

use brokerd_base::router::{GroupDelivery, PeerSet, Target};
use mqtt::codec::{self, PublishOut};
use mqtt::session::Reclaim;
use mqtt::{Message, PacketId, Qos, Version};

use crate::worker::sessions::entry::Entry;
use crate::worker::sessions::table::Slot;
use crate::worker::shard::Shard;
use crate::worker::shard::groups::{FIRST_HOP_OF_MOVE, first_hop};
use crate::worker::shard::reassign::{self, Undelivered};

/// A search continues at this many hops after the job's first one. No member passes such a job on for a better state.
const FIRST_SEARCH_HOP: u8 = 7;

pub(super) const fn is_searching(hops: u8) -> bool {
    hops - first_hop(hops) >= FIRST_SEARCH_HOP
}

/// The PUBLISH for a member without a mountpoint and a Subscription Identifier.
fn packet_size(job: &Message) -> usize {
    let publish = PublishOut {
        topic: job.topic_bytes(),
        properties: job.properties(),
        payload: job.payload(),
        qos: job.qos,
        dup: false,
        retain: false,
        packet_id: (job.qos != Qos::AtMostOnce).then_some(PacketId::MIN),
        expiry: job.expires_at.map(|_| 1),
        subscription_ids: &[],
        topic_alias: None,
    };
    codec::publish_len(Version::V5, &publish)
}

/// The largest [`packet_size`] that a member takes. An offline member has no known limit.
pub(super) fn max_size(entry: &Entry, subscription_id: u32) -> u32 {
    let limit = entry.session.connection().map_or(u32::MAX, |connection| connection.maximum_packet_size);
    let mountpoint = entry.identity.mountpoint().map_or(0, |mountpoint| mountpoint.len() as u32);
    let identifier = subscription_id.checked_ilog(128).map_or(0, |further_bytes| 2 + further_bytes);
    limit.saturating_add(mountpoint).saturating_sub(identifier)
}

pub(super) fn exceeds(job: &Message, max_size: u32) -> bool {
    job.heap_size() > max_size as usize && packet_size(job) > max_size as usize
}

/// Like [`exceeds`], whatever the Subscription Identifier is.
pub(super) fn may_exceed_limit_of(entry: &Entry, job: &Message) -> bool {
    exceeds(job, max_size(entry, u32::MAX))
}

/// Returns the jobs that a member's connection would drop to their groups. Call this before the session sends anything,
/// because an offline member takes jobs of any size.
pub(super) fn pass_on(shard: &mut Shard, slot: Slot) {
    let connection = shard.sessions.at(slot).and_then(|entry| entry.session.connection());
    if connection.is_none_or(|connection| connection.maximum_packet_size == u32::MAX) {
        return;
    }
    let memberships = reassign::all_memberships(shard, slot);
    let Some(entry) = shard.sessions.at_mut(slot) else { return };
    let mut by_group = Vec::new();
    for membership in memberships {
        let subscription_id = entry.session.subscription_to(&membership.group).map_or(u32::MAX, |granted| granted.id);
        let max_size = max_size(entry, subscription_id);
        let decide = |job: &Message| if exceeds(job, max_size) { Reclaim::Take } else { Reclaim::Keep };
        let jobs = entry.session.reclaim_where(membership.serial, true, decide, &mut shard.out);
        by_group.push((membership, jobs));
    }
    let left = Undelivered::new(by_group, &mut shard.out);
    shard.reassign(slot, Some(left));
}

/// The hops with which a job leaves a member for which it is too large. `None` if it fits no member on a live node.
pub(super) fn hops_for_search(shard: &Shard, job: &Message, for_group: &GroupDelivery) -> Option<u8> {
    let start = first_hop(for_group.hops) + FIRST_SEARCH_HOP;
    let visited = for_group.hops.saturating_sub(start);
    let goes_on = match next_target(shard, job, &for_group.group)? {
        Target::Here(_) => true,
        Target::There(_) => u32::from(visited) < peers_of(shard, &for_group.group).len(),
    };
    (goes_on && FIRST_SEARCH_HOP + visited + 1 < FIRST_HOP_OF_MOVE).then_some(start + visited)
}

/// A member on this node that takes the job, or else the next node.
pub(super) fn next_target(shard: &Shard, job: &Message, group: &str) -> Option<Target> {
    if !shard.is_stopping
        && let Some(member) = shard.shared.index.groups().local_member_for(group, job.topic(), packet_size(job))
    {
        return Some(Target::Here(member));
    }
    let position = |peer| {
        let name = shard.shared.forward.names(PeerSet::default().with(peer)).pop().unwrap_or_default();
        (*name < *shard.shared.node, name)
    };
    peers_of(shard, group).iter().min_by_key(|peer| position(*peer)).map(Target::There)
}

fn peers_of(shard: &Shard, group: &str) -> PeerSet {
    shard.shared.index.groups().holders(group).1.intersection(shard.shared.forward.up())
}
