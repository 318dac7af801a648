//! The requests for the jobs of shared groups in an export. A node records the jobs that move between the members of a group
//! from [`RecordingStep::Start`] to [`RecordingStep::Finish`]. The field `since` of `ExportQuestion` carries these requests.

const PREFIX: &[u8] = b"jobs/";

/// Only nodes with this counter understand the requests. The others would take one for an outdated watermark.
pub const RECORDING_METRIC: &str = "messages.shared.moves.unrecorded";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordingStep {
    /// The answer has `is_without` if the node knows no shared group.
    Start = 0,
    Renew = 1,
    /// The answer is a part with the jobs. It has `is_unsettled` instead if the recording was lost.
    Finish = 2,
    /// The answer is a part with only the delayed messages, or empty.
    Delayed = 3,
}

impl RecordingStep {
    /// The value of `since`. `export` is a random number.
    #[must_use]
    pub fn encode(self, export: u64) -> Vec<u8> {
        [PREFIX, &[self as u8], &export.to_be_bytes()].concat()
    }

    /// `None` for a watermark, which has another length.
    #[must_use]
    pub fn decode(since: &[u8]) -> Option<(Self, u64)> {
        let (step, export) = since.strip_prefix(PREFIX)?.split_first()?;
        let step = [Self::Start, Self::Renew, Self::Finish, Self::Delayed].get(usize::from(*step))?;
        Some((*step, u64::from_be_bytes(export.try_into().ok()?)))
    }
}
