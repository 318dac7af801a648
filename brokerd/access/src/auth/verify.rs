//! Checks passwords, on threads with a lower priority than those that serve clients. Equal checks run once, however
//! many clients wait. A check finishes even if nobody waits any more, so that a returning client finds its result.

use std::path::Path;
use std::sync::Arc;

use argon2::Block;
use brokerd_base::lower_priority;
use brokerd_config::Network;
use hashbrown::HashMap;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::Denied;
use super::cache_file::CacheFile;
use super::fair_queue::FairQueue;
use super::login_cache::{CacheTag, LoginCache};

/// On a busy machine, a check gets half the CPU time of a thread that serves clients.
const NICE_VALUE: i32 = 3;
/// Wrong passwords are cached, so that a device that repeats an old password costs nothing.
const WRONG_PASSWORD_CACHE_SIZE: usize = 65_536;

/// Correct passwords to save in one batch, while more checks wait.
const SAVE_BATCH_SIZE: usize = 64;

/// Memory that a thread reuses. Allocating 19 MiB takes a third as long as a check.
pub(super) type HashMemory = Vec<Block>;

/// Returns whether the password matches; `None` if it was not checked.
type CheckFn = Box<dyn FnOnce(&mut HashMemory) -> Option<bool> + Send>;

pub(super) struct Verifier {
    /// Its tags are the keys of all checks. The user in a tag is empty if the hash identifies the user.
    pub(super) correct: LoginCache,
    cache_file: Option<CacheFile>,
    pub(super) wrong: LoginCache,
    threads: usize,
    max_waiting: usize,
    checks: Mutex<PendingChecks>,
}

#[derive(Default)]
struct PendingChecks {
    queue: FairQueue<(CacheTag, CheckFn)>,
    /// The callers that wait for each check, including the running ones.
    waiting: HashMap<CacheTag, Vec<oneshot::Sender<Option<bool>>>>,
    threads: usize,
}

impl Verifier {
    /// With 0 `threads`, each core has one. Correct passwords are also saved in `directory`. `None` if the system gives
    /// no random numbers.
    pub(super) fn new(
        threads: usize,
        max_waiting: usize,
        remembered: usize,
        directory: Option<&Path>,
    ) -> Option<Arc<Self>> {
        let cores = || std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let (cache_file, before) = match directory.filter(|_| remembered > 0) {
            Some(directory) => CacheFile::open(directory, remembered).map(|(kept, before)| (Some(kept), before))?,
            None => (None, Vec::new()),
        };
        let correct = match &cache_file {
            Some(kept) => LoginCache::with_key(kept.key(), remembered),
            None => LoginCache::new(remembered)?,
        };
        before.into_iter().for_each(|tag| correct.add(tag));
        Some(Arc::new(Self {
            correct,
            cache_file,
            wrong: LoginCache::new(WRONG_PASSWORD_CACHE_SIZE)?,
            threads: if threads == 0 { cores() } else { threads },
            max_waiting,
            checks: Mutex::default(),
        }))
    }

    pub(super) fn renew_key(&self) {
        self.cache_file.iter().for_each(CacheFile::renew_key);
    }

    /// Runs a check. The networks of the clients are served round-robin.
    pub(super) async fn check(
        self: &Arc<Self>,
        tag: CacheTag,
        from: Network,
        work: CheckFn,
    ) -> Result<Option<bool>, Denied> {
        let (sender, found) = oneshot::channel();
        let begins = {
            let mut checks = self.checks.lock();
            if let Some(known) = self.cached_result(&tag) {
                return Ok(Some(known)); // cached since the caller's lookup
            }
            if let Some(waiting) = checks.waiting.get_mut(&tag) {
                waiting.push(sender);
                None
            } else if checks.threads < self.threads {
                checks.threads += 1;
                checks.waiting.insert(tag, vec![sender]);
                Some(work)
            } else {
                if checks.queue.len() >= self.max_waiting {
                    let (given_up, _) = checks.queue.evict_for(from).ok_or(Denied::Busy)?;
                    checks.waiting.remove(&given_up);
                }
                checks.queue.push(from, (tag, work));
                checks.waiting.insert(tag, vec![sender]);
                None
            }
        };
        if let Some(work) = begins {
            self.spawn_thread(tag, work)?;
        }
        found.await.map_err(|_| Denied::Busy)
    }

    /// Runs optional work if a thread is free, and skips it otherwise.
    pub(super) fn run_if_idle(self: &Arc<Self>, work: impl FnOnce() + Send + 'static) {
        {
            let mut checks = self.checks.lock();
            if checks.threads >= self.threads {
                return;
            }
            checks.threads += 1;
        }
        let work = move |_: &mut HashMemory| {
            work();
            None
        };
        let _ = self.spawn_thread(CacheTag::default(), Box::new(work)); // nobody waits for the result
    }

    /// Starts a thread that is already counted.
    fn spawn_thread(self: &Arc<Self>, tag: CacheTag, work: CheckFn) -> Result<(), Denied> {
        let verifier = self.clone();
        let begun = std::thread::Builder::new().name("passwords".into()).spawn(move || verifier.run(tag, work));
        begun.map(drop).map_err(|error| {
            tracing::warn!(%error, "cannot start a thread to check passwords");
            let mut checks = self.checks.lock();
            checks.threads -= 1;
            checks.waiting.remove(&tag);
            Denied::Busy
        })
    }

    fn cached_result(&self, tag: &CacheTag) -> Option<bool> {
        if self.correct.contains(tag) { Some(true) } else { self.wrong.contains(tag).then_some(false) }
    }

    fn run(&self, mut tag: CacheTag, mut work: CheckFn) {
        lower_priority(NICE_VALUE);
        let (mut memory, mut right) = (HashMemory::new(), Vec::new());
        loop {
            let found = work(&mut memory);
            match found {
                Some(true) => {
                    self.correct.add(tag);
                    right.push(tag);
                }
                Some(false) => self.wrong.add(tag),
                None => {}
            }
            let (waiting, next) = {
                let mut checks = self.checks.lock();
                let (waiting, next) = (checks.waiting.remove(&tag), checks.queue.pop());
                checks.threads -= usize::from(next.is_none());
                (waiting, next)
            };
            for one in waiting.into_iter().flatten() {
                let _ = one.send(found); // the caller may have gone
            }
            if let Some(kept) = self.cache_file.as_ref().filter(|_| next.is_none() || right.len() >= SAVE_BATCH_SIZE) {
                kept.add(&right);
                right.clear();
            }
            match next {
                Some(next) => (tag, work) = next,
                None => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]

    use std::sync::mpsc::{SyncSender, sync_channel};

    use super::*;

    fn network(number: u8) -> Network {
        Network::around([10, 0, number, 1].into(), 24)
    }

    /// A check that waits until the test sends its result.
    fn blocked_check() -> (SyncSender<Option<bool>>, CheckFn) {
        let (tell, told) = sync_channel(1);
        (tell, Box::new(move |_| told.recv().ok().flatten()))
    }

    fn tag(verifier: &Verifier, name: &str) -> CacheTag {
        verifier.correct.tag("", name.as_bytes(), "")
    }

    /// Starts a check, and lets it run until it blocks.
    async fn start_check(
        verifier: &Arc<Verifier>,
        name: &str,
        from: u8,
        work: CheckFn,
    ) -> tokio::task::JoinHandle<Result<Option<bool>, Denied>> {
        let (verifier, tag) = (verifier.clone(), tag(verifier, name));
        let check = tokio::spawn(async move { verifier.check(tag, network(from), work).await });
        tokio::task::yield_now().await;
        check
    }

    #[tokio::test]
    async fn equal_checks_run_once_and_are_cached() {
        let verifier = Verifier::new(1, 10, 10, None).unwrap();
        let (tell, work) = blocked_check();
        let first = start_check(&verifier, "ann", 1, work).await;
        let second = start_check(&verifier, "ann", 2, Box::new(|_| unreachable!("it is under way"))).await;
        first.abort(); // its client gives up
        tell.send(Some(true)).unwrap();
        assert_eq!(second.await.unwrap(), Ok(Some(true)));
        assert!(
            verifier.correct.contains(&tag(&verifier, "ann")) && !verifier.correct.contains(&tag(&verifier, "bob"))
        );
    }

    #[tokio::test]
    async fn full_queue_evicts_the_flooding_network() {
        let verifier = Verifier::new(1, 2, 10, None).unwrap();
        let (tell, work) = blocked_check();
        let running = start_check(&verifier, "running", 1, work).await;
        let right = || -> CheckFn { Box::new(|_| Some(true)) };
        let (one, two) = (start_check(&verifier, "1", 1, right()).await, start_check(&verifier, "2", 1, right()).await);
        assert_eq!(start_check(&verifier, "3", 1, right()).await.await.unwrap(), Err(Denied::Busy));
        let other = start_check(&verifier, "other", 2, right()).await;
        assert_eq!(two.await.unwrap(), Err(Denied::Busy), "the last of the network that has most");
        tell.send(Some(false)).unwrap();
        assert_eq!(running.await.unwrap(), Ok(Some(false)));
        assert_eq!((one.await.unwrap(), other.await.unwrap()), (Ok(Some(true)), Ok(Some(true))));
    }

    #[tokio::test]
    async fn optional_work_is_skipped_while_busy() {
        let verifier = Verifier::new(1, 2, 10, None).unwrap();
        let (tell, work) = blocked_check();
        let running = start_check(&verifier, "running", 1, work).await;
        verifier.run_if_idle(|| unreachable!("a check is under way"));
        tell.send(None).unwrap();
        assert_eq!(running.await.unwrap(), Ok(None));
        assert_eq!(verifier.cached_result(&tag(&verifier, "running")), None, "it was not looked at");
    }
}
