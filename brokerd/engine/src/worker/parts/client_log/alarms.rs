//! Reports repeated errors of clients to operators as alarms. Runs only after an error, never for successful
//! deliveries.

use std::fmt::Display;

use brokerd_access::auth::{Action, CacheView, OF_ITS_LISTENER, Remedy};
use brokerd_base::alarms::{Description, Repeated, command_with_name};
use tokio::time::Instant;

use crate::listener::Connected;
use crate::worker::parts::client_log::refusal::{MessageFault, RefusedMessage};
use crate::worker::parts::client_log::{ClientInfo, ClientLog, SESSION_OF_OTHER_USER, WILL_DENIED};
use crate::worker::sessions::table::{SessionHandle, Slot};

const MAX_NAME_CHARS: usize = 100;
const NO_USER: &str = "no user name";

impl ClientLog<'_> {
    /// Reports a problem of one client, with the command that shows this client.
    fn report_client(&self, kind: Repeated, id: &str, describe: impl Fn() -> Description) {
        self.repeats.note(kind, truncate(id), Instant::now(), || (describe(), show_command(id)));
    }

    pub(crate) fn report_wrong_login(&self, caller: ClientInfo<'_>, reason: &str) {
        let ClientInfo { listener, peer, client, user, .. } = caller;
        let from = listener.peername(peer);
        let told = || {
            let client = client.unwrap_or_default();
            let shown = truncate(client);
            let who = match user {
                Some(user) => format!("clients of user `{}`", truncate(user)),
                None => "clients without a user name".to_owned(),
            };
            let (mend, next) = match reason {
                SESSION_OF_OTHER_USER => ("Give each client its own id.".to_owned(), show_command(client)),
                WILL_DENIED => (
                    "Change the topic of its will, or allow it to publish there.".to_owned(),
                    command_with_name("brokerctl trace client", client, "brokerctl clients list"),
                ),
                _ if reason.contains(OF_ITS_LISTENER) => (
                    "Give the client that value in its token, login, certificate or name.".to_owned(),
                    "brokerctl conf show listeners".to_owned(),
                ),
                _ => {
                    let Remedy { what, next } = self.access.login_remedy(&listener.config, user, client);
                    (what, next)
                }
            };
            let remedy = format!("The last one was `{shown}` from {from}. {mend}");
            (Description::new(format!("{who} are repeatedly refused: {reason}"), remedy), next)
        };
        self.repeats.note(Repeated::Login, truncate(user.unwrap_or(NO_USER)), Instant::now(), told);
    }

    /// A client was refused for its certificate, before it could send a CONNECT.
    pub(crate) fn report_bad_certificate(&self, connected: &Connected, why: &dyn Display) {
        let address = connected.peer().ip().to_canonical().to_string();
        let told = || {
            let listener = connected.through().id();
            let why = why.to_string();
            let (mend, next) = if why.contains("not in client_ca") {
                let mend = "Give them a certificate of a CA in `client_ca`. Or add their CA to that file, which admits \
                            all certificates of that CA, and reload it.";
                (mend, "brokerctl tls reload")
            } else {
                ("If these are your clients, give them a valid certificate.", "brokerctl tls list")
            };
            let what = format!("clients at {address} are repeatedly refused by listener {listener}: {why}");
            (Description::new(what, mend), next.to_owned())
        };
        self.repeats.note(Repeated::Certificate, &address, Instant::now(), told);
    }

    /// A connection ends because another one uses its client id. Sessions without a connection are ignored, because
    /// they only move.
    pub(crate) fn report_takeover(&self, slot: Slot) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let Some(conn) = &entry.conn else { return };
        let id = entry.session.client_id();
        self.report_client(Repeated::Takeover, id, || {
            let from = conn.connected.peername();
            Description::new(
                format!("two clients use the client id `{}` and disconnect each other", truncate(id)),
                format!("The last one disconnected was at {from}. Give each client its own id."),
            )
        });
    }

    pub(crate) fn report_denied(&self, slot: Slot, action: Action<'_>, qos: mqtt::Qos, retain: bool) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let id = entry.session.client_id();
        let told = || {
            let (verb, topic) = match action {
                Action::Publish(topic) => ("publish", topic),
                Action::Subscribe(filter) | Action::Receive(filter) => ("subscribe", filter),
            };
            let user = entry.username().map_or_else(String::new, |user| format!(" (user `{}`)", truncate(user)));
            let known = entry.authz_cache().map_or_else(CacheView::default, CacheView::any);
            let Remedy { what, next } = self.policy.remedy_for(&entry.access_check(action, qos, retain), known);
            let statement = format!(
                "client `{}`{user} repeatedly tries to {verb} to `{}` without permission",
                truncate(id),
                truncate(topic)
            );
            (Description::new(statement, what), next)
        };
        self.repeats.note(Repeated::Forbidden, truncate(id), Instant::now(), told);
    }

    pub(crate) fn report_refused_message(&self, slot: Slot, refused: &RefusedMessage<'_>) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let id = entry.session.client_id();
        let told = || {
            let Remedy { what, next } = match refused.cause {
                MessageFault::Denied { qos, retain } => {
                    let known = entry.authz_cache().map_or_else(CacheView::default, CacheView::any);
                    self.policy.remedy_for(&entry.access_check(Action::Publish(refused.topic), qos, retain), known)
                }
                other => Remedy { what: other.remedy().to_owned(), next: show_command(id) },
            };
            let statement =
                format!("client `{}` is disconnected each time it repeats a message: {refused}", truncate(id));
            let remedy = format!("{what} To acknowledge and drop such messages, set `mqtt.deny_action = \"ignore\"`.");
            (Description::new(statement, remedy), next)
        };
        self.repeats.note(Repeated::RefusedMessage, truncate(id), Instant::now(), told);
    }

    /// `key` is the limit that the node has reached.
    pub(crate) fn report_eviction(&self, key: &str) {
        let told = || {
            let what = Description::new(
                format!(
                    "the longest-absent sessions are ending, with any queued messages: the node has reached `{key}`"
                ),
                "Look for clients that use a new id each time, and give them a clean session. Or raise that limit.",
            );
            (what, "brokerctl sessions list".to_owned())
        };
        self.repeats.note(Repeated::Limit, "offline sessions", Instant::now(), told);
    }

    pub(crate) fn report_lost_messages(&self, session: SessionHandle) {
        // A bridge has alarms of its own.
        let Some(entry) = self.sessions.get(session).filter(|entry| !entry.is_bridge()) else { return };
        let id = entry.session.client_id();
        self.report_client(Repeated::Lost, id, || {
            let why = if entry.conn.is_some() { "reads too slowly" } else { "is offline" };
            let limit = self.queue_limit(session.slot);
            Description::new(
                format!("client `{}` is losing messages: it {why}, and its queue is full", truncate(id)),
                format!("Check the client, or raise the limit ({limit})."),
            )
            .field("queued_messages", entry.session.depths().2)
        });
    }

    /// A connected client hardly reads, and its queue is half full.
    pub(crate) fn report_slow_reader(&self, slot: Slot) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let Some(conn) = &entry.conn else { return };
        let id = entry.session.client_id();
        self.report_client(Repeated::Slow, id, || {
            let (from, waiting) = (conn.connected.peername(), entry.session.depths().2);
            Description::new(
                format!("client `{}` at {from} reads its messages too slowly", truncate(id)),
                "Its queue grows until it is full. Check the client and its network, or close its connection with \
                 `brokerctl clients disconnect`.",
            )
            .field("queued_messages", waiting)
        });
    }

    /// A connected client has taken none of its waiting messages for this long.
    pub(crate) fn report_stuck_consumer(&self, slot: Slot, seconds: u64) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let (id, (in_flight, _, waiting, _)) = (entry.session.client_id(), entry.session.depths());
        self.report_client(Repeated::Slow, id, || {
            Description::new(
                format!("client `{}` is connected, but has stopped taking its messages", truncate(id)),
                "It gets more once it reads and acknowledges those in flight. Check whether it fails on them: `brokerctl \
                 clients queue` lists them.",
            )
            .field("inflight_messages", in_flight)
            .field("queued_messages", waiting)
            .field("waiting_seconds", seconds)
        });
    }

    /// A client's request exceeded a limit. `limit_texts` supplies the text.
    pub(crate) fn report_limit(&self, caller: ClientInfo<'_>, limit: &str) {
        let from = caller.listener.peername(caller.peer);
        let address = caller.peer.ip().to_string();
        let who = truncate(caller.client.unwrap_or(&address));
        let told = || {
            let what = Description::new(
                format!("requests of `{who}` at {from} are repeatedly refused: {limit}"),
                "Fix the client, or raise that limit.",
            );
            (what, caller.client.map_or_else(|| "brokerctl clients list".to_owned(), show_command))
        };
        self.repeats.note(Repeated::Limit, who, Instant::now(), told);
    }

    /// The node has reached a limit, whichever client the request came from.
    pub(crate) fn report_node_limit(&self, subject: &str, limit: &str) {
        let told = || {
            let what = Description::new(
                format!("no more {subject} are accepted: {limit}"),
                "Delete some, or raise that limit.",
            );
            (what, "brokerctl broker stats".to_owned())
        };
        self.repeats.note(Repeated::Limit, subject, Instant::now(), told);
    }

    /// A client exceeds its rate, or sends as fast as the worker can read.
    pub(crate) fn report_flood(&self, slot: Slot) {
        let Some(entry) = self.sessions.at(slot) else { return };
        let id = entry.session.client_id();
        self.report_client(Repeated::Flood, id, || {
            let connected = |connected: &Connected| (connected.peername(), connected.through().id());
            let (from, listener) = entry.conn.as_ref().map(|conn| connected(&conn.connected)).unwrap_or_default();
            Description::new(
                format!("client `{}` at {from} sends faster than the broker reads from it", truncate(id)),
                format!(
                    "Limit such clients with `messages_rate` of listener {listener}, or disconnect this one with \
                     `brokerctl clients disconnect`."
                ),
            )
        });
    }
}

pub(super) fn truncate(text: &str) -> &str {
    text.char_indices().nth(MAX_NAME_CHARS).map_or(text, |(end, _)| &text[..end])
}

fn show_command(client_id: &str) -> String {
    command_with_name("brokerctl clients show", client_id, "brokerctl clients list")
}
