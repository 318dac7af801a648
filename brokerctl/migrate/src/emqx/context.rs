//! Facts about the EMQX installation, besides its settings.

use super::super::paths::Paths;
use super::super::report::{Location, Report};
use super::archive::Survey;
use super::releases::{Release, Releases, Version};
use crate::error::Error;

pub(super) struct EmqxContext<'a> {
    pub(super) paths: &'a Paths,
    pub(super) version: Option<Version>,
    /// The releases that EMQX may have. Several images may name different ones.
    pub(super) releases: Vec<Releases>,
    /// Whether the settings include those of `base.hocon`.
    pub(super) has_base_file: bool,
    /// `--allow-later-features`
    pub(super) allows_later_features: bool,
    /// Whether the archive or `EMQX_SECURITY_PROFILE` names the profile `hardened`, which has stricter defaults.
    pub(super) is_hardened: bool,
    /// Whether EMQX has its own loopback address, which the clients on its host cannot reach.
    pub(super) is_in_container: bool,
}

impl EmqxContext<'_> {
    /// Later releases accept more logins, so in doubt the earliest counts.
    pub(super) fn earliest_release(&self) -> Release {
        self.releases.iter().map(|releases| releases.first()).min().unwrap_or_default()
    }
}

/// What the archive or `--emqx-version` says about the release.
pub(super) fn stated_releases(named: Option<Releases>, archive: Option<&Survey>) -> Result<Option<Releases>, Error> {
    let Some(release) = archive.and_then(|archive| archive.release) else { return Ok(named) };
    if named.is_some_and(|named| !named.contains(Releases::exactly(release))) {
        let why = format!("the archive is from EMQX {release}, but --emqx-version names another: leave the flag out");
        return Err(Error::Usage(why));
    }
    Ok(Some(Releases::exactly(release)))
}

/// A tag may be outdated, so it only narrows what is known already.
pub(super) fn possible_releases(
    known: Releases,
    of_images: impl Iterator<Item = Releases>,
    top: &Location,
    report: &mut Report,
) -> Vec<Releases> {
    let mut possible = Vec::new();
    for releases in of_images {
        if !known.contains(releases) && !releases.contains(known) {
            report.note(top, format!("an image has the tag of EMQX {releases}, but the command assumes EMQX {known}"));
        }
        possible.push(if known.contains(releases) { releases } else { known });
    }
    if possible.is_empty() { vec![known] } else { possible }
}
