//! Steps that several scenarios have in common.

use crate::failure::Failure;
use crate::fleet::{ClientPool, Event};
use crate::process::now;
use crate::traffic::pause;

/// Gives the broker's memory `time` to settle, because no event reports that. Returns the number of connections that
/// broke meanwhile.
pub(super) fn wait_for_memory_to_settle(fleet: &mut ClientPool, time: std::time::Duration) -> Result<u64, Failure> {
    let (until, mut broken) = (now() + time.as_nanos() as u64, 0);
    while now() < until {
        let left = std::time::Duration::from_nanos(until.saturating_sub(now()));
        fleet.turn(left, &mut |_, event, _| {
            broken += u64::from(matches!(event, Event::Closed(_)));
        })?;
        if fleet.open_count() == 0 {
            pause(std::time::Duration::from_nanos(until.saturating_sub(now())));
        }
    }
    Ok(broken)
}
