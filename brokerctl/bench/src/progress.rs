//! A progress bar on stderr, if that is a terminal.

use std::io::{IsTerminal, Write};

use super::process::now;

/// Nanoseconds between redraws.
const INTERVAL: u64 = 200_000_000;
const WIDTH: usize = 30;

#[derive(Debug)]
pub(crate) struct Progress {
    is_terminal: bool,
    last_draw: u64,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self { is_terminal: std::io::stderr().is_terminal(), last_draw: 0 }
    }

    /// Redraws at most once per [`INTERVAL`].
    pub(crate) fn draw(&mut self, what: &str, done: u64, all: u64) {
        if !self.is_terminal || now() < self.last_draw + INTERVAL {
            return;
        }
        self.last_draw = now();
        let share = (done as f64 / all.max(1) as f64).min(1.0);
        let full = (share * WIDTH as f64) as usize;
        let bar = format!("{}{}", "#".repeat(full), ".".repeat(WIDTH - full));
        let _ = write!(std::io::stderr(), "\r\x1b[K[{bar}] {:3.0} % {what}", share * 100.0);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.last_draw > 0 {
            let _ = write!(std::io::stderr(), "\r\x1b[K");
        }
    }
}
