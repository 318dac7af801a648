//! Collects the lines that brokerd cannot apply, or applies differently. Never contains the value of a setting, because
//! it may be a secret.

use std::collections::HashSet;

use serde::Serialize;

use crate::error::Error;

/// A line of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize)]
pub(crate) struct Location {
    pub(super) file: String,
    /// Counted from 1. It is 0 for an environment variable or an exported rule, which `file` names.
    pub(super) line: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub(super) struct Remark {
    #[serde(flatten)]
    pub(super) place: Location,
    pub(super) reason: String,
}

impl Remark {
    pub(super) fn at(place: &Location, reason: impl Into<String>) -> Self {
        Self { place: place.clone(), reason: reason.into() }
    }
}

/// A line that makes the input unusable.
impl From<Remark> for Error {
    fn from(Remark { place: Location { file, line }, reason }: Remark) -> Self {
        Self::Usage(if line == 0 { format!("`{file}`: {reason}") } else { format!("`{file}` line {line}: {reason}") })
    }
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    /// Lines that were not carried over.
    pub(super) lost: Vec<Remark>,
    /// Lines that have another effect in brokerd, or that it does not need.
    pub(super) notes: Vec<Remark>,
}

impl Report {
    pub(super) fn warn(&mut self, place: &Location, reason: impl Into<String>) {
        self.lost.push(Remark::at(place, reason));
    }

    pub(super) fn note(&mut self, place: &Location, reason: impl Into<String>) {
        self.notes.push(Remark::at(place, reason));
    }

    /// Sorts by line within each file. The files keep this order, and others follow. A setting that affects
    /// several listeners is listed once.
    pub(super) fn sorted(mut self, files: &[String]) -> Self {
        for remarks in [&mut self.lost, &mut self.notes] {
            let mut seen = HashSet::new();
            remarks.retain(|remark| seen.insert(remark.clone()));
            remarks.sort_by_cached_key(|Remark { place, .. }| {
                let position = files.iter().position(|file| *file == place.file);
                (position.unwrap_or(usize::MAX), place.file.clone(), place.line)
            });
        }
        self
    }
}

/// The effect of a setting on the result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SettingEffect {
    /// brokerd does the same.
    Same,
    /// brokerd does nearly the same, or does not need the setting.
    Note(String),
    /// Clients or operators lose a feature, but no client gains a permission.
    Lost(String),
    /// brokerd cannot keep a restriction, so the listener must stay closed.
    Closes(String),
}
