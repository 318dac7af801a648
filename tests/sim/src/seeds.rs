//! Runs seeds, each on a thread of its own.

use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use guarantees::{Guarantee, Violation};

use crate::clock;
use crate::observations::Observations;
use crate::random::Random;
use crate::story::{Story, StoryFamily};
use crate::{check, log, play};

/// In real time. A task that never waits stops virtual time, and so would never let its story end.
/// Without optimization, a long story needs 40 s of CPU, and other tests leave it a quarter of a core.
const SEED_TIMEOUT: Duration = Duration::from_secs(480);
/// Nodes sync their small files, which costs nothing here.
const MEMORY_FILE_SYSTEM: &str = "/dev/shm";

/// `tracing` remembers for the whole process whether a line is wanted, and asks the thread that reaches it first. A seed
/// without a log would so remove lines from the log of another.
static LOGGING: parking_lot::RwLock<()> = parking_lot::RwLock::new(());

#[derive(Debug, Default)]
pub struct Outcome {
    pub seed: u64,
    pub story: String,
    /// Sorted by guarantee.
    pub violations: Vec<Violation>,
    pub log: Vec<String>,
    pub acknowledged: usize,
    pub deliveries: usize,
    /// At least this many deliveries were acknowledged without a write.
    pub unwritten: usize,
    pub virtual_time: Duration,
}

/// Plays the story of a seed. With `log_filter`, in the syntax of `RUST_LOG`, the outcome has a log.
#[must_use]
pub fn run(theme: StoryFamily, seed: u64, log_filter: Option<&str>) -> Outcome {
    let _alone = log_filter.map(|_| LOGGING.write());
    let _not_beside_a_log = log_filter.is_none().then(|| LOGGING.read());
    let mut random = Random::new(seed);
    let story = Story::new(theme, random.fork());
    let root = tempfile::tempdir_in(MEMORY_FILE_SYSTEM).or_else(|_| tempfile::tempdir()).expect("a directory");
    let (path, filter, title) = (root.path().to_owned(), log_filter.map(str::to_owned), story.to_string());
    let (outcome_tx, outcome) = sync_channel(1);
    let thread = std::thread::Builder::new().name(format!("seed-{seed}")).stack_size(16 << 20);
    thread.spawn(move || outcome_tx.send(play_and_check(&story, &path, random, filter.as_deref()))).expect("a thread");
    let outcome = outcome.recv_timeout(SEED_TIMEOUT).unwrap_or_else(|error| {
        let text = format!("the story did not end: {error}");
        Outcome { violations: vec![Violation { guarantee: Guarantee::NoCrash, text }], ..Outcome::default() }
    });
    Outcome { seed, story: title, ..outcome }
}

/// Plays many seeds on some threads, and reports each outcome at once.
pub fn run_all(theme: StoryFamily, seeds: Range<u64>, threads: usize, report: impl Fn(Outcome) + Sync) {
    let next = AtomicU64::new(seeds.start);
    let take = || Some(next.fetch_add(1, Ordering::Relaxed)).filter(|seed| seeds.contains(seed));
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| std::iter::from_fn(take).for_each(|seed| report(run(theme, seed, None))));
        }
    });
}

fn play_and_check(story: &Story, root: &Path, random: Random, log_filter: Option<&str>) -> Outcome {
    let (observed, log): (Observations, _) = log::record(log_filter, || play::play(story, root, random));
    let mut violations = check::all_violations(&observed);
    violations.extend(log::take_panics().into_iter().map(|text| Violation { guarantee: Guarantee::NoCrash, text }));
    let root = root.display().to_string();
    Outcome {
        violations,
        log: log.into_iter().map(|line| line.replace(&root, "")).collect(),
        acknowledged: observed.messages.iter().filter(|message| message.acknowledged_at.is_some()).count()
            + observed.backlog.acknowledged()
            + observed.ledger.acknowledged(),
        deliveries: observed.subscriptions.values().map(|subscription| subscription.arrivals.len()).sum::<usize>()
            + observed.backlog.deliveries()
            + observed.ledger.deliveries(),
        unwritten: observed.unwritten as usize,
        virtual_time: Duration::from_millis(clock::now()),
        ..Outcome::default()
    }
}

/// One line: the story, the number of violations of each guarantee, and the first violation.
impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {} ({}):", self.seed, self.story)?;
        for same in self.violations.chunk_by(|one, other| one.guarantee == other.guarantee) {
            write!(f, " {} {:?};", same.len(), same[0].guarantee)?;
        }
        write!(f, " {}", self.violations.first().map_or("passed", |first| &first.text))
    }
}
