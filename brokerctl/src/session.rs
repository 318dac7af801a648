use std::io::Write;

use crate::args::Global;
use crate::table::{self, Layout};
use crate::terminal;

/// What every command gets: the general options, and where its output goes.
pub(crate) struct Session<'a> {
    pub(crate) global: Global,
    /// Data.
    pub(crate) out: &'a mut dyn Write,
    /// Messages.
    pub(crate) err: &'a mut dyn Write,
    pub(crate) is_terminal: bool,
}

impl Session<'_> {
    /// Tables fit a terminal, and are complete in a pipe or a file.
    pub(crate) fn layout(&self) -> Layout {
        let width = self.is_terminal.then(|| terminal::size().0);
        Layout { has_header: !self.global.no_headers, width, is_csv: self.global.csv }
    }

    pub(crate) fn table(&mut self, columns: &[&str]) -> table::Writer<'_> {
        let layout = self.layout();
        table::Writer::new(self.out, columns, layout)
    }
}
