//! The releases of EMQX, and which of them an installation may have.

use std::fmt;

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
    /// From this release on, the claim `iat` of a token may be in the future.
    pub(super) const ANY_ISSUE_TIME: Self = Self([5, 8, 0]);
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
    fn includes(&self, release: Release) -> bool {
        let of_series = self.0.iter().find(|first| first.0[..2] == release.0[..2]);
        of_series.or(self.0.last()).is_some_and(|first| release >= *first)
    }
}

impl fmt::Display for Since {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.last().map_or(Ok(()), |last| last.fmt(f))
    }
}

/// The releases whose numbers begin alike, such as those of `5`, `5.8` or `5.8.9`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Releases {
    first: Release,
    last: Release,
}

impl Releases {
    pub(super) const ALL: Self = Self { first: Release([5, 0, 0]), last: Release([6, u32::MAX, u32::MAX]) };
    pub(super) const OF_6: Self = Self { first: Release([6, 0, 0]), ..Self::ALL };

    pub(super) const fn exactly(release: Release) -> Self {
        Self { first: release, last: release }
    }

    /// Reads the value of `--emqx-version`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let refusal = || "write 5, 6, a series such as 5.8, or a release such as 5.8.9".to_owned();
        let numbers: Vec<u32> = text.split('.').map(str::parse).collect::<Result<_, _>>().map_err(|_| refusal())?;
        let filled = |missing| Release([0, 1, 2].map(|at| numbers.get(at).copied().unwrap_or(missing)));
        let releases = Self { first: filled(0), last: filled(u32::MAX) };
        if numbers.len() <= 3 && releases.version().is_some() { Ok(releases) } else { Err(refusal()) }
    }

    /// Reads the tag of an image, such as `5.8` or `v5.0.3-elixir`.
    pub(super) fn of_tag(tag: &str) -> Option<Self> {
        let numbers = tag.trim_start_matches(['v', 'e']).split(|c: char| !c.is_ascii_digit() && c != '.').next()?;
        Self::parse(numbers.trim_end_matches('.')).ok()
    }

    pub(super) const fn first(self) -> Release {
        self.first
    }

    pub(super) const fn version(self) -> Option<Version> {
        if self.first.0[0] == self.last.0[0] { self.first.version() } else { None }
    }

    pub(super) fn is_exact(self) -> bool {
        self.first == self.last
    }

    pub(super) fn contains(self, other: Self) -> bool {
        self.first <= other.first && other.last <= self.last
    }

    /// A change reaches later series too, so the first release decides.
    pub(super) fn all_have(self, change: &Since) -> bool {
        change.includes(self.first)
    }

    pub(super) fn none_has(self, change: &Since) -> bool {
        !change.includes(self.last) && !change.0.iter().any(|first| self.contains(Self::exactly(*first)))
    }

    /// Whether `{allow, all}` covers the topics that begin with `$`. For a while, it meant the same as `#`.
    pub(super) fn allow_dollar_topics_to_all(self) -> bool {
        const AGAIN: Since = Since(&[Release([5, 8, 9]), Release([5, 10, 1]), Release([6, 0, 1])]);
        self.last < Release([5, 8, 1]) || self.all_have(&AGAIN)
    }
}

impl fmt::Display for Releases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = self.first.0.iter().zip(self.last.0).take_while(|(first, last)| *first == last);
        let numbers: Vec<_> = known.map(|(number, _)| number.to_string()).collect();
        if numbers.is_empty() { f.write_str("5 or 6") } else { f.write_str(&numbers.join(".")) }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn each_series_has_its_own_first_release() {
        let since = Since(&[Release([5, 8, 9]), Release([5, 10, 1]), Release([6, 0, 1])]);
        for (names, all_have, none_has) in [
            (&["5.8.9", "5.8.10", "5.10.1", "6.1"][..], true, false),
            (&["5.7.20", "5.7", "5.8.8", "5.9", "5.10.0", "6.0.0"], false, true),
            (&["5.8", "5.10", "5", "6"], false, false),
        ] {
            for name in names {
                let releases = Releases::parse(name).unwrap();
                assert_eq!((releases.all_have(&since), releases.none_has(&since)), (all_have, none_has), "{name}");
                assert_eq!(releases.to_string(), *name);
            }
        }
    }
}
