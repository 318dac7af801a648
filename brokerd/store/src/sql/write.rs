//! Turns a plan into statements: first deletions, then insertions. One statement covers many rows.

use super::plan::{RowChange, WritePlan, hash};
use super::statement::{
    Column, DELAYED_TABLE, GARBAGE_TABLE, IN_FLIGHT_TABLE, MESSAGE_TABLE, OnConflict, QUEUE_TABLE, RECEIVED_TABLE,
    RECORD_TABLE, RETAINED_TABLE, SESSION_BY_SID_TABLE, Statement, Table, Value,
};

type Blob = Option<Vec<u8>>;

const RENAME_SESSION: &str = "UPDATE brokerd_session SET client = ?, client_id = ? WHERE sid = ?";

impl WritePlan {
    /// Returns the statements for one transaction, and the position of the one that inserts messages. Existing messages
    /// older than `half_age` milliseconds are renewed.
    pub(super) fn into_statements(self, half_age: i64) -> (Vec<Statement>, Option<usize>) {
        let mut out = Vec::new();
        self.removals(&mut out);
        for (sid, client_id) in &self.renamed {
            let key = Value::Bytes(hash(client_id).to_vec());
            let name = Value::Bytes(client_id.as_bytes().to_vec());
            out.push(Statement::Text(RENAME_SESSION, vec![key, name, Value::Int(*sid)]));
        }
        let message_at = self.push_message_statements(half_age, &mut out);
        self.additions(&mut out);
        (out, message_at)
    }

    fn removals(&self, out: &mut Vec<Statement>) {
        delete(&QUEUE_TABLE, key_columns(deleted_keys(&self.queue)), out);
        delete(&IN_FLIGHT_TABLE, key_columns(deleted_keys(&self.flight)), out);
        delete(&RECEIVED_TABLE, key_columns(deleted_keys(&self.received)), out);
        delete(&DELAYED_TABLE, vec![blobs(deleted_keys(&self.delayed).map(|mid| mid.to_vec()))], out);
        if !self.ranges.is_empty() {
            let column = |pick: fn(&(i64, i64, i64)) -> i64| ints(self.ranges.iter().map(pick));
            let ranges = || vec![column(|one| one.0), column(|one| one.1), column(|one| one.2)];
            out.push(Statement::DeleteRanges(&QUEUE_TABLE, ranges()));
            out.push(Statement::DeleteRanges(&IN_FLIGHT_TABLE, ranges()));
        }
        drop_sessions(self.dropped.iter().copied(), out);
        let dropped = || self.retained.iter().filter_map(|(hash, change)| Some((hash, change.drop?)));
        if dropped().next().is_some() {
            let hashes = blobs(dropped().map(|(hash, _)| hash.to_vec()));
            let stamps = blobs(dropped().map(|(_, stamp)| stamp.to_be_bytes().to_vec()));
            out.push(Statement::DeleteEarlier(vec![hashes, stamps]));
        }
    }

    /// Renews existing messages before skipping their insertion. Otherwise, the background work could remove them as
    /// unused in between.
    fn push_message_statements(&self, half_age: i64, out: &mut Vec<Statement>) -> Option<usize> {
        if self.messages.is_empty() {
            return None;
        }
        let mids = || blobs(self.messages.keys().map(|mid| mid.to_vec()));
        out.push(Statement::Touch(mids(), half_age));
        out.push(Statement::Insert(
            &MESSAGE_TABLE,
            OnConflict::Keep,
            vec![mids(), blobs(self.messages.values().cloned())],
        ));
        Some(out.len() - 1)
    }

    fn additions(self, out: &mut Vec<Statement>) {
        let queue: Vec<_> = self.queue.into_iter().filter_map(|(key, change)| Some((key, change.insert?))).collect();
        if !queue.is_empty() {
            let mut columns = key_columns(queue.iter().map(|(key, _)| key));
            columns.push(ints(queue.iter().map(|(_, row)| row.qos)));
            columns.push(ints(queue.iter().map(|(_, row)| row.size)));
            columns.push(Column::Ints(queue.iter().map(|(_, row)| row.expires_at).collect()));
            let (mids, bodies): (Vec<Blob>, Vec<Blob>) =
                queue.into_iter().map(|(_, row)| (row.mid, Some(row.body))).unzip();
            columns.extend([Column::Blobs(mids), Column::Blobs(bodies)]);
            insert(&QUEUE_TABLE, OnConflict::Keep, columns, out);
        }
        let flight = || self.flight.iter().filter_map(|(key, change)| Some((key, change.insert?)));
        let mut columns = key_columns(flight().map(|(key, _)| key));
        columns.push(ints(flight().map(|(_, (packet_id, _))| packet_id)));
        columns.push(ints(flight().map(|(_, (_, is_released))| i64::from(is_released))));
        insert(&IN_FLIGHT_TABLE, OnConflict::Replace, columns, out);
        let received = self.received.iter().filter_map(|(key, change)| change.insert.map(|()| key));
        insert(&RECEIVED_TABLE, OnConflict::Keep, key_columns(received), out);
        let mut columns = vec![ints(self.records.keys().copied())];
        columns.push(Column::Ints(self.records.values().map(|record| record.ends_at).collect()));
        columns.push(blobs(self.records.into_values().map(|record| record.body)));
        insert(&RECORD_TABLE, OnConflict::Replace, columns, out);
        let retained: Vec<_> = self.retained.into_iter().filter_map(|(hash, one)| Some((hash, one.put?))).collect();
        let mut columns = vec![blobs(retained.iter().map(|(hash, _)| hash.to_vec()))];
        columns.push(blobs(retained.iter().map(|(_, row)| row.topic.as_bytes().to_vec())));
        let stamps = blobs(retained.iter().map(|(_, row)| row.stamp.to_be_bytes().to_vec()));
        columns.push(blobs(retained.into_iter().map(|(_, row)| row.body)));
        columns.push(stamps);
        insert(&RETAINED_TABLE, OnConflict::KeepNewer, columns, out);
        let (mids, bodies): (Vec<Blob>, Vec<Blob>) =
            self.delayed.into_iter().filter_map(|(mid, one)| Some((Some(mid.to_vec()), Some(one.insert?)))).unzip();
        insert(&DELAYED_TABLE, OnConflict::Replace, vec![Column::Blobs(mids), Column::Blobs(bodies)], out);
    }
}

/// Ends sessions at once. Their rows are removed in the background.
pub(super) fn drop_sessions(sids: impl Iterator<Item = i64>, out: &mut Vec<Statement>) {
    let sids = ints(sids);
    if sids.len() == 0 {
        return;
    }
    out.push(Statement::Delete(&SESSION_BY_SID_TABLE, vec![sids.clone()]));
    out.push(Statement::Delete(&RECORD_TABLE, vec![sids.clone()]));
    out.push(Statement::Insert(&GARBAGE_TABLE, OnConflict::Keep, vec![sids]));
}

fn deleted_keys<K, T>(changes: &std::collections::BTreeMap<K, RowChange<T>>) -> impl Iterator<Item = &K> + Clone {
    changes.iter().filter(|(_, change)| change.deletes).map(|(key, _)| key)
}

fn delete(from: &'static Table, columns: Vec<Column>, out: &mut Vec<Statement>) {
    if columns.first().is_some_and(|column| column.len() > 0) {
        out.push(Statement::Delete(from, columns));
    }
}

fn insert(into: &'static Table, known: OnConflict, columns: Vec<Column>, out: &mut Vec<Statement>) {
    if columns.first().is_some_and(|column| column.len() > 0) {
        out.push(Statement::Insert(into, known, columns));
    }
}

fn key_columns<'a>(keys: impl Iterator<Item = &'a (i64, i64)>) -> Vec<Column> {
    let (first, second): (Vec<_>, Vec<_>) = keys.map(|(first, second)| (Some(*first), Some(*second))).unzip();
    vec![Column::Ints(first), Column::Ints(second)]
}

pub(super) fn ints(values: impl Iterator<Item = i64>) -> Column {
    Column::Ints(values.map(Some).collect())
}

pub(super) fn blobs(values: impl Iterator<Item = Vec<u8>>) -> Column {
    Column::Blobs(values.map(Some).collect())
}
