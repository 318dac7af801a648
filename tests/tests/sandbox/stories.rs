//! Checks the guarantees in random stories of three and five nodes, and in the saved stories that once failed.

use std::time::Duration;

use guarantees::Violation;
use tests::seed::Rng;
use tests::stories::{ClusterSetup, FaultLevel, Story, StoryRunner, generate, replay, shrink};

/// The number of nodes in each cluster. The clusters share the seeds.
const CLUSTER_SIZES: [usize; 3] = [3, 3, 5];
const SHRINK_TIMEOUT: Duration = Duration::from_secs(60);
/// A story that takes longer hangs.
const STORY_TIMEOUT: Duration = Duration::from_secs(120);

/// `BROKERD_HISTORIES` sets the number of stories, and `BROKERD_TEST_SEED` the first seed. A failing story is printed
/// shortened, in the format of the files in `tests/stories`.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn random_stories_keep_all_guarantees() {
    random_stories(ClusterSetup::DEFAULT).await;
}

/// The same with replicas. Sessions outlive their node.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn random_stories_keep_all_guarantees_with_replicas() {
    random_stories(ClusterSetup::with_replicas("disk")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn random_stories_keep_all_guarantees_with_replicas_in_memory() {
    random_stories(ClusterSetup::with_replicas("memory")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn random_stories_keep_all_guarantees_with_presence() {
    random_stories(ClusterSetup { has_presence: true, ..ClusterSetup::DEFAULT }).await;
}

async fn random_stories(setup: ClusterSetup) {
    let count = std::env::var("BROKERD_HISTORIES").map_or(6, |count| count.parse().expect("a number"));
    let first = Rng::from_env("stories").seed();
    let playing = CLUSTER_SIZES.iter().enumerate().map(|(place, nodes)| {
        let seeds = (0..count).filter(move |number| number % CLUSTER_SIZES.len() as u64 == place as u64);
        tokio::spawn(play_all(*nodes, seeds.map(move |number| first.wrapping_add(number)).collect(), setup))
    });
    let playing: Vec<_> = playing.collect();
    let mut failures = vec![];
    for runner in playing {
        failures.extend(runner.await.expect("a runner that has not panicked"));
    }
    assert!(failures.is_empty(), "{} stories violated a guarantee:\n{}", failures.len(), failures.join("\n"));
}

/// Returns a text for each failure. Stops after the third.
async fn play_all(nodes: usize, seeds: Vec<u64>, setup: ClusterSetup) -> Vec<String> {
    let mut runner = StoryRunner::open(nodes, setup).await;
    let mut failures = vec![];
    for seed in seeds {
        let story = generate(seed, nodes, fault_level(seed, setup));
        let violations = tokio::time::timeout(STORY_TIMEOUT, runner.play(&story, setup)).await;
        let violations = violations.unwrap_or_else(|_| panic!("seed {seed} hangs:\n{story}"));
        if violations.is_empty() {
            continue;
        }
        eprintln!("seed {seed} on {nodes} nodes failed:\n{}\n{story}", format_violations(&violations));
        let is_shrunk = std::env::var_os("BROKERD_HISTORIES_SHRINK").is_none_or(|is| is != "0");
        let time_limit = if is_shrunk { SHRINK_TIMEOUT } else { Duration::ZERO };
        let (story, violations) = shrink(&story, &violations, time_limit, setup).await;
        failures.push(format!("# seed {seed}\n{}{story}", format_violations(&violations)));
        if failures.len() == 3 {
            break;
        }
        runner = StoryRunner::open(nodes, setup).await;
    }
    failures
}

/// Every other seed gives a storm. With replicas, clients roam through a partition in every third of those.
/// `BROKERD_HISTORIES_STORM` is 1 for storms only, 0 for none, and `roaming` for such partitions only.
fn fault_level(seed: u64, setup: ClusterSetup) -> FaultLevel {
    let asked = std::env::var("BROKERD_HISTORIES_STORM").unwrap_or_default();
    if setup.replica_backend.is_some() && (asked == "roaming" || asked != "0" && seed.is_multiple_of(6)) {
        return FaultLevel::Roaming;
    }
    let is_storm = asked == "1" || asked != "0" && seed.is_multiple_of(2);
    if is_storm { FaultLevel::Storm } else { FaultLevel::Calm }
}

fn format_violations(violations: &[Violation]) -> String {
    let line = |one: &Violation| format!("# {:?}: {}\n", one.guarantee, one.text.replace('\n', "\n#   "));
    violations.iter().take(10).map(line).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn saved_stories_keep_all_guarantees() {
    replay_all("stories", ClusterSetup::DEFAULT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn saved_stories_keep_all_guarantees_with_replicas() {
    replay_all("stories/replicas", ClusterSetup::with_replicas("disk")).await;
}

async fn replay_all(directory: &str, setup: ClusterSetup) {
    let directory = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(directory);
    let mut files: Vec<_> = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "story"));
    files.sort();
    assert!(!files.is_empty(), "there are stories");
    for file in files {
        let story: Story = std::fs::read_to_string(&file).unwrap().parse().unwrap();
        let violations = replay(&story, setup).await;
        assert!(violations.is_empty(), "{}:\n{}{story}", file.display(), format_violations(&violations));
    }
}
