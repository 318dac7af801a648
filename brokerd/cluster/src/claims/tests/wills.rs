//! Wills of clients whose node has failed (cluster-traps 13). One node sends each will once, unless the client returns
//! in time.
use brokerd_base::registry::{event_id, is_sent_once, will_id};
use mqtt::session::Will;
use mqtt::{Message as MqttMessage, MessageId};

use super::*;

const NAMES: [&str; 3] = ["a", "b", "c"];

fn last_will(id: &str, epoch: Epoch, delay: u32) -> LastWill {
    LastWill {
        client_id: id.into(),
        epoch,
        user: Some("ann".into()),
        ip: [127, 0, 0, 1].into(),
        will: Will { message: MqttMessage::new("will", &[], b"gone"), delay, expiry: None },
        session_expiry: 100,
        due_in: None,
    }
}

impl Sim {
    async fn connect(&self, name: &str, id: &str, delay: u32) -> Epoch {
        let epoch = self.claim(name, id).await.epoch;
        self.replicate_will(name, last_will(id, epoch, delay)).await;
        epoch
    }

    async fn replicate_will(&self, name: &str, will: LastWill) {
        self.nodes[name].sessions.2.local.lock().insert(will.client_id.clone(), will.clone());
        self.nodes[name].claims.entrust(will).await;
    }

    fn withdraw(&self, name: &str, id: &str, epoch: Epoch) {
        self.nodes[name].sessions.2.local.lock().remove(id);
        self.nodes[name].claims.withdraw(&id.into(), epoch);
    }

    async fn claim_clean(&self, name: &str, id: &str, clean_start: bool) {
        let (client_id, holder): (Arc<str>, _) = (id.into(), Holder::default());
        let claim = Claim {
            client_id: client_id.clone(),
            holder,
            needs_registrar: false,
            is_orphan: false,
            clean_start,
            session_expiry: 60,
            known: Epoch(0),
        };
        let grant = self.nodes[name].claims.claim(claim).await.unwrap();
        self.nodes[name].sessions.0.lock().insert(client_id, grant.epoch);
    }

    fn remove_node(&mut self, name: &str) {
        self.kill(name);
        let rest: Vec<&str> = self.nodes.keys().copied().collect();
        self.set_views(&rest);
    }

    fn sent_wills(&self) -> Vec<String> {
        let of_node = |node: &Node| node.sessions.2.sent.lock().iter().map(ToString::to_string).collect::<Vec<_>>();
        let mut sent: Vec<String> = self.nodes.values().flat_map(of_node).collect();
        sent.sort();
        sent
    }

    fn stored_wills(&self) -> usize {
        self.nodes.values().map(|node| node.claims.engine.lock().wills.usage().0).sum()
    }
}

/// Several ids for each of the three registrars.
fn ids() -> Vec<String> {
    let mut ids: Vec<String> = (0..24).map(|n| format!("pump-{n:02}")).collect();
    ids.extend(NAMES.iter().map(|registrar| id_with_registrars(&NAMES, registrar, &NAMES, registrar)));
    ids.sort();
    ids
}

async fn sleep_secs(count: u64) {
    tokio::time::sleep(Duration::from_secs(count)).await;
}

#[tokio::test(start_paused = true)]
async fn wills_of_dead_node_are_sent_once() {
    let mut sim = Sim::start(&NAMES).await;
    for id in ids() {
        sim.connect("a", &id, 0).await;
    }
    assert_eq!((sim.sent_wills(), sim.stored_wills()), (vec![], ids().len()), "their node lives");
    sim.remove_node("a");
    sim.settle().await;
    assert_eq!(sim.sent_wills(), ids());
    sim.set_views(&["b"]);
    sim.set_views(&["b", "c"]);
    sim.settle().await;
    assert_eq!((sim.sent_wills().len(), sim.stored_wills()), (ids().len(), 0));
}

#[tokio::test(start_paused = true)]
async fn will_delay_counts_from_disconnect() {
    let mut sim = Sim::start(&NAMES).await;
    sim.connect("a", "connected", 20).await;
    let epoch = sim.connect("a", "gone", 20).await;
    let waits = LastWill { due_in: Some(Duration::from_secs(20)), ..last_will("gone", epoch, 20) };
    sim.nodes["a"].claims.will_waits(waits);
    sleep_secs(10).await;
    sim.remove_node("a");
    sleep_secs(9).await;
    assert_eq!(sim.sent_wills(), Vec::<String>::new());
    sleep_secs(2).await;
    assert_eq!(sim.sent_wills(), ["gone"]);
    sleep_secs(10).await;
    assert_eq!(sim.sent_wills(), ["connected", "gone"]);
}

#[tokio::test(start_paused = true)]
async fn returning_client_cancels_will() {
    for node in ["b", "c"] {
        for is_down in [true, false] {
            let mut sim = Sim::start(&NAMES).await;
            for id in ids() {
                sim.connect("a", &id, 20).await;
            }
            if is_down {
                sim.remove_node("a");
            } else {
                sim.isolate("a");
            }
            for id in ids() {
                sim.claim_clean(node, &id, false).await;
            }
            sim.remove_if_running("a");
            sleep_secs(60).await;
            assert_eq!(sim.sent_wills(), Vec::<String>::new(), "back on {node}, a was down: {is_down}");
            assert_eq!(sim.stored_wills(), 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn clean_start_elsewhere_sends_will() {
    let mut sim = Sim::start(&NAMES).await;
    for id in ids() {
        sim.connect("a", &id, 20).await;
    }
    sim.remove_node("a");
    sim.settle().await;
    for id in ids() {
        sim.claim_clean("b", &id, true).await;
    }
    sleep_secs(1).await;
    assert_eq!(sim.sent_wills(), ids());
    sleep_secs(60).await;
    assert_eq!(sim.sent_wills().len(), ids().len());
}

#[tokio::test(start_paused = true)]
async fn deleted_will_is_never_sent() {
    let mut sim = Sim::start(&NAMES).await;
    for id in ids() {
        let epoch = sim.connect("a", &id, 0).await;
        sim.withdraw("a", &id, epoch);
    }
    sim.settle().await;
    assert_eq!(sim.stored_wills(), 0);
    let epoch = sim.connect("a", "late", 0).await;
    sim.isolate("a");
    sim.withdraw("a", "late", epoch);
    sleep_secs(3).await;
    sim.net.blocked.lock().clear();
    sleep_secs(3).await;
    // The older will arrives after its withdrawal.
    sim.nodes["a"].claims.entrust(last_will("late", epoch, 0)).await;
    sim.remove_node("a");
    sim.settle().await;
    assert_eq!((sim.sent_wills(), sim.stored_wills()), (vec![], 0));
}

#[tokio::test(start_paused = true)]
async fn later_connection_inherits_no_will() {
    let mut sim = Sim::start(&NAMES).await;
    let first = sim.connect("a", "pump", 0).await;
    let second = sim.connect("a", "pump", 0).await;
    sim.withdraw("a", "pump", first); // the second connection took over
    sim.settle().await;
    assert_eq!(sim.stored_wills(), 1, "that of the second is held");
    sim.withdraw("a", "pump", second);
    sim.settle().await;
    sim.remove_node("a");
    sim.settle().await;
    assert_eq!(sim.sent_wills(), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn wills_follow_the_view() {
    let mut sim = Sim::start(&NAMES).await;
    for id in ids() {
        sim.connect("a", &id, 0).await;
    }
    sim.add("d", Duration::ZERO);
    sim.set_views(&["a", "b", "c", "d"]);
    sim.settle().await;
    assert!(sim.nodes["d"].claims.engine.lock().wills.usage().0 > 0, "none fell to the joiner");
    assert_eq!(sim.stored_wills(), ids().len());
    sim.remove_node("b");
    sim.settle().await;
    assert_eq!((sim.stored_wills(), sim.sent_wills()), (ids().len(), vec![]));
    sim.remove_node("a");
    sim.settle().await;
    assert_eq!(sim.sent_wills(), ids());
}

#[tokio::test(start_paused = true)]
async fn quick_restart_sends_lost_wills() {
    let mut sim = Sim::start(&NAMES).await;
    for id in ids() {
        sim.connect("a", &id, 0).await;
    }
    sim.kill("a");
    sim.add("a", Duration::ZERO);
    // This session was on disk. It is back, and its own node sends the will.
    let kept = &ids()[0];
    let restored = LastWill { due_in: Some(Duration::ZERO), ..last_will(kept, Epoch(wall_micros()), 0) };
    sim.replicate_will("a", restored).await;
    sim.nodes["a"].claims.on_view(NAMES.map(str::to_owned).to_vec());
    sim.settle().await;
    assert_eq!(sim.sent_wills(), ids()[1..]);
}

#[tokio::test(start_paused = true)]
async fn leaving_node_withdraws_and_drops_wills() {
    let mut sim = Sim::start(&NAMES).await;
    for id in ids() {
        sim.connect("a", &id, 0).await;
        sim.connect("b", &format!("b-{id}"), 0).await;
    }
    sim.nodes["a"].claims.take_wills_along().await;
    sim.nodes["a"].claims.forget_wills();
    sim.nodes["a"].claims.on_view(vec!["a".to_owned()]);
    for name in ["b", "c"] {
        sim.nodes[name].claims.on_view(vec!["b".to_owned(), "c".to_owned()]);
    }
    sim.settle().await;
    assert_eq!(sim.sent_wills(), Vec::<String>::new());
    sim.remove_node("b");
    sim.settle().await;
    assert_eq!(sim.sent_wills().len(), ids().len(), "those of b, which died");
}

#[tokio::test(start_paused = true)]
async fn duplicate_will_is_detected() {
    let sim = Sim::start(&["a"]).await;
    let claims = &sim.nodes["a"].claims;
    let id = will_id("pump", Epoch(5));
    assert!(is_sent_once(id) && claims.is_first_copy(id) && !claims.is_first_copy(id));
    sleep_secs(599).await;
    assert!(!claims.is_first_copy(id), "remembered for ten minutes");
    assert!(claims.is_first_copy(MessageId { sequence: 6, ..id }), "of another connection");
    assert_eq!(sim.nodes["a"].counters.get(Counter::DroppedRepeated), 2);
}

#[tokio::test(start_paused = true)]
async fn event_of_earlier_connection_is_dropped() {
    let sim = Sim::start(&["a"]).await;
    let claims = &sim.nodes["a"].claims;
    let is_told = |epoch, number| claims.is_first_copy(event_id("pump", Epoch(epoch), number));
    assert!(is_told(5, Some(1)) && is_told(5, Some(2)) && is_told(5, None));
    assert!(!is_told(5, None), "another node has told it");
    assert!(is_told(5, Some(3)) && is_told(5, None), "that node was cut off");
    assert!(is_told(7, Some(9)) && !is_told(6, Some(10)) && !is_told(5, None));
    assert!(claims.is_first_copy(event_id("fan", Epoch(5), Some(1))));
}

#[tokio::test(start_paused = true)]
async fn wills_over_the_limit_are_refused() {
    let sim = Sim::start(&["a", "b"]).await;
    for n in 0..8 {
        let id = format!("pump-{n}");
        let message = MqttMessage::new("will", &[], &vec![0; 200 << 10]);
        let mut will = last_will(&id, Epoch(wall_micros()), 0);
        will.will.message = message;
        sim.nodes["a"].claims.entrust(will.clone()).await;
        sim.nodes["a"].claims.entrust(will).await; // a repeated will takes no more memory
    }
    let (count, bytes) = sim.nodes["b"].claims.engine.lock().wills.usage();
    assert!(count == 5 && bytes <= 1 << 20, "{count} wills of {bytes} bytes");
    assert_eq!(sim.nodes["b"].counters.get(Counter::WillsRefused), 6);
    for n in 0..8 {
        sim.nodes["a"].claims.withdraw(&format!("pump-{n}").into(), Epoch(wall_micros() + 1));
    }
    sim.settle().await;
    assert_eq!(sim.nodes["b"].claims.engine.lock().wills.usage(), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn will_of_a_full_connect_is_replicated_with_its_mountpoint_and_login() {
    let mut sim = Sim::start(&["a", "b"]).await;
    let mut will = last_will("pump", sim.claim("a", "pump").await.epoch, 0);
    will.will.message = MqttMessage::new("will", &[], &vec![0; (256 + 64 + 48) << 10]);
    sim.replicate_will("a", will).await;
    sim.remove_node("a");
    sim.settle().await;
    assert_eq!(sim.sent_wills(), ["pump"]);
}

#[tokio::test(start_paused = true)]
async fn remaining_nodes_hold_the_wills_of_a_failed_one() {
    let mut sim = Sim::start(&NAMES).await;
    let connect = async |sim: &Sim, name: &str, id: &str| {
        let mut will = last_will(id, sim.claim(name, id).await.epoch, 60);
        will.will.message = MqttMessage::new("will", &[], &vec![0; 60 << 10]);
        sim.replicate_will(name, will).await;
    };
    for number in 0..22 {
        connect(&sim, "a", &format!("pump-{number}")).await;
    }
    connect(&sim, "c", "orphan").await;
    assert_eq!(sim.stored_wills(), 23);
    sim.remove_node("c");
    sim.settle().await;
    // 22 such wills are more than the limit of one node.
    assert_eq!(sim.nodes["b"].counters.get(Counter::WillsRefused), 0);
    assert_eq!(sim.stored_wills(), 23);
}

#[tokio::test(start_paused = true)]
async fn invalid_will_or_clock_is_refused() {
    let sim = Sim::start(&["a", "b"]).await;
    let good = wire::encode_will(&last_will("pump", Epoch(wall_micros()), 0));
    let changes: [fn(&mut pb::Will); 8] = [
        |will| will.topic = "a/#".into(),
        |will| will.topic.clear(),
        |will| will.properties = vec![0x23, 0, 1],
        |will| will.payload = vec![0; 4 << 20],
        |will| will.qos = 3,
        |will| will.ip = vec![1; 5],
        |will| will.client_id = "x".repeat(65_536),
        |will| will.epoch = wall_micros() + 365 * 86_400_000_000,
    ];
    let send = |wills: Vec<pb::Will>| {
        let entrust = pb::Entrust { wills, ..pb::Entrust::default() };
        let request = pb::Request { hlc: wall_micros(), what: Some(request::What::Entrust(entrust)) };
        sim.nodes["b"].claims.handle("a", request)
    };
    for (number, change) in changes.iter().enumerate() {
        let mut bad = good.clone();
        change(&mut bad);
        let answer = pb::Reply::decode(send(vec![good.clone(), bad]).await).unwrap();
        assert!(matches!(answer.what, Some(reply::What::Refused(_))), "change {number}");
        assert_eq!(sim.stored_wills(), 0, "change {number}");
    }
    let answer = pb::Reply::decode(send(vec![good.clone(); 1_001]).await).unwrap();
    assert!(matches!(answer.what, Some(reply::What::Refused(_))));
    send(vec![good]).await;
    assert_eq!(sim.stored_wills(), 1);
}

#[tokio::test(start_paused = true)]
async fn will_encoding_round_trips() {
    let mut will = last_will("pump", Epoch(7), 9);
    will.will.expiry = Some(30);
    will.will.message.retain = true;
    will.will.message.qos = mqtt::Qos::ExactlyOnce;
    will.due_in = Some(Duration::from_millis(1_500));
    for (user, ip) in [(None, "::1"), (Some("ann"), "10.0.0.7")] {
        will = LastWill { user: user.map(Into::into), ip: ip.parse().unwrap(), ..will };
        assert_eq!(wire::decode_will(wire::encode_will(&will)).unwrap(), will);
    }
}

/// All clients are on `a`.
async fn cluster_with_wills(names: &[&'static str], delay: u32) -> Sim {
    let sim = Sim::start(names).await;
    for id in ids() {
        sim.connect("a", &id, delay).await;
    }
    assert!(sim.nodes["b"].claims.engine.lock().wills.usage().0 > 0);
    sim
}

#[tokio::test(start_paused = true)]
async fn wills_outlive_stops_of_their_executors_around_a_crash() {
    for crashes_first in [true, false] {
        let mut sim = cluster_with_wills(&["a", "b", "c", "d"], 0).await;
        if crashes_first {
            sim.kill("a");
        }
        tokio::join!(sim.nodes["b"].claims.hand_over_wills(), sim.nodes["c"].claims.hand_over_wills());
        sim.kill("b");
        sim.kill("c");
        sim.remove_node("a");
        sim.settle().await;
        assert_eq!(sim.sent_wills(), ids());
    }
}

#[tokio::test(start_paused = true)]
async fn departing_node_refuses_wills_that_it_cannot_pass_on() {
    let mut sim = cluster_with_wills(&["a", "b", "c", "d"], 60).await;
    sim.remove_node("a");
    sim.nodes["b"].claims.hand_over_wills().await;
    sim.nodes["b"].claims.on_view(vec!["c".into()]);
    sim.nodes["c"].claims.hand_over_wills().await;
    sim.kill("b");
    sim.remove_node("c");
    sleep_secs(70).await;
    assert_eq!(sim.sent_wills(), ids());
}

#[tokio::test(start_paused = true)]
async fn handover_skips_a_node_without_room() {
    let mut sim = cluster_with_wills(&["a", "b", "c", "d"], 60).await;
    sim.remove_node("a");
    sim.add("full", Duration::ZERO);
    sim.nodes["full"].claims.engine.lock().wills = crate::claims::wills::Wills::new(0);
    sim.set_views(&["b", "c", "d", "full"]);
    sim.nodes["b"].claims.hand_over_wills().await;
    assert!(sim.nodes["full"].counters.get(Counter::WillsRefused) > 0);
    sim.remove_node("b");
    sleep_secs(70).await;
    assert_eq!(sim.sent_wills(), ids());
}

#[tokio::test(start_paused = true)]
async fn delay_of_a_will_continues_after_a_restart_of_its_executor() {
    for returns in [false, true] {
        let mut sim = cluster_with_wills(&NAMES, 60).await;
        sim.remove_node("a");
        sleep_secs(20).await;
        sim.nodes["b"].claims.hand_over_wills().await;
        sim.remove_node("b");
        sim.add("b", Duration::ZERO);
        sim.set_views(&["b", "c"]);
        sleep_secs(39).await;
        if returns {
            for id in ids() {
                sim.claim_clean("b", &id, false).await;
            }
        }
        assert_eq!(sim.sent_wills().len(), 0);
        sleep_secs(2).await;
        assert_eq!(sim.sent_wills(), if returns { vec![] } else { ids() });
    }
}

#[tokio::test(start_paused = true)]
async fn withdrawal_follows_a_will_that_was_handed_over() {
    for has_ended in [false, true] {
        let mut sim = cluster_with_wills(&NAMES, 0).await;
        sim.nodes["b"].claims.hand_over_wills().await;
        if has_ended {
            sim.kill("b");
        }
        for id in ids() {
            sim.withdraw("a", &id, sim.owners(&id)[0].1);
        }
        sim.nodes["a"].claims.await_reports().await;
        sim.remove_node("a");
        sim.settle().await;
        assert_eq!((sim.sent_wills(), sim.stored_wills()), (vec![], 0));
    }
}

#[tokio::test(start_paused = true)]
async fn withdrawal_of_all_wills_reaches_the_copies_of_an_executor_that_has_ended() {
    let mut sim = cluster_with_wills(&NAMES, 0).await;
    sim.nodes["b"].claims.hand_over_wills().await;
    sim.kill("b");
    sim.nodes["a"].claims.withdraw_all_wills().await;
    sim.remove_node("a");
    sim.settle().await;
    assert_eq!((sim.sent_wills(), sim.stored_wills()), (vec![], 0));
}

#[tokio::test(start_paused = true)]
async fn copies_end_if_their_executor_restarts_unnoticed() {
    let mut sim = cluster_with_wills(&NAMES, 0).await;
    sim.nodes["b"].claims.hand_over_wills().await;
    assert!(sim.stored_wills() > ids().len());
    sim.kill("b");
    sim.add("b", Duration::ZERO);
    sim.set_views(&NAMES);
    sim.settle().await;
    assert_eq!(sim.stored_wills(), ids().len());
}

#[tokio::test(start_paused = true)]
async fn wills_outlive_a_crash_while_a_node_joins() {
    let mut sim = cluster_with_wills(&NAMES, 0).await;
    sim.add("d", Duration::ZERO);
    sim.net.blocked.lock().insert(("a".into(), "d".into()));
    sim.set_views(&["a", "b", "c", "d"]);
    sleep_secs(1).await;
    sim.remove_node("a");
    sim.settle().await;
    assert_eq!(sim.sent_wills(), ids());
}

#[tokio::test(start_paused = true)]
async fn wills_outlive_a_time_without_a_quorum() {
    for owner_returns in [false, true] {
        let mut sim = cluster_with_wills(&NAMES, 0).await;
        let pin = |sim: &Sim, round| {
            for node in sim.nodes.values() {
                node.claims.pin(sim.nodes.keys().map(ToString::to_string).collect(), round, false);
            }
        };
        pin(&sim, 1);
        sim.settle().await;
        sim.nodes.values().for_each(|node| node.claims.unpin());
        sim.settle().await;
        if owner_returns {
            sim.nodes["a"].sessions.2.local.lock().pop_first(); // its withdrawal is lost
            pin(&sim, 1);
            sim.settle().await;
        }
        assert_eq!(sim.sent_wills().len(), 0);
        sim.kill("a");
        pin(&sim, 2);
        sim.settle().await;
        assert_eq!(sim.sent_wills(), ids()[usize::from(owner_returns)..]);
    }
}

#[tokio::test(start_paused = true)]
async fn fenced_executor_keeps_only_the_wills_that_were_due() {
    let mut sim = cluster_with_wills(&NAMES, 60).await;
    sim.remove_node("a");
    sim.connect("c", "connected", 0).await;
    let fenced = &sim.nodes["b"].claims;
    fenced.pin(vec!["b".into(), "c".into()], 1, false);
    fenced.unpin();
    fenced.keep_only_due_wills();
    fenced.pin(vec!["b".into()], 2, false);
    sleep_secs(70).await;
    assert_eq!(sim.sent_wills(), ids());
}

impl Sim {
    fn remove_if_running(&mut self, name: &str) {
        if self.nodes.contains_key(name) {
            self.remove_node(name);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn new_will_from_a_restarted_node_sends_the_old_one() {
    let mut sim = Sim::start(&NAMES).await;
    let epoch = sim.connect("a", "pump", 0).await;
    sim.kill("a");
    sim.add("a", Duration::ZERO);
    sim.set_views(&NAMES);
    sim.replicate_will("a", last_will("pump", Epoch(epoch.0 + 1), 0)).await;
    assert_eq!(sim.sent_wills(), ["pump"]);
    sim.settle().await;
    assert_eq!((sim.sent_wills().len(), sim.stored_wills()), (1, 1));
}
