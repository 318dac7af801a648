//! The cursors in a session's record.

use store::RetainedCursor;

use super::{RetainedReplay, RetainedReplays};

impl RetainedReplays {
    /// About how many bytes the cursors add to the record.
    pub(crate) fn size_in_record(&self) -> usize {
        self.cursors().map(|(_, after)| size_of::<RetainedCursor>() + after.map_or(0, str::len)).sum()
    }

    pub(crate) fn to_stored(&self) -> Vec<RetainedCursor> {
        self.cursors().map(|(serial, after)| RetainedCursor { serial, after: after.map(Into::into) }).collect()
    }

    pub(crate) fn restore(cursors: Vec<RetainedCursor>) -> Self {
        let mut replays = Self::default();
        for RetainedCursor { serial, after } in cursors {
            replays.0.get_or_insert_default().running.insert(serial, RetainedReplay::after(after));
        }
        replays
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replay_goes_on_unless_it_waits_for_its_suback() {
        let mut replays = RetainedReplays::default();
        replays.start(1, true);
        replays.advance(1, Some(RetainedReplay::after(Some("a".into()))));
        assert!(RetainedReplays::restore(replays.to_stored()).cursors().eq([(1, Some("a"))]));
        replays.request(1);
        assert!(RetainedReplays::restore(replays.to_stored()).cursors().eq([(1, None)]));
    }
}
