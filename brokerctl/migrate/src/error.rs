//! Why a migration has written nothing.

#[derive(Debug)]
pub enum Error {
    /// The input or the command line must change.
    Usage(String),
    Failed(String),
}
