//! Many clients connect at the same moment.

use tokio::task::JoinSet;
use tokio::time::sleep;

use super::*;

const NAMES: [&str; 3] = ["a", "b", "c"];
const DRAIN_DURATION: Duration = Duration::from_millis(100);

fn claim(client_id: &str) -> Claim {
    Claim {
        client_id: client_id.into(),
        holder: Holder::default(),
        needs_registrar: true,
        is_orphan: false,
        clean_start: false,
        session_expiry: 60,
        known: Epoch(0),
    }
}

async fn pinned_sim() -> Sim {
    let sim = Sim::start(&NAMES).await;
    sim.nodes.values().for_each(|node| node.claims.pin(NAMES.map(str::to_owned).into(), 1, false));
    sim.settle().await;
    sim
}

/// The result of each barrier, and how long it took. One begins in each millisecond.
async fn run_timed_barriers(sim: &Sim, count: u64) -> Vec<(bool, Duration)> {
    let mut moves = JoinSet::new();
    for number in 0..count {
        let claims = sim.nodes["a"].claims.clone();
        moves.spawn(async move {
            sleep(Duration::from_millis(number)).await;
            let began = Instant::now();
            (claims.barrier("b".to_owned()).await, began.elapsed())
        });
    }
    moves.join_all().await
}

/// Each registrar has to notify another node, over a link that is also busy with claims.
#[tokio::test(start_paused = true)]
async fn claims_leave_part_of_each_link_free() {
    let sim = pinned_sim().await;
    let clients = || (0..4_500).map(|number| (format!("id-{number}"), NAMES[number % 3], NAMES[(number + 1) % 3]));
    for (id, from, _) in clients() {
        sim.claim(from, &id).await;
    }
    *sim.net.jitter.lock() = 1;
    let mut moves = JoinSet::new();
    for (id, from, to) in clients() {
        let claims = sim.nodes[to].claims.clone();
        moves.spawn(async move { assert_eq!(claims.claim(claim(&id)).await.unwrap().previous.unwrap(), from) });
    }
    moves.join_all().await;
    let most = sim.net.max_open.load(Ordering::Relaxed);
    assert!((MAX_IN_FLIGHT / 4..=MAX_IN_FLIGHT * 3 / 4).contains(&most), "{most} open requests");
}

#[tokio::test(start_paused = true)]
async fn waiting_request_keeps_its_deadline() {
    let sim = pinned_sim().await;
    sim.isolate("b");
    let ask = |patience| {
        let (claims, lookup) = (sim.nodes["a"].claims.clone(), request::What::Lookup(pb::Lookup::default()));
        async move { claims.call("b", lookup, Instant::now() + patience).await }
    };
    let _earlier: JoinSet<_> = (0..MAX_IN_FLIGHT).map(|_| ask(10 * TIMEOUT)).collect();
    sleep(TIMEOUT).await;
    let began = Instant::now();
    assert!(ask(TIMEOUT).await.is_none());
    assert_eq!((began.elapsed(), sim.nodes["a"].counters.get(Counter::ClaimsUnsent)), (TIMEOUT, 1));
}

/// New ids of one registrar.
fn ids_of(sim: &Sim, registrar: &str, count: usize) -> Vec<String> {
    let view = sim.nodes[registrar].claims.engine.lock().view();
    (0..).map(|number| format!("id-{number}")).filter(|id| view.registrar(id) == registrar).take(count).collect()
}

/// Claims go on while the first lookups are overdue.
#[tokio::test(start_paused = true)]
async fn lookups_to_slow_node_are_throttled() {
    let sim = Sim::start(&["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m", "n", "o", "late"]).await;
    sim.isolate("late");
    let mut connects = JoinSet::new();
    for registrar in ["a", "b", "c", "d"] {
        sim.nodes[registrar].claims.record_silence_of("late");
        for (number, id) in (0..).zip(ids_of(&sim, registrar, 400)) {
            let claims = sim.nodes[registrar].claims.clone();
            connects.spawn(async move {
                sleep(Duration::from_millis(number)).await;
                let began = Instant::now();
                let grant = claims.claim(claim(&id)).await.unwrap();
                assert_eq!(grant.previous.as_deref(), Some("late"), "it may have the session");
                assert!(began.elapsed() < TIMEOUT);
            });
        }
    }
    connects.join_all().await;
    let unsent: u64 = sim.nodes.values().map(|node| node.counters.get(Counter::ClaimsUnsent)).sum();
    let shares = 4 * (8_192 / (16 * 15));
    assert_eq!((sim.net.lookups.load(Ordering::Relaxed), unsent as usize), (shares, 1_600 - shares));
}

/// Asking for each id would take longer than the claims wait.
#[tokio::test(start_paused = true)]
async fn announcement_answers_waiting_lookups() {
    let mut sim = Sim::start(&NAMES).await;
    sim.add("new", Duration::ZERO);
    let all = ["a", "b", "c", "new"];
    sim.nodes["a"].claims.on_view(all.map(str::to_owned).into());
    let ids = ids_of(&sim, "a", 4_000);
    let (unowned, owned) = ids.split_at(ids.len() - 10);
    sim.nodes["new"].sessions.0.lock().extend(owned.iter().map(|id| (Arc::from(id.as_str()), Epoch(1))));
    *sim.net.jitter.lock() = 1;
    let mut connects = JoinSet::new();
    for (ids, previous) in [(unowned, None), (owned, Some("new"))] {
        for id in ids {
            let (claims, claim) = (sim.nodes["a"].claims.clone(), claim(id));
            connects.spawn(async move { assert_eq!(claims.claim(claim).await.unwrap().previous.as_deref(), previous) });
        }
    }
    sleep(TIMEOUT / 20).await;
    sim.set_views(&all);
    connects.join_all().await;
    let lookups = sim.net.lookups.load(Ordering::Relaxed);
    assert!((MAX_IN_FLIGHT / 2..ids.len()).contains(&lookups), "{lookups} lookups");
}

#[tokio::test(start_paused = true)]
async fn moves_share_barriers_that_begin_after_them() {
    let sim = pinned_sim().await;
    *sim.net.drain.lock() = DRAIN_DURATION;
    for (has_passed, took) in run_timed_barriers(&sim, 250).await {
        assert!(has_passed && (DRAIN_DURATION..=2 * DRAIN_DURATION).contains(&took), "{has_passed} after {took:?}");
    }
    assert_eq!(sim.net.drains.load(Ordering::Relaxed), 4 * NAMES.len());
    assert!(sim.nodes["a"].claims.barriers.lock().is_empty() && sim.nodes["a"].claims.shared_barrier.lock().is_none());
}

/// How long the barriers for `b` and `c` take if they begin together, and the requests that they cause.
async fn run_two_barriers(sim: &Sim) -> ([Duration; 2], usize) {
    let (claims, began) = (&sim.nodes["a"].claims, Instant::now());
    let barrier = async |node: &str| {
        assert!(claims.barrier(node.to_owned()).await);
        began.elapsed()
    };
    sim.net.requests.store(0, Ordering::Relaxed);
    let took = tokio::join!(barrier("b"), barrier("c"));
    (took.into(), sim.net.requests.load(Ordering::Relaxed))
}

#[tokio::test(start_paused = true)]
async fn moves_from_all_nodes_share_a_barrier() {
    let sim = pinned_sim().await;
    *sim.net.drain.lock() = DRAIN_DURATION;
    assert_eq!(run_two_barriers(&sim).await, ([DRAIN_DURATION; 2], 2));
}

#[tokio::test(start_paused = true)]
async fn lagging_node_holds_up_only_its_own_moves() {
    let (sim, lag) = (pinned_sim().await, Duration::from_millis(1500));
    *sim.net.lagging.lock() = Some(("b", lag));
    let ([from_lagging, from_other], _) = run_two_barriers(&sim).await;
    assert!(from_lagging >= lag && from_other < lag / 4, "{from_lagging:?} and {from_other:?}");
}

#[tokio::test(start_paused = true)]
async fn moves_from_slow_node_need_one_barrier_until_its_lag_is_forgotten() {
    let sim = pinned_sim().await;
    let lag = Duration::from_millis(700);
    *sim.net.lagging.lock() = Some(("b", lag));
    assert!(run_timed_barriers(&sim, 1).await[0].1 > lag);
    assert_eq!(run_timed_barriers(&sim, 1).await, [(true, lag)]);
    *sim.net.lagging.lock() = None;
    sleep(Duration::from_secs(30)).await;
    assert_eq!(run_two_barriers(&sim).await.1, 2);
}

#[tokio::test(start_paused = true)]
async fn last_fetches_of_a_storm_share_their_drain() {
    let sim = Sim::start(&NAMES).await;
    *sim.net.drain.lock() = DRAIN_DURATION;
    let mut moves = JoinSet::new();
    for number in 0..90 {
        let (claims, client_id) = (sim.nodes["a"].claims.clone(), format!("id-{number}").into());
        let fetch = Fetch {
            client_id,
            epoch: Epoch(1),
            after: 0,
            is_head: false,
            is_drained: true,
            offset: 0,
            form: <_>::default(),
        };
        moves.spawn(async move {
            let began = Instant::now();
            assert_eq!(claims.fetch("b".to_owned(), fetch).await, Some(Fetched::NotHere));
            assert!(began.elapsed() >= DRAIN_DURATION);
        });
    }
    moves.join_all().await;
    let drains = sim.net.drains.load(Ordering::Relaxed);
    assert!(drains < 90, "{drains} drains for 90 moves and two peers");
}

#[tokio::test(start_paused = true)]
async fn failed_barrier_ends_all_waiting_moves() {
    let sim = pinned_sim().await;
    sim.isolate("c");
    for (has_passed, took) in run_timed_barriers(&sim, 10).await {
        assert!(!has_passed && took <= TIMEOUT + moving::DRAIN_TIMEOUT, "{has_passed} after {took:?}");
    }
    sim.net.blocked.lock().clear();
    assert!(run_timed_barriers(&sim, 1).await[0].0);
}

#[tokio::test(start_paused = true)]
async fn claim_before_failover_keeps_the_old_owner() {
    let (sim, id) = (pinned_sim().await, id_with_registrars(&NAMES, "b", &NAMES, "b"));
    sim.claim("c", &id).await;
    sim.isolate("c");
    *sim.net.unlinked.lock() = Some("c");
    assert_eq!(sim.claim_session("a", claim(&id)).await, Err(Refusal::Silent));
    assert_eq!(sim.row("b", &id).unwrap().owner, "c");
    let counted = [Counter::ClaimsPostponed, Counter::ClaimsTimedOut].map(|it| sim.nodes["a"].counters.get(it));
    assert_eq!(counted, [1, 0]);
}

/// Registrars grant no persistent session before the announcements.
#[tokio::test(start_paused = true)]
async fn busy_nodes_announce_failover_in_one_scan() {
    let sim = pinned_sim().await;
    for number in 0..=wire::PAGE_ITEMS {
        sim.claim("a", &format!("id-{number}")).await;
    }
    (*sim.net.jitter.lock(), *sim.net.grace.lock()) = (1, Duration::from_secs(5));
    for round in 2..6 {
        let passes = &sim.nodes["a"].sessions.6;
        passes.store(0, Ordering::Relaxed);
        sim.nodes.values().for_each(|node| node.claims.pin(NAMES.map(str::to_owned).into(), round, true));
        sleep(TIMEOUT).await;
        assert_eq!((sim.is_fully_announced(), passes.load(Ordering::Relaxed)), (true, 1), "round {round}");
    }
}

#[tokio::test(start_paused = true)]
async fn session_is_not_outdated_before_its_move_has_ended() {
    let (sim, id) = (pinned_sim().await, Arc::<str>::from("panel"));
    let epoch = sim.claim("a", &id).await.epoch;
    sim.claim("b", &id).await;
    sim.nodes["b"].sessions.3.lock().insert(id.clone());
    assert_eq!(sim.nodes["a"].claims.is_outdated(&id, epoch).await, None);
    sim.nodes["b"].sessions.3.lock().clear();
    assert_eq!(sim.nodes["a"].claims.is_outdated(&id, epoch).await, Some(true));
}

#[tokio::test(start_paused = true)]
async fn search_waits_for_slow_linked_node() {
    let sim = Sim::start(&NAMES).await;
    let (epoch, after) = (sim.claim("a", "panel").await.epoch, Fetch::NO_MESSAGE);
    let look = Fetch {
        client_id: "panel".into(),
        epoch,
        after,
        is_head: true,
        is_drained: false,
        offset: 0,
        form: <_>::default(),
    };
    sim.isolate("b");
    assert_eq!(sim.nodes["a"].claims.fetch("b".to_owned(), look.clone()).await, Some(Fetched::Busy));
    *sim.net.unlinked.lock() = Some("b");
    assert_eq!(sim.nodes["a"].claims.fetch("b".to_owned(), look).await, None);
}

/// A client tries `a`, `c` and `a` again, before the first grant has arrived. Its session is still on `c`.
#[tokio::test(start_paused = true)]
async fn repeated_claim_does_not_hide_the_session() {
    for (sim, search_from) in [(pinned_sim().await, "a"), (Sim::start(&NAMES).await, "c")] {
        let id = id_with_registrars(&NAMES, "b", &NAMES, "b");
        let epoch = sim.claim("c", &id).await.epoch;
        let claims = &sim.nodes["a"].claims;
        let overtake = async { claims.engine.lock().record_competing_grant(&id, Epoch(epoch.0 + 30_000_000)) };
        let (grant, ()) = tokio::join!(biased; claims.claim(claim(&id)), overtake);
        assert_eq!(grant.unwrap().previous.as_deref(), Some(search_from));
    }
}

#[tokio::test(start_paused = true)]
async fn last_grant_includes_claims_without_a_session() {
    let (sim, id) = (pinned_sim().await, id_with_registrars(&NAMES, "b", &NAMES, "b"));
    for claimant in NAMES {
        let epoch = sim.nodes[claimant].claims.claim(claim(&id)).await.unwrap().epoch;
        for node in sim.nodes.values() {
            assert_eq!(node.claims.last_grant(id.as_str().into()).await, Some(epoch), "{claimant}");
        }
    }
    sim.isolate("b");
    assert_eq!(sim.nodes["a"].claims.last_grant(id.into()).await, None);
}

#[tokio::test(start_paused = true)]
async fn clean_start_reaches_a_session_that_was_claimed_but_not_fetched() {
    for sim in [pinned_sim().await, Sim::start(&NAMES).await] {
        let id = id_with_registrars(&NAMES, "b", &NAMES, "b");
        let epoch = sim.claim("a", &id).await.epoch;
        sim.nodes["c"].claims.claim(claim(&id)).await.unwrap();
        sim.nodes["a"].sessions.0.lock().insert(id.as_str().into(), epoch); // a real node keeps it for `c`
        sim.nodes["c"].claims.claim(Claim { clean_start: true, ..claim(&id) }).await.unwrap();
        assert_eq!(sim.owners(&id), []);
    }
}

#[tokio::test(start_paused = true)]
async fn registrar_with_partial_view_triggers_search() {
    let (mut sim, id) = (Sim::start(&["b", "c"]).await, id_with_registrars(&["b", "c"], "c", &NAMES, "a"));
    sim.claim("c", &id).await;
    sim.add("a", Duration::ZERO);
    sim.nodes["a"].claims.on_view(vec!["b".to_owned()]);
    sim.nodes["b"].claims.on_view(NAMES.map(str::to_owned).into());
    assert_eq!(sim.claim("b", &id).await.previous.as_deref(), Some("a"));
}
