//! Shared subscriptions across nodes in one process. Each group receives each message once, while members come and go.

use std::collections::BTreeMap;
use std::time::Duration;

use tests::packet::Connect;
use tests::raw::Raw;
use tests::read::{Packet, Publish};
use tests::sandbox::Sandbox;
use tests::wait::{MAX_WAIT, eventually};

async fn client(sandbox: &Sandbox, node: usize, id: &str) -> Raw {
    Raw::connect(sandbox.nodes[node].mqtt, &Connect::v5(id)).await
}

async fn member(sandbox: &Sandbox, node: usize, id: &str, filter: &str, qos: u8) -> Raw {
    let mut member = client(sandbox, node, id).await;
    assert_eq!(member.subscribe(filter, qos).await, qos, "{id} is granted {filter}");
    member
}

/// Receives everything that the broker has for a client, and completes the exchanges.
async fn drain(client: &mut Raw) -> Vec<String> {
    let mut got = Vec::new();
    loop {
        let publications: Vec<Publish> = client.ping().await.into_iter().filter_map(publication).collect();
        if publications.is_empty() {
            return got;
        }
        for publish in publications {
            client.complete_delivery(&publish).await;
            got.push(publish.text().to_owned());
        }
    }
}

fn publication(packet: Packet) -> Option<Publish> {
    if let Packet::Publish(publish) = packet { Some(publish) } else { None }
}

async fn publish_from_all(sandbox: &Sandbox, numbers: std::ops::Range<u32>, qos: u8) {
    let mut publishers = Vec::new();
    for node in 0..3 {
        publishers.push(client(sandbox, node, &format!("publisher{node}")).await);
    }
    for number in numbers {
        publishers[number as usize % 3].publish("jobs/1", number.to_string().as_bytes(), qos).await;
    }
}

fn count_by_number<'a>(payloads: impl IntoIterator<Item = &'a String>) -> BTreeMap<u32, u32> {
    let mut tally = BTreeMap::new();
    payloads.into_iter().for_each(|payload| *tally.entry(payload.parse().unwrap()).or_default() += 1);
    tally
}

fn once_each(count: u32) -> BTreeMap<u32, u32> {
    (0..count).map(|number| (number, 1)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_group_gets_each_of_1000_messages_once() {
    let sandbox = Sandbox::start(3).await;
    let mut workers = Vec::new();
    for (node, id) in [(0, "w0"), (0, "w1"), (1, "w2"), (2, "w3")] {
        workers.push(member(&sandbox, node, id, "$share/workers/jobs/+", 1).await);
    }
    let mut audit = Vec::new();
    for (node, id) in [(1, "a0"), (2, "a1")] {
        audit.push(member(&sandbox, node, id, "$share/audit/jobs/#", 2).await);
    }
    let mut plain = member(&sandbox, 2, "plain", "jobs/1", 1).await;
    let numbers = 0..1_000;
    let publishing = publish_from_all(&sandbox, numbers, 1);
    let reading = async {
        let (mut by_worker, mut by_audit, mut by_plain) = (vec![Vec::new(); 4], Vec::new(), Vec::new());
        eventually(3 * MAX_WAIT, "all subscribers have their messages", async || {
            for (worker, got) in workers.iter_mut().zip(&mut by_worker) {
                got.append(&mut drain(worker).await);
            }
            for auditor in &mut audit {
                by_audit.append(&mut drain(auditor).await);
            }
            by_plain.append(&mut drain(&mut plain).await);
            let worked: usize = by_worker.iter().map(Vec::len).sum();
            let counts = (worked, by_audit.len(), by_plain.len());
            if counts.0.min(counts.1).min(counts.2) >= 1_000 { Ok(()) } else { Err(format!("{counts:?}")) }
        })
        .await;
        (by_worker, by_audit, by_plain)
    };
    let ((), (by_worker, by_audit, by_plain)) = tokio::join!(publishing, reading);
    assert_eq!(count_by_number(by_worker.iter().flatten()), once_each(1_000), "the workers");
    assert_eq!(count_by_number(&by_audit), once_each(1_000), "the auditors");
    assert_eq!(count_by_number(&by_plain), once_each(1_000), "the plain subscriber");
    let shares: Vec<usize> = by_worker.iter().map(Vec::len).collect();
    assert!(shares.iter().all(|share| (225..=275).contains(share)), "uneven shares: {shares:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unacked_messages_go_to_a_remote_member() {
    let sandbox = Sandbox::start(3).await;
    let mut leaver = member(&sandbox, 1, "leaver", "$share/workers/jobs/+", 1).await;
    publish_from_all(&sandbox, 0..300, 1).await;
    let taken = leaver.expect_publish().await;
    leaver.complete_delivery(&taken).await;
    leaver.ping().await; // the acknowledgement has arrived
    let mut other = member(&sandbox, 2, "other", "$share/workers/jobs/+", 1).await;
    leaver.abort();
    let mut got = Vec::new();
    eventually(MAX_WAIT, "the other member has the rest", async || {
        got.append(&mut drain(&mut other).await);
        if got.len() >= 299 { Ok(()) } else { Err(got.len().to_string()) }
    })
    .await;
    let mut all = count_by_number(&got);
    all.insert(taken.text().parse().unwrap(), 1);
    assert_eq!(all, once_each(300));
    assert_eq!(drain(&mut other).await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remote_online_member_is_preferred() {
    let sandbox = Sandbox::start(2).await;
    let connect = Connect::v5("away").persistent();
    let mut offline = Raw::connect(sandbox.nodes[0].mqtt, &connect).await;
    offline.subscribe("$share/workers/jobs/+", 1).await;
    offline.disconnect().await;
    let mut online = member(&sandbox, 1, "there", "$share/workers/jobs/+", 1).await;
    let mut publisher = client(&sandbox, 0, "publisher").await;
    for number in 0..50_u32 {
        publisher.publish("jobs/1", number.to_string().as_bytes(), 1).await;
    }
    assert_eq!(count_by_number(&drain(&mut online).await), once_each(50));
    online.disconnect().await;
    publisher.publish("jobs/1", b"50", 1).await;
    let mut back = Raw::connect(sandbox.nodes[0].mqtt, &connect).await;
    assert_eq!(drain(&mut back).await, ["50"], "queued if all members are offline");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_stop_loses_no_group_message() {
    let mut sandbox = Sandbox::start(3).await;
    let mut survivor = member(&sandbox, 1, "stays", "$share/workers/jobs/+", 1).await;
    let mut stopping_member = member(&sandbox, 2, "goes", "$share/workers/jobs/+", 1).await;
    let mut publisher = client(&sandbox, 0, "publisher").await;
    let (mut got, mut stopping) = (Vec::new(), None);
    for number in 0..300_u32 {
        publisher.publish("jobs/1", number.to_string().as_bytes(), 1).await;
        if number == 100 {
            got.append(&mut drain(&mut stopping_member).await);
        }
        if number == 150 {
            let node = sandbox.nodes.pop();
            stopping = Some(tokio::task::spawn_blocking(move || drop(node)));
        }
    }
    stopping.unwrap().await.unwrap();
    eventually(MAX_WAIT, "every message has reached a member", async || {
        got.append(&mut drain(&mut survivor).await);
        let missing: Vec<u32> = (0..300).filter(|number| !got.contains(&number.to_string())).collect();
        if missing.is_empty() { Ok(()) } else { Err(format!("{missing:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_waits_for_the_members_of_a_stopped_node_with_a_shared_store() {
    let mut sandbox = Sandbox::start_shared(3, &[]).await;
    let connect = Connect::v5("worker").persistent();
    Raw::connect(sandbox.nodes[2].mqtt, &connect).await.subscribe("$share/workers/jobs/+", 1).await;
    let mut publisher = client(&sandbox, 0, "publisher").await.timeout(6 * MAX_WAIT);
    let node = sandbox.nodes.pop();
    tokio::task::spawn_blocking(move || drop(node)).await.unwrap();
    // The other nodes take over the session only when the heartbeat of its node has ended.
    for number in 0..100_u32 {
        publisher.publish("jobs/1", number.to_string().as_bytes(), 1).await;
    }
    let (mut worker, mut got) = (Raw::connect(sandbox.nodes[1].mqtt, &connect).await, Vec::new());
    eventually(MAX_WAIT, "the worker has every job", async || {
        got.append(&mut drain(&mut worker).await);
        if count_by_number(&got).len() == 100 { Ok(()) } else { Err(format!("{got:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_killed_node_get_nothing() {
    let mut sandbox = Sandbox::start(3).await;
    let mut survivor = member(&sandbox, 1, "stays", "$share/workers/jobs/+", 1).await;
    let _killed = member(&sandbox, 2, "ghost", "$share/workers/jobs/+", 1).await;
    let mut publisher = client(&sandbox, 0, "publisher").await;
    sandbox.kill(2);
    // The members read all along, because a group skips one that has not read for a while.
    let (mut old, mut new) = (vec![], vec![]);
    for number in 0..200_u32 {
        if number == 100 {
            sandbox.restart(2).await;
        }
        publisher.publish("jobs/1", number.to_string().as_bytes(), 1).await;
        if number % 10 == 9 {
            old.extend(drain(&mut survivor).await);
        }
    }
    // A new member on that node is a member like any other.
    let mut later = member(&sandbox, 2, "later", "$share/workers/jobs/+", 1).await;
    for number in 200..300_u32 {
        publisher.publish("jobs/1", number.to_string().as_bytes(), 1).await;
        if number % 10 == 9 {
            old.extend(drain(&mut survivor).await);
            new.extend(drain(&mut later).await);
        }
    }
    assert_eq!(count_by_number(old.iter().chain(&new)), once_each(300));
    assert!((40..=60).contains(&new.len()), "the new member's share: {}", new.len());
}

/// During a partition, the nodes are out of sync and flood. The frames name the groups that are already served
/// (cluster-traps 14).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_partition_keeps_group_messages() {
    let sandbox = Sandbox::start(3).await;
    let mut members = Vec::new();
    for (node, id) in [(0, "w0"), (1, "w1"), (2, "w2")] {
        members.push(member(&sandbox, node, id, "$share/workers/jobs/+", 1).await);
    }
    let mut publisher = client(&sandbox, 0, "publisher").await;
    for number in 0..300_u32 {
        let payload = number.to_string();
        let publishing = publisher.publish("jobs/1", payload.as_bytes(), 1);
        if number % 100 == 50 {
            sandbox.partition_all();
            let heal = async {
                tokio::time::sleep(Duration::from_millis(300)).await; // the length of the partition matters
                sandbox.heal();
            };
            tokio::join!(publishing, heal);
        } else {
            publishing.await;
        }
    }
    let mut got = Vec::new();
    for member in &mut members {
        got.append(&mut drain(member).await);
    }
    assert_eq!(count_by_number(&got), once_each(300));
}

/// Jobs reach the old node of the worker until the publishers' nodes have learned that it has left there.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn only_member_gets_every_job_while_it_changes_nodes() {
    const MOVES: usize = 24;
    let sandbox = Sandbox::start_with(3, &["persistence.queue_depth=1000000"]).await;
    for (one, other) in [(0, 1), (1, 2), (0, 2)] {
        sandbox.slow_down(one, other, std::time::Duration::from_millis(5));
    }
    let mut worker = sandbox.new_session(0, "worker").await;
    worker.subscribe("$share/g/jobs", 1).await;
    let begin = async |node| sandbox.new_session(node, &format!("office{node}")).await;
    let (mut one, mut two, mut three) = (begin(0).await, begin(1).await, begin(2).await);
    let stop = tokio_util::sync::CancellationToken::new();
    let stopped = stop.clone();
    // The offices publish in step, so the slow links set the pace. Otherwise the office on the worker's node would
    // publish faster than the queue moves, and each move would take longer than the one before.
    let publishing = tokio::spawn(async move {
        let mut jobs = std::collections::HashSet::new();
        while !stopped.is_cancelled() {
            let round = [0, 1, 2].map(|node| format!("{node}-{}", jobs.len()));
            let publish = async |office: &mut Raw, node: usize| office.publish("jobs", round[node].as_bytes(), 1).await;
            tokio::join!(publish(&mut one, 0), publish(&mut two, 1), publish(&mut three, 2));
            jobs.extend(round);
        }
        jobs
    });
    // The worker acknowledges nothing while it moves, so its last connection gets every job.
    for number in 1..=MOVES {
        worker.abort();
        worker = sandbox.resume_session(number % 3, "worker").await;
    }
    stop.cancel();
    let mut due = publishing.await.unwrap();
    while !due.is_empty() {
        let job = tokio::time::timeout(MAX_WAIT, worker.receive()).await;
        due.remove(job.unwrap_or_else(|_| panic!("these jobs did not arrive: {due:?}")).text());
    }
}
