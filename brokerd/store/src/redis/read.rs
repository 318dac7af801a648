//! Reads queues, sessions, retained and delayed messages by page, in few round trips. Unreadable records are left out
//! and counted.

use std::sync::Arc;

use mqtt::{MessageId, PacketId, Qos};
use platform::hash::HashMap;
use redis::Value;

use super::Server;
use super::reader::Reader;
use super::rows;
use super::scripts::Script;
use crate::backend::{Delayed, Page, Retained, SessionHead, Stored, Waiting};
use crate::error::StoreError;
use crate::format::{self, InFlight};
use crate::op::Body;
use crate::record::{Sid, UnixMillis};

const PAGE_ROWS: usize = 1000;
/// The approximate number of message bytes in a call.
const PAGE_BYTES: usize = 1 << 20;
const SESSIONS_PER_CALL: usize = 100;

/// The epoch, node, client and record of a session.
type SessionRow = (Option<u64>, Option<String>, Option<String>, Option<Vec<u8>>);

impl Server {
    pub(super) async fn fetch_page(
        &self,
        sid: Sid,
        after: u64,
        max_n: usize,
        max_bytes: usize,
    ) -> Result<Vec<Stored>, StoreError> {
        let (mut page, mut bytes, mut after) = (Vec::new(), 0, rows::lower_bound(&after.to_be_bytes()));
        let reader = self.reader().await?;
        while page.len() < max_n && (bytes < max_bytes || page.is_empty()) {
            let mut command = reader.open.script_command(Script::Fetch, &self.prefix);
            let room = (max_bytes - bytes.min(max_bytes)).clamp(1, PAGE_BYTES);
            command.arg(rows::sid(sid)).arg(&after[..]).arg((max_n - page.len()).min(PAGE_ROWS)).arg(room);
            let (more, found): (u8, Vec<Vec<u8>>) = reader.query(command).await?;
            for pair in found.as_chunks::<2>().0 {
                if page.len() >= max_n || (bytes >= max_bytes && !page.is_empty()) {
                    break;
                }
                let Some(stored) = decode_stored_entry(&pair[0], &pair[1]) else {
                    self.report_corrupt("entry", rows::sid(sid));
                    continue;
                };
                bytes += stored.message.heap_size();
                page.push(stored);
            }
            // The last pair begins with the sequence number after which the next call continues.
            let Some(last) = found.get(found.len().saturating_sub(2)).filter(|_| more != 0) else { break };
            after = rows::lower_bound(&last[..8.min(last.len())]);
        }
        Ok(page)
    }

    pub(super) async fn session_page(
        &self,
        reader: &Reader<'_>,
        after: Option<Sid>,
        limit: usize,
        with_queues: bool,
    ) -> Result<Page<SessionHead, Sid>, StoreError> {
        let from = after.map_or_else(|| b"-".to_vec(), |sid| [b"(", rows::sid(sid).as_bytes()].concat());
        let found: Vec<Vec<u8>> = self.read_range(reader, "sessions", &from, limit).await?;
        let sids: Vec<Sid> = found.iter().filter_map(|sid| rows::read_sid(sid)).collect();
        let next = sids.last().copied().filter(|_| found.len() >= limit);
        let mut items = Vec::with_capacity(sids.len());
        for some in sids.chunks(SESSIONS_PER_CALL) {
            items.extend(self.read_session_heads(reader, some, with_queues).await?);
        }
        Ok(Page { items, next })
    }

    pub(super) async fn expired_heads(&self, now: UnixMillis, limit: usize) -> Result<Vec<SessionHead>, StoreError> {
        let reader = self.reader().await?;
        let mut command = redis::cmd("ZRANGEBYSCORE");
        command.arg(self.key("ends")).arg("-inf").arg(now).arg("LIMIT").arg(0).arg(limit);
        let found: Vec<Vec<u8>> = reader.query(command).await?;
        let sids: Vec<Sid> = found.iter().filter_map(|sid| rows::read_sid(sid)).collect();
        let mut heads = Vec::with_capacity(sids.len());
        for some in sids.chunks(SESSIONS_PER_CALL) {
            heads.extend(self.read_session_heads(&reader, some, false).await?);
        }
        Ok(heads)
    }

    /// Reads the current state of sessions. Leaves out ended ones.
    pub(super) async fn read_session_heads(
        &self,
        reader: &Reader<'_>,
        sids: &[Sid],
        with_queues: bool,
    ) -> Result<Vec<SessionHead>, StoreError> {
        let mut pipeline = redis::pipe();
        for sid in sids {
            let sid = rows::sid(*sid);
            let fields = ["epoch", "node", "client", "record"];
            pipeline.cmd("HMGET").arg(self.key("session:") + &sid).arg(&fields);
            if with_queues {
                let mut command = reader.open.script_command(Script::Waiting, &self.prefix);
                command.arg(&sid).arg("-").arg(PAGE_ROWS);
                pipeline.add_command(command);
                pipeline.cmd("HGETALL").arg(self.key("flight:") + &sid);
            }
        }
        let mut answers = reader.query_all(&mut pipeline).await?.into_iter();
        let mut heads = Vec::with_capacity(sids.len());
        for sid in sids {
            let head = self.parse_session_head(*sid, reader.parse(answers.next().unwrap_or(Value::Nil))?);
            let queue = if with_queues { answers.next().zip(answers.next()) } else { None };
            let Some(mut head) = head else { continue };
            if let Some((waiting, flight)) = queue {
                let waiting = self.read_full_queue(reader, *sid, reader.parse(waiting)?).await?;
                self.fill_queue(&mut head, &waiting, &reader.parse::<Vec<(Vec<u8>, Vec<u8>)>>(flight)?);
            }
            heads.push(head);
        }
        Ok(heads)
    }

    fn parse_session_head(&self, sid: Sid, row: SessionRow) -> Option<SessionHead> {
        let (Some(epoch), node, client_id, record) = row else { return None };
        let record = record.and_then(|bytes| {
            let record = format::decode_session(&bytes);
            record.inspect_err(|_| self.report_corrupt("session", rows::sid(sid))).ok()
        });
        let (node, client_id) = (node.unwrap_or_default().into(), client_id.unwrap_or_default().into());
        Some(SessionHead { sid, client_id, epoch, node, record, queue: Vec::new(), tail: None, received: Vec::new() })
    }

    async fn read_full_queue(
        &self,
        reader: &Reader<'_>,
        sid: Sid,
        mut found: Vec<(Vec<u8>, u64)>,
    ) -> Result<Vec<(Vec<u8>, u64)>, StoreError> {
        let mut is_full = found.len() >= PAGE_ROWS;
        while let Some((last, _)) = found.last().filter(|_| is_full) {
            let after = rows::lower_bound(&last[..8.min(last.len())]);
            let mut command = reader.open.script_command(Script::Waiting, &self.prefix);
            command.arg(rows::sid(sid)).arg(after).arg(PAGE_ROWS);
            let page: Vec<(Vec<u8>, u64)> = reader.query(command).await?;
            is_full = page.len() >= PAGE_ROWS;
            found.extend(page);
        }
        Ok(found)
    }

    fn fill_queue(&self, head: &mut SessionHead, waiting: &[(Vec<u8>, u64)], flight: &[(Vec<u8>, Vec<u8>)]) {
        let mut sent: HashMap<u64, (PacketId, bool)> = HashMap::default();
        for (field, value) in flight {
            match format::decode_in_flight(field, value, b's', b'r') {
                Some(InFlight::Sent { seq, packet_id, is_released }) => {
                    sent.insert(seq, (packet_id, is_released));
                }
                Some(InFlight::Received(id)) => head.received.push(id),
                None => self.report_corrupt("flight", rows::sid(head.sid)),
            }
        }
        head.received.sort_unstable();
        for (member, size) in waiting {
            match decode_waiting_entry(member, *size, &mut sent) {
                Some(waiting) => head.queue.push(waiting),
                None => self.report_corrupt("entry", rows::sid(head.sid)),
            }
        }
        // As in the embedded stores, a flight record without an entry means that the client sent PUBREC.
        for (seq, (packet_id, _)) in sent.into_iter().filter(|(_, (_, is_released))| *is_released) {
            let (qos, packet_id) = (Qos::ExactlyOnce, Some(packet_id));
            head.queue.push(Waiting {
                seq,
                qos,
                size: 0,
                expires_at: None,
                packet_id,
                is_released: true,
                shared: None,
            });
        }
        head.queue.sort_unstable_by_key(|waiting| waiting.seq);
    }

    pub(super) async fn retained_page(
        &self,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Page<Retained, Box<str>>, StoreError> {
        let from = after.map_or_else(|| b"-".to_vec(), |topic| [b"(", topic.as_bytes()].concat());
        let reader = self.reader().await?;
        let topics: Vec<Vec<u8>> = self.read_range(&reader, "topics", &from, limit).await?;
        let Some(last) = topics.last() else { return Ok(Page { items: Vec::new(), next: None }) };
        let next = (topics.len() >= limit).then(|| String::from_utf8_lossy(last).into());
        let mut command = redis::cmd("HMGET");
        command.arg(self.key("retained")).arg(&topics);
        let records: Vec<Option<Vec<u8>>> = reader.query(command).await?;
        let mut items = Vec::with_capacity(records.len());
        for (topic, record) in topics.iter().zip(records) {
            match record.map(|record| format::decode_retained(topic, &record)) {
                Some(Ok(retained)) => items.push(retained),
                Some(Err(_)) => self.report_corrupt("retained", String::from_utf8_lossy(topic)),
                None => {} // it was dropped meanwhile
            }
        }
        Ok(Page { items, next })
    }

    pub(super) async fn delayed_page(
        &self,
        after: Option<MessageId>,
        limit: usize,
    ) -> Result<Page<Delayed, MessageId>, StoreError> {
        let from = after.map_or_else(|| b"-".to_vec(), |id| rows::lower_bound(&format::encode_id(id)));
        let members: Vec<Vec<u8>> = self.read_range(&self.reader().await?, "delayed", &from, limit).await?;
        let mut items = Vec::with_capacity(members.len());
        for (key, record) in members.iter().filter_map(|member| member.split_at_checked(18)) {
            match format::decode_delayed(key, record) {
                Ok(delayed) => items.push(delayed),
                Err(_) => self.report_corrupt("delayed", "of a message"),
            }
        }
        let last = members.last().filter(|_| members.len() >= limit);
        let next = last.and_then(|last| format::decode_id(&mut format::Reader::new(last)).ok());
        Ok(Page { items, next })
    }

    async fn read_range(
        &self,
        reader: &Reader<'_>,
        name: &str,
        from: &[u8],
        limit: usize,
    ) -> Result<Vec<Vec<u8>>, StoreError> {
        let mut command = redis::cmd("ZRANGEBYLEX");
        command.arg(self.key(name)).arg(from).arg("+").arg("LIMIT").arg(0).arg(limit);
        reader.query(command).await
    }
}

fn decode_stored_entry(member: &[u8], body: &[u8]) -> Option<Stored> {
    let (seq, entry) = member.split_at_checked(8)?;
    let entry = format::decode_entry(entry).ok()?;
    let message = match &entry.body {
        Body::Inline(message) => message.clone(),
        Body::Shared(..) => Arc::new(format::decode_message(body).ok()?),
    };
    Some(Stored { seq: u64::from_be_bytes(seq.try_into().ok()?), entry, message })
}

fn decode_waiting_entry(member: &[u8], size: u64, sent: &mut HashMap<u64, (PacketId, bool)>) -> Option<Waiting> {
    let (seq, entry) = member.split_at_checked(8)?;
    let seq = u64::from_be_bytes(seq.try_into().ok()?);
    let (qos, named, expires_at) = format::entry_header(entry).ok()?;
    let inline = || u32::try_from(size.saturating_sub(8)).unwrap_or(u32::MAX);
    let shared = format::shared_message_id(entry);
    let size = if shared.is_some() { named } else { inline() };
    let packet_id = sent.remove(&seq).map(|(id, _)| id);
    Some(Waiting { seq, qos, size, expires_at, packet_id, is_released: false, shared })
}
