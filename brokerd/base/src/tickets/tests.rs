#![allow(clippy::unwrap_used)]

use super::keys::{MAX_KEYS_PER_PEER, MAX_PEER_KEYS, ROTATION_INTERVAL};
use super::*;

const MINUTE: Duration = Duration::from_secs(60);
const NO_CLIENT_AUTH: TrustDigest = [0; 32];
const WITH_CLIENT_AUTH: TrustDigest = [1; 32];

fn seal(node: &Tickets, now: Instant) -> Vec<u8> {
    node.0.keys.read().seal(&NO_CLIENT_AUTH, b"session", now).unwrap()
}

fn open(node: &Tickets, ticket: &[u8], now: Instant) -> OpenedTicket {
    node.0.keys.read().open(&NO_CLIENT_AUTH, ticket, now)
}

fn session(is_from_peer: bool) -> OpenedTicket {
    OpenedTicket::Session { session: b"session".to_vec(), is_from_peer }
}

#[test]
fn ticket_opens_on_nodes_with_the_key() {
    let (a, b, now) = (Tickets::default(), Tickets::default(), Instant::now());
    let ticket = seal(&a, now);
    assert_eq!(open(&a, &ticket, now), session(false));
    assert_eq!(open(&b, &ticket, now), OpenedTicket::Unknown);
    b.take(&"a".into(), a.give(now), now);
    assert_eq!(open(&b, &ticket, now), session(true));
    for at in 0..ticket.len() {
        let mut forged = ticket.clone();
        forged[at] ^= 1;
        assert!(matches!(open(&b, &forged, now), OpenedTicket::Unknown | OpenedTicket::Refused));
        assert!(matches!(open(&b, &ticket[..at], now), OpenedTicket::Unknown | OpenedTicket::Refused));
    }
}

#[test]
fn tickets_need_the_same_client_trust() {
    let (a, b, now) = (Tickets::default(), Tickets::default(), Instant::now());
    b.take(&"a".into(), a.give(now), now);
    let ticket = seal(&a, now);
    for node in [&a, &b] {
        assert_eq!(node.0.keys.read().open(&WITH_CLIENT_AUTH, &ticket, now), OpenedTicket::Refused);
    }
}

#[test]
fn ticket_keys_rotate_every_six_hours() {
    let (a, start) = (Tickets::default(), Instant::now());
    let (mut made_rx, mut used) = (a.made(), Vec::new());
    for minute in 0..30 * 60 {
        let now = start + MINUTE * minute;
        let before = a.give(now);
        a.turn(now);
        let name = seal(&a, now)[..16].to_vec();
        if used.last() != Some(&name) {
            assert!(before.iter().any(|key| key.name[..] == name[..]), "peers could not have it");
            assert!(used.is_empty() || made_rx.has_changed().unwrap(), "peers were not told");
            made_rx.mark_unchanged();
            used.push(name);
        }
        assert!(a.give(now).len() <= 3);
    }
    assert_eq!(used.len(), 5, "in thirty hours");
}

#[test]
fn ticket_keys_expire_everywhere() {
    let (a, b, start) = (Tickets::default(), Tickets::default(), Instant::now());
    let ticket = seal(&a, start);
    b.take(&"a".into(), a.give(start + 3 * ROTATION_INTERVAL / 2), start + 3 * ROTATION_INTERVAL / 2);
    let last = start + KEY_LIFETIME - MINUTE;
    assert_eq!((open(&a, &ticket, last), open(&b, &ticket, last)), (session(false), session(true)));
    let over = start + KEY_LIFETIME + MINUTE;
    assert_eq!((open(&a, &ticket, over), open(&b, &ticket, over)), (OpenedTicket::Unknown, OpenedTicket::Unknown));
    b.turn(over);
    assert!(b.list(over).iter().all(|key| key.node.is_none()));
    b.take(&"a".into(), [ExportedKey { name: [1; 16], secret: Secret::default(), age: KEY_LIFETIME }], over);
    assert!(b.list(over).iter().all(|key| key.node.is_none()), "one that is too old is not taken");
}

#[test]
fn restarted_node_keeps_earlier_keys() {
    let (b, now) = (Tickets::default(), Instant::now());
    let (first, second) = (Tickets::default(), Tickets::default());
    let ticket = seal(&first, now);
    for life in [&first, &second, &first] {
        b.take(&"a".into(), life.give(now), now);
    }
    assert_eq!(open(&b, &ticket, now), session(true));
    for number in 0..100_u32 {
        let mut name = [0; 16];
        name[..4].copy_from_slice(&number.to_be_bytes());
        b.take(&"c".into(), [ExportedKey { name, secret: Secret::default(), age: Duration::ZERO }], now);
    }
    assert_eq!(open(&b, &ticket, now), session(true));
    assert_eq!(b.list(now).iter().filter(|key| key.node.as_deref() == Some("c")).count(), MAX_KEYS_PER_PEER);
    for number in 0..100 {
        b.take(&format!("n{number}").into(), (0..20).map(|_| Tickets::default().give(now).remove(0)), now);
    }
    assert_eq!(b.0.keys.read().peer_keys.len(), MAX_PEER_KEYS);
}

#[test]
fn no_key_is_printed() {
    let a = Tickets::default();
    let printed = format!("{a:?} {:?} {:?}", a.of_listener(&[]), a.list(Instant::now()));
    let secret = a.give(Instant::now())[0].secret.clone();
    assert!(!printed.contains(&format!("{:?}", &secret[..4]).replace(['[', ']'], "")), "{printed}");
    assert!(!printed.contains(&secret[..4].iter().map(|byte| format!("{byte:02x}")).collect::<String>()));
}
