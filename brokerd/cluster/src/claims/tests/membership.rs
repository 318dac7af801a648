//! The effect of view changes on the rows.
use super::*;

#[tokio::test(start_paused = true)]
async fn registrar_death_loses_no_session() {
    let (names, rest) = (["a", "b", "c", "d"], ["a", "c", "d"]);
    let mut sim = Sim::start(&names).await;
    let id = id_with_registrars(&names, "b", &rest, "c");
    let first = sim.claim("a", &id).await;
    sim.kill("b");
    // c and d know that b is dead. The owner a does not know it yet, so it announces nothing.
    for name in ["c", "d"] {
        sim.nodes[name].claims.on_view(rest.iter().map(ToString::to_string).collect());
    }
    let second = sim.claim("d", &id).await;
    assert_eq!(second.previous.as_deref(), Some("a"));
    assert!(second.epoch > first.epoch);
    assert_eq!(sim.owners(&id), [("d", second.epoch)]);
}

#[tokio::test(start_paused = true)]
async fn unresponsive_owner_is_named_to_claimant() {
    let (names, rest) = (["a", "b", "c", "d"], ["a", "c", "d"]);
    let mut sim = Sim::start(&names).await;
    let id = id_with_registrars(&names, "b", &rest, "c");
    let first = sim.claim("a", &id).await;
    sim.kill("b");
    for name in ["c", "d"] {
        sim.nodes[name].claims.on_view(rest.iter().map(ToString::to_string).collect());
    }
    sim.net.blocked.lock().insert(("c".to_owned(), "a".to_owned()));
    let second = sim.claim("d", &id).await;
    assert_eq!(second.previous.as_deref(), Some("a"), "the claimant may reach it, or has more patience");
    assert!(second.epoch > first.epoch);
    assert!(
        sim.nodes["a"].sessions.0.lock().contains_key(&*id),
        "nobody told it that it lost the session before it was asked for it"
    );
}

#[tokio::test(start_paused = true)]
async fn owners_announce_the_ids_of_a_registrar_that_died() {
    let (names, rest) = (["a", "b", "c"], ["a", "c"]);
    let mut sim = Sim::start(&names).await;
    let id = id_with_registrars(&names, "b", &rest, "c");
    let first = sim.claim("a", &id).await;
    sim.kill("b");
    sim.set_views(&rest);
    sim.settle().await;
    assert_eq!(
        sim.row("c", &id),
        Some(OwnerInfo { owner: "a".to_owned(), epoch: first.epoch, holder: Holder::default() })
    );
    assert!(sim.is_fully_announced());
}

#[tokio::test(start_paused = true)]
async fn announcements_to_peers_share_session_scans() {
    let names = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];
    let mut sim = Sim::start(&names).await;
    for n in 0..3_000 {
        sim.claim("a", &format!("device-{n}")).await;
    }
    sim.nodes["a"].sessions.6.store(0, Ordering::Relaxed);
    sim.kill("j");
    sim.set_views(&names[..9]);
    sim.settle().await;
    let view = sim.nodes["a"].claims.engine.lock().view();
    for id in (0..3_000).map(|n| format!("device-{n}")) {
        let registrar = view.registrar(&id);
        assert!(registrar == "a" || sim.row(registrar, &id).is_some(), "{registrar} knows {id}");
    }
    let passes = sim.nodes["a"].sessions.6.load(Ordering::Relaxed);
    assert!((1..=2).contains(&passes), "{passes} passes for 8 peers");
}

#[tokio::test(start_paused = true)]
async fn joiner_takes_over_rows_in_pages() {
    let mut sim = Sim::start(&["a", "b"]).await;
    for n in 0..5_000 {
        sim.claim(if n % 2 == 0 { "a" } else { "b" }, &format!("device-{n}")).await;
    }
    assert_eq!(sim.nodes["a"].claims.rows() + sim.nodes["b"].claims.rows(), 5_000);
    sim.net.pages.lock().clear();
    sim.add("c", Duration::ZERO);
    sim.set_views(&["a", "b", "c"]);
    sim.settle().await;
    assert!(sim.is_fully_announced());
    let rows: Vec<_> = sim.nodes.values().map(|node| node.claims.rows()).collect();
    assert_eq!(rows.iter().sum::<usize>(), 5_000, "{rows:?}");
    assert!((1_400..1_950).contains(&rows[2]), "{rows:?}");
    let pages = sim.net.pages.lock().clone();
    assert!(pages.iter().all(|(_, size)| *size <= 1_000));
    assert_eq!(pages.iter().filter(|(to, _)| to == "c").map(|(_, size)| size).sum::<usize>(), rows[2]);
    let to_others: BTreeSet<_> = pages.iter().filter(|(to, _)| to != "c").map(|(_, size)| *size).collect();
    assert_eq!(to_others, BTreeSet::from([0]), "ids that did not move were announced");
}

#[tokio::test(start_paused = true)]
async fn restarted_registrar_gets_full_announcements() {
    let names = ["a", "b", "c"];
    let mut sim = Sim::start(&names).await;
    let id = id_with_registrars(&names, "b", &names, "b");
    let first = sim.claim("a", &id).await;
    sim.kill("b");
    sim.add("b", Duration::ZERO);
    sim.nodes["b"].claims.on_view(names.iter().map(ToString::to_string).collect());
    assert!(!sim.nodes["b"].claims.engine.lock().has_all_announcements());
    let second = sim.claim("c", &id).await;
    assert_eq!(second.previous.as_deref(), Some("a"), "found by asking");
    sim.settle().await;
    assert!(sim.is_fully_announced());
    assert!(second.epoch > first.epoch);
    assert_eq!(sim.owners(&id), [("c", second.epoch)]);
}

#[tokio::test(start_paused = true)]
async fn higher_epoch_wins_after_heal() {
    let names = ["a", "b", "c"];
    let sim = Sim::start(&names).await;
    let id = id_with_registrars(&names, "b", &["a", "b"], "b");
    sim.isolate("c");
    sim.set_views(&["a", "b"]);
    sim.nodes["c"].claims.on_view(vec!["c".to_owned()]);
    sim.claim("a", &id).await;
    let higher = sim.claim("c", &id).await;
    assert_eq!(sim.owners(&id).len(), 2);
    sim.net.blocked.lock().clear();
    sim.set_views(&names);
    sim.settle().await;
    assert_eq!(sim.owners(&id), [("c", higher.epoch)]);
    assert!(sim.is_fully_announced());
}

#[tokio::test(start_paused = true)]
async fn returned_owner_is_notified_of_lost_sessions() {
    let names = ["a", "b", "c", "d"];
    let sim = Sim::start(&names).await;
    // b is the registrar in every view.
    let id = id_with_registrars(&names, "b", &["a", "b", "c"], "b");
    sim.claim("a", &id).await;
    sim.isolate("a");
    for name in ["b", "c", "d"] {
        sim.nodes[name].claims.on_view(vec!["b".to_owned(), "c".to_owned(), "d".to_owned()]);
    }
    let later = sim.claim("c", &id).await;
    // a has lost only d from its view, and sees d again after the others see a.
    sim.nodes["a"].claims.on_view(vec!["a".to_owned(), "b".to_owned(), "c".to_owned()]);
    sim.net.blocked.lock().clear();
    for name in ["b", "c", "d", "a"] {
        sim.nodes[name].claims.on_view(names.iter().map(ToString::to_string).collect());
        sim.settle().await;
    }
    assert_eq!(sim.owners(&id), [("c", later.epoch)]);
    assert!(sim.is_fully_announced());
}

#[tokio::test(start_paused = true)]
async fn silent_owner_is_notified_of_lost_sessions() {
    let names = ["a", "b", "c"];
    let sim = Sim::start(&names).await;
    let id = id_with_registrars(&names, "b", &names, "b");
    sim.claim("a", &id).await;
    sim.isolate("a");
    let later = sim.claim("c", &id).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(sim.owners(&id).len(), 2, "it was not told yet");
    sim.net.blocked.lock().clear();
    sim.settle().await;
    assert_eq!(sim.owners(&id), [("c", later.epoch)]);
    assert!(sim.is_fully_announced());
}

#[tokio::test(start_paused = true)]
async fn session_moves_without_the_registrar() {
    let names = ["a", "b", "c"];
    let sim = Sim::start(&names).await;
    let id = id_with_registrars(&names, "c", &["a", "b"], "b");
    sim.claim("a", &id).await;
    for (one, other) in [("a", "c"), ("c", "a")] {
        sim.net.blocked.lock().insert((one.to_owned(), other.to_owned()));
        sim.nodes[one].claims.on_view(names.iter().filter(|name| **name != other).map(ToString::to_string).collect());
    }
    sim.settle().await;
    let grant = sim.claim("b", &id).await;
    assert_eq!((grant.previous.as_deref(), sim.timed_out_claims()), (Some("a"), 0));
}

#[tokio::test(start_paused = true)]
async fn isolated_node_learns_of_ended_session() {
    let names = ["a", "b", "c"];
    for registrar in names {
        let sim = Sim::start(&names).await;
        let id = id_with_registrars(&names, registrar, &["b", "c"], if registrar == "b" { "b" } else { "c" });
        sim.claim("a", &id).await;
        sim.isolate("a");
        sim.nodes["a"].claims.on_view(vec!["a".to_owned()]);
        for name in ["b", "c"] {
            sim.nodes[name].claims.on_view(vec!["b".to_owned(), "c".to_owned()]);
        }
        sim.settle().await;
        sim.claim("c", &id).await;
        sim.end_session("c", &id);
        sim.settle().await;
        sim.net.blocked.lock().clear();
        sim.set_views(&names);
        sim.settle().await;
        assert_eq!(sim.owners(&id), [], "registrar {registrar}");
    }
}

/// The node that claimed the session cannot be asked, but may be serving its client.
#[tokio::test(start_paused = true)]
async fn session_is_not_reclaimed_during_partition() {
    let sim = Sim::start(&["a", "b", "c"]).await;
    let epoch = sim.claim("a", "panel").await.epoch;
    let has_later = async || sim.nodes["a"].claims.clone().has_later_session("panel".into(), epoch).await;
    assert_eq!(has_later().await, Some(false));
    sim.claim("b", "panel").await;
    assert_eq!(has_later().await, Some(true));
    sim.isolate("b");
    sim.nodes["a"].claims.on_view(vec!["a".into(), "c".into()]);
    assert_eq!(has_later().await, None);
}

#[tokio::test(start_paused = true)]
async fn busy_node_reannounces_with_fewer_scans() {
    for (strain, expected) in [(0, 4), (5, 2)] {
        let sim = Sim::start(&["a", "b", "c", "d", "e"]).await;
        let a = &sim.nodes["a"];
        a.sessions.0.lock().extend((0..1_500).map(|number| (format!("device-{number}").into(), Epoch(1))));
        *sim.net.grace.lock() = Duration::from_secs(strain);
        let before = a.sessions.6.load(Ordering::Relaxed);
        for peer in ["b", "c", "d", "e"] {
            assert!(a.claims.engine.lock().reset_announced(peer));
            a.claims.spawn_announcer(peer.to_owned(), Duration::ZERO);
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        sim.settle().await;
        assert_eq!(a.sessions.6.load(Ordering::Relaxed) - before, expected, "passes");
        assert!(a.claims.engine.lock().is_announced());
    }
}

/// After a failure of all links, the nodes get their majority back one by one.
#[tokio::test(start_paused = true)]
async fn registrar_without_a_majority_grants_no_persistent_session() {
    let names = ["a", "b", "c"];
    let sim = Sim::start(&names).await;
    let pin = |name: &str| sim.nodes[name].claims.pin(names.map(str::to_owned).into(), 1, false);
    names.into_iter().for_each(pin);
    sim.settle().await;
    let id = id_with_registrars(&names, "b", &names, "b");
    sim.claim_for("a", &id, "ann").await.unwrap();
    sim.nodes["b"].claims.on_view(vec!["b".to_owned()]);
    sim.nodes["b"].claims.unpin();
    assert_eq!(sim.claim_for("c", &id, "ann").await, Err(Refusal::Silent));
    pin("b");
    sim.settle().await;
    assert_eq!(sim.claim_for("c", &id, "ann").await.unwrap().previous.as_deref(), Some("a"));
}

#[tokio::test(start_paused = true)]
async fn row_of_former_member_starts_a_search() {
    let (names, rest) = (["a", "b", "c"], ["b", "c"]);
    let sim = Sim::start(&names).await;
    let id = id_with_registrars(&names, "b", &rest, "b");
    sim.claim("a", &id).await;
    for name in rest {
        sim.nodes[name].claims.pin(rest.map(str::to_owned).into(), 1, false);
    }
    assert_eq!(sim.claim_for("c", &id, "ann").await.unwrap().previous.as_deref(), Some("c"));
}

#[tokio::test(start_paused = true)]
async fn new_registrar_learns_of_a_claim_that_was_in_progress() {
    let mut sim = Sim::start(&["b", "c"]).await;
    let id = id_with_registrars(&["b", "c"], "b", &["a", "b", "c"], "a");
    sim.claim("c", &id).await;
    sim.add("a", Duration::ZERO);
    sim.net.blocked.lock().insert(("c".into(), "b".into())); // delays the grant
    let (grant, ()) = tokio::join!(sim.claim("b", &id), async {
        tokio::time::sleep(TIMEOUT / 10).await;
        sim.set_views(&["a", "b", "c"]);
    });
    assert_eq!(sim.row("a", &id).map(|row| (row.owner, row.epoch)), Some(("b".to_owned(), grant.epoch)));
}
