//! The columns of every list. To add a column, add a line here. Never remove one, because scripts use them.

use super::Kind::{Flag, Number, Text, Time};
use super::{Column, Kind, List, Value};
use crate::admin::{
    Administrator, Alarm, AuditRow, Ban, BanOfTenant, Bridge, Certificate, Client, Listener, Setting, Subscription,
    TicketKey,
};
use crate::time::rfc3339;

const fn column<R>(
    name: &'static str,
    kind: Kind,
    about: &'static str,
    read: for<'a> fn(&'a R, &'a str) -> Value<'a>,
) -> Column<R> {
    Column { name, about, kind, read }
}

/// 0 means that there is no such time. Tables then show `absent`.
const fn time_or_absent(at: u64, absent: &'static str) -> Value<'static> {
    if at > 0 { Value::Time(at) } else { Value::Absent(absent) }
}

fn optional_text(text: &str) -> Value<'_> {
    if text.is_empty() { Value::Absent("-") } else { text.into() }
}

/// `clients list`
pub static CLIENTS: List<Client> = List {
    name: "clients",
    none: "No clients.",
    columns: &[
        column("clientid", Text, "Client id", |row, _| (&row.client_id).into()),
        column("username", Text, "User name", |row, _| {
            row.username.as_ref().map_or(Value::Absent("undefined"), Into::into)
        }),
        column("peername", Text, "IP:port; of a disconnected client, the last one", |row, _| (&row.peername).into()),
        column("clean_start", Flag, "Flag Clean Start or Clean Session", |row, _| row.clean_start.into()),
        column("keepalive", Number, "Keep alive in seconds", |row, _| row.keepalive.into()),
        column("session_expiry_interval", Number, "Seconds to keep the session after a disconnect", |row, _| {
            row.session_expiry_interval.into()
        }),
        column("subscriptions", Number, "Number of subscriptions", |row, _| row.subscriptions.into()),
        column("inflight", Number, "Messages sent, but not yet acknowledged", |row, _| row.inflight.into()),
        column("awaiting_rel", Number, "QoS 2 messages received that wait for PUBREL", |row, _| {
            row.awaiting_rel.into()
        }),
        column("delivered_msgs", Number, "Messages sent to the client", |row, _| row.delivered_msgs.into()),
        column("enqueued_msgs", Number, "Messages in its queue", |row, _| row.enqueued_msgs.into()),
        column("dropped_msgs", Number, "Messages dropped from its queue", |row, _| row.dropped_msgs.into()),
        column("connected", Flag, "Whether it is connected", |row, _| row.connected.into()),
        column("created_at", Time, "Start of the session", |row, _| time_or_absent(row.created_at, "-")),
        column("connected_at", Time, "Start of the connection", |row, _| time_or_absent(row.connected_at, "-")),
        column("disconnected_at", Time, "End of the last connection", |row, _| match row.disconnected_at {
            0 => Value::LeftOut,
            at => Value::Time(at),
        }),
        column("node", Text, "Node of the client", |_, node| node.into()),
        column("proto_ver", Number, "3, 4 or 5 for MQTT 3.1, 3.1.1 or 5.0", |row, _| row.proto_ver.into()),
        column("listener", Text, "Listener to which it connected", |row, _| (&row.listener).into()),
        column("received_msgs", Number, "Messages received from the client", |row, _| row.received_msgs.into()),
        column("enqueued_bytes", Number, "Size of its queue in bytes", |row, _| row.enqueued_bytes.into()),
        column("epoch", Number, "Session version; the highest owns the client id", |row, _| row.epoch.into()),
        column("tenant", Text, "Tenant of the client", |row, _| {
            row.tenant.as_deref().map_or(Value::LeftOut, optional_text)
        }),
        column("disconnect_reason", Text, "Why the last connection has ended", |row, _| {
            row.disconnect_reason.as_ref().map_or(Value::LeftOut, Into::into)
        }),
    ],
    shown: &[
        "clientid",
        "username",
        "peername",
        "node",
        "proto_ver",
        "connected",
        "subscriptions",
        "inflight",
        "delivered_msgs",
        "enqueued_msgs",
        "dropped_msgs",
        "tenant",
    ],
    narrow: &["clientid", "node", "connected", "inflight", "enqueued_msgs", "dropped_msgs"],
    key: |row| [&row.client_id, ""],
};

/// `sessions list`
pub static SESSIONS: List<Client> = List {
    name: "sessions",
    none: "No sessions.",
    columns: &[
        column("clientid", Text, "Client id", |row, _| (&row.client_id).into()),
        column("node", Text, "Node of the client", |_, node| node.into()),
        column("connected", Flag, "Whether the client is connected", |row, _| row.connected.into()),
        column("created_at", Time, "Start of the session", |row, _| time_or_absent(row.created_at, "-")),
        column("disconnected_at", Time, "End of the last connection", |row, _| {
            time_or_absent(row.disconnected_at, "-")
        }),
        column("expires_in", Number, "Seconds until it expires if nobody connects", |row, _| match row.expires_in {
            Some(seconds) => Value::Seconds(seconds),
            None if row.session_expiry_interval == u32::MAX => Value::Absent("never"),
            None => Value::Absent("-"),
        }),
        column("session_expiry_interval", Number, "Seconds to keep it after a disconnect", |row, _| {
            row.session_expiry_interval.into()
        }),
        column("subscriptions", Number, "Number of subscriptions", |row, _| row.subscriptions.into()),
        column("queued_msgs", Number, "Messages in the queue", |row, _| row.enqueued_msgs.into()),
        column("queued_bytes", Number, "Size of the queue in bytes", |row, _| row.enqueued_bytes.into()),
        column("inflight", Number, "Messages sent, but not yet acknowledged", |row, _| row.inflight.into()),
        column("awaiting_rel", Number, "QoS 2 messages received that wait for PUBREL", |row, _| {
            row.awaiting_rel.into()
        }),
        column("kept", Text, "`memory`, or the store that keeps the session", |row, _| (&row.kept).into()),
        column("epoch", Number, "Session version; the highest owns the client id", |row, _| row.epoch.into()),
    ],
    shown: &[
        "clientid",
        "node",
        "connected",
        "expires_in",
        "subscriptions",
        "queued_msgs",
        "queued_bytes",
        "inflight",
        "awaiting_rel",
        "kept",
    ],
    narrow: &["clientid", "node", "connected", "expires_in", "queued_msgs", "queued_bytes"],
    key: |row| [&row.client_id, ""],
};

/// `subscriptions list`
pub static SUBSCRIPTIONS: List<Subscription> = List {
    name: "subscriptions",
    none: "No subscriptions.",
    columns: &[
        column("clientid", Text, "Client id of the subscriber", |row, _| (&row.client_id).into()),
        column("topic", Text, "Topic filter, exactly as subscribed", |row, _| (&row.topic).into()),
        column("qos", Number, "Maximum QoS", |row, _| row.qos.into()),
        column("nl", Number, "1 if No Local is set", |row, _| u32::from(row.no_local).into()),
        column("rh", Number, "Retain Handling", |row, _| row.retain_handling.into()),
        column("rap", Number, "1 if Retain As Published is set", |row, _| u32::from(row.retain_as_published).into()),
        column("node", Text, "Node of the client", |_, node| node.into()),
    ],
    shown: &["clientid", "topic", "qos", "nl", "rh", "rap", "node"],
    narrow: &["clientid", "topic", "qos", "node"],
    key: |row| [&row.client_id, &row.topic],
};

/// `topics list` and `routes list`
pub static TOPICS: List<String> = List {
    name: "topics",
    none: "No topics.",
    columns: &[
        column("topic", Text, "Topic filter", |row, _| row.into()),
        column("node", Text, "Node with subscribers for it", |_, node| node.into()),
    ],
    shown: &["topic", "node"],
    narrow: &["topic", "node"],
    key: |row| [row, ""],
};

/// `retainer topics`
pub static RETAINED: List<String> = List {
    name: "retained",
    none: "Nothing is retained.",
    columns: &[
        column("topic", Text, "Topic of a retained message", |row, _| row.into()),
        column("node", Text, "Node that answered", |_, node| node.into()),
    ],
    shown: &["topic", "node"],
    narrow: &["topic", "node"],
    key: |row| [row, ""],
};

/// `listeners`
pub static LISTENERS: List<Listener> = List {
    name: "listeners",
    none: "No listeners.",
    columns: &[
        column("id", Text, "Type and name, as in tcp:default", |row, _| {
            Value::Text(format!("{}:{}", row.kind, row.name).into())
        }),
        column("node", Text, "Node that has it", |_, node| node.into()),
        column("listen_on", Text, "Address on which it listens", |row, _| (&row.listen_on).into()),
        column("running", Flag, "Whether it accepts connections", |row, _| row.running.into()),
        column("current_conn", Number, "Open connections", |row, _| row.current_conn.into()),
        column("max_conns", Number, "Maximum number of connections", |row, _| match row.max_conns {
            0 => Value::Absent("infinity"),
            max => max.into(),
        }),
        column("proxy_protocol", Flag, "Whether it expects a PROXY header", |row, _| row.proxy_protocol.into()),
        column("accepted", Number, "Connections accepted since the start", |row, _| row.accepted.into()),
        column("delayed", Number, "Accepted connections that had to wait in the backlog", |row, _| row.delayed.into()),
        column("refused", Number, "Connections closed immediately because of max_connections", |row, _| {
            row.refused.into()
        }),
        column("state", Text, "`running`, `drained` or `stopped`", |row, _| (&row.state).into()),
    ],
    shown: &[
        "id",
        "node",
        "listen_on",
        "running",
        "current_conn",
        "max_conns",
        "proxy_protocol",
        "accepted",
        "delayed",
        "refused",
        "state",
    ],
    narrow: &["id", "node", "listen_on", "current_conn", "refused", "state"],
    key: |row| [&row.kind, &row.name],
};

/// The kind of a bridge, by the scheme of its address.
#[must_use]
pub fn bridge_kind(address: &str) -> &'static str {
    match address.split(':').next() {
        Some("http" | "https") => "http",
        Some("postgres") => "postgres",
        Some("kafka" | "kafkas") => "kafka",
        _ => "mqtt",
    }
}

/// The seconds since a time in milliseconds since 1970, where 0 means none.
fn age(at: u64) -> Value<'static> {
    if at == 0 {
        return Value::Absent("-");
    }
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    Value::Seconds(now.saturating_sub(std::time::Duration::from_millis(at)).as_secs())
}

/// `bridges list`
pub static BRIDGES: List<Bridge> = List {
    name: "bridges",
    none: "No bridges.",
    columns: &[
        column("name", Text, "Name in the configuration", |row, _| (&row.name).into()),
        column("node", Text, "Node that has it", |_, node| node.into()),
        column("address", Text, "Address of the other side", |row, _| (&row.address).into()),
        column("state", Text, "`up`, `down`, or `standby` (JSON: `elsewhere`) if no queried node runs it", |row, _| {
            match &*row.state {
                "elsewhere" => Value::Renamed { old: "elsewhere", shown: "standby" },
                state => state.into(),
            }
        }),
        column("since", Time, "Start of this state", |row, _| time_or_absent(row.since, "-")),
        column("waiting", Number, "Messages that the other side has not acknowledged", |row, _| row.waiting.into()),
        column("sent", Number, "Messages sent to the other side since the start", |row, _| row.sent.into()),
        column("received", Number, "Messages fetched from the other broker since the start", |row, _| {
            row.received.into()
        }),
        column("refused", Number, "Messages permanently rejected by either side", |row, _| row.refused.into()),
        column("dropped", Number, "Messages that expired, or were dropped from a full queue", |row, _| {
            row.dropped.into()
        }),
        column("why", Text, "Why it is down", |row, _| (&row.why).into()),
        column("kind", Text, "`mqtt`, `http`, `postgres` or `kafka`", |row, _| bridge_kind(&row.address).into()),
        column("oldest", Number, "Age of the oldest waiting message, in seconds", |row, _| age(row.oldest)),
        column("rejected", Number, "Messages in the dead-letter queue", |row, _| row.rejected.into()),
    ],
    shown: &[
        "name", "node", "state", "since", "waiting", "sent", "received", "refused", "dropped", "why", "kind", "oldest",
        "rejected",
    ],
    narrow: &["name", "node", "state", "waiting", "why", "oldest", "rejected"],
    key: |row| [&row.name, ""],
};

/// `alarms list`
pub static ALARMS: List<Alarm> = List {
    name: "alarms",
    none: "no alarms",
    columns: &[
        column("node", Text, "Node that reports it", |_, node| node.into()),
        column("name", Text, "Name; `brokerctl alarms list --help` explains it", |row, _| (&row.name).into()),
        column("subject", Text, "Member, client or file with the problem", |row, _| (&row.subject).into()),
        column("what", Text, "Statement, fields and remedy in one text", |row, _| (&row.what).into()),
        column("since", Time, "Start of the alarm", |row, _| Value::Time(row.since)),
        column("severity", Text, "`critical` or `warning`", |row, _| (&row.severity).into()),
        column("next", Text, "Command to run next", |row, _| (&row.next).into()),
        column("statement", Text, "What is wrong, in one sentence", |row, _| row.headline().into()),
        column("fields", Text, "Measured values, as name=value", |row, _| Value::Numbers(&row.fields)),
        column("remedy", Text, "What to do", |row, _| (&row.remedy).into()),
    ],
    shown: &["node", "name", "subject", "since", "what"],
    narrow: &["node", "name", "subject", "what"],
    key: |row| [&row.name, &row.subject],
};

/// `alarms history`
pub static PAST_ALARMS: List<Alarm> = List {
    name: "past_alarms",
    none: "no alarm has ended since the nodes started",
    columns: &[
        column("node", Text, "Node that reported it", |_, node| node.into()),
        column("name", Text, "Name; `brokerctl alarms list --help` explains it", |row, _| (&row.name).into()),
        column("subject", Text, "Member, client or file with the problem", |row, _| (&row.subject).into()),
        column("what", Text, "Statement, fields and remedy in one text", |row, _| (&row.what).into()),
        column("since", Time, "Start of the alarm", |row, _| Value::Time(row.since)),
        column("severity", Text, "`critical` or `warning`", |row, _| (&row.severity).into()),
        column("next", Text, "Command that was suggested", |row, _| (&row.next).into()),
        column("until", Time, "End of the alarm", |row, _| Value::Time(row.until)),
        column("lasted", Number, "Duration in seconds", |row, _| {
            Value::Seconds(row.until.saturating_sub(row.since) / 1000)
        }),
        column("statement", Text, "What is wrong, in one sentence", |row, _| row.headline().into()),
        column("fields", Text, "Measured values, as name=value", |row, _| Value::Numbers(&row.fields)),
        column("remedy", Text, "What to do", |row, _| (&row.remedy).into()),
    ],
    shown: &["since", "lasted", "node", "name", "subject", "what"],
    narrow: &["since", "lasted", "node", "name", "what"],
    key: |row| [&row.name, &row.subject],
};

/// `banned list`
pub static BANS: List<BanOfTenant> = List {
    name: "bans",
    none: "nobody is banned",
    columns: &[
        column("kind", Text, "`ip`, `user` or `client`", |row, _| (&ban(row).kind).into()),
        column("who", Text, "Address or network, user name, or client id", |row, _| (&ban(row).who).into()),
        column("until", Time, "End of the ban", |row, _| time_or_absent(ban(row).until, "for good")),
        column("reason", Text, "Reason for the ban", |row, _| (&ban(row).reason).into()),
        column("at", Time, "Time of the last change", |row, _| Value::Time(ban(row).at)),
        column("tenant", Text, "Tenant of the banned clients; empty for all tenants", |row, _| (&row.tenant).into()),
    ],
    shown: &["kind", "who", "tenant", "until", "reason"],
    narrow: &["kind", "who", "tenant", "until", "reason"],
    key: |row| [&ban(row).kind, &ban(row).who],
};

fn ban(row: &BanOfTenant) -> &Ban {
    static EMPTY: Ban = Ban { kind: String::new(), who: String::new(), reason: String::new(), at: 0, until: 0 };
    row.ban.as_ref().unwrap_or(&EMPTY)
}

/// `tls list`
pub static CERTIFICATES: List<Certificate> = List {
    name: "certificates",
    none: "No certificates.",
    columns: &[
        column("listener", Text, "Listener that uses it", |row, _| (&row.listener).into()),
        column("node", Text, "Node that has it", |_, node| node.into()),
        // This is text in JSON too, because scripts expect it.
        column("expires", Text, "Expiry date, as in 2027-03-01T00:00:00.000Z", |row, _| {
            match u64::try_from(row.expires) {
                Ok(seconds) if seconds > 0 => Value::Text(rfc3339(seconds * 1000).into()),
                _ => Value::Absent("unknown"),
            }
        }),
        column("file", Text, "File of the certificate", |row, _| (&row.file).into()),
        column("trouble", Text, "Reason why clients refuse it, or will soon", |row, _| optional_text(&row.trouble)),
    ],
    shown: &["listener", "node", "expires", "file", "trouble"],
    narrow: &["listener", "expires", "trouble"],
    key: |row| [&row.listener, &row.file],
};

/// `tls tickets`
pub static TICKET_KEYS: List<TicketKey> = List {
    name: "ticket_keys",
    none: "No keys of session tickets.",
    columns: &[
        column("name", Text, "Name of the key, with which its tickets begin", |row, _| (&row.name).into()),
        column("node", Text, "Node that has it", |_, node| node.into()),
        column("owner", Text, "Node that created it", |row, _| (&row.owner).into()),
        column("age_seconds", Number, "Age in seconds", |row, _| Value::Seconds(row.age_seconds)),
        column("used", Flag, "Whether the node makes new tickets with it", |row, _| row.used.into()),
    ],
    shown: &["name", "node", "owner", "age_seconds", "used"],
    narrow: &["name", "node", "owner", "age_seconds", "used"],
    key: |row| [&row.owner, &row.name],
};

/// `conf show`
pub static SETTINGS: List<Setting> = List {
    name: "settings",
    none: "No settings.",
    columns: &[
        column("key", Text, "Key, as in `cluster.seeds`", |row, _| (&row.key).into()),
        column("value", Text, "Value as written in the file; secrets are hidden", |row, _| (&row.value).into()),
        column("node", Text, "Node that has it", |_, node| node.into()),
        column("source", Text, "`default`, a line of the file, a variable or a flag", |row, _| (&row.source).into()),
    ],
    shown: &["key", "value", "node", "source"],
    narrow: &["key", "value", "node"],
    key: |row| [&row.key, ""],
};

/// `audit list`
pub static AUDIT: List<AuditRow> = List {
    name: "audit",
    none: "Nothing was changed.",
    columns: &[
        column("at", Time, "Time of the request", |row, _| Value::Time(row.at)),
        column("who", Text, "System user, dashboard user, key or token", |row, _| (&row.who).into()),
        column("from", Text, "Address, or `unix`", |row, _| (&row.from).into()),
        column("by", Text, "`brokerctl`, `api`, `page` or `node`", |row, _| (&row.by).into()),
        column("action", Text, "Command or HTTP request", |row, _| (&row.action).into()),
        column("subject", Text, "Changed object; =NAME also finds bulk changes", |row, _| (&row.subject).into()),
        column("detail", Text, "Tenant, and what changed", |row, _| optional_text(&row.detail)),
        column("done", Flag, "Whether the change succeeded", |row, _| row.failure.is_empty().into()),
        column("failure", Text, "Reason of the failure", |row, _| optional_text(&row.failure)),
        column("status", Number, "HTTP status code", |row, _| match row.status {
            0 => Value::Absent("-"),
            status => status.into(),
        }),
        column("took_ms", Number, "Duration in milliseconds", |row, _| row.took_ms.into()),
        column("node", Text, "Node that received the request", |_, node| node.into()),
    ],
    shown: &["at", "who", "from", "action", "subject", "detail", "done", "node"],
    narrow: &["at", "who", "action", "subject", "detail"],
    key: |row| [&row.who, &row.action],
};

/// `admins list`
pub static ADMINS: List<Administrator> = List {
    name: "admins",
    none: "No administrators.",
    columns: &[
        column("name", Text, "Name; a token starts with it", |row, _| (&row.name).into()),
        column("role", Text, "Role of the administrator", |row, _| (&row.role).into()),
        column("enabled", Flag, "Whether the token or password is valid", |row, _| (!row.is_disabled).into()),
        column("made", Time, "Time of creation", |row, _| Value::Time(row.made)),
        column("ends", Time, "Expiry date of the token", |row, _| time_or_absent(row.ends, "never")),
        column("label", Text, "Description", |row, _| (&row.label).into()),
        column("by", Text, "`token`, or `password` for a login to the dashboard", |row, _| {
            if row.has_password { "password" } else { "token" }.into()
        }),
    ],
    shown: &["name", "role", "enabled", "ends", "label", "by"],
    narrow: &["name", "role", "enabled"],
    key: |row| [&row.name, ""],
};
