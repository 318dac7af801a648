//! Statements in a form that all kinds of server share.

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Table {
    pub(crate) name: &'static str,
    pub(crate) key: &'static [&'static str],
    pub(crate) columns: &'static [&'static str],
}

/// Queue entries. `size` counts for limits, and `mid` refers to a shared message.
pub(crate) static QUEUE_TABLE: Table =
    Table { name: "brokerd_queue", key: &["sid", "seq"], columns: &["qos", "size", "expires_at", "mid", "body"] };
pub(crate) static IN_FLIGHT_TABLE: Table =
    Table { name: "brokerd_flight", key: &["sid", "seq"], columns: &["packet_id", "released"] };
/// QoS 2 packet identifiers from the client without a PUBREL.
pub(crate) static RECEIVED_TABLE: Table = Table { name: "brokerd_received", key: &["sid", "packet_id"], columns: &[] };
pub(crate) static MESSAGE_TABLE: Table = Table { name: "brokerd_message", key: &["mid"], columns: &["body"] };
/// The owners of sessions. `client` is the hash of `client_id`, which may be too long for an index. The server assigns
/// `sid`.
pub(crate) static SESSION_TABLE: Table =
    Table { name: "brokerd_session", key: &["client"], columns: &["client_id", "epoch", "node"] };
/// The same rows, with `sid` as key.
pub(crate) static SESSION_BY_SID_TABLE: Table = Table { name: "brokerd_session", key: &["sid"], columns: &[] };
/// Saved sessions. They have their own table, so that saving one does not wait for readers of its epoch.
pub(crate) static RECORD_TABLE: Table = Table { name: "brokerd_record", key: &["sid"], columns: &["ends_at", "body"] };
/// Ended sessions with remaining rows.
pub(crate) static GARBAGE_TABLE: Table = Table { name: "brokerd_garbage", key: &["sid"], columns: &[] };
/// Retained messages. `topic_hash` is a hash for the same reason as `client`.
pub(crate) static RETAINED_TABLE: Table =
    Table { name: "brokerd_retained", key: &["topic_hash"], columns: &["topic", "body", "stamp"] };
pub(crate) static DELAYED_TABLE: Table = Table { name: "brokerd_delayed", key: &["mid"], columns: &["body"] };

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    Null,
    Int(i64),
    Bytes(Vec<u8>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Column {
    Ints(Vec<Option<i64>>),
    Blobs(Vec<Option<Vec<u8>>>),
}

impl Column {
    pub(crate) const fn len(&self) -> usize {
        match self {
            Self::Ints(values) => values.len(),
            Self::Blobs(values) => values.len(),
        }
    }
}

/// The handling of a row whose key already exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnConflict {
    Keep,
    Replace,
    /// The new row replaces the old one, unless the new `stamp` is older.
    KeepNewer,
}

/// In texts, `{now}` stands for the server's clock in milliseconds, and `?` for the next value.
#[derive(Clone, Debug)]
pub(crate) enum Statement {
    Begin {
        is_durable: bool,
    },
    Commit,
    Rollback,
    Text(&'static str, Vec<Value>),
    /// Reads id, epoch and node of sessions. Locks them against claims until the end of the transaction.
    Owners(Vec<i64>),
    /// Reads id, epoch, node and key of the sessions of these clients. Locks them against writes and claims until the
    /// end of the transaction.
    Clients(Column),
    /// Renews messages that are older than this number of milliseconds.
    Touch(Column, i64),
    Insert(&'static Table, OnConflict, Vec<Column>),
    Delete(&'static Table, Vec<Column>),
    /// Each range has a session, a first and a last number.
    DeleteRanges(&'static Table, Vec<Column>),
    /// Deletes retained messages by hash, unless their stamp is later than the given one.
    DeleteEarlier(Vec<Column>),
}

#[derive(Clone, Debug)]
pub(crate) struct Row(pub(crate) Vec<Value>);

impl Row {
    /// 0 if the value is missing.
    pub(crate) fn int(&self, at: usize) -> u64 {
        self.maybe_int(at).unwrap_or_default()
    }

    pub(crate) fn maybe_int(&self, at: usize) -> Option<u64> {
        match self.0.get(at)? {
            Value::Int(value) => u64::try_from(*value).ok(),
            Value::Bytes(digits) => std::str::from_utf8(digits).ok()?.parse().ok(), // MySQL sends numbers as text
            Value::Null => None,
        }
    }

    pub(crate) fn bytes(&self, at: usize) -> Option<&[u8]> {
        match self.0.get(at)? {
            Value::Bytes(bytes) => Some(bytes),
            Value::Int(_) | Value::Null => None,
        }
    }

    pub(crate) fn text(&self, at: usize) -> Option<Box<str>> {
        std::str::from_utf8(self.bytes(at)?).ok().map(Box::from)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Reply {
    pub(crate) rows: Vec<Row>,
    pub(crate) changed: u64,
}

/// Converts a number for a signed column of 64 bits. No clock, session or queue comes near the limit.
pub(crate) fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

pub(crate) fn int(value: u64) -> Value {
    Value::Int(signed(value))
}
