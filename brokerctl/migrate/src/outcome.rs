//! Writes the files, and prints the lines that were not carried over.

use std::io;
use std::io::Write;
use std::path::{Path, PathBuf};

use serde::Serialize;

use super::directory::Directory;
use super::passwords::Passwords;
use super::plan::MigrationPlan;
use super::render::{ACL_FILE, ConfigWriter, PASSWORDS, SECRET_FILE};
use super::report::{Location, Remark, Report};
use super::section::Section;
use crate::error::Error;
use files::words::printable;

const CONFIG: &str = "brokerd.toml";

pub(super) struct MigrationResult {
    /// The other broker.
    pub(super) program: &'static str,
    pub(super) main: PathBuf,
    /// The files in the order in which the broker reads them.
    pub(super) files: Vec<String>,
    pub(super) plan: MigrationPlan,
    pub(super) passwords: Option<Passwords>,
    /// The text of the ACL file, and the number of rules.
    pub(super) rules: Option<(String, usize)>,
}

impl MigrationResult {
    pub(super) fn write(mut self, directory: &Directory, cluster_secret: &str) -> Result<Outcome, Error> {
        let written = ConfigWriter {
            main: &self.main,
            program: self.program,
            dir: &directory.path,
            has_passwords: self.passwords.is_some(),
            has_rules: self.rules.is_some(),
            has_ipv6: Path::new("/proc/net/if_inet6").exists(),
        };
        let config = written.config(&self.plan)?;
        if let Some(passwords) = &self.passwords {
            directory.write(PASSWORDS, &passwords.text, 0o600)?;
        }
        if let Some((text, _)) = &self.rules {
            directory.write(ACL_FILE, text, 0o640)?;
        }
        if self.plan.has_cluster {
            directory.write(SECRET_FILE, &format!("{cluster_secret}\n"), 0o600)?;
        }
        for (name, text) in self.plan.bridges.iter().chain(&self.plan.sections).flat_map(Section::secrets) {
            directory.write(&name, &text, 0o600)?;
        }
        // The URL of a webhook and a template can contain a token.
        directory.write(CONFIG, &config, if self.plan.sections.is_empty() { 0o644 } else { 0o640 })?;

        let top = Location { file: self.main.display().to_string(), line: 1 };
        self.plan.report.note(&top, self.plan.global.extra_limits_note());
        let listeners = ListenerCounts { open: self.plan.open_listeners().count(), all: self.plan.listeners.len() };
        self.files.dedup();
        let report = self.plan.report.sorted(&self.files);
        Ok(Outcome {
            directory: directory.path.clone(),
            users: self.passwords.map(|it| it.users.len()),
            rules: self.rules.map(|(_, count)| count),
            listeners,
            report,
        })
    }
}

#[derive(Serialize)]
struct ListenerCounts {
    open: usize,
    all: usize,
}

/// What was written, and what was not carried over.
#[derive(Serialize)]
pub struct Outcome {
    directory: PathBuf,
    users: Option<usize>,
    rules: Option<usize>,
    listeners: ListenerCounts,
    #[serde(flatten)]
    report: Report,
}

impl Outcome {
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.report.lost.is_empty()
    }

    pub fn print(&self, out: &mut dyn Write) -> io::Result<()> {
        let dir = self.directory.display().to_string();
        let dir = printable(&dir);
        writeln!(out, "{dir}/{CONFIG}")?;
        let ListenerCounts { open, all } = self.listeners;
        for (count, name, what) in [(self.users, PASSWORDS, "users"), (self.rules, ACL_FILE, "rules")] {
            if let Some(count) = count {
                writeln!(out, "{dir}/{name}: {count} {what}")?;
            }
        }
        if open < all {
            writeln!(out, "Closed listeners: {} of {all}. {CONFIG} names the reasons.", all - open)?;
        }
        let mut list = |title: &str, remarks: &[Remark]| -> io::Result<()> {
            if !remarks.is_empty() {
                writeln!(out, "\n{title}:")?;
            }
            for Remark { place, reason } in remarks {
                let line = if place.line == 0 { String::new() } else { format!(":{}", place.line) };
                writeln!(out, "{}{line}: {}", printable(&place.file), printable(reason))?;
            }
            Ok(())
        };
        list("Not carried over", &self.report.lost)?;
        list("Different in brokerd", &self.report.notes)
    }
}
