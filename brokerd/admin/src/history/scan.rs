//! Searches one history of this node for a short time.

use std::ops::Range;
use std::task::Poll;
use std::time::Duration;

use brokerd_base::metrics::Counter;
use brokerd_engine::worker::{HistoryError, HistoryMessage};
use mqtt::{Message, Publisher, topic};
use prost::Message as _;
use proto::admin::{QueryHistoryScan, QueryHistoryScanned, QueryRecorded};
use tokio::time::{Instant, timeout};
use xxhash_rust::xxh3::xxh3_64;

use super::Histories;
use super::births::BirthFinder;

/// Further scans wait, so that searches leave the store's reader to reconnecting clients.
pub(super) const MAX_SCANS: usize = 2;
const MAX_WAIT: Duration = Duration::from_secs(2);
/// A scan ends after this time, so that its caller sees progress and can cancel.
const SCAN_TIME: Duration = Duration::from_millis(100);
pub(super) const MAX_ROWS: u32 = 1000;
/// The last row of a page may exceed this. The whole page must fit the 4 MiB of a gRPC client.
pub(super) const PAGE_BYTES: usize = 512 << 10;
const MAX_PAYLOAD: usize = 2 << 20;
const MAX_BIRTH: usize = 1 << 20;
const MAX_UNREADABLE: usize = 10_000;

impl Histories {
    pub(super) async fn scan(&self, scan: &QueryHistoryScan) -> Result<QueryHistoryScanned, String> {
        let Ok(_permit) = timeout(MAX_WAIT, self.scans.acquire()).await else {
            Counter::HistorySearchesRefused.count_in_process(1);
            return Err("too many searches are running".into());
        };
        Box::pin(self.scan_now(scan)).await.map_err(|error| error.to_string())
    }

    async fn scan_now(&self, scan: &QueryHistoryScan) -> Result<QueryHistoryScanned, HistoryError> {
        let (history, deadline) = (self.workers.history(&scan.name), Instant::now() + SCAN_TIME);
        let in_time = history.seqs_between(scan.since, scan.until).await.ok_or(HistoryError::NotHere)?;
        let present = history.seqs_between(0, u64::MAX).await.ok_or(HistoryError::NotHere)?;
        let last_gap = history.last_gap().await.ok_or(HistoryError::NotHere)?;
        let index = self.births.lock().entry(scan.name.clone()).or_default().clone();
        let births = BirthFinder { history: &history, index: &index, present, last_gap, deadline };
        let mut left = in_time.start.max(scan.from_seq)..in_time.end.min(scan.to_seq);
        let (mut found, mut bytes) = (QueryHistoryScanned::default(), 0);
        'page: while !left.is_empty() {
            let chunk = history.read(left.clone(), scan.newest_first).await?;
            if chunk.is_empty() {
                left = if scan.newest_first { left.start..left.start } else { left.end..left.end };
            }
            for HistoryMessage { seq, at, message, receipt } in chunk {
                match message {
                    _ if !(scan.since..=scan.until).contains(&at) => {}
                    None => found.unreadable.push(seq),
                    Some(message) if is_selected(scan, &message) => {
                        // Only a further match ends the page, so that the last page has no successor.
                        let is_full = found.rows.len() >= scan.limit.clamp(1, MAX_ROWS) as usize || bytes >= PAGE_BYTES;
                        if is_full || !found.births.is_empty() && Instant::now() >= deadline {
                            break 'page;
                        }
                        if scan.with_entries {
                            let entry = super::replay::encode(message, receipt);
                            bytes += add_row(&mut found, QueryRecorded { seq, at, entry, ..<_>::default() }, None);
                        } else {
                            let Poll::Ready(birth) = births.find(message.topic(), seq, at).await? else { break 'page };
                            bytes += add_row(&mut found, to_row(seq, at, &message), birth.as_deref());
                        }
                    }
                    Some(_) => {}
                }
                left = if scan.newest_first { left.start..seq } else { seq + 1..left.end };
            }
            if Instant::now() >= deadline || found.unreadable.len() >= MAX_UNREADABLE {
                break;
            }
        }
        Range { start: found.from_seq, end: found.to_seq } = left;
        Ok(found)
    }
}

/// Returns the added bytes.
fn add_row(found: &mut QueryHistoryScanned, mut row: QueryRecorded, birth: Option<&Message>) -> usize {
    let mut bytes = row.encoded_len();
    if let Some(birth) = birth.map(Message::payload).filter(|birth| birth.len() <= MAX_BIRTH) {
        row.birth = xxh3_64(birth).max(1);
        found.births.entry(row.birth).or_insert_with(|| {
            bytes += birth.len();
            birth.to_vec()
        });
    }
    found.rows.push(row);
    bytes
}

fn is_selected(scan: &QueryHistoryScan, message: &Message) -> bool {
    let name = message.topic();
    topic::matches(&scan.filter, name)
        && !scan.excluded.iter().any(|filter| topic::matches(filter, name))
        && scan.client_id.as_ref().is_none_or(|wanted| publisher(message).is_some_and(|it| it.client_id == wanted))
}

/// Without a client id, the property has internal data, such as a login.
fn publisher(message: &Message) -> Option<Publisher<'_>> {
    message.publisher()
}

fn to_row(seq: u64, at: u64, message: &Message) -> QueryRecorded {
    let (mut row, payload) = (QueryRecorded::default(), message.payload());
    (row.seq, row.at, row.topic) = (seq, at, message.topic().to_owned());
    (row.payload, row.size) = (payload[..payload.len().min(MAX_PAYLOAD)].to_vec(), payload.len() as u64);
    (row.qos, row.retain) = (message.qos as u32, message.retain);
    if let Some(Publisher { client_id, username }) = publisher(message) {
        (row.client_id, row.username) = (Some(client_id.to_owned()), username.map(str::to_owned));
    }
    row
}
