//! Tells peers which members are missing, and which are gone for good.
//! docs/contributing/decisions/0072-a-member-is-gone-only-with-proof.md

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use proto::peer::Call;
use tokio::time::{Instant, sleep};

use crate::members::core::Core;
use crate::members::generations::Generations;
use crate::members::peer::Peer;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Both the request and its answer.
#[derive(Message)]
struct Report {
    #[prost(message, required, tag = "1")]
    generations: Generations,
    /// The members that are down and may have sessions, with their addresses.
    #[prost(btree_map = "string, string", tag = "2")]
    missing: BTreeMap<String, String>,
}

/// Runs until it is dropped with the links.
pub(super) async fn exchange<T>(core: &Core, peer: &Peer) -> T {
    loop {
        while is_needed(core, peer) {
            if let Ok(answer) = peer.pending_requests.request(&peer.name, Call::Roster(report(core)), TIMEOUT).await {
                apply(core, answer);
                break;
            }
            sleep(TIMEOUT).await;
        }
        peer.roster_changed.notified().await;
    }
}

fn is_needed(core: &Core, peer: &Peer) -> bool {
    let has_roster = core.roster.lock().is_some();
    let misses_member = peer.status.lock().own_row(&peer.name).is_some_and(|row| row.misses_member);
    has_roster
        && !core.is_replicated()
        && (misses_member || core.awaits_members() || !core.missing_members().is_empty())
}

pub(super) fn answer(core: &Core, body: Bytes) -> Bytes {
    apply(core, body);
    report(core)
}

fn report(core: &Core) -> Bytes {
    let generations = core.roster.lock().as_ref().map(|roster| roster.generations.borrow().clone());
    let missing = core.missing_members().into_iter().map(|(name, address)| (name, address.to_string())).collect();
    Report { generations: generations.unwrap_or_default(), missing }.encode_to_vec().into()
}

fn apply(core: &Core, body: Bytes) {
    let Ok(Report { generations, missing }) = Report::decode(body) else { return };
    let missing = missing.into_iter().filter_map(|(name, address)| Some((name, address.parse().ok()?)));
    core.merge_roster(generations, missing.collect(), Instant::now());
}
