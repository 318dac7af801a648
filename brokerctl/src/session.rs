use std::io::Write;

use proto::admin::node_question::Question;
use serde::Serialize;

use crate::api::{Api, GatheredAnswers, QueryScope};
use crate::args::{Format, GlobalArgs};
use crate::failure::Failure;
use crate::output::json;
use crate::table::{self, Layout};
use crate::terminal;

/// What every command gets: the general options, and where its output goes.
pub(crate) struct CommandContext<'a> {
    pub(crate) global: GlobalArgs,
    /// Data.
    pub(crate) out: &'a mut dyn Write,
    /// Messages.
    pub(crate) err: &'a mut dyn Write,
    pub(crate) is_terminal: bool,
}

impl CommandContext<'_> {
    /// Connects and asks all nodes, or the one of `--node`. For commands with a single, small question.
    pub(crate) async fn ask_cluster(&self, question: Question) -> Result<GatheredAnswers, Failure> {
        Api::connect(&self.global).await?.ask_all(QueryScope::Cluster, question).await
    }

    /// Fails with this message if `--node` is given.
    pub(crate) fn refuse_node_flag(&self, why: &str) -> Result<(), Failure> {
        if self.global.node.is_some() { Err(Failure::Usage(why.into())) } else { Ok(()) }
    }

    /// Prints a result: the document with `-o json`, else the line.
    pub(crate) fn print(&mut self, document: &impl Serialize, line: &str) -> Result<(), Failure> {
        match self.global.output {
            Format::Json => json(self.out, document),
            Format::Table => Ok(writeln!(self.out, "{line}")?),
        }
    }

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
