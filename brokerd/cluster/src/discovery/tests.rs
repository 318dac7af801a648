//! Tests of the search with scripted results, in paused time.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use brokerd_base::metrics::Metrics;
use parking_lot::Mutex;
use platform::watch;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::search::SearchOptions;
use super::*;

const PERIOD: Duration = Duration::from_secs(10);

fn own_address() -> SocketAddr {
    address(1)
}
fn address(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}
fn found(ports: &[u16]) -> Found {
    Found::from(Ok(ports.iter().map(|port| address(*port)).collect()))
}
fn failed(why: &str) -> Found {
    Found::from(Err(why.to_owned()))
}

/// Returns the given results in order, and repeats the last one.
struct ScriptedDiscovery {
    script: Arc<Mutex<VecDeque<Found>>>,
    polled_tx: mpsc::Sender<Instant>,
    withdrawn: Arc<Mutex<bool>>,
}

impl Discovery for ScriptedDiscovery {
    fn name(&self) -> &'static str {
        "scripted"
    }
    fn period(&self) -> Duration {
        PERIOD
    }
    fn look(&mut self) -> Boxed<'_, Found> {
        let _ = self.polled_tx.try_send(Instant::now());
        let mut script = self.script.lock();
        let next = if script.len() > 1 { script.pop_front() } else { script.front().cloned() };
        Box::pin(std::future::ready(next.unwrap()))
    }
    fn withdraw(&mut self) -> Boxed<'_, ()> {
        *self.withdrawn.lock() = true;
        Box::pin(std::future::ready(()))
    }
}

struct Fixture {
    search: DiscoveryTasks,
    joined_tx: watch::Sender<bool>,
    polled: mpsc::Receiver<Instant>,
    contacted: Arc<Mutex<Vec<SocketAddr>>>,
    metrics: Metrics,
    withdrawn: Arc<Mutex<bool>>,
}

fn start(script: &[Found]) -> Fixture {
    let (polled_tx, polled) = mpsc::channel(64);
    let (joined_tx, is_joined) = watch::channel(false);
    let (withdrawn, contacted, metrics) = (Arc::default(), Arc::new(Mutex::default()), Metrics::default());
    let way = ScriptedDiscovery {
        script: Arc::new(Mutex::new(script.iter().cloned().collect())),
        polled_tx,
        withdrawn: Arc::clone(&withdrawn),
    };
    let seen: Arc<Mutex<Vec<SocketAddr>>> = contacted.clone();
    let search = DiscoveryTasks::start(SearchOptions {
        sources: vec![Box::new(way)],
        own: own_address(),
        contact: Arc::new(move |address| seen.lock().push(address)),
        is_joined,
        interval: Duration::from_millis(250),
        metrics: metrics.clone(),
    });
    Fixture { search, joined_tx, polled, contacted, metrics, withdrawn }
}

impl Fixture {
    async fn intervals<const N: usize>(&mut self) -> [u64; N] {
        let mut last = self.polled.recv().await.unwrap();
        let mut gaps = [0; N];
        for gap in &mut gaps {
            let next = self.polled.recv().await.unwrap();
            (*gap, last) = (next.duration_since(last).as_secs(), next);
        }
        gaps
    }
    fn counter(&self, name: &str) -> u64 {
        let (_, count) = self.metrics.totals().into_iter().find(|(known, _)| *known == name).unwrap();
        count
    }
}

#[tokio::test(start_paused = true)]
async fn failed_discovery_backs_off() {
    let mut bench = start(&[failed("no such name")]);
    assert_eq!(bench.intervals().await, [1, 2, 4, 8, 10, 10]);
    assert_eq!(bench.counter("cluster.discovery.failures"), bench.counter("cluster.discovery.looks"));
    let alarm = bench.search.status().alarm().unwrap();
    assert_eq!(alarm, "no seed answers (scripted: no such name): this node is alone and keeps trying to join");
    assert!(bench.contacted.lock().is_empty());
}

#[tokio::test(start_paused = true)]
async fn lone_node_searches_every_second() {
    let mut bench = start(&[found(&[2])]);
    assert_eq!(bench.intervals().await, [1, 1, 1]);
    bench.joined_tx.send_replace(true);
    assert_eq!(bench.intervals().await, [10, 10]);
    bench.joined_tx.send_replace(false);
    let before = Instant::now();
    assert_eq!(bench.polled.recv().await.unwrap(), before);
}

#[tokio::test(start_paused = true)]
async fn failed_search_is_repeated_despite_peers() {
    let mut bench = start(&[failed("x"), failed("x"), found(&[3]), failed("y"), found(&[4])]);
    bench.joined_tx.send_replace(true);
    assert_eq!(bench.intervals().await, [1, 2, 10, 1, 10]);
    assert_eq!(bench.counter("cluster.discovery.failures"), 3);
    assert_eq!(bench.contacted.lock()[..2], [address(3), address(4)]);
    assert!(bench.search.status().alarm().is_some_and(|why| !why.contains("scripted")), "no trouble any more");
}

#[tokio::test(start_paused = true)]
async fn node_that_finds_itself_raises_no_alarm() {
    let mut bench = start(&[found(&[1])]);
    assert!(bench.search.status().alarm().is_some(), "nothing is known before the first look");
    assert_eq!(bench.intervals().await, [1, 1]);
    assert_eq!(bench.search.status().alarm(), None);
    assert!(bench.contacted.lock().is_empty());
}

#[tokio::test(start_paused = true)]
async fn changed_addresses_are_contacted() {
    let mut bench = start(&[found(&[1, 2]), found(&[3, 1])]);
    assert_eq!(bench.intervals().await, [1, 1]);
    assert_eq!(bench.contacted.lock()[..2], [address(2), address(3)]);
}

#[tokio::test(start_paused = true)]
async fn only_leaving_withdraws_the_address() {
    let mut bench = start(&[found(&[2])]);
    bench.polled.recv().await.unwrap();
    bench.search.withdraw().await;
    assert!(*bench.withdrawn.lock());
    while bench.polled.try_recv().is_ok() {}
    assert!(bench.polled.recv().await.is_none(), "the way is gone");

    let mut bench = start(&[found(&[2])]);
    bench.polled.recv().await.unwrap();
    drop(bench.search);
    while bench.polled.recv().await.is_some() {}
    assert!(!*bench.withdrawn.lock());
}
