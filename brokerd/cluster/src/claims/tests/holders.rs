//! Claims with a holder. An id that another holder has on a live node is refused.
use super::*;

const NAMES: [&str; 3] = ["a", "b", "c"];

/// One id for each registrar.
fn ids() -> Vec<String> {
    NAMES.iter().map(|registrar| id_with_registrars(&NAMES, registrar, &NAMES, registrar)).collect()
}

#[tokio::test(start_paused = true)]
async fn held_id_is_refused_by_every_registrar() {
    let sim = Sim::start(&NAMES).await;
    for id in ids() {
        let first = sim.claim_for("a", &id, "ann").await.unwrap();
        for name in ["b", "c"] {
            assert_eq!(sim.claim_for(name, &id, "bob").await, Err(Refusal::Held));
        }
        assert_eq!(sim.owners(&id), [("a", first.epoch)]);
        let second = sim.claim_for("b", &id, "ann").await.unwrap();
        assert_eq!((second.previous.as_deref(), sim.owners(&id)), (Some("a"), vec![("b", second.epoch)]));
    }
    let refused: u64 = sim.nodes.values().map(|node| node.counters.get(Counter::ClaimsRefused)).sum();
    assert_eq!((refused, sim.timed_out_claims()), (6, 0));
}

#[tokio::test(start_paused = true)]
async fn released_id_is_free_at_once() {
    let sim = Sim::start(&NAMES).await;
    for id in ids() {
        sim.claim_for("a", &id, "ann").await.unwrap();
        // The release is lost, so the registrar keeps its row.
        sim.nodes["a"].sessions.0.lock().clear();
        let grant = sim.claim_for("b", &id, "bob").await.unwrap();
        assert_eq!(sim.owners(&id), [("b", grant.epoch)]);
        sim.end_session("b", &id);
        sim.settle().await;
        sim.claim_for("c", &id, "cid").await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn id_is_freed_only_when_owner_is_down() {
    let mut sim = Sim::start(&NAMES).await;
    for id in ids() {
        sim.claim_for("c", &id, "ann").await.unwrap();
    }
    sim.isolate("c");
    for id in ids() {
        let refused = sim.claim_for("a", &id, "bob").await.unwrap_err();
        let by_c = id == id_with_registrars(&NAMES, "c", &NAMES, "c");
        assert_eq!(refused, if by_c { Refusal::Silent } else { Refusal::Held }, "c is silent, and not down yet");
    }
    sim.kill("c");
    sim.set_views(&["a", "b"]);
    sim.settle().await;
    for id in ids() {
        let grant = sim.claim_for("a", &id, "bob").await.unwrap();
        assert_eq!(sim.owners(&id), [("a", grant.epoch)]);
    }
}

#[tokio::test(start_paused = true)]
async fn new_registrar_learns_holders_first() {
    for is_told in [true, false] {
        let mut sim = Sim::start(&NAMES).await;
        let id = id_with_registrars(&NAMES, "b", &NAMES, "b");
        sim.claim_for("a", &id, "ann").await.unwrap();
        sim.kill("b");
        sim.add("b", Duration::ZERO);
        sim.nodes["b"].claims.on_view(NAMES.map(str::to_owned).to_vec());
        if is_told {
            sim.settle().await;
        }
        assert_eq!(sim.claim_for("c", &id, "bob").await, Err(Refusal::Held), "told: {is_told}");
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_holders_get_one_grant() {
    let names = ["a", "b", "c", "d", "e"];
    let sim = Arc::new(Sim::start(&names).await);
    for round in 0..30 {
        *sim.net.jitter.lock() = round;
        let id = format!("\0topic-{round}");
        let mut storm = tokio::task::JoinSet::new();
        for name in names {
            let (sim, id) = (sim.clone(), id.clone());
            storm.spawn(async move { sim.claim_for(name, &id, name).await.ok() });
        }
        let granted: Vec<_> = storm.join_all().await.into_iter().flatten().collect();
        sim.settle().await;
        assert_eq!((granted.len(), sim.owners(&id).len()), (1, 1), "round {round}");
    }
    assert_eq!(sim.timed_out_claims(), 0);
}

#[tokio::test(start_paused = true)]
async fn higher_epoch_wins_after_partition() {
    let sim = Sim::start(&NAMES).await;
    let id = id_with_registrars(&NAMES, "b", &NAMES, "b");
    sim.isolate("c");
    sim.nodes["c"].claims.on_view(vec!["c".to_owned()]);
    for name in ["a", "b"] {
        sim.nodes[name].claims.on_view(vec!["a".to_owned(), "b".to_owned()]);
    }
    sim.settle().await;
    sim.claim_for("a", &id, "ann").await.unwrap();
    let later = sim.claim_for("c", &id, "bob").await.unwrap();
    assert_eq!(sim.owners(&id).len(), 2, "each side knows of its own only");
    sim.net.blocked.lock().clear();
    sim.set_views(&NAMES);
    sim.settle().await;
    assert_eq!(sim.owners(&id), [("c", later.epoch)]);
    assert_eq!(sim.claim_for("a", &id, "ann").await, Err(Refusal::Held));
}

#[tokio::test(start_paused = true)]
async fn orphan_claim_is_refused_if_client_reconnected() {
    let mut sim = Sim::start(&NAMES).await;
    let mut before = Vec::new();
    for id in ids() {
        before.push((id.clone(), sim.claim_as("c", &id, Holder::default(), Epoch(0)).await.unwrap().epoch));
    }
    sim.kill("c");
    sim.set_views(&["a", "b"]);
    sim.settle().await;
    for (id, known) in before {
        let came = sim.claim_as("a", &id, Holder::default(), Epoch(0)).await.unwrap();
        assert_eq!(sim.claim_orphan("b", &id, known).await, Err(Refusal::Held), "its client is on a by now");
        assert_eq!(sim.owners(&id), [("a", came.epoch)], "and stays there");
        sim.end_session("a", &id);
        assert!(sim.claim_orphan("b", &id, known).await.is_ok(), "whatever the registrar has heard, nobody has it");
    }
}

#[tokio::test(start_paused = true)]
async fn orphan_claim_is_refused_while_client_connects() {
    let mut sim = Sim::start(&NAMES).await;
    let mut before = Vec::new();
    for id in ids() {
        before.push((id.clone(), sim.claim_as("c", &id, Holder::default(), Epoch(0)).await.unwrap().epoch));
    }
    sim.kill("c");
    sim.set_views(&["a", "b"]);
    sim.settle().await;
    for (id, known) in before {
        // The registrar c could not be asked. So a has decided alone, and its session does not exist yet.
        let client_id: Arc<str> = id.as_str().into();
        sim.nodes["a"].sessions.3.lock().insert(client_id.clone());
        assert_eq!(sim.claim_orphan("b", &id, known).await, Err(Refusal::Held), "nor is it known to the registrar");
        sim.nodes["a"].sessions.3.lock().remove(&client_id);
        assert!(sim.claim_orphan("b", &id, known).await.is_ok());
    }
}

/// The session has left `a` for `b`, whose claim has not reached the registrar.
#[tokio::test(start_paused = true)]
async fn exclusive_filter_of_a_moved_session_is_refused() {
    let sim = Sim::start(&NAMES).await;
    for number in 0..9 {
        let key = brokerd_base::registry::exclusive_key(&number.to_string());
        let grant = sim.claim_for("a", &key, "ann").await.unwrap();
        sim.nodes["a"].sessions.0.lock().clear();
        sim.nodes["b"].sessions.0.lock().insert(key.clone(), grant.epoch);
        sim.nodes["b"].sessions.1.lock().insert(key.clone(), Holder::of("ann"));
        for rival_node in ["a", "c"] {
            assert_eq!(sim.claim_for(rival_node, &key, "bob").await, Err(Refusal::Held), "{number} {rival_node}");
        }
        sim.nodes["b"].sessions.0.lock().clear();
        sim.claim_for("c", &key, "bob").await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn free_exclusive_filter_needs_no_lookup() {
    let sim = Sim::start(&NAMES).await;
    for number in 0..9 {
        sim.claim_for("a", &format!("\0{number}"), "ann").await.unwrap();
    }
    assert_eq!(sim.net.lookups.load(Ordering::Relaxed), 0);
}
