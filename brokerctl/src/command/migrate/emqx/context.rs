//! Facts about the EMQX installation, besides its settings.

use super::super::paths::Paths;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Version {
    #[value(name = "5")]
    Five,
    #[value(name = "6")]
    Six,
}

pub(super) struct EmqxContext<'a> {
    pub(super) paths: &'a Paths,
    pub(super) version: Option<Version>,
    /// Whether `EMQX_SECURITY_PROFILE` is `hardened`, which has stricter defaults.
    pub(super) is_hardened: bool,
}
