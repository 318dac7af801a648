//! Tests queue and committer with a backend that fails on request. The clock is paused, so that no test really waits.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::collections::VecDeque;
use std::sync::Arc;

use async_trait::async_trait;
use mqtt::MessageId;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::*;
use crate::backend::*;
use crate::record::Sid;
use crate::stats::BackendStats;

/// A memory backend whose next commits return given errors.
#[derive(Debug)]
struct MockBackend {
    inner: Arc<dyn Backend>,
    errors: Mutex<VecDeque<StoreError>>,
    /// The number of batches in each commit.
    commits: Mutex<Vec<usize>>,
    /// The number of claims in each request.
    claims: Mutex<Vec<usize>>,
    is_stuck: bool,
    /// A test that holds this lock blocks the commits.
    disk: Mutex<()>,
}

#[async_trait]
impl Backend for MockBackend {
    fn caps(&self) -> Caps {
        self.inner.caps()
    }
    async fn apply(&self, batches: &[&[Op]], is_durable: bool) -> Result<Vec<Outcome>, StoreError> {
        drop(self.disk.lock());
        for op in batches.iter().flat_map(|ops| ops.iter()) {
            match op {
                Op::PutRetained { topic, .. } if &**topic == REJECTED_TOPIC => {
                    return Err(StoreError::Refused("too large".into()));
                }
                Op::PutRetained { topic, .. } if &**topic == DISCONNECTING_TOPIC => return Err(unavailable()),
                _ => {}
            }
        }
        let told = self.errors.lock().pop_front();
        self.commits.lock().push(batches.len());
        match told {
            Some(error) => Err(error),
            None => self.inner.apply(batches, is_durable).await,
        }
    }
    async fn claim(&self, claim: &Claim) -> Result<Claimed, StoreError> {
        if self.is_stuck {
            std::future::pending::<()>().await;
        }
        assert_ne!(&*claim.client_id, PANICKING_CLIENT_ID);
        self.inner.claim(claim).await
    }
    async fn claim_all(&self, claims: &[Claim]) -> Vec<Result<Claimed, StoreError>> {
        self.claims.lock().push(claims.len());
        let mut results = Vec::new();
        for claim in claims {
            results.push(self.claim(claim).await);
        }
        results
    }
    async fn fetch(&self, sid: Sid, after: u64, n: usize, bytes: usize) -> Result<Vec<Stored>, StoreError> {
        assert_ne!(sid, Sid(u64::MAX));
        self.inner.fetch(sid, after, n, bytes).await
    }
    async fn scan_sessions(&self, a: Option<Sid>, n: usize, q: bool) -> Result<Page<SessionHead, Sid>, StoreError> {
        self.inner.scan_sessions(a, n, q).await
    }
    async fn scan_retained(&self, after: Option<&str>, n: usize) -> Result<Page<Retained, Box<str>>, StoreError> {
        self.inner.scan_retained(after, n).await
    }
    async fn scan_delayed(&self, a: Option<MessageId>, n: usize) -> Result<Page<Delayed, MessageId>, StoreError> {
        self.inner.scan_delayed(a, n).await
    }
    async fn expire(&self, now: UnixMillis, limit: usize) -> Result<Expired, StoreError> {
        self.inner.expire(now, limit).await
    }
    async fn maintain(&self) -> Result<bool, StoreError> {
        self.inner.maintain().await
    }
    fn stats(&self) -> BackendStats {
        self.inner.stats()
    }
}

/// The backend panics when this client claims its session.
const PANICKING_CLIENT_ID: &str = "panics";
/// The backend rejects the first topic permanently, and closes the connection for the second.
const REJECTED_TOPIC: &str = "never";
const DISCONNECTING_TOPIC: &str = "somehow";
/// Settings with this limit get a backend that hangs.
const HANGING_MAX_OPS: usize = 77;

fn mock_backend(settings: Settings, answers: impl IntoIterator<Item = StoreError>) -> Arc<MockBackend> {
    Arc::new(MockBackend {
        inner: crate::memory(),
        errors: Mutex::new(answers.into_iter().collect()),
        commits: Mutex::default(),
        claims: Mutex::default(),
        is_stuck: settings.max_ops == HANGING_MAX_OPS,
        disk: Mutex::default(),
    })
}

fn store(settings: Settings, answers: impl IntoIterator<Item = StoreError>) -> (Store, Arc<MockBackend>) {
    let told = mock_backend(settings, answers);
    (Store::remote(told.clone(), settings, &tokio::runtime::Handle::current()), told)
}

fn batch() -> (Batch, oneshot::Receiver<Result<Outcome, StoreError>>) {
    let (answer, answered) = oneshot::channel();
    let done = Box::new(move |result| {
        let _ = answer.send(result);
    });
    (Batch { ops: vec![Op::DropDelayed(MessageId::default())], done }, answered)
}

fn submit(store: &Store) -> oneshot::Receiver<Result<Outcome, StoreError>> {
    let (batch, answered) = batch();
    store.submit(batch).unwrap();
    answered
}

fn unavailable() -> StoreError {
    StoreError::Unavailable("no route".into())
}

#[tokio::test(start_paused = true)]
async fn queued_batches_share_one_commit() {
    let (store, told) = store(Settings::default(), []);
    let answers: Vec<_> = (0..50).map(|_| submit(&store)).collect();
    for answer in answers {
        assert_eq!(answer.await.unwrap(), Ok(Outcome::default()));
    }
    assert_eq!(*told.commits.lock(), [50]);
    let stats = store.stats();
    assert_eq!((stats.commits, stats.batches, stats.ops, stats.queued_ops), (1, 50, 50, 0));
    assert_eq!(stats.commit_micros.iter().sum::<u64>(), 1);
}

#[tokio::test(start_paused = true)]
async fn claims_and_flushes_do_not_end_a_commit() {
    let (store, told) = store(Settings::default(), []);
    let store = Arc::new(store);
    let mut connects = tokio::task::JoinSet::new();
    for number in 0..20 {
        let store = store.clone();
        connects.spawn(async move {
            let mut committed = submit(&store);
            let claim = Claim {
                client_id: format!("device-{number}").into(),
                epoch: 1,
                node: "n1".into(),
                is_clean: true,
                held: None,
            };
            let (claimed, flushed) = tokio::join!(store.claim(claim), store.flush());
            assert!(claimed.is_ok() && flushed.is_ok());
            assert_eq!(committed.try_recv(), Ok(Ok(Outcome::default())), "the flush covers the earlier batch");
        });
    }
    connects.join_all().await;
    assert_eq!((told.commits.lock().clone(), told.claims.lock().clone()), (vec![20], vec![20]));
    store.flush().await.unwrap();
    assert_eq!(*told.commits.lock(), [20, 1], "a later flush covers the claims");
}

const DELAY: Duration = Duration::from_millis(10);

fn submit_soon(store: &Store) -> oneshot::Receiver<Result<Outcome, StoreError>> {
    let (batch, answered) = batch();
    store.submit_soon(batch, DELAY).unwrap();
    answered
}

/// A store whose last commits have just begun.
async fn busy_store(settings: Settings) -> Store {
    let (store, _) = store(settings, []);
    for _ in 0..super::pace::BURST {
        assert_eq!(latency(submit_soon(&store)).await, Duration::ZERO, "a quiet store commits at once");
    }
    store
}

async fn latency(answer: oneshot::Receiver<Result<Outcome, StoreError>>) -> Duration {
    let began = tokio::time::Instant::now();
    answer.await.unwrap().unwrap();
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn steady_stream_has_one_commit_in_each_delay() {
    let (store, told) = store(Settings::default(), []);
    let mut ticks = tokio::time::interval(Duration::from_millis(1));
    for _ in 0..1000 {
        ticks.tick().await;
        drop(submit_soon(&store));
    }
    assert!(latency(submit_soon(&store)).await <= DELAY);
    let commits = told.commits.lock();
    assert_eq!((commits.len(), commits.iter().sum::<usize>()), (104, 1001));
}

#[tokio::test(start_paused = true)]
async fn urgent_work_ends_the_commit_delay() {
    let ends: [fn(&Store); 3] =
        [Store::hurry, |store| drop(submit(store)), |store| (0..4).for_each(|_| drop(submit_soon(store)))];
    for end in ends {
        let store = busy_store(Settings { max_ops: 10, ..Settings::default() }).await;
        let waiting = submit_soon(&store);
        tokio::task::yield_now().await;
        end(&store);
        assert_eq!(latency(waiting).await, Duration::ZERO);
        assert_eq!(latency(submit_soon(&store)).await, DELAY, "the next batch waits again");
    }
}

#[tokio::test(start_paused = true)]
async fn many_changes_end_the_commit_delay() {
    let store = busy_store(Settings::default()).await;
    let waiting = submit_soon(&store);
    (0..512).for_each(|_| drop(submit_soon(&store)));
    assert_eq!(latency(waiting).await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn closing_ends_the_commit_delay() {
    let store = busy_store(Settings::default()).await;
    let waiting = submit_soon(&store);
    tokio::task::yield_now().await;
    drop(store);
    assert_eq!(latency(waiting).await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn only_group_commits_are_delayed() {
    for commit in [Commit::Every, Commit::None] {
        let store = busy_store(Settings { commit, ..Settings::default() }).await;
        assert_eq!(latency(submit_soon(&store)).await, Duration::ZERO);
    }
}

#[tokio::test(start_paused = true)]
async fn commit_mode_every_commits_batches_separately() {
    let (store, told) = store(Settings { commit: Commit::Every, ..Settings::default() }, []);
    let answers: Vec<_> = (0..5).map(|_| submit(&store)).collect();
    for answer in answers {
        answer.await.unwrap().unwrap();
    }
    assert_eq!(*told.commits.lock(), [1; 5]);
}

#[tokio::test(start_paused = true)]
async fn commit_none_confirms_before_commit() {
    let (store, told) = store(Settings { commit: Commit::None, ..Settings::default() }, []);
    let mut answer = submit(&store);
    assert!(answer.try_recv().unwrap().is_ok());
    assert!(told.commits.lock().is_empty());
    store.flush().await.unwrap();
    assert!(!told.commits.lock().is_empty());
}

#[tokio::test(start_paused = true)]
async fn full_queue_signals_early_and_returns_batch() {
    let (store, _) = store(Settings { max_ops: 10, ..Settings::default() }, []);
    let mut answers: Vec<_> = (0..4).map(|_| submit(&store)).collect();
    assert!(!store.is_full());
    answers.extend((0..6).map(|_| submit(&store)));
    assert!(store.is_full(), "half is enough to stop reading publishers");
    let (one, mut answer) = batch();
    assert_eq!(store.submit(one).unwrap_err().ops.len(), 1);
    assert!(answer.try_recv().is_err(), "it is not done, and not failed: the caller has it");
    assert_eq!(store.stats().refused, 1);
    for answer in answers {
        answer.await.unwrap().unwrap();
    }
    assert!(!store.is_full());
}

#[tokio::test(start_paused = true)]
async fn brief_outage_retries_the_same_batch() {
    let (store, told) = store(Settings::default(), [unavailable(), unavailable()]);
    let answer = submit(&store);
    assert_eq!(answer.await.unwrap(), Ok(Outcome::default()));
    assert_eq!(*told.commits.lock(), [1, 1, 1]);
    assert_eq!((store.state(), store.stats().retries, store.stats().failed), (State::Ok, 2, 0));
}

#[tokio::test(start_paused = true)]
async fn long_outage_is_reported_and_recovers() {
    let (store, told) = store(Settings::default(), std::iter::repeat_n(unavailable(), 1000));
    let (tell, mut hears) = tokio::sync::mpsc::channel(1000);
    store.when_late(move || tell.try_send(()).unwrap());
    let begin = tokio::time::Instant::now();
    let (mut first, mut second) = (submit(&store), submit(&store));
    hears.recv().await.unwrap();
    assert!(begin.elapsed() <= Settings::default().timeout);
    assert_eq!(store.state(), State::Down("no route".into()));
    hears.recv().await.unwrap();
    assert!(begin.elapsed() <= 2 * Settings::default().timeout, "and who came later is told");
    let mut third = submit(&store);
    for answer in [&mut first, &mut second, &mut third] {
        assert!(answer.try_recv().is_err(), "what became of it is not known");
    }
    told.errors.lock().clear();
    for answer in [first, second, third] {
        assert_eq!(answer.await.unwrap(), Ok(Outcome::default()));
    }
    assert_eq!(*told.commits.lock().last().unwrap(), 1, "the third came after what was tried again");
    assert_eq!((store.state(), store.stats().failed), (State::Ok, 0), "no restart is needed");
}

#[tokio::test(start_paused = true)]
async fn requests_fail_fast_during_retries() {
    let (store, told) = store(Settings::default(), std::iter::repeat_n(unavailable(), 1000));
    let claim =
        || store.claim(Claim { client_id: "one".into(), epoch: 1, node: "a".into(), is_clean: false, held: None });
    let batch = submit(&store);
    let begin = tokio::time::Instant::now();
    assert_eq!(claim().await, Err(unavailable()), "it stood behind the batch when this failed first");
    assert_eq!((claim().await, store.flush().await), (Err(unavailable()), Err(unavailable())), "it is known by now");
    assert!(begin.elapsed() < Settings::default().timeout, "{:?}", begin.elapsed());
    told.errors.lock().clear();
    batch.await.unwrap().unwrap();
    assert!(claim().await.is_ok() && store.flush().await.is_ok());
    assert_eq!(store.stats().queued_ops, 0);
}

#[tokio::test(start_paused = true)]
async fn closing_during_outage_stops_retries() {
    let (store, _) = store(Settings::default(), std::iter::repeat_n(unavailable(), 1000));
    let answer = submit(&store);
    drop(store);
    assert_eq!(answer.await.unwrap(), Err(unavailable()));
}

#[tokio::test(start_paused = true)]
async fn idle_store_finds_its_server_again() {
    let (store, told) = store(Settings::default(), std::iter::repeat_n(unavailable(), 1000));
    assert!(store.flush().await.is_err());
    tokio::time::sleep(Settings::default().timeout).await;
    assert_eq!(store.state(), State::Down("no route".into()));
    told.errors.lock().clear();
    tokio::time::sleep(Settings::default().timeout).await;
    assert_eq!(store.state(), State::Ok);
    let asked = told.commits.lock().len();
    tokio::time::sleep(Settings::default().timeout).await;
    assert_eq!(told.commits.lock().len(), asked, "a store that is well is left alone");
}

#[tokio::test(start_paused = true)]
async fn fatal_error_stops_backend_calls() {
    let dead = StoreError::Down("fsync failed".into());
    let (store, told) = store(Settings::default(), [dead.clone()]);
    assert_eq!(submit(&store).await.unwrap(), Err(dead.clone()));
    for _ in 0..3 {
        assert_eq!(submit(&store).await.unwrap(), Err(dead.clone()));
    }
    let claim = Claim { client_id: "one".into(), epoch: 1, node: "a".into(), is_clean: false, held: None };
    assert_eq!(store.claim(claim).await, Err(dead.clone()));
    assert_eq!(store.flush().await, Err(dead));
    assert_eq!((told.commits.lock().len(), store.stats().failed), (1, 4));
    assert_eq!(store.state(), State::Down("fsync failed".into()));
}

#[tokio::test(start_paused = true)]
async fn backend_panic_fails_all_callers() {
    let (store, told) = store(Settings::default(), []);
    let claim =
        |client: &str| Claim { client_id: client.into(), epoch: 1, node: "a".into(), is_clean: false, held: None };
    let is_down = |error: &StoreError| matches!(error, StoreError::Down(why) if why.contains("panicked"));
    assert!(is_down(&store.fetch(Sid(u64::MAX), 0, 1, 1).await.unwrap_err()));
    assert_eq!(store.fetch(Sid(1), 0, 1, 1).await, Ok(Vec::new()), "a read takes nobody else along");
    let (with_it, panics) = tokio::join!(store.claim(claim("one")), store.claim(claim(PANICKING_CLIENT_ID)));
    assert!(is_down(&with_it.unwrap_err()) && is_down(&panics.unwrap_err()));
    assert!(is_down(&submit(&store).await.unwrap().unwrap_err()));
    assert!(matches!(store.state(), State::Down(_)));
    assert!(told.commits.lock().is_empty(), "it is not asked again");
}

#[tokio::test(start_paused = true)]
async fn a_store_that_hangs_is_down_until_it_answers() {
    let (store, _) = store(Settings { max_ops: HANGING_MAX_OPS, ..Settings::default() }, []);
    let claim = Claim { client_id: "one".into(), epoch: 1, node: "a".into(), is_clean: false, held: None };
    let asked = tokio::time::timeout(Settings::default().timeout * 2, store.claim(claim)).await;
    assert!(asked.is_err());
    assert_eq!(store.state(), State::Down("no answer for 10 s".into()));
}

#[test]
fn hanging_disk_is_reported_in_time() {
    let settings = Settings { timeout: Duration::from_millis(300), ..Settings::default() };
    let told = mock_backend(settings, []);
    let store = Store::embedded(told.clone(), settings).unwrap();
    let (tell, hears) = std::sync::mpsc::sync_channel(1);
    store.when_late(move || {
        let _ = tell.try_send(()); // further calls may be dropped
    });
    let hung = told.disk.lock();
    let mut answer = submit(&store);
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let refusal = || runtime.block_on(store.flush()).unwrap_err().to_string();
    assert!(refusal().contains("no answer for"), "it waits behind the batch");
    hears.recv().unwrap();
    assert!(refusal().contains("no answer for"), "it is known by now");
    assert!(matches!(store.state(), State::Down(_)));
    assert!(answer.try_recv().is_err(), "what became of it is not known");
    drop(hung);
    assert_eq!(answer.blocking_recv().unwrap(), Ok(Outcome::default()));
}

#[tokio::test(start_paused = true)]
async fn waiting_claims_are_merged_in_order() {
    let (store, told) = store(Settings::default(), []);
    let claim = |client: &str, epoch| {
        store.claim(Claim { client_id: client.into(), epoch, node: "a".into(), is_clean: false, held: None })
    };
    let batch = async { submit(&store).await.unwrap() };
    let (first, second, later, batch, other) =
        tokio::join!(claim("one", 1), claim("two", 1), claim("one", 2), batch, claim("three", 1));
    assert_eq!(first.unwrap().sid, later.unwrap().sid);
    assert!(second.is_ok() && other.is_ok() && batch.is_ok());
    assert_eq!((told.claims.lock().clone(), told.commits.lock().clone()), (vec![2, 1, 1], vec![1]));
}

#[tokio::test(start_paused = true)]
async fn refused_caller_is_notified_on_dequeue() {
    let (store, _) = store(Settings { max_ops: 1, ..Settings::default() }, []);
    let (heard, mut hears) = tokio::sync::mpsc::channel(4);
    let tell = |name: &'static str| {
        let heard = heard.clone();
        move || {
            heard.try_send(name).unwrap();
        }
    };
    store.when_taken(tell("nothing waits"));
    assert_eq!(hears.try_recv(), Ok("nothing waits"));
    let taken = submit(&store);
    assert!(store.submit(batch().0).is_err());
    store.when_taken(tell("refused"));
    assert!(hears.try_recv().is_err(), "nothing was taken yet");
    taken.await.unwrap().unwrap();
    assert_eq!(hears.try_recv(), Ok("refused"));
    assert!(store.submit(batch().0).is_ok());
}

#[tokio::test(start_paused = true)]
async fn unacceptable_batch_is_refused_alone() {
    for topic in [REJECTED_TOPIC, DISCONNECTING_TOPIC] {
        let (store, told) = store(Settings::default(), []);
        let before = submit(&store);
        let (mut refused, answer) = batch();
        let message = Some(Arc::new(mqtt::Message::new(topic, &[], b"x")));
        let stamp = crate::Stamp::default();
        refused.ops.push(Op::PutRetained { topic: topic.into(), stamp, message, expires_at: None });
        refused.ops.push(Op::DropRetained { topic: "other".into(), stamp });
        store.submit(refused).unwrap();
        let after = submit(&store);
        assert_eq!(before.await.unwrap(), Ok(Outcome::default()));
        assert_eq!(answer.await.unwrap(), Ok(Outcome { is_full: true, ..Outcome::default() }), "{topic}");
        assert_eq!(after.await.unwrap(), Ok(Outcome::default()), "{topic}");
        assert_eq!((store.state(), store.stats().failed), (State::Ok, 1), "{topic}");
        assert!(told.commits.lock().iter().all(|batches| *batches <= 1), "each by itself");
    }
}

#[tokio::test(start_paused = true)]
async fn batch_is_retried_while_backend_refuses_all() {
    let (store, _told) = store(Settings::default(), std::iter::repeat_n(unavailable(), 1000));
    assert_eq!(submit(&store).await.unwrap(), Ok(Outcome::default()));
    assert_eq!(store.stats().failed, 0);
}
