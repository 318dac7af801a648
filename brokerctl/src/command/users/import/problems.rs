//! What an import of an archive lists for the operator. There can be millions of lines.

use std::io::Write;

use super::upload::MAX_LISTED;
use crate::failure::Failure;
use files::words::printable;

/// Keeps the first lines, and counts all.
#[derive(Default)]
pub(super) struct Problems {
    pub(super) first: Vec<String>,
    pub(super) count: usize,
}

impl Problems {
    pub(super) fn add(&mut self, line: String) {
        self.count += 1;
        if self.first.len() < MAX_LISTED {
            self.first.push(line);
        }
    }

    pub(super) fn print(&self, err: &mut dyn Write) -> Result<(), Failure> {
        for line in &self.first {
            writeln!(err, "{}", printable(line))?;
        }
        if self.count > self.first.len() {
            writeln!(err, "and {} more", self.count - self.first.len())?;
        }
        Ok(())
    }
}
