//! Claims and their answers while the view does not change.

use std::task::Poll;

use super::*;

#[tokio::test(start_paused = true)]
async fn previous_owner_is_returned_and_notified() {
    let names = ["a", "b", "c"];
    let sim = Sim::start(&names).await;
    for id in (0..50).map(|n| format!("device-{n}")) {
        let first = sim.claim("a", &id).await;
        assert_eq!(first.previous, None);
        let second = sim.claim("b", &id).await;
        assert_eq!(second.previous.as_deref(), Some("a"));
        assert!(second.epoch > first.epoch);
        assert_eq!(sim.owners(&id), [("b", second.epoch)]);
        let again = sim.claim_with_epoch("b", &id, second.epoch).await;
        assert_eq!(again.previous, None, "its own earlier session is no other node's");
        let without_session = sim.claim("b", &id).await;
        assert_eq!(without_session.previous.as_deref(), Some("b"), "it has to search");
    }
    assert_eq!(sim.timed_out_claims(), 0);
}

#[tokio::test(start_paused = true)]
async fn claim_storm_leaves_highest_epoch() {
    let names = ["a", "b", "c", "d", "e"];
    let sim = Arc::new(Sim::start(&names).await);
    for round in 0..20 {
        *sim.net.jitter.lock() = round;
        let id = format!("device-{round}");
        let mut storm = tokio::task::JoinSet::new();
        for turn in 0..25 {
            let (sim, id) = (sim.clone(), id.clone());
            storm.spawn(async move { sim.claim(names[turn % 5], &id).await.epoch });
        }
        let highest = storm.join_all().await.into_iter().max().unwrap();
        sim.settle().await;
        let registrar = sim.nodes["a"].claims.engine.lock().view().registrar(&id).to_owned();
        let row = sim.row(&registrar, &id).unwrap();
        assert_eq!(sim.owners(&id), [(row.owner.as_str(), highest)], "round {round}");
        assert_eq!(row.epoch, highest);
    }
}

#[tokio::test(start_paused = true)]
async fn slow_registrar_grants_higher_epoch() {
    let names = ["a", "b", "c"];
    let mut sim = Sim::start(&["a", "b"]).await;
    sim.add("c", Duration::from_secs(30));
    sim.set_views(&names);
    let ahead = Epoch(wall_micros() + 30_000_000);
    let id = id_with_registrars(&names, "b", &names, "b");
    let first = sim.claim_with_epoch("c", &id, ahead).await;
    assert!(first.epoch > ahead);
    let second = sim.claim("a", &id).await;
    assert!(second.epoch > first.epoch);
    assert_eq!(sim.owners(&id), [("a", second.epoch)]);
}

#[tokio::test(start_paused = true)]
async fn grant_is_raised_above_losers_epoch() {
    let names = ["a", "b", "c"];
    let sim = Sim::start(&names).await;
    let id = id_with_registrars(&names, "b", &names, "b");
    sim.claim("c", &id).await;
    // c holds a higher epoch than the registrar's row.
    let held = Epoch(wall_micros() + 20_000_000);
    sim.nodes["c"].sessions.0.lock().insert(Arc::from(id.as_str()), held);
    let grant = sim.claim("a", &id).await;
    assert!(grant.epoch > held);
    assert_eq!(sim.owners(&id), [("a", grant.epoch)]);
    assert_eq!(
        sim.row("b", &id),
        Some(OwnerInfo { owner: "a".to_owned(), epoch: grant.epoch, holder: Holder::default() })
    );
}

#[tokio::test(start_paused = true)]
async fn clock_a_year_ahead_is_refused() {
    let names = ["a", "b", "c"];
    let mut sim = Sim::start(&["a", "b"]).await;
    sim.add("c", Duration::from_secs(365 * 86_400));
    sim.set_views(&names);
    let id = id_with_registrars(&names, "b", &names, "b");
    sim.claim("c", &id).await;
    sim.settle().await;
    let limit = wall_micros() + 61_000_000;
    for name in ["a", "b"] {
        assert!(sim.nodes[name].clock.high_water() < limit, "the clock of {name} was poisoned");
    }
    assert_eq!(sim.row("b", &id), None);
    assert_eq!(sim.timed_out_claims(), 1, "c granted for itself, counted");
    // The same stamp in a request from a node with a correct clock.
    let epoch = wall_micros() + 365 * 86_400_000_000;
    let owned = vec![pb::Owned { client_id: id.clone(), epoch, holder: 0, clean_since: 0 }];
    for what in [
        request::What::Announce(pb::Announce { owned }),
        request::What::Superseded(pb::Superseded {
            client_id: id.clone(),
            epoch,
            clean: false,
            ..pb::Superseded::default()
        }),
        request::What::Claim(pb::Claim { client_id: id.clone(), known: epoch, ..pb::Claim::default() }),
    ] {
        let request = pb::Request { hlc: wall_micros(), what: Some(what) };
        sim.nodes["b"].claims.handle("a", request).await;
        assert_eq!(sim.row("b", &id), None);
        assert!(sim.nodes["b"].clock.high_water() < limit);
    }
}

#[tokio::test(start_paused = true)]
async fn refusing_owner_is_asked_once() {
    let names = ["a", "b", "c"];
    let mut sim = Sim::start(&["a", "b"]).await;
    sim.add("c", Duration::from_secs(86_400));
    sim.set_views(&names);
    sim.settle().await;
    for (claimant, registrar) in [("a", "c"), ("c", "a")] {
        let (id, start) = (id_with_registrars(&names, registrar, &names, registrar), Instant::now());
        sim.claim(claimant, &id).await;
        assert_eq!(start.elapsed(), Duration::ZERO, "`{claimant}` waited for `{registrar}`");
    }
    assert_eq!(sim.timed_out_claims(), 2, "each granted for itself, counted");
}

#[tokio::test(start_paused = true)]
async fn silent_registrar_is_bypassed_and_updated_later() {
    let names = ["a", "b", "c"];
    let sim = Sim::start(&names).await;
    let id = id_with_registrars(&names, "b", &names, "b");
    let known = sim.claim("a", &id).await.epoch;
    sim.isolate("b");
    let start = Instant::now();
    let grant = sim.claim_with_epoch("a", &id, known).await;
    assert!(start.elapsed() <= TIMEOUT, "{:?}", start.elapsed());
    assert!(grant.epoch > known);
    assert_eq!(sim.timed_out_claims(), 1);
    sim.net.blocked.lock().clear();
    sim.settle().await;
    assert_eq!(
        sim.row("b", &id),
        Some(OwnerInfo { owner: "a".to_owned(), epoch: grant.epoch, holder: Holder::default() })
    );
}

#[tokio::test(start_paused = true)]
async fn overloaded_node_waits_longer_for_registrar() {
    let names = ["a", "b", "c"];
    let sim = Sim::start(&names).await;
    *sim.net.grace.lock() = 4 * TIMEOUT;
    sim.isolate("b");
    let start = Instant::now();
    sim.claim("a", &id_with_registrars(&names, "b", &names, "b")).await;
    assert!((4 * TIMEOUT..=5 * TIMEOUT).contains(&start.elapsed()), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn unreachable_loser_is_notified_on_return() {
    let names = ["a", "b", "c"];
    let sim = Sim::start(&names).await;
    let id = id_with_registrars(&names, "b", &names, "b");
    sim.claim("a", &id).await;
    sim.isolate("a");
    let start = Instant::now();
    let grant = sim.claim("c", &id).await;
    assert!(start.elapsed() <= TIMEOUT);
    assert_eq!(grant.previous.as_deref(), Some("a"));
    assert_eq!(sim.timed_out_claims(), 0, "the grant is the registrar's");
    assert_eq!(sim.owners(&id).len(), 2);
    sim.net.blocked.lock().clear();
    sim.settle().await;
    assert_eq!(sim.owners(&id), [("c", grant.epoch)]);
}

#[tokio::test(start_paused = true)]
async fn wrong_registrar_redirects_once() {
    let names = ["a", "b", "c"];
    let sim = Sim::start(&names).await;
    let id = id_with_registrars(&["a", "b"], "b", &names, "c");
    sim.nodes["a"].claims.on_view(vec!["a".to_owned(), "b".to_owned()]);
    let grant = sim.claim("a", &id).await;
    assert_eq!(sim.timed_out_claims(), 0);
    assert_eq!(
        sim.row("c", &id),
        Some(OwnerInfo { owner: "a".to_owned(), epoch: grant.epoch, holder: Holder::default() })
    );
    assert_eq!(sim.row("b", &id), None);
}

#[tokio::test(start_paused = true)]
async fn release_with_older_epoch_keeps_row() {
    let names = ["a", "b", "c"];
    let sim = Sim::start(&names).await;
    for registrar in names {
        let id = id_with_registrars(&names, registrar, &names, registrar);
        let grant = sim.claim("a", &id).await;
        let client_id: Arc<str> = Arc::from(id.as_str());
        sim.nodes["a"].claims.release(&client_id, Epoch(grant.epoch.0 - 1));
        sim.settle().await;
        assert!(sim.row(registrar, &id).is_some(), "released at an epoch that is not its own");
        sim.nodes["a"].claims.release(&client_id, grant.epoch);
        sim.settle().await;
        assert_eq!(sim.row(registrar, &id), None);
    }
}

#[tokio::test(start_paused = true)]
async fn session_end_is_reported_until_confirmed() {
    let names = ["a", "b", "c"];
    let sim = Sim::start(&names).await;
    let ids: Vec<String> = (0..2_500).map(|n| format!("device-{n}")).collect();
    for id in &ids {
        sim.claim("a", id).await;
    }
    sim.isolate("b");
    for id in &ids {
        sim.end_session("a", id);
    }
    sim.settle().await;
    assert!(sim.nodes["b"].claims.rows() > 0, "it cannot have heard");
    assert_eq!(sim.nodes["c"].claims.rows(), 0, "a silent registrar holds up no other");
    sim.net.blocked.lock().clear();
    sim.settle().await;
    assert_eq!(sim.nodes["b"].claims.rows(), 0);
    assert_eq!(sim.nodes["a"].counters.get(Counter::ClaimsLeft), 0);
}

#[tokio::test(start_paused = true)]
async fn late_release_keeps_newer_claim() {
    let names = ["a", "b", "c"];
    let sim = Sim::start(&names).await;
    let id = id_with_registrars(&names, "b", &names, "b");
    for next in ["a", "c"] {
        sim.claim("a", &id).await;
        sim.isolate("b");
        sim.end_session("a", &id);
        let grant = sim.claim(next, &id).await;
        sim.net.blocked.lock().clear();
        sim.settle().await;
        let row = OwnerInfo { owner: next.to_owned(), epoch: grant.epoch, holder: Holder::default() };
        assert_eq!(sim.row("b", &id), Some(row));
    }
}

#[tokio::test(start_paused = true)]
async fn late_grant_leaves_no_row() {
    let names = ["a", "b", "c"];
    let sim = Sim::start(&names).await;
    let id = id_with_registrars(&names, "b", &names, "b");
    sim.net.blocked.lock().insert(("b".to_owned(), "a".to_owned()));
    sim.claim("a", &id).await;
    assert!(sim.row("b", &id).is_some(), "it has granted, and nobody knows by which epoch");
    sim.end_session("a", &id);
    sim.net.blocked.lock().clear();
    sim.settle().await;
    assert_eq!(sim.row("b", &id), None);
}

#[tokio::test(start_paused = true)]
async fn dropped_releases_are_counted() {
    let sim = Sim::start(&["a", "b"]).await;
    for number in 0..MAX_EVENTS + 3 {
        sim.nodes["a"].claims.release(&Arc::from(number.to_string()), Epoch(1)); // nothing reads the events meanwhile
    }
    assert_eq!(sim.nodes["a"].counters.get(Counter::ClaimsLeft), 3);
}

#[tokio::test(start_paused = true)]
async fn garbage_requests_change_nothing() {
    let sim = Sim::start(&["a", "b"]).await;
    let mut random = 1_u64;
    for length in 0..2_000 {
        let mut next = || {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            random.to_be_bytes()[0]
        };
        let bytes: Vec<u8> = (0..length % 64).map(|_| next()).collect();
        if let Some((call, _)) = brokerd_base::legacy::decode_call(2, bytes.into()) {
            sim.nodes["a"].claims.answer("b", call).await;
        }
    }
    let owned = vec![pb::Owned::default(); 1_001];
    let too_many = pb::Request { hlc: 0, what: Some(request::What::Announce(pb::Announce { owned })) };
    let answer = sim.nodes["a"].claims.handle("b", too_many).await;
    let answer = pb::Reply::decode(answer).unwrap();
    assert!(matches!(answer.what, Some(reply::What::Refused(_))), "{answer:?}");
    assert_eq!(sim.nodes["a"].claims.rows(), 0);
}

#[tokio::test(start_paused = true)]
async fn grant_exceeds_claimants_known_epoch() {
    let names = ["a", "b"];
    let sim = Sim::start(&names).await;
    for registrar in names {
        let known = Epoch(wall_micros() + 40_000_000);
        let id = id_with_registrars(&names, registrar, &names, registrar);
        assert!(sim.claim_with_epoch("a", &id, known).await.epoch > known, "granted by {registrar}");
    }
}

#[tokio::test(start_paused = true)]
async fn loser_is_notified_after_winner_ends() {
    let names = ["a", "b", "c"];
    let sim = Sim::start(&names).await;
    let id = id_with_registrars(&names, "c", &names, "c");
    sim.claim("b", &id).await;
    sim.isolate("c");
    sim.claim("a", &id).await;
    sim.end_session("a", &id);
    sim.net.blocked.lock().clear();
    sim.settle().await;
    assert_eq!(sim.owners(&id), []);
}

#[tokio::test(start_paused = true)]
async fn clean_start_ends_session_of_returning_node() {
    let names = ["a", "b", "c"];
    for registrar in names {
        let mut sim = Sim::start(&names).await;
        let id = id_with_registrars(&names, registrar, &names, registrar);
        let client_id: Arc<str> = Arc::from(&*id);
        let old = sim.claim("a", &id).await;
        sim.kill("a");
        let clean = Claim {
            client_id: client_id.clone(),
            holder: Holder::default(),
            needs_registrar: false,
            is_orphan: false,
            clean_start: true,
            session_expiry: 60,
            known: Epoch(0),
        };
        sim.claim_session("b", clean).await.unwrap();
        sim.set_views(&["b", "c"]);
        sim.settle().await;
        let latest = sim.claim("b", &id).await; // the client also reconnects, with its new session
        sim.add("a", Duration::ZERO);
        sim.nodes["a"].sessions.0.lock().insert(client_id.clone(), old.epoch);
        sim.set_views(&names);
        sim.settle().await;
        assert_eq!(sim.owners(&id), [("b", latest.epoch)], "the registrar is {registrar}");
        assert!(sim.nodes["a"].sessions.5.lock().contains(&client_id), "the registrar is {registrar}");
    }
}

#[tokio::test(start_paused = true)]
async fn clean_start_ends_recently_superseded_session() {
    let names = ["a", "b", "c"];
    for registrar in names {
        let sim = Sim::start(&names).await;
        let id = id_with_registrars(&names, registrar, &names, registrar);
        let client_id: Arc<str> = Arc::from(&*id);
        let old = sim.claim("a", &id).await;
        sim.isolate("a");
        sim.claim("b", &id).await;
        sim.net.blocked.lock().clear();
        sim.settle().await;
        assert_eq!(sim.owners(&id).len(), 1);
        sim.nodes["a"].sessions.0.lock().insert(client_id.clone(), old.epoch); // a worker keeps it for a fetch
        let clean = Claim {
            client_id,
            holder: Holder::default(),
            needs_registrar: false,
            is_orphan: false,
            clean_start: true,
            session_expiry: 0,
            known: Epoch(0),
        };
        let latest = sim.claim_session("c", clean).await.unwrap();
        assert_eq!(sim.owners(&id), [("c", latest.epoch)], "the registrar is {registrar}");
    }
}

#[tokio::test(start_paused = true)]
async fn late_announced_older_session_is_ended() {
    let names = ["a", "b", "c"];
    let sim = Sim::start(&names).await;
    let id = id_with_registrars(&names, "c", &names, "c");
    sim.isolate("c");
    sim.claim("b", &id).await;
    sim.net.blocked.lock().clear();
    sim.claim("a", &id).await;
    sim.end_session("a", &id);
    sim.settle().await;
    assert_eq!(sim.owners(&id), []);
}

#[tokio::test(start_paused = true)]
async fn registrar_queries_peers_after_missed_claims() {
    let names = ["a", "b", "c"];
    let sim = Sim::start(&names).await;
    let id = id_with_registrars(&names, "c", &names, "c");
    sim.claim("b", &id).await;
    sim.isolate("c");
    sim.claim("a", &id).await;
    sim.net.blocked.lock().clear();
    sim.nodes["c"].claims.record_silence_of("a");
    let grant = sim.claim("b", &id).await;
    assert_eq!(grant.previous.as_deref(), Some("a"), "whose session is the later one");
}

#[tokio::test(start_paused = true)]
async fn claimant_searches_nodes_the_registrar_cannot_reach() {
    for (unlinked, previous) in [(None, "b"), (Some("a"), "d")] {
        let names = ["a", "b", "c", "d"];
        let sim = Sim::start(&names).await;
        let id = id_with_registrars(&names, "c", &names, "c");
        sim.claim("d", &id).await;
        sim.net.blocked.lock().insert(("c".to_owned(), "a".to_owned()));
        sim.nodes["c"].claims.record_silence_of("a");
        *sim.net.unlinked.lock() = unlinked;
        assert_eq!(sim.claim("b", &id).await.previous.as_deref(), Some(previous), "{unlinked:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn claimant_searches_if_a_node_is_unlinked() {
    for (unlinked, previous) in [(None, None), (Some("b"), None), (Some("a"), Some("c"))] {
        let names = ["a", "b", "c"];
        let sim = Sim::start(&names).await;
        *sim.net.unlinked.lock() = unlinked;
        let grant = sim.claim("b", &id_with_registrars(&names, "c", &names, "c")).await;
        assert_eq!(grant.previous.as_deref(), previous, "{unlinked:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn loser_is_notified_despite_request_timeout() {
    let later = |id: &str, epoch: Epoch| {
        let owned = vec![pb::Owned { client_id: id.to_owned(), epoch: epoch.0 + 1, ..pb::Owned::default() }];
        let claim = pb::Claim { client_id: id.to_owned(), patience_ms: 1_000, ..pb::Claim::default() };
        [request::What::Claim(claim), request::What::Announce(pb::Announce { owned })]
    };
    for kind in 0..2 {
        let names = ["a", "b", "c"];
        let sim = Sim::start(&names).await;
        let id = id_with_registrars(&names, "c", &names, "c");
        let what = later(&id, sim.claim("a", &id).await.epoch)[kind].clone();
        let registrar = &sim.nodes["c"].claims;
        let mut answer = Box::pin(registrar.dispatch("b", what));
        let is_open = std::future::poll_fn(|context| Poll::Ready(answer.as_mut().poll(context).is_pending())).await;
        assert!(is_open && registrar.engine.lock().owner_info(&id).is_some_and(|row| row.owner == "b"), "{kind}");
        drop(answer);
        sim.settle().await;
        assert_eq!(sim.owners(&id), [], "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_nodes_that_may_have_the_id_are_asked() {
    let names = ["a", "b", "c", "d"];
    let sim = Sim::start(&names).await;
    let registrar = &sim.nodes["d"];
    let searched = || registrar.counters.get(Counter::ClaimsSearched);
    let (id, other) =
        (id_with_registrars(&names, "d", &["a", "b"], "a"), id_with_registrars(&names, "d", &["a", "b"], "b"));
    sim.claim("a", &id).await;
    assert_eq!(searched(), 0, "all have announced their sessions");
    registrar.claims.record_silence_of("b");
    sim.claim("c", &id).await;
    assert_eq!(searched(), 1, "only b was silent");
    sim.settle().await;
    let claim = pb::Claim { client_id: id.clone(), ..pb::Claim::default() };
    let late = pb::Request { hlc: 0, what: Some(request::What::Claim(claim)) };
    registrar.claims.record_late_request(late);
    sim.claim("a", &other).await;
    assert_eq!(searched(), 1, "no claim of this id was late");
    sim.claim("a", &id).await;
    assert_eq!(searched(), 4, "its claimant may have moved the session on");
    sim.settle().await;
    sim.claim("b", &id).await;
    assert_eq!(searched(), 4, "the claimant has announced it by now");
}

#[tokio::test(start_paused = true)]
async fn late_decision_leaves_no_row() {
    let names = ["a", "b", "c"];
    let sim = Sim::start(&names).await;
    let id = id_with_registrars(&names, "b", &names, "b");
    let registrar = &sim.nodes["b"].claims;
    let claim = Claim {
        client_id: id.as_str().into(),
        holder: Holder::default(),
        needs_registrar: false,
        is_orphan: false,
        clean_start: false,
        session_expiry: 0,
        known: Epoch(0),
    };
    let granted = registrar.grant("a", &claim, Duration::ZERO).await;
    assert_eq!((granted, sim.row("b", &id)), (Err(Refusal::Silent), None), "it had nobody to ask");
    sim.isolate("c");
    registrar.record_silence_of("c"); // the lookup at that node uses up the timeout
    let granted = registrar.grant("a", &claim, Duration::from_micros(1)).await;
    assert_eq!((granted, sim.row("b", &id)), (Err(Refusal::Silent), None));
}

#[tokio::test(start_paused = true)]
async fn claimant_searches_for_a_session_that_its_registrar_has_missed() {
    let names = ["a", "b", "c"];
    let sim = Sim::start(&names).await;
    let id = id_with_registrars(&names, "a", &names, "a");
    sim.net.blocked.lock().extend([("b".to_owned(), "a".to_owned())]);
    sim.claim("b", &id).await;
    assert_eq!(sim.claim("c", &id).await.previous.as_deref(), Some("c"));
}

/// Otherwise the old copy of the session would give its last jobs to another member of their group.
#[tokio::test(start_paused = true)]
async fn old_owner_ends_a_handover_although_the_new_owner_stops_waiting() {
    let sim = Sim::start(&["a", "b", "c"]).await;
    *sim.net.drain.lock() = TIMEOUT / 2;
    let handed_over = || sim.nodes["a"].sessions.7.load(Ordering::Relaxed);
    let request = sim.nodes["b"].claims.request_remaining_messages("a".into(), "member".into(), Epoch(1));
    assert!(timeout(TIMEOUT / 4, request).await.is_err());
    assert_eq!(handed_over(), 0);
    sim.settle().await;
    assert_eq!(handed_over(), 1);
}
