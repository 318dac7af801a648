//! Delays a node whose joins keep failing, because each join pauses the cluster. The members keep this state, so that it
//! also covers a node that crashes in each attempt. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::timeouts::JOIN_BACKOFF;
use super::view::{Departure, View};

/// An entry ends with a complete join, or when its node has not tried for the longest delay.
#[derive(Default)]
pub(super) struct JoinBackoff(BTreeMap<String, FailedJoin>);

struct FailedJoin {
    at: Instant,
    delay: Duration,
}

impl JoinBackoff {
    /// Records the joins that end with `view`. A first failure has no delay, unless it has caused a long pause.
    pub(super) fn on_view(&mut self, before: &View, view: &View, was_pause_long: bool, now: Instant) {
        for joiner in before.members.iter().filter(|member| member.joined > view.served_round) {
            let former = view.former.iter().find(|it| it.name == joiner.name && it.generation == joiner.generation);
            if former.is_none_or(|former| former.departure != Departure::Fenced) {
                continue;
            }
            let delay = match self.0.get(&joiner.name) {
                Some(last) => (last.delay * 2).clamp(*JOIN_BACKOFF.start(), *JOIN_BACKOFF.end()),
                None if was_pause_long => *JOIN_BACKOFF.start(),
                None => Duration::ZERO,
            };
            tracing::warn!(node = joiner.name, ?delay, "a node has failed to join, and may try again after a delay");
            self.0.insert(joiner.name.clone(), FailedJoin { at: now, delay });
        }
        self.0.retain(|name, failed| match view.member(name) {
            Some(member) => member.joined > view.served_round,
            None => now < failed.at + failed.delay + *JOIN_BACKOFF.end(),
        });
    }

    pub(super) fn delayed(&self, now: Instant) -> Vec<String> {
        self.0.iter().filter(|(_, failed)| now < failed.at + failed.delay).map(|(name, _)| name.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Former, Member};

    #[test]
    fn delay_grows_until_a_join_is_complete() {
        let joining = View { members: vec![Member { joined: 1, ..Member::default() }], ..View::default() };
        let former = vec![Former { name: String::new(), generation: 0, departure: Departure::Fenced }];
        let fenced = View { former, ..View::default() };
        let now = Instant::now();
        let fail = |backoff: &mut JoinBackoff, was_pause_long| {
            backoff.on_view(&fenced, &joining, false, now);
            backoff.on_view(&joining, &fenced, was_pause_long, now);
            (0..999).filter(|second| !backoff.delayed(now + Duration::from_secs(*second)).is_empty()).count()
        };
        let mut backoff = JoinBackoff::default();
        assert_eq!([(); 7].map(|()| fail(&mut backoff, false)), [0, 30, 60, 120, 240, 300, 300]);
        backoff.on_view(&joining, &View { served_round: 1, ..joining.clone() }, false, now);
        assert!(backoff.delayed(now).is_empty());
        assert_eq!(fail(&mut backoff, true), 30);
    }
}
