//! Facts about the EMQX installation, besides its settings.

use super::super::paths::Paths;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Version {
    #[value(name = "5")]
    Five,
    #[value(name = "6")]
    Six,
}

/// A release of EMQX, such as 5.8.9.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Release([u32; 3]);

impl Release {
    /// From this release on, a hexadecimal hash matches in upper case too.
    pub(super) const ANY_CASE_HASHES: Self = Self([5, 8, 5]);
    /// From this release on, the claim `aud` of a token may be a list.
    pub(super) const AUDIENCE_LISTS: Self = Self([6, 0, 2]);

    /// Reads the numbers at the beginning of a text such as `5.8.9-rc.1`. A missing one counts as 0.
    pub(super) fn parse(text: &str) -> Self {
        let dotted = text.split(|c: char| !c.is_ascii_digit() && c != '.').next().unwrap_or_default();
        let mut numbers = dotted.split('.').map(|number| number.parse().unwrap_or(0));
        Self([(); 3].map(|()| numbers.next().unwrap_or(0)))
    }

    pub(super) const fn version(self) -> Option<Version> {
        match self.0[0] {
            5 => Some(Version::Five),
            6 => Some(Version::Six),
            _ => None,
        }
    }

    /// The earliest release that EMQX can have, with this version and the release that its archive names.
    pub(super) fn earliest(version: Option<Version>, of_archive: Option<Self>) -> Self {
        let first = Self([if version == Some(Version::Six) { 6 } else { 5 }, 0, 0]);
        of_archive.filter(|release| release.version() == version).unwrap_or(first)
    }
}

pub(super) struct EmqxContext<'a> {
    pub(super) paths: &'a Paths,
    pub(super) version: Option<Version>,
    /// Later releases accept more logins, so in doubt this is the earliest.
    pub(super) release: Release,
    /// Whether `EMQX_SECURITY_PROFILE` is `hardened`, which has stricter defaults.
    pub(super) is_hardened: bool,
}
