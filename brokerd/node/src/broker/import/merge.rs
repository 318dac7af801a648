//! Merges archived sessions into sessions that bridges and early clients have created on this node. The new session
//! stays, because its client has dropped the packet identifiers of the old one.

use brokerd_admin::grpc::Imported;
use brokerd_engine::worker::Workers;
use store::StoreError;
use store::archive::{ArchiveError, SkippedPart, SkippedSessions};

use super::{commit, is_bridge_session, run_blocking};

pub(super) async fn merge(
    workers: &Workers,
    mut skipped: SkippedSessions,
    imported: &mut Imported,
) -> Result<(), ArchiveError> {
    let mut receiver = None;
    loop {
        let page;
        (page, skipped) = run_blocking(move || Ok((skipped.next_page()?, skipped))).await?;
        if page.is_empty() {
            return Ok(());
        }
        for part in page {
            match (part, &receiver) {
                (SkippedPart::Session(record), _) => {
                    let (client_id, is_client) = (record.client_id.clone(), !is_bridge_session(&record));
                    let is_merged = workers.merge_subscriptions(*record).await;
                    imported.contents.sessions += u64::from(is_merged && is_client);
                    imported.skipped += u64::from(!is_merged);
                    receiver = is_merged.then_some(client_id);
                }
                (SkippedPart::Messages(messages), Some(client_id)) => {
                    imported.contents.messages += workers.merge_messages(client_id, messages).await;
                }
                _ => {}
            }
        }
        commit(workers).await?;
    }
}

/// The name of each history, and the sequence number of its next message.
pub(super) async fn history_ends(workers: &Workers) -> Vec<(String, u64)> {
    let mut ends = Vec::new();
    for history in workers.local_histories().await {
        let seqs = workers.history(&history.name).seqs_between(0, u64::MAX).await;
        ends.extend(seqs.map(|seqs| (history.name, seqs.end)));
    }
    ends
}

/// Sorts the histories that have grown since `before`. All histories lack what was published after the backup.
pub(super) async fn finish_histories(workers: &Workers, before: Vec<(String, u64)>) -> Result<(), StoreError> {
    for (name, end) in history_ends(workers).await {
        let first_archived = before.iter().find(|it| it.0 == name && it.1 < end).map_or(0, |it| it.1);
        let finished = workers.history(&name).finish_import(first_archived).await;
        finished.map_err(|error| StoreError::Unavailable(format!("the history {name}: {error}")))?;
    }
    Ok(())
}
