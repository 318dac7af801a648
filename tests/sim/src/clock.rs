//! Virtual time. Each process has its own clock, which may lag a little behind that of the world.

use std::cell::Cell;
use std::time::Duration;

use platform::simulation;

/// Since the start of the story.
pub(crate) type Millis = u64;

/// The wall clock at the start of every story, since 1970.
pub(crate) const START: Duration = Duration::from_secs(1_800_000_000);

thread_local! {
    static WORLD_TIME: Cell<Millis> = const { Cell::new(0) };
}

/// The time of the process that runs, or else that of the world.
pub(crate) fn now() -> Millis {
    simulation::with(|machine| (machine.wall() - START).as_millis() as Millis).unwrap_or_else(|| WORLD_TIME.get())
}

pub(crate) fn set(now: Millis) {
    WORLD_TIME.set(now);
}

pub(crate) fn seconds(time: Millis) -> String {
    format!("{}.{:03}", time / 1000, time % 1000)
}
