//! Why a payload cannot be decoded or encoded.

use std::fmt;

use crate::compression::MAX_UNPACKED_BYTES;
use crate::scan::{MAX_DEPTH, MAX_ELEMENTS};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    Invalid(String),
    TooDeep,
    TooManyElements,
    /// The result would exceed the size that the caller allows.
    TooLarge,
    UnpacksTooLarge,
}

impl Error {
    /// Shortens the reason, because it may quote the input.
    pub(crate) fn invalid(why: impl fmt::Display) -> Self {
        Self::Invalid(why.to_string().chars().take(400).collect())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid(why) => write!(f, "not a valid Sparkplug B payload: {why}"),
            Self::TooDeep => write!(f, "the Sparkplug B payload is nested more than {MAX_DEPTH} levels deep"),
            Self::TooManyElements => {
                write!(f, "the Sparkplug B payload has more than {MAX_ELEMENTS} metrics, properties and cells")
            }
            Self::TooLarge => f.write_str("the decoded Sparkplug B payload is too large"),
            Self::UnpacksTooLarge => {
                write!(f, "the compressed Sparkplug B payload unpacks to more than {} MiB", MAX_UNPACKED_BYTES >> 20)
            }
        }
    }
}

impl std::error::Error for Error {}
