//! Merges archived sessions into sessions that bridges and early clients have created on this node. The new session
//! stays, because its client has dropped the packet identifiers of the old one.

use brokerd_admin::grpc::Imported;
use brokerd_engine::worker::Workers;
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
