//! The operator's log filter, and the modules whose level is raised temporarily. The caller must reset them when they
//! expire.

use std::time::{Duration, Instant};

use crate::time::{millis, wall_millis};

const MAX_RAISED_LEVELS: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Raised {
    pub target: String,
    /// For example `debug`.
    pub level: String,
    /// Milliseconds since 1970.
    pub until: u64,
    deadline: Instant,
}

#[derive(Debug)]
pub(super) struct Filters {
    /// The filter of the operator, without raised levels.
    pub(super) base: String,
    raised: Vec<Raised>,
}

impl Filters {
    pub(super) const fn new() -> Self {
        Self { base: String::new(), raised: Vec::new() }
    }

    /// Raises the level of a target, or replaces an earlier raise. Fails if there are too many.
    pub(super) fn raise(&mut self, target: &str, level: &str, lasts: Duration) -> Result<(), String> {
        self.raised.retain(|one| one.target != target);
        if self.raised.len() >= MAX_RAISED_LEVELS {
            return Err(format!("{MAX_RAISED_LEVELS} modules have extra logging already: wait until one ends"));
        }
        let until = wall_millis().saturating_add(millis(lasts));
        self.raised.push(Raised {
            target: target.into(),
            level: level.into(),
            until,
            deadline: Instant::now() + lasts,
        });
        Ok(())
    }

    /// Removes expired raises. Returns whether there were any.
    pub(super) fn expire(&mut self, now: Instant) -> bool {
        let before = self.raised.len();
        self.raised.retain(|one| one.deadline > now);
        self.raised.len() < before
    }

    pub(super) fn raised(&self) -> &[Raised] {
        &self.raised
    }

    /// The filter in force. If a target has two directives, the later one wins.
    pub(super) fn text(&self) -> String {
        self.raised.iter().fold(self.base.clone(), |text, one| format!("{text},{}={}", one.target, one.level))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raised_level_expires() {
        let mut filters = Filters { base: "warn,brokerd::cluster=error".into(), ..Filters::new() };
        let minute = Duration::from_secs(60);
        assert_eq!(filters.raise("brokerd::cluster", "debug", minute), Ok(()));
        assert_eq!(filters.raise("brokerd::clients", "debug", 2 * minute), Ok(()));
        assert_eq!(filters.text(), "warn,brokerd::cluster=error,brokerd::cluster=debug,brokerd::clients=debug");
        assert_eq!(filters.raise("brokerd::cluster", "trace", minute), Ok(()), "once more, and not twice");
        assert_eq!(filters.text(), "warn,brokerd::cluster=error,brokerd::clients=debug,brokerd::cluster=trace");
        let later = Instant::now() + minute;
        assert!(filters.expire(later) && !filters.expire(later));
        assert_eq!(filters.text(), "warn,brokerd::cluster=error,brokerd::clients=debug");
    }
}
