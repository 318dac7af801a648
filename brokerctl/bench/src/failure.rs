//! Why a run has no report. Each kind has its own exit code in brokerctl.

use std::fmt;

#[derive(Debug)]
pub enum Failure {
    Failed(String),
    Usage(String),
    Unauthorised(String),
    Unreachable(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Failed(why) | Self::Usage(why) | Self::Unauthorised(why) | Self::Unreachable(why)) = self;
        f.write_str(why)
    }
}
