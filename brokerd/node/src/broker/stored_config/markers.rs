//! The newest version of each bridge, history and deletion, in a shared store. A node that has missed a change can get its
//! queue from there while all other nodes are down. With its old values, it would delete or misdirect messages.

use std::collections::BTreeMap;
use std::time::Duration;

use brokerd_access::identities::Identities;
use brokerd_config::stored::DELETION_PREFIX;
use store::{Op, Stamp, Store, StoreError};

use super::versions::Versions;

pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Like a heartbeat, a marker is stored as a deleted retained message. Its stamp is the id of the version.
const TOPIC_PREFIX: &str = "+/unit/";
/// Stores keep the names that begin with it together.
const SCAN_START: &str = "+";
const PAGE_SIZE: usize = 256;
const UNIT_PREFIXES: [&str; 3] = ["bridges.", "history.", DELETION_PREFIX];
/// How long a removed unit keeps its marker, in microseconds.
const REMOVAL_LIFETIME: u64 = 30 * 86_400 * 1_000_000;

/// The id of the newest version, by unit.
pub(in crate::broker) type Markers = BTreeMap<String, u64>;

pub(in crate::broker) async fn read(store: &Store) -> Result<Markers, StoreError> {
    read_with_prefix(store, TOPIC_PREFIX).await
}

/// The stamps of all markers whose topic begins with `prefix`, by the rest of the topic.
pub(in crate::broker) async fn read_with_prefix(store: &Store, prefix: &str) -> Result<Markers, StoreError> {
    let mut markers = Markers::new();
    let mut after = Some(SCAN_START.into());
    while after.is_some() {
        let page = store.scan_retained(after, PAGE_SIZE).await?;
        let has_more = page.items.iter().all(|row| row.topic.starts_with(SCAN_START));
        after = page.next.filter(|_| has_more);
        for row in page.items {
            markers.extend(row.topic.strip_prefix(prefix).map(|unit| (unit.to_owned(), row.stamp.hlc)));
        }
    }
    Ok(markers)
}

/// Adds the versions that the store lacks, and drops the markers of old removals. Returns what the store had.
pub(super) async fn exchange(store: &Store, table: &Identities) -> Result<Markers, StoreError> {
    let markers = read(store).await?;
    let mut ops = Vec::new();
    for (unit, row) in UNIT_PREFIXES.into_iter().flat_map(|prefix| Versions::scan(table, prefix, "")) {
        let topic = format!("{TOPIC_PREFIX}{unit}").into();
        let stamp = Stamp { hlc: row.id(), node: 0 };
        let marked = markers.get(&unit).copied();
        if row.value().is_none() && table.now().saturating_sub(row.id()) > REMOVAL_LIFETIME {
            ops.extend(marked.filter(|id| *id <= row.id()).map(|_| Op::DropRetained { topic, stamp }));
        } else if marked.unwrap_or_default() < row.id() {
            ops.push(Op::PutRetained { topic, stamp, message: None, expires_at: None });
        }
    }
    if !ops.is_empty() {
        store.write(ops).await?;
    }
    Ok(markers)
}
