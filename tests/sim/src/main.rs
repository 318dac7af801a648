//! Plays one seed with its log, or a range of seeds.

use std::io::Write;
use std::ops::Range;
use std::process::{Command, ExitCode};

use guarantees::Guarantee;
use parking_lot::Mutex;
use sim::{Outcome, StoryFamily};

const USAGE: &str = "\
usage: sim [THEME] SEED                   prints the story and its log; RUST_LOG filters it (default: info)
       sim [THEME] FIRST..END [THREADS]   prints one line for each seed that fails
themes: faults (default), overlap, import, drain, offline, rejoin, shutdown, firewall, partition, history,
        outage, backlog, exclusive, operator, operator-unreplicated, operator-database, snapshot";
/// A killed node does not free everything, so one process would run out of files after some 200 seeds of an operator.
const SEEDS_PER_PROCESS: u64 = 100;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let named = StoryFamily::ALL.into_iter().find(|(name, _)| arguments.first().is_some_and(|first| first == name));
    let theme = named.unwrap_or(StoryFamily::ALL[0]);
    let has_passed = match &arguments[usize::from(named.is_some())..] {
        [seed] if !seed.contains("..") => seed.parse().ok().map(|seed| run_one(theme.1, seed)),
        [seeds] => range(seeds).map(|seeds| run_many(theme, seeds, 1)),
        [seeds, threads] => range(seeds)
            .zip(threads.parse().ok().filter(|count| *count > 0))
            .map(|(seeds, threads)| run_many(theme, seeds, threads)),
        _ => None,
    };
    let Some(has_passed) = has_passed else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    ExitCode::from(u8::from(!has_passed))
}

fn range(text: &str) -> Option<Range<u64>> {
    let (first, end) = text.split_once("..")?;
    Some(first.parse().ok()?..end.parse().ok()?)
}

fn run_one(theme: StoryFamily, seed: u64) -> bool {
    let outcome = sim::run(theme, seed, Some(&std::env::var("RUST_LOG").unwrap_or_else(|_| "info".to_owned())));
    let violations =
        outcome.violations.iter().map(|violation| format!("{:?}: {}", violation.guarantee, violation.text));
    let lines = [outcome.story.clone()].into_iter().chain(outcome.log.clone()).chain(violations);
    let mut output = std::io::stdout().lock();
    let _ = lines.chain([outcome.to_string()]).try_for_each(|line| writeln!(output, "{line}")); // `head` may have gone
    outcome.violations.is_empty()
}

fn run_many((name, theme): (&str, StoryFamily), seeds: Range<u64>, threads: usize) -> bool {
    if seeds.end.saturating_sub(seeds.start) > SEEDS_PER_PROCESS {
        let play = |first: u64| {
            let part = format!("{first}..{}", seeds.end.min(first.saturating_add(SEEDS_PER_PROCESS)));
            let status = std::env::current_exe()
                .and_then(|own| Command::new(own).args([name, &part, &threads.to_string()]).status());
            status.inspect_err(|error| eprintln!("cannot start another process: {error}")).is_ok_and(|it| it.success())
        };
        return seeds.clone().step_by(SEEDS_PER_PROCESS as usize).filter(|first| !play(*first)).count() == 0;
    }
    let outcomes = Mutex::new(Vec::new());
    sim::run_all(theme, seeds, threads, |outcome| {
        if !outcome.violations.is_empty() {
            println!("{outcome}");
        }
        outcomes.lock().push(outcome);
    });
    let outcomes = outcomes.into_inner();
    let sum = |of: fn(&Outcome) -> usize| outcomes.iter().map(of).sum::<usize>();
    let failed = sum(|outcome| usize::from(!outcome.violations.is_empty()));
    println!(
        "{failed} of {} seeds failed, {} with lost messages ({} messages acknowledged, {} delivered, {} of them without a write, {} s of virtual time)",
        outcomes.len(),
        sum(|outcome| usize::from(outcome.violations.iter().any(|violation| violation.guarantee == Guarantee::NoLoss))),
        sum(|outcome| outcome.acknowledged),
        sum(|outcome| outcome.deliveries),
        sum(|outcome| outcome.unwritten),
        sum(|outcome| outcome.virtual_time.as_secs() as usize),
    );
    failed == 0
}
