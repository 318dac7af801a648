//! A node that starts without sessions gets them back from their copy on another node. It may have lost its disk, or have had them in
//! memory only.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use proto::peer::{CopyAsk, CopyBack};
use store::{Sid, Store};
use tokio::time::{Instant, sleep, timeout_at};

use crate::broker::Foundation;
use crate::broker::keep::drop_session;
use crate::cluster::{AskError, Cluster, MemberState};
use crate::config::{Config, Discovery};

/// How long to look for a copy, and to wait for each further answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// A node without any address waits so long for former peers, which dial it once a second.
const REDIAL_TIME: Duration = Duration::from_millis(1500);
const GAP: Duration = Duration::from_millis(20);
/// Exists while this node takes its sessions back. A node that is killed meanwhile starts again from the beginning.
const MARK: &str = "recovering";
const PAGE: usize = 1000;

pub(in crate::broker) async fn recover(config: &Config, base: &Foundation, cluster: &Cluster) -> anyhow::Result<()> {
    let Some(store) = base.store.clone() else { return Ok(()) };
    let mark = base.data.path().join(MARK);
    let has_sessions = !store.scan_sessions(None, 1, false).await?.items.is_empty();
    if has_sessions && !mark.exists() {
        return Ok(());
    }
    let (settings, data) = (&config.cluster, &base.data);
    let has_addresses = !settings.seeds.is_empty() || !data.seeds().is_empty() || !data.peers().is_empty();
    let searches = has_addresses || !matches!(settings.discovery, Discovery::Static);
    let first_contact = if searches { PATIENCE.max(settings.join_timeout) } else { REDIAL_TIME };
    base.sign.is_not_ready("looking for a replica of its sessions");
    let Some((holder, first)) = latest(cluster, &base.name, first_contact).await else { return Ok(()) };
    tracing::info!(holder, "this node has no sessions: restoring them from their replica");
    std::fs::write(&mark, [])?;
    let taken = take_all(&store, cluster, &holder, first).await?;
    store.flush().await?;
    std::fs::remove_file(&mark)?;
    tracing::info!(holder, bytes = taken, "restored the sessions of this node from their replica");
    Ok(())
}

/// The holder of the latest copy, with its first rows. Asks every node that any other one sees. Gives up if no other
/// node shows up within `first_contact`.
async fn latest(cluster: &Cluster, name: &str, first_contact: Duration) -> Option<(String, CopyBack)> {
    let mut until = Instant::now() + first_contact;
    let (mut latest, mut asked, mut others) = (None::<(String, CopyBack)>, HashSet::new(), HashSet::new());
    while (others.is_empty() || !others.is_subset(&asked)) && Instant::now() < until {
        let members = cluster.members().into_iter();
        let live = members.filter(|member| !member.is_self && member.state != MemberState::Down);
        let was_alone = others.is_empty();
        others.extend(live.map(|member| member.name));
        if was_alone && !others.is_empty() {
            until = Instant::now() + PATIENCE;
        }
        let next = others.iter().find(|node| !asked.contains(*node) && cluster.hears(node)).cloned();
        let Some(node) = next else {
            sleep(GAP).await; // until its link opens
            continue;
        };
        let mut answer = match ask(cluster, &node, &CopyAsk::default()).await {
            Ok(answer) => answer,
            Err(AskError::Silent(_)) => CopyBack::default(), // an older node, or one without copies, refuses to answer
            Err(_) => continue,
        };
        others.extend(answer.others.drain(..).filter(|other| other != name));
        asked.insert(node.clone());
        if answer.copy > latest.as_ref().map_or(0, |(_, known)| known.copy) {
            latest = Some((node, answer));
        }
    }
    latest
}

async fn ask(cluster: &Cluster, node: &str, ask: &CopyAsk) -> Result<CopyBack, AskError> {
    let answer = cluster.ask_own_copy(node, ask.encode_to_vec().into(), PATIENCE).await?;
    Ok(CopyBack::decode(answer).unwrap_or_default())
}

/// Returns the number of bytes.
async fn take_all(store: &Arc<Store>, cluster: &Cluster, holder: &str, first: CopyBack) -> anyhow::Result<usize> {
    let (copy, mut taken, mut page) = (first.copy, 0, first);
    loop {
        taken += page.rows.len();
        store.refill(std::mem::take(&mut page.rows), page.table.is_none()).await?;
        let Some(table) = page.table else { break };
        let next = CopyAsk { table, after: page.after.take() };
        let until = Instant::now() + PATIENCE;
        page = loop {
            match timeout_at(until, ask(cluster, holder, &next)).await {
                Ok(Ok(answer)) if answer.copy == copy => break answer,
                Ok(Err(_)) if Instant::now() < until => sleep(GAP).await,
                _ => anyhow::bail!(
                    "`{holder}` no longer answers, and this node has only a part of its sessions. Start it again once \
                     `{holder}` is up. To go on without them, delete `{MARK}` and `store` in the data directory"
                ),
            }
        };
    }
    drop_gone(store, &page.gone.into_iter().map(Sid).collect()).await?;
    Ok(taken)
}

/// Deletes the sessions that other nodes have taken.
async fn drop_gone(store: &Store, gone: &HashSet<Sid>) -> anyhow::Result<()> {
    let mut after = None;
    while !gone.is_empty() {
        let page = store.scan_sessions(after, PAGE, false).await?;
        page.items.iter().filter(|head| gone.contains(&head.sid)).for_each(|head| drop_session(store, head));
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use store::Settings;

    use super::*;
    use crate::broker::expiry::tests::leave;

    #[tokio::test]
    async fn sessions_that_other_nodes_have_taken_do_not_come_back() {
        let store = Store::embedded(store::memory(), Settings::default()).unwrap();
        leave(&store, "taken", 3600, 1).await;
        let taken = store.scan_sessions(None, PAGE, false).await.unwrap().items[0].sid;
        leave(&store, "own", 3600, 1).await;
        drop_gone(&store, &HashSet::from([taken])).await.unwrap();
        store.flush().await.unwrap();
        let left = store.scan_sessions(None, PAGE, false).await.unwrap().items;
        assert_eq!(left.iter().map(|head| &*head.client_id).collect::<Vec<_>>(), ["own"]);
    }
}
