//! Reads stored data by page. Unreadable records are left out and logged.

use std::sync::Arc;

use mqtt::message::SharedMessage;
use mqtt::{MessageId, PacketId, Qos};
use platform::hash::HashMap;

use super::plan::{message_key, topic_key};
use super::pool::PooledConnection;
use super::server::{Fault, Server};
use super::statement::{Row, Statement, Value, int, signed};
use super::{SqlBackend, take_rows};
use crate::backend::{Delayed, Page, Retained, SessionHead, Stored, Waiting};
use crate::format;
use crate::format::{decode_delayed, decode_retained};
use crate::op::Body;
use crate::record::{Sid, UnixMillis};

/// The running sum of `size` limits the result to the requested bytes and one entry.
const SELECT_ENTRIES: &str = "SELECT e.seq, e.body, m.mid, m.body FROM (SELECT seq, body, mid, SUM(size) OVER (ORDER BY seq) - size \
    AS above FROM (SELECT seq, size, body, mid FROM brokerd_queue WHERE sid = ? AND seq > ? ORDER BY seq LIMIT ?) n) e \
    LEFT JOIN brokerd_message m ON m.mid = e.mid WHERE e.above < ? ORDER BY e.seq";
const SELECT_SESSIONS: &str = "SELECT s.sid, s.client_id, s.epoch, s.node, r.body FROM brokerd_session s \
    LEFT JOIN brokerd_record r ON r.sid = s.sid WHERE s.sid > ? ORDER BY s.sid LIMIT ?";
const SELECT_EXPIRED: &str = "SELECT s.sid, s.client_id, s.epoch, s.node, r.body FROM brokerd_record r \
    JOIN brokerd_session s ON s.sid = r.sid WHERE r.ends_at <= ? ORDER BY r.ends_at LIMIT ?";
const SELECT_WAITING: &str =
    "SELECT sid, seq, qos, size, expires_at, mid FROM brokerd_queue WHERE sid BETWEEN ? AND ? ORDER BY sid, seq";
const SELECT_IN_FLIGHT: &str = "SELECT sid, seq, packet_id, released FROM brokerd_flight WHERE sid BETWEEN ? AND ?";
const SELECT_RECEIVED: &str =
    "SELECT sid, packet_id FROM brokerd_received WHERE sid BETWEEN ? AND ? ORDER BY sid, packet_id";
const SELECT_RETAINED: &str =
    "SELECT topic, body FROM brokerd_retained WHERE topic_hash > ? ORDER BY topic_hash LIMIT ?";
const SELECT_DELAYED: &str = "SELECT mid, body FROM brokerd_delayed WHERE mid > ? ORDER BY mid LIMIT ?";

const MAX_SESSIONS_WITH_QUEUES: usize = 100;

/// Deliveries of sessions, and packet identifiers without a PUBREL.
pub(super) type UnfinishedDeliveries = HashMap<Sid, (Vec<Waiting>, Vec<PacketId>)>;

type MessageBodies = HashMap<MessageId, SharedMessage>;

impl<S: Server> SqlBackend<S> {
    pub(super) async fn fetch_page(
        &self,
        sid: Sid,
        mut after: u64,
        max_n: usize,
        max_bytes: usize,
    ) -> Result<Vec<Stored>, Fault> {
        let (mut page, mut bytes, mut bodies) = (Vec::new(), 0, MessageBodies::default());
        let mut connection = self.pool.reader().await?;
        // A page with only unreadable records is not the end of the queue.
        while page.is_empty() && max_n > 0 {
            let values = vec![int(sid.0), int(after), int(max_n as u64), int(max_bytes.max(1) as u64)];
            let reply = connection.query(Statement::Text(SELECT_ENTRIES, values)).await?;
            let Some(last) = reply.rows.last() else { break };
            after = last.int(0);
            for row in reply.rows {
                match decode_stored_entry(&row, &mut bodies) {
                    Some(stored) => {
                        bytes += stored.message.heap_size();
                        page.push(stored);
                    }
                    None => self.report_corrupt("queue", &row),
                }
                if bytes >= max_bytes {
                    break;
                }
            }
        }
        connection.release();
        Ok(page)
    }

    pub(super) async fn session_page(
        &self,
        after: Option<Sid>,
        limit: usize,
        with_queues: bool,
    ) -> Result<Page<SessionHead, Sid>, Fault> {
        let limit = if with_queues { limit.min(MAX_SESSIONS_WITH_QUEUES) } else { limit };
        let mut connection = self.pool.reader().await?;
        let values = vec![int(after.unwrap_or_default().0), int(limit as u64)];
        let reply = connection.query(Statement::Text(SELECT_SESSIONS, values)).await?;
        let mut items: Vec<SessionHead> = reply.rows.iter().filter_map(|row| self.parse_session_head(row)).collect();
        let last = reply.rows.last().map(|row| row.int(0));
        if let (Some(first), Some(last), true) = (reply.rows.first(), last, with_queues) {
            let mut unfinished =
                self.unfinished_deliveries(&mut connection, signed(first.int(0)), signed(last)).await?;
            for item in &mut items {
                (item.queue, item.received) = unfinished.remove(&item.sid).unwrap_or_default();
            }
        }
        connection.release();
        Ok(Page { items, next: last.filter(|_| reply.rows.len() >= limit).map(Sid) })
    }

    pub(super) async fn expired_heads(&self, now: UnixMillis, limit: usize) -> Result<Vec<SessionHead>, Fault> {
        let mut connection = self.pool.reader().await?;
        let reply = connection.query(Statement::Text(SELECT_EXPIRED, vec![int(now), int(limit as u64)])).await?;
        connection.release();
        Ok(reply.rows.iter().filter_map(|row| self.parse_session_head(row)).collect())
    }

    fn parse_session_head(&self, row: &Row) -> Option<SessionHead> {
        let (Some(client_id), Some(node)) = (row.text(1), row.text(3)) else {
            self.report_corrupt("session", row);
            return None;
        };
        let record = row.bytes(4).and_then(|body| format::decode_session(body).ok());
        if record.is_none() && row.bytes(4).is_some() {
            self.report_corrupt("record", row);
        }
        let (sid, epoch) = (Sid(row.int(0)), row.int(2));
        Some(SessionHead { sid, client_id, epoch, node, record, queue: Vec::new(), tail: None, received: Vec::new() })
    }

    /// Returns the sessions from `first` to `last` that have unfinished deliveries.
    pub(super) async fn unfinished_deliveries(
        &self,
        connection: &mut PooledConnection<'_, S>,
        first: i64,
        last: i64,
    ) -> Result<UnfinishedDeliveries, Fault> {
        let ask = |text| Statement::Text(text, vec![Value::Int(first), Value::Int(last)]);
        let mut replies = connection.run(&[ask(SELECT_WAITING), ask(SELECT_IN_FLIGHT), ask(SELECT_RECEIVED)]).await?;
        let mut found = UnfinishedDeliveries::default();
        let mut sent: HashMap<(Sid, u64), (PacketId, bool)> = HashMap::default();
        for row in take_rows(&mut replies, 1) {
            if let Some(id) = packet_id(row.int(2)) {
                sent.insert((Sid(row.int(0)), row.int(1)), (id, row.int(3) != 0));
            }
        }
        for row in take_rows(&mut replies, 0) {
            let (sid, seq) = (Sid(row.int(0)), row.int(1));
            let packet_id = sent.remove(&(sid, seq)).map(|(id, _)| id);
            let Some(qos) = Qos::from_bits(row.int(2) as u8) else { continue };
            let size = u32::try_from(row.int(3)).unwrap_or(u32::MAX);
            let shared = row.bytes(5).and_then(|id| format::decode_id(&mut format::Reader::new(id)).ok());
            let waiting =
                Waiting { seq, qos, size, expires_at: row.maybe_int(4), packet_id, is_released: false, shared };
            found.entry(sid).or_default().0.push(waiting);
        }
        // The remaining deliveries in flight have no message. Without a PUBREC from the client, they cannot be sent
        // again, and are skipped.
        for ((sid, seq), (packet_id, _)) in sent.into_iter().filter(|(_, (_, is_released))| *is_released) {
            let queue = &mut found.entry(sid).or_default().0;
            let at = queue.partition_point(|waiting| waiting.seq < seq);
            let (qos, packet_id) = (Qos::ExactlyOnce, Some(packet_id));
            queue.insert(
                at,
                Waiting { seq, qos, size: 0, expires_at: None, packet_id, is_released: true, shared: None },
            );
        }
        for row in take_rows(&mut replies, 2) {
            found.entry(Sid(row.int(0))).or_default().1.extend(packet_id(row.int(1)));
        }
        Ok(found)
    }

    pub(super) async fn retained_page(
        &self,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Page<Retained, Box<str>>, Fault> {
        let after = after.map(|topic| topic_key(topic).to_vec()).unwrap_or_default();
        let rows = self.scan(SELECT_RETAINED, after, limit).await?;
        let decode = |row: &Row| decode_retained(row.bytes(0)?, row.bytes(1)?).ok();
        let items = self.decode_rows("retained", &rows, decode);
        let next = rows.last().filter(|_| rows.len() >= limit).and_then(|row| row.text(0));
        Ok(Page { items, next })
    }

    pub(super) async fn delayed_page(
        &self,
        after: Option<MessageId>,
        limit: usize,
    ) -> Result<Page<Delayed, MessageId>, Fault> {
        let rows = self.scan(SELECT_DELAYED, after.map(message_key).unwrap_or_default(), limit).await?;
        let items = self.decode_rows("delayed", &rows, |row| decode_delayed(row.bytes(0)?, row.bytes(1)?).ok());
        let id = |row: &Row| format::decode_id(&mut format::Reader::new(row.bytes(0)?)).ok();
        let next = rows.last().filter(|_| rows.len() >= limit).and_then(id);
        Ok(Page { items, next })
    }

    async fn scan(&self, text: &'static str, after: Vec<u8>, limit: usize) -> Result<Vec<Row>, Fault> {
        let mut connection = self.pool.reader().await?;
        let reply = connection.query(Statement::Text(text, vec![Value::Bytes(after), int(limit as u64)])).await?;
        connection.release();
        Ok(reply.rows)
    }

    fn decode_rows<T>(&self, table: &str, rows: &[Row], decode: impl Fn(&Row) -> Option<T>) -> Vec<T> {
        let one = |row| {
            decode(row).or_else(|| {
                self.report_corrupt(table, row);
                None
            })
        };
        rows.iter().filter_map(one).collect()
    }
}

/// `None` if the entry or its message is unreadable.
fn decode_stored_entry(row: &Row, bodies: &mut MessageBodies) -> Option<Stored> {
    let entry = format::decode_entry(row.bytes(1)?).ok()?;
    let message = match &entry.body {
        Body::Inline(message) => message.clone(),
        Body::Shared(id, _) => match bodies.get(id) {
            Some(message) => message.clone(),
            None => {
                let message = Arc::new(format::decode_message(row.bytes(3)?).ok()?);
                bodies.entry(*id).insert(message).get().clone()
            }
        },
    };
    Some(Stored { seq: row.int(0), entry, message })
}

fn packet_id(value: u64) -> Option<PacketId> {
    PacketId::new(u16::try_from(value).ok()?)
}
