use std::error::Error;
use std::{fmt, io};

use proto::admin::Silent;
use tonic::{Code, Status};

use files::words::printable;

#[derive(Debug)]
pub(crate) enum Failure {
    /// Exit code 1.
    Failed(String),
    /// Exit code 2.
    Usage(String),
    /// Exit code 3: these running members did not answer.
    Partial(Vec<Silent>),
    /// Exit code 4.
    NotFound(String),
    /// Exit code 5.
    Unauthorised(String),
    /// Exit code 6.
    Unreachable(String),
    /// Exit code 8, if requested: there are warnings.
    Warning,
    /// Exit code 9, if requested: there are critical problems.
    Critical,
    /// Exit code 0: the reader of the output closed it.
    Closed,
}

impl Failure {
    /// For a command that the failing members all refused with a reason.
    pub(crate) fn refused(by: &[Silent]) -> Self {
        Self::Failed(format_node_errors(by))
    }

    /// For an answer that does not fit its question. Probably the broker has another version.
    pub(crate) fn unexpected() -> Self {
        Self::Failed("unexpected answer: the broker may have another version".into())
    }

    pub(crate) const fn code(&self) -> u8 {
        match self {
            Self::Closed => 0,
            Self::Failed(_) => 1,
            Self::Usage(_) => 2,
            Self::Partial(_) => 3,
            Self::NotFound(_) => 4,
            Self::Unauthorised(_) => 5,
            Self::Unreachable(_) => 6,
            Self::Warning => 8,
            Self::Critical => 9,
        }
    }
}

fn format_node_errors(nodes: &[Silent]) -> String {
    nodes.iter().map(|one| format!("`{}`: {}", one.node, one.reason)).collect::<Vec<_>>().join("; ")
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(why) | Self::Usage(why) | Self::NotFound(why) => f.write_str(&printable(why)),
            Self::Unauthorised(why) | Self::Unreachable(why) => f.write_str(&printable(why)),
            Self::Partial(silent) => write!(f, "no answer from {}", printable(&format_node_errors(silent))),
            Self::Warning | Self::Critical | Self::Closed => Ok(()),
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Self::Closed;
        }
        Self::Failed(format!("cannot write the output: {error}"))
    }
}

impl From<migrate::Error> for Failure {
    fn from(error: migrate::Error) -> Self {
        match error {
            migrate::Error::Usage(why) => Self::Usage(why),
            migrate::Error::Failed(why) => Self::Failed(why),
        }
    }
}

impl From<serde_json::Error> for Failure {
    fn from(error: serde_json::Error) -> Self {
        io::Error::from(error).into()
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        // Only local errors have a source: the other side closed the connection, or does not speak gRPC.
        if let Some(source) = status.source() {
            let mut deepest = source;
            while let Some(source) = deepest.source() {
                deepest = source;
            }
            return Self::Unreachable(format!("lost the connection to the broker: {deepest}"));
        }
        let message = status.message().to_owned();
        match status.code() {
            Code::Unauthenticated | Code::PermissionDenied => Self::Unauthorised(message),
            Code::NotFound => Self::NotFound(message),
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => Self::Unreachable(message),
            Code::Unimplemented => {
                Self::Failed("the broker has another version, which does not support this command".into())
            }
            _ => Self::Failed(message),
        }
    }
}
