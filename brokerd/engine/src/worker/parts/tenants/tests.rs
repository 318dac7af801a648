#![allow(clippy::unwrap_used)]

use std::time::Duration;

use super::*;

fn limited(set: impl FnOnce(&mut config::TenantLimits)) -> Tenants {
    let (tenants, mut settings) = (Tenants::default(), config::Tenants::default());
    set(&mut settings.default_limits);
    tenants.configure(&settings);
    tenants
}

fn peer(connections: u64, messages_rate: u64, queued_bytes: u64) -> TenantUsage {
    TenantUsage { name: "acme".into(), connections, messages_rate, queued_bytes, ..TenantUsage::default() }
}

#[test]
fn connections_of_peers_count() {
    let tenants = limited(|it| it.max_connections = 3);
    tenants.update(&[peer(1, 0, 0), peer(1, 0, 0)], |_| 0, 0);
    let last = tenants.admit("acme", false, None).unwrap();
    assert!(tenants.admit("acme", false, None).is_err() && tenants.admit("other", false, None).is_ok());
    assert!(tenants.admit("acme", true, None).is_ok(), "a takeover adds no client");
    drop(last);
    let _again = tenants.admit("acme", false, None).unwrap();
    tenants.update(&[], |_| 0, 1000);
    assert!(tenants.admit("acme", false, None).is_ok(), "a node that is down holds no places");
    assert_eq!(tenants.usage(|_| 0)[0].connections_refused, 1);
}

/// Every node has one client that sends whenever it may.
#[test]
fn flooding_nodes_share_the_rate() {
    let nodes = [(); 3].map(|()| limited(|it| it.messages_rate = 3000));
    let mut clients = nodes.each_ref().map(|node| node.admit("acme", false, None).unwrap());
    let mut resumes = [0; 3];
    for now in 0..=10_000 {
        for (client, resume) in clients.iter_mut().zip(&mut resumes).filter(|(_, resume)| **resume <= now) {
            *resume = now + client.count_read(10, 0, Duration::from_millis(now)).as_millis() as u64;
        }
        if now % 1000 == 0 {
            let usage = nodes.each_ref().map(|node| node.usage(|_| 0).remove(0));
            for (at, node) in nodes.iter().enumerate() {
                node.update(&[usage[(at + 1) % 3].clone(), usage[(at + 2) % 3].clone()], |_| 0, now);
            }
        }
    }
    let rates = nodes.each_ref().map(|node| node.usage(|_| 0)[0].messages_rate);
    assert!(rates.iter().all(|rate| (980..=1020).contains(rate)), "{rates:?}");
    assert_eq!(clients[0].count_read(0, 99, Duration::ZERO), Duration::ZERO, "a subscriber is not paused");
}

#[test]
fn storage_adds_queues_and_counts_retained_once() {
    let tenants = limited(|it| it.max_stored_bytes = 100);
    let client = tenants.admit("acme", false, None).unwrap();
    tenants.set_holdings(&[("acme".to_owned(), Holdings { sessions: 1, bytes: 40 })].into());
    for (of_peer, retained, is_full) in [(30, 29, false), (30, 30, true), (0, 30, false)] {
        tenants.update(&[TenantUsage { retained_bytes: retained, ..peer(0, 0, of_peer) }], |_| retained, 0);
        assert_eq!(client.tenant().is_storage_full(), is_full);
    }
}

#[test]
fn table_and_labels_are_bounded() {
    let tenants = Tenants::default();
    let mut clients: Vec<_> = (0..MAX_TENANTS).map(|it| tenants.admit(&it.to_string(), false, None).unwrap()).collect();
    assert!(tenants.admit("late", false, None).is_err() && tenants.overflows() == 1);
    assert_eq!(tenants.after("").count(), MAX_TENANTS);
    assert_eq!(tenants.after("9998").map(|(name, _)| name.to_string()).collect::<Vec<_>>(), ["9999"]);
    clients[200].count_read(7, 0, Duration::ZERO);
    clients.truncate(200);
    tenants.update(&[], |_| 0, 0);
    assert!(tenants.admit("late", false, None).is_ok());
    let usage = tenants.usage(|_| 0);
    assert_eq!((usage.len(), usage.iter().filter(|it| it.has_label).count()), (201, 100));
    assert_eq!(tenants.evicted().messages_received, 7);
}

#[test]
fn new_connections_wait_their_turn() {
    let tenants = limited(|it| it.messages_rate = 100);
    let mut clients = [(); 4].map(|()| tenants.admit("acme", false, None).unwrap());
    assert_eq!(clients.each_mut().map(|it| it.prepay(100, Duration::ZERO).as_secs()), [0, 1, 2, 3]);
    let (last, then) = (&mut clients[3], Duration::from_secs(3));
    assert_eq!([last.prepay(100, then), last.count_read(100, 0, then)], [Duration::ZERO; 2], "it pays only once");
    assert!(!last.has_waiting_messages());
}
