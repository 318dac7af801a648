//! `Guarantee::Presence`.

use std::collections::HashMap;

use guarantees::Exception;

#[derive(Clone, Debug)]
pub(in super::super) struct PresenceEvent {
    pub(in super::super) client: usize,
    /// The client's own port, which identifies the connection.
    pub(in super::super) port: u16,
    pub(in super::super) event: String,
    /// Whether another node has concluded this from the failure of the client's node.
    pub(in super::super) is_assumed: bool,
}

/// `connections` has the client and the port of each connection, in the order in which they began.
pub(in super::super) fn reordered_events(seen: &[PresenceEvent], connections: &[(usize, u16)]) -> Vec<String> {
    let (mut latest, mut found) = (HashMap::<usize, (usize, u8)>::new(), vec![]);
    for PresenceEvent { client, port, event, is_assumed } in seen {
        let before = latest.entry(*client).or_default();
        // The kernel may give a client the same port again.
        let same = || (0..connections.len()).filter(|conn| connections[*conn] == (*client, *port));
        let step = match &**event {
            "connected" => 1,
            "disconnected" if Exception::AssumedDisconnect.applies_if(*is_assumed) => before.1,
            "disconnected" => 3,
            _ => 2,
        };
        match same().find(|conn| (*conn, step) > *before || (*conn, step) == *before && (step == 2 || *is_assumed)) {
            Some(conn) if *is_assumed && conn > before.0 => *before = (conn, 0),
            Some(conn) => *before = (conn, step),
            None => {
                let conn = same().next_back();
                found.push(format!("`{event}` of c{client}, connection {conn:?}, follows an event of {}", before.0));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reordered_presence_events_are_found() {
        let violations = |events: &[(u16, &str)]| {
            let seen = |(port, event): &(u16, &str)| {
                let (is_assumed, event) = (*event == "guess", event.replace("guess", "disconnected"));
                PresenceEvent { client: 0, port: *port, event, is_assumed }
            };
            reordered_events(&events.iter().map(seen).collect::<Vec<_>>(), &[(0, 70), (0, 60)]).len()
        };
        assert_eq!(violations(&[(70, "connected"), (70, "subscribed"), (70, "subscribed"), (60, "connected")]), 0);
        assert_eq!(violations(&[(70, "connected"), (70, "guess"), (70, "subscribed"), (70, "disconnected")]), 0);
        assert_eq!(violations(&[(60, "connected"), (70, "disconnected")]), 1);
        assert_eq!(violations(&[(60, "connected"), (70, "guess")]), 1);
        assert_eq!(violations(&[(70, "disconnected"), (70, "subscribed")]), 1);
        assert_eq!(violations(&[(70, "subscribed"), (70, "connected")]), 1);
    }
}
