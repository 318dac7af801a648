//! Exports the stored data as archive chunks that fit an answer. Buffers the remainder of a longer chunk, because
//! reading a large record again might give a different version of it.

use std::collections::VecDeque;
use std::time::Duration;

use brokerd_access::identities::{BackupRow, Identities, settings};
use brokerd_base::registry::LocalSessions;
use bytes::Bytes;
use parking_lot::Mutex;
use proto::admin as wire;
use proto::admin::node_answer::Answer;
use proto::admin::{ExportQuestion, NodeAnswer, Piece};
use proto::job_recording::RecordingStep;
use store::archive::{
    ExportChunk, Head, PartRequest, VERSION, export_delayed, export_identities, export_jobs, export_with_segments,
    outbox_rows,
};
use tokio::time::Instant;

use super::answer::{refusal, single_page};
use super::stored_data::StoredData;

/// Limit for an answer, in bytes.
const MAX_CHUNK: usize = 1 << 20;
/// The first byte of a cursor: a position in the store, or a buffered remainder.
const STORE_CURSOR: u8 = 0;
const BUFFER_CURSOR: u8 = 1;
/// Limit for exports that are in the middle of a record.
const MAX_BUFFERED: usize = 4;
/// A remainder is dropped if it is not read within this time.
const TIMEOUT: Duration = Duration::from_secs(60);
/// An outdated session is superseded within 17 s. brokerctl waits 24 s for an answer.
const OUTDATED_TIMEOUT: Duration = Duration::from_secs(20);
const OUTBOX_TIMEOUT: Duration = Duration::from_secs(10);
/// The watermark of a node without a store, which never receives sessions.
const NO_STORE: &[u8] = b"memory";

/// The prefixes of cursors into the stored rules and the stored configuration. No key begins with them.
const RULES_PREFIX: char = '\0';
const SETTINGS_PREFIX: char = '\u{1}';

/// The tables whose rows are the last part of an archive, in this order. The last two are `None` if they never had a row.
pub(super) struct ExportTables {
    pub(super) users: Option<Identities>,
    pub(super) rules: Option<Identities>,
    pub(super) settings: Option<Identities>,
}

impl ExportTables {
    fn all(&self) -> impl Iterator<Item = &Identities> {
        [&self.users, &self.rules, &self.settings].into_iter().flatten()
    }

    fn backup(&self, after: &str) -> (Vec<BackupRow>, Option<Box<str>>) {
        let page = |table: &Option<Identities>, after| table.as_ref().map(|it| it.backup(after)).unwrap_or_default();
        let cursor = |prefix: char, key: &str| Box::<str>::from(format!("{prefix}{key}"));
        if let Some(after) = after.strip_prefix(SETTINGS_PREFIX) {
            let (rows, next) = page(&self.settings, after);
            let rows = rows.into_iter().map(|(key, row)| (settings::to_archive_key(&key), row)).collect();
            return (rows, next.map(|key| cursor(SETTINGS_PREFIX, &key)));
        }
        let settings = self.settings.as_ref().map(|_| cursor(SETTINGS_PREFIX, ""));
        if let Some(after) = after.strip_prefix(RULES_PREFIX) {
            let (rows, next) = page(&self.rules, after);
            return (rows, next.map(|key| cursor(RULES_PREFIX, &key)).or(settings));
        }
        let (rows, next) = page(&self.users, after);
        (rows, next.or_else(|| self.rules.as_ref().map(|_| cursor(RULES_PREFIX, ""))).or(settings))
    }
}

#[derive(Debug, Default)]
pub struct UnsentTails(Mutex<(u64, VecDeque<UnsentTail>)>);

#[derive(Debug)]
struct UnsentTail {
    number: u64,
    since: Instant,
    bytes: Bytes,
    next: Option<Vec<u8>>,
}

impl UnsentTails {
    /// Truncates a chunk and buffers the remainder. Returns the next cursor.
    fn split(&self, bytes: &mut Bytes, next: Option<Vec<u8>>) -> Vec<u8> {
        if bytes.len() <= MAX_CHUNK {
            return next.map(|next| [&[STORE_CURSOR][..], &next].concat()).unwrap_or_default();
        }
        let (last, rests) = &mut *self.0.lock();
        *last += 1;
        rests.retain(|one| one.since.elapsed() < TIMEOUT);
        if rests.len() == MAX_BUFFERED {
            rests.pop_front();
        }
        rests.push_back(UnsentTail { number: *last, since: Instant::now(), bytes: bytes.split_off(MAX_CHUNK), next });
        [&[BUFFER_CURSOR][..], &last.to_be_bytes()].concat()
    }

    /// Returns `None` if later exports have evicted this remainder.
    fn take(&self, number: &[u8]) -> Option<(Bytes, Option<Vec<u8>>)> {
        let rests = &mut self.0.lock().1;
        let place = rests.iter().position(|one| one.number.to_be_bytes() == number)?;
        rests.remove(place).map(|one| (one.bytes, one.next))
    }
}

impl StoredData {
    pub(super) async fn export(&self, question: ExportQuestion, tables: ExportTables) -> NodeAnswer {
        if question.version < VERSION.into() {
            return refusal(&format!("this node writes archives of version {VERSION}: upgrade brokerctl"));
        }
        let part = u16::try_from(question.part).unwrap_or(u16::MAX);
        let head = Head { part, parts: if question.identities { part } else { 0 }, node: self.node.as_str().into() };
        let wanted = PartRequest { head, since: question.since };
        let recording = RecordingStep::decode(&wanted.since);
        if let Some((RecordingStep::Start, export)) = recording {
            // Under constant moves, some session may always be waiting for its new node.
            let _ = tokio::time::timeout(OUTDATED_TIMEOUT, self.workers.await_outdated_sessions()).await;
            let mark = self.mark_of_moves();
            let is_without = self.store.is_none() || !self.workers.start_recording(export).await;
            return single_page(Answer::Piece(Piece { is_without, mark, ..Piece::default() }));
        }
        let piece = match question.cursor.split_first() {
            Some((&BUFFER_CURSOR, number)) => match self.rest.take(number) {
                Some((bytes, next)) => Ok((bytes, ExportChunk { next, ..ExportChunk::default() })),
                None => Err(format!("more than {MAX_BUFFERED} exports are running: try again later")),
            },
            cursor => {
                let cursor = cursor.map(|(_, cursor)| cursor).unwrap_or_default();
                let chunk = if question.identities {
                    export_tables(&tables, &wanted, cursor)
                } else if let Some((RecordingStep::Delayed, _)) = recording {
                    self.export_delayed(&wanted, cursor).await
                } else if let Some((step, export)) = recording {
                    self.export_jobs(&wanted, step, export).await
                } else {
                    self.export_store(&wanted, cursor, tables.all().count() > 0).await
                };
                chunk.map(|mut chunk| (std::mem::take(&mut chunk.bytes).into(), chunk))
            }
        };
        match piece {
            Ok((mut bytes, piece)) => {
                let next = self.rest.split(&mut bytes, piece.next);
                let (bytes, mark, is_unsettled) = (bytes.into(), piece.mark, piece.is_unsettled);
                // brokerctl then prefers a node with a user database, which has the same rules.
                let is_without = question.identities && tables.users.is_none();
                let piece = Piece { bytes, mark, is_unsettled, is_without };
                NodeAnswer { next, ..single_page(Answer::Piece(piece)) }
            }
            Err(why) => refusal(&why),
        }
    }

    async fn export_store(&self, wanted: &PartRequest, cursor: &[u8], has_table: bool) -> Result<ExportChunk, String> {
        let Some(store) = &self.store else {
            if !has_table {
                return Err("`persistence.backend = memory` stores nothing to export".into());
            }
            let is_again = !wanted.since.is_empty();
            let bytes = if is_again { Vec::new() } else { export_identities(wanted, None, Vec::new(), true) };
            return Ok(ExportChunk { bytes, mark: NO_STORE.into(), ..ExportChunk::default() });
        };
        if cursor.is_empty() {
            self.workers.hand_changes_over().await; // include all changes already confirmed to clients
        }
        export_with_segments(store, Some(&self.workers), wanted, cursor).await.map_err(|error| error.to_string())
    }

    async fn export_delayed(&self, wanted: &PartRequest, cursor: &[u8]) -> Result<ExportChunk, String> {
        let Some(store) = &self.store else { return Ok(ExportChunk::default()) };
        if cursor.is_empty() {
            self.workers.hand_changes_over().await;
        }
        let chunk = export_delayed(store, wanted, cursor).await.map_err(|error| error.to_string())?;
        if chunk.next.is_none() {
            // A due message at QoS 2 leaves its row before its receivers have it. A silent receiver cannot be read either.
            let _ = tokio::time::timeout(OUTBOX_TIMEOUT, self.workers.settle_outboxes()).await;
        }
        Ok(chunk)
    }

    fn mark_of_moves(&self) -> Vec<u8> {
        self.workers.unrecorded_moves().to_be_bytes().into()
    }

    async fn export_jobs(&self, wanted: &PartRequest, step: RecordingStep, export: u64) -> Result<ExportChunk, String> {
        let Some(store) = self.store.as_ref().filter(|_| step == RecordingStep::Finish) else {
            self.workers.renew_recording(export);
            return Ok(ExportChunk { mark: self.mark_of_moves(), ..ExportChunk::default() });
        };
        match self.workers.finish_recording(export, outbox_rows(store)).await {
            Ok(Some(jobs)) => Ok(ExportChunk { bytes: export_jobs(wanted, jobs), ..ExportChunk::default() }),
            Ok(None) => Ok(ExportChunk { is_unsettled: true, ..ExportChunk::default() }),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// The cursor contains the number of rows so far and the last key.
fn export_tables(tables: &ExportTables, wanted: &PartRequest, cursor: &[u8]) -> Result<ExportChunk, String> {
    if tables.all().any(|table| !table.is_whole()) {
        return Err(
            "this node is still copying the user database or the rules from the others: try again in a moment".into()
        );
    }
    let (count, after) = match cursor.split_first_chunk() {
        Some((count, after)) => {
            let after = std::str::from_utf8(after).map_err(|_| "invalid position in an export")?;
            (Some(u64::from_be_bytes(*count)), after)
        }
        None => (None, ""),
    };
    let (rows, next) = tables.backup(after);
    let so_far = count.unwrap_or_default() + rows.len() as u64;
    let bytes = export_identities(wanted, count, rows, next.is_none());
    let next = next.map(|next| [&so_far.to_be_bytes()[..], next.as_bytes()].concat());
    Ok(ExportChunk { bytes, next, ..ExportChunk::default() })
}

pub(super) const fn contents(of: store::archive::Contents) -> wire::Contents {
    wire::Contents {
        sessions: of.sessions,
        messages: of.messages,
        retained: of.retained,
        delayed: of.delayed,
        identities: of.identities,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]
    use super::*;

    #[test]
    fn large_record_is_chunked() {
        let (rest, whole) = (UnsentTails::default(), (0..=255).cycle().take(2 * MAX_CHUNK + 7).collect::<Vec<u8>>());
        let (mut bytes, mut got, mut next) = (Bytes::from(whole.clone()), Vec::new(), Some(vec![9]));
        for answers in 1.. {
            let cursor = rest.split(&mut bytes, next);
            assert!(bytes.len() <= MAX_CHUNK);
            got.extend_from_slice(&bytes);
            if cursor[0] == STORE_CURSOR {
                assert_eq!((answers, &cursor[1..]), (3, &[9][..]));
                break;
            }
            (bytes, next) = rest.take(&cursor[1..]).unwrap();
        }
        assert!(got == whole, "{} of {} bytes", got.len(), whole.len());
    }

    #[test]
    fn parallel_exports_are_limited() {
        let rest = UnsentTails::default();
        let cursors: Vec<_> =
            (0..=MAX_BUFFERED).map(|one| rest.split(&mut vec![one as u8; MAX_CHUNK + 1].into(), None)).collect();
        assert!(rest.take(&cursors[0][1..]).is_none());
        for (one, cursor) in cursors.iter().enumerate().skip(1) {
            assert_eq!(rest.take(&cursor[1..]).unwrap().0[..], [one as u8]);
        }
    }
}
