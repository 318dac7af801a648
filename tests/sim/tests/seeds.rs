//! A few seeds for every run of the tests. `sim 0..2000` plays more.

use parking_lot::Mutex;

#[test]
fn first_seeds_keep_all_guarantees() {
    let (failures, deliveries, unwritten) = (Mutex::new(Vec::new()), Mutex::new(0), Mutex::new(0));
    sim::run_all(0..20, 2, |outcome| {
        *deliveries.lock() += outcome.deliveries;
        *unwritten.lock() += outcome.unwritten;
        if !outcome.violations.is_empty() {
            failures.lock().push(outcome.to_string());
        }
    });
    let failures = failures.into_inner();
    assert!(failures.is_empty(), "`sim SEED` prints the log of a seed\n{}", failures.join("\n"));
    assert!(deliveries.into_inner() > 2000, "the clients hardly got any messages");
    assert!(unwritten.into_inner() > 200, "the write delay hardly saved any writes");
}

#[test]
fn a_seed_gives_the_same_log_twice() {
    for seed in 0..2 {
        let [first, second] = [seed; 2].map(|seed| sim::run(seed, Some("trace")).log);
        assert!(first.iter().any(|line| line.contains(" n1 ")), "seed {seed}: the log has no line of a node");
        let difference = first.iter().zip(&second).find(|(first, second)| first != second);
        assert_eq!(difference, None, "seed {seed}");
        assert_eq!(first.len(), second.len(), "seed {seed}");
    }
}
