//! Facts about the EMQX installation, besides its settings.

use std::fmt;

use super::super::paths::Paths;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Version {
    Five,
    Six,
}

/// A release of EMQX, such as 5.8.9.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Release(pub(super) [u32; 3]);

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

    /// The earliest release that EMQX can have.
    pub(super) const fn first_of(version: Option<Version>) -> Self {
        Self([if matches!(version, Some(Version::Six)) { 6 } else { 5 }, 0, 0])
    }

    /// Whether `{allow, all}` covers the topics that begin with `$`. For a while, it meant the same as `#`.
    pub(super) fn allows_dollar_topics_to_all(self) -> bool {
        self < Self([5, 8, 1]) || Since(&[Self([5, 8, 9]), Self([5, 10, 1]), Self([6, 0, 1])]).includes(self)
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}

/// The first releases with a change, in ascending order. EMQX maintains several series, such as 5.8 and 5.10, at a time.
pub(super) struct Since(pub(super) &'static [Release]);

impl Since {
    pub(super) fn includes(&self, release: Release) -> bool {
        let of_series = self.0.iter().find(|first| first.0[..2] == release.0[..2]);
        of_series.or(self.0.last()).is_some_and(|first| release >= *first)
    }
}

impl fmt::Display for Since {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.last().map_or(Ok(()), |last| last.fmt(f))
    }
}

/// The value of `--emqx-version`.
#[derive(Clone, Copy, Debug)]
pub(super) struct NamedVersion {
    pub(super) version: Version,
    pub(super) release: Option<Release>,
}

impl NamedVersion {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (release, parts) = (Release::parse(text), text.split('.'));
        let is_numeric = parts.clone().all(|part| part.parse::<u32>().is_ok());
        match (release.version().filter(|_| is_numeric), parts.count()) {
            (Some(version), 1) => Ok(Self { version, release: None }),
            (Some(version), 3) => Ok(Self { version, release: Some(release) }),
            _ => Err("write 5, 6, or a release with three numbers, such as 5.8.9".into()),
        }
    }
}

pub(super) struct EmqxContext<'a> {
    pub(super) paths: &'a Paths,
    pub(super) version: Option<Version>,
    /// Later releases accept more logins, so in doubt this is the earliest.
    pub(super) release: Release,
    /// From the archive, the command line or the tag of an image.
    pub(super) exact_release: Option<Release>,
    /// Whether the settings include those of `base.hocon`.
    pub(super) has_base_file: bool,
    /// `--allow-later-features`
    pub(super) allows_later_features: bool,
    /// Whether `EMQX_SECURITY_PROFILE` is `hardened`, which has stricter defaults.
    pub(super) is_hardened: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_series_has_its_own_first_release() {
        let since = Since(&[Release([5, 8, 9]), Release([5, 10, 1])]);
        let with = ["5.8.9", "5.8.10", "5.10.1", "6.0.0"];
        for release in with.into_iter().chain(["5.7.20", "5.8.8", "5.9.1", "5.10.0"]) {
            assert_eq!(since.includes(Release::parse(release)), with.contains(&release), "{release}");
        }
    }
}
