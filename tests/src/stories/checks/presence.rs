//! `Guarantee::Presence`.

use std::collections::HashMap;

use guarantees::Exception;

#[derive(Clone, Debug)]
pub(in super::super) struct Told {
    pub(in super::super) client: usize,
    /// The client's own port, which identifies the connection.
    pub(in super::super) port: u16,
    pub(in super::super) event: String,
    /// Whether another node has concluded this from the failure of the client's node.
    pub(in super::super) is_guess: bool,
}

/// `connections` has the client and the port of each connection, in the order in which they began.
pub(in super::super) fn overtaken(told: &[Told], connections: &[(usize, u16)]) -> Vec<String> {
    let (mut latest, mut found) = (HashMap::<usize, (usize, u8)>::new(), vec![]);
    for Told { client, port, event, is_guess } in told {
        let before = latest.entry(*client).or_default();
        // The kernel may give a client the same port again.
        let same = || (0..connections.len()).filter(|conn| connections[*conn] == (*client, *port));
        let step = match &**event {
            "connected" => 1,
            "disconnected" if Exception::AssumedDisconnect.when(*is_guess) => before.1,
            "disconnected" => 3,
            _ => 2,
        };
        match same().find(|conn| (*conn, step) > *before || (*conn, step) == *before && (step == 2 || *is_guess)) {
            Some(conn) if *is_guess && conn > before.0 => *before = (conn, 0),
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
    fn finds_events_that_follow_later_ones() {
        let broken = |events: &[(u16, &str)]| {
            let told = |(port, event): &(u16, &str)| {
                let (is_guess, event) = (*event == "guess", event.replace("guess", "disconnected"));
                Told { client: 0, port: *port, event, is_guess }
            };
            overtaken(&events.iter().map(told).collect::<Vec<_>>(), &[(0, 70), (0, 60)]).len()
        };
        assert_eq!(broken(&[(70, "connected"), (70, "subscribed"), (70, "subscribed"), (60, "connected")]), 0);
        assert_eq!(broken(&[(70, "connected"), (70, "guess"), (70, "subscribed"), (70, "disconnected")]), 0);
        assert_eq!(broken(&[(60, "connected"), (70, "disconnected")]), 1);
        assert_eq!(broken(&[(60, "connected"), (70, "guess")]), 1);
        assert_eq!(broken(&[(70, "disconnected"), (70, "subscribed")]), 1);
        assert_eq!(broken(&[(70, "subscribed"), (70, "connected")]), 1);
    }
}
