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
use super::kept::Kept;
use super::recent::{Recent, Tag};
use super::turns::Turns;

/// On a busy machine, a check gets half the CPU time of a thread that serves clients.
const BEHIND: i32 = 3;
/// Wrong passwords are cached, so that a device that repeats an old password costs nothing.
const WRONG: usize = 65_536;

/// Correct passwords to save in one batch, while more checks wait.
const TOGETHER: usize = 64;

/// Memory that a thread reuses. Allocating 19 MiB takes a third as long as a check.
pub(super) type Memory = Vec<Block>;

/// Returns whether the password matches; `None` if it was not checked.
type Work = Box<dyn FnOnce(&mut Memory) -> Option<bool> + Send>;

#[derive(Clone)]
pub(super) struct Verifier(Arc<Shared>);

struct Shared {
    right: Recent,
    kept: Option<Kept>,
    wrong: Recent,
    threads: usize,
    most_waiting: usize,
    checks: Mutex<Checks>,
}

#[derive(Default)]
struct Checks {
    turns: Turns<(Tag, Work)>,
    /// The callers that wait for each check, including the running ones.
    waiting: HashMap<Tag, Vec<oneshot::Sender<Option<bool>>>>,
    threads: usize,
}

impl Verifier {
    /// With 0 `threads`, each core has one. Correct passwords are also saved in `directory`. `None` if the system gives
    /// no random numbers.
    pub(super) fn new(
        threads: usize,
        most_waiting: usize,
        remembered: usize,
        directory: Option<&Path>,
    ) -> Option<Self> {
        let cores = || std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let (kept, before) = match directory.filter(|_| remembered > 0) {
            Some(directory) => Kept::open(directory, remembered).map(|(kept, before)| (Some(kept), before))?,
            None => (None, Vec::new()),
        };
        let right = match &kept {
            Some(kept) => Recent::with_key(kept.key(), remembered),
            None => Recent::new(remembered)?,
        };
        before.into_iter().for_each(|tag| right.note(tag));
        Some(Self(Arc::new(Shared {
            right,
            kept,
            wrong: Recent::new(if remembered == 0 { 0 } else { WRONG })?,
            threads: if threads == 0 { cores() } else { threads },
            most_waiting,
            checks: Mutex::default(),
        })))
    }

    /// The key of a check. `whose` is empty if the hash identifies the user.
    pub(super) fn tag(&self, whose: &str, password: &[u8], hash: &str) -> Tag {
        self.0.right.tag(whose, password, hash)
    }

    pub(super) fn number(&self, name: &str) -> u64 {
        self.0.right.number(name)
    }

    pub(super) fn is_right(&self, tag: &Tag) -> bool {
        self.0.right.has(tag)
    }

    pub(super) fn is_wrong(&self, tag: &Tag) -> bool {
        self.0.wrong.has(tag)
    }

    pub(super) fn note(&self, tag: Tag) {
        self.0.right.note(tag);
    }

    pub(super) fn hold_on(&self) {
        self.0.kept.iter().for_each(Kept::hold_on);
    }

    /// Runs a check. The networks of the clients are served round-robin.
    pub(super) async fn check(&self, tag: Tag, from: Network, work: Work) -> Result<Option<bool>, Denied> {
        let (sender, found) = oneshot::channel();
        let begins = {
            let mut checks = self.0.checks.lock();
            if let Some(known) = self.0.known(&tag) {
                return Ok(Some(known)); // cached since the caller's lookup
            }
            if let Some(waiting) = checks.waiting.get_mut(&tag) {
                waiting.push(sender);
                None
            } else if checks.threads < self.0.threads {
                checks.threads += 1;
                checks.waiting.insert(tag, vec![sender]);
                Some(work)
            } else {
                if checks.turns.len() >= self.0.most_waiting {
                    let (given_up, _) = checks.turns.make_room(from).ok_or(Denied::Busy)?;
                    checks.waiting.remove(&given_up);
                }
                checks.turns.push(from, (tag, work));
                checks.waiting.insert(tag, vec![sender]);
                None
            }
        };
        if let Some(work) = begins {
            self.begin(tag, work)?;
        }
        found.await.map_err(|_| Denied::Busy)
    }

    /// Runs optional work if a thread is free, and skips it otherwise.
    pub(super) fn at_leisure(&self, work: impl FnOnce() + Send + 'static) {
        {
            let mut checks = self.0.checks.lock();
            if checks.threads >= self.0.threads {
                return;
            }
            checks.threads += 1;
        }
        let work = move |_: &mut Memory| {
            work();
            None
        };
        let _ = self.begin(Tag::default(), Box::new(work)); // nobody waits for the result
    }

    /// Starts a thread that is already counted.
    fn begin(&self, tag: Tag, work: Work) -> Result<(), Denied> {
        let shared = self.0.clone();
        let begun = std::thread::Builder::new().name("passwords".into()).spawn(move || shared.run(tag, work));
        begun.map(drop).map_err(|error| {
            tracing::warn!(%error, "cannot start a thread to check passwords");
            let mut checks = self.0.checks.lock();
            checks.threads -= 1;
            checks.waiting.remove(&tag);
            Denied::Busy
        })
    }
}

impl Shared {
    fn known(&self, tag: &Tag) -> Option<bool> {
        if self.right.has(tag) { Some(true) } else { self.wrong.has(tag).then_some(false) }
    }

    fn run(&self, mut tag: Tag, mut work: Work) {
        lower_priority(BEHIND);
        let (mut memory, mut right) = (Memory::new(), Vec::new());
        loop {
            let found = work(&mut memory);
            match found {
                Some(true) => {
                    self.right.note(tag);
                    right.push(tag);
                }
                Some(false) => self.wrong.note(tag),
                None => {}
            }
            let (waiting, next) = {
                let mut checks = self.checks.lock();
                let (waiting, next) = (checks.waiting.remove(&tag), checks.turns.pop());
                checks.threads -= usize::from(next.is_none());
                (waiting, next)
            };
            for one in waiting.into_iter().flatten() {
                let _ = one.send(found); // the caller may have gone
            }
            if let Some(kept) = self.kept.as_ref().filter(|_| next.is_none() || right.len() >= TOGETHER) {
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
    fn held() -> (SyncSender<Option<bool>>, Work) {
        let (tell, told) = sync_channel(1);
        (tell, Box::new(move |_| told.recv().ok().flatten()))
    }

    fn tag(verifier: &Verifier, name: &str) -> Tag {
        verifier.tag("", name.as_bytes(), "")
    }

    /// Starts a check, and lets it run until it blocks.
    async fn begin(
        verifier: &Verifier,
        name: &str,
        from: u8,
        work: Work,
    ) -> tokio::task::JoinHandle<Result<Option<bool>, Denied>> {
        let (verifier, tag) = (verifier.clone(), tag(verifier, name));
        let check = tokio::spawn(async move { verifier.check(tag, network(from), work).await });
        tokio::task::yield_now().await;
        check
    }

    #[tokio::test]
    async fn check_is_shared_and_its_answer_found_by_who_comes_back() {
        let verifier = Verifier::new(1, 10, 10, None).unwrap();
        let (tell, work) = held();
        let first = begin(&verifier, "ann", 1, work).await;
        let second = begin(&verifier, "ann", 2, Box::new(|_| unreachable!("it is under way"))).await;
        first.abort(); // its client gives up
        tell.send(Some(true)).unwrap();
        assert_eq!(second.await.unwrap(), Ok(Some(true)));
        assert!(verifier.is_right(&tag(&verifier, "ann")) && !verifier.is_right(&tag(&verifier, "bob")));
    }

    #[tokio::test]
    async fn beyond_the_queue_it_is_busy_and_a_flood_gives_way() {
        let verifier = Verifier::new(1, 2, 10, None).unwrap();
        let (tell, work) = held();
        let running = begin(&verifier, "running", 1, work).await;
        let right = || -> Work { Box::new(|_| Some(true)) };
        let (one, two) = (begin(&verifier, "1", 1, right()).await, begin(&verifier, "2", 1, right()).await);
        assert_eq!(begin(&verifier, "3", 1, right()).await.await.unwrap(), Err(Denied::Busy));
        let other = begin(&verifier, "other", 2, right()).await;
        assert_eq!(two.await.unwrap(), Err(Denied::Busy), "the last of the network that has most");
        tell.send(Some(false)).unwrap();
        assert_eq!(running.await.unwrap(), Ok(Some(false)));
        assert_eq!((one.await.unwrap(), other.await.unwrap()), (Ok(Some(true)), Ok(Some(true))));
    }

    #[tokio::test]
    async fn what_can_wait_is_left_undone_while_threads_are_busy() {
        let verifier = Verifier::new(1, 2, 10, None).unwrap();
        let (tell, work) = held();
        let running = begin(&verifier, "running", 1, work).await;
        verifier.at_leisure(|| unreachable!("a check is under way"));
        tell.send(None).unwrap();
        assert_eq!(running.await.unwrap(), Ok(None));
        assert_eq!(verifier.0.known(&tag(&verifier, "running")), None, "it was not looked at");
    }
}
