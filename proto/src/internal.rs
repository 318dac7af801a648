//! Connects the crates of brokerd. Unstable: any release may change or remove these items.

pub use crate::job_recording::{RECORDING_METRIC, Step as RecordingStep};
pub use crate::lists::client_row::ClientRow;
pub use crate::lists::columns::CLIENT_ROWS;
