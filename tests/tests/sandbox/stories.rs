//! Random histories of clusters with three and five nodes, each from a seed, and those that once failed. No guarantee may
//! be broken.

use std::time::Duration;

use guarantees::Violation;
use tests::seed::Seeded;
use tests::stories::{Abilities, FaultLevel, Story, StoryRunner, generate, replay, shrink};

/// The number of nodes in each cluster. The clusters share the seeds.
const THEATRES: [usize; 3] = [3, 3, 5];
const SHRINKING: Duration = Duration::from_secs(60);
/// A story that takes longer hangs.
const LONGEST: Duration = Duration::from_secs(120);

/// `BROKERD_HISTORIES` sets the number of stories, and `BROKERD_TEST_SEED` the first seed. A failing story is printed
/// shortened, in the format of the files in `tests/stories`.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn random_histories_keep_every_promise() {
    random_histories(Abilities::NOW).await;
}

/// The same with copies of sessions on other nodes. Sessions outlive their node.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn random_histories_keep_every_promise_with_copies() {
    random_histories(Abilities::with_copies("disk")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn random_histories_keep_every_promise_with_copies_in_memory() {
    random_histories(Abilities::with_copies("memory")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn random_histories_keep_every_promise_with_presence() {
    random_histories(Abilities { has_presence: true, ..Abilities::NOW }).await;
}

async fn random_histories(abilities: Abilities) {
    let count = std::env::var("BROKERD_HISTORIES").map_or(6, |count| count.parse().expect("a number"));
    let first = Seeded::announce("histories").first();
    let playing = THEATRES.iter().enumerate().map(|(place, nodes)| {
        let seeds = (0..count).filter(move |number| number % THEATRES.len() as u64 == place as u64);
        tokio::spawn(play_all(*nodes, seeds.map(move |number| first.wrapping_add(number)).collect(), abilities))
    });
    let playing: Vec<_> = playing.collect();
    let mut failures = vec![];
    for runner in playing {
        failures.extend(runner.await.expect("a runner that has not panicked"));
    }
    assert!(failures.is_empty(), "{} histories broke a guarantee:\n{}", failures.len(), failures.join("\n"));
}

/// Returns a text for each failure. Stops after the third.
async fn play_all(nodes: usize, seeds: Vec<u64>, abilities: Abilities) -> Vec<String> {
    let mut runner = StoryRunner::open(nodes, abilities).await;
    let mut failures = vec![];
    for seed in seeds {
        let story = generate(seed, nodes, fault_level(seed, abilities));
        let broken = tokio::time::timeout(LONGEST, runner.play(&story, abilities)).await;
        let broken = broken.unwrap_or_else(|_| panic!("seed {seed} hangs:\n{story}"));
        if broken.is_empty() {
            continue;
        }
        eprintln!("seed {seed} on {nodes} nodes broke:\n{}\n{story}", lines(&broken));
        let is_shrunk = std::env::var_os("BROKERD_HISTORIES_SHRINK").is_none_or(|is| is != "0");
        let patience = if is_shrunk { SHRINKING } else { Duration::ZERO };
        let (story, broken) = shrink(&story, &broken, patience, abilities).await;
        failures.push(format!("# seed {seed}\n{}{story}", lines(&broken)));
        if failures.len() == 3 {
            break;
        }
        runner = StoryRunner::open(nodes, abilities).await;
    }
    failures
}

/// Every other seed gives a storm. With replicas, clients roam through a partition in every third of those.
/// `BROKERD_HISTORIES_STORM` is 1 for storms only, 0 for none, and `roaming` for such partitions only.
fn fault_level(seed: u64, abilities: Abilities) -> FaultLevel {
    let asked = std::env::var("BROKERD_HISTORIES_STORM").unwrap_or_default();
    if abilities.copied.is_some() && (asked == "roaming" || asked != "0" && seed.is_multiple_of(6)) {
        return FaultLevel::Roaming;
    }
    let is_storm = asked == "1" || asked != "0" && seed.is_multiple_of(2);
    if is_storm { FaultLevel::Storm } else { FaultLevel::Calm }
}

fn lines(broken: &[Violation]) -> String {
    broken.iter().take(10).map(|one| format!("# {:?}: {}\n", one.guarantee, one.text.replace('\n', "\n#   "))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn what_once_broke_a_promise_does_not_again() {
    replay_all("stories", Abilities::NOW).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn nor_does_what_broke_one_with_copies() {
    replay_all("stories/replicas", Abilities::with_copies("disk")).await;
}

async fn replay_all(directory: &str, abilities: Abilities) {
    let directory = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(directory);
    let mut files: Vec<_> = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "story"));
    files.sort();
    assert!(!files.is_empty(), "there are stories");
    for file in files {
        let story: Story = std::fs::read_to_string(&file).unwrap().parse().unwrap();
        let broken = replay(&story, abilities).await;
        assert!(broken.is_empty(), "{}:\n{}{story}", file.display(), lines(&broken));
    }
}
