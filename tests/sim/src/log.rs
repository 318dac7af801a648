//! The log of a story: the lines of all nodes and clients, with virtual times. Also collects the panics of nodes, which
//! tokio would swallow.

use std::cell::{Cell, RefCell};
use std::io;
use std::sync::Once;

use platform::simulation;
use tracing_subscriber::EnvFilter;

use crate::clock::{self, Millis};

thread_local! {
    static LINES: RefCell<Vec<(Millis, String)>> = const { RefCell::new(Vec::new()) };
    static PANICS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    static NODE: Cell<usize> = const { Cell::new(0) };
}

/// Names the node in the lines that follow.
pub(crate) fn set_node(node: usize) {
    NODE.set(node);
}

/// Runs `work`, and returns the lines that pass `filter`, in the syntax of `RUST_LOG`.
pub(crate) fn record<T>(filter: Option<&str>, work: impl FnOnce() -> T) -> (T, Vec<String>) {
    catch_panics();
    let Some(filter) = filter else { return (work(), Vec::new()) };
    let filter = format!("openraft=off,{filter}"); // its lines have real times
    let format = tracing_subscriber::fmt().without_time().with_ansi(false).with_writer(|| Writer);
    let result = tracing::subscriber::with_default(format.with_env_filter(EnvFilter::new(filter)).finish(), work);
    let mut lines = LINES.take();
    lines.sort_by_key(|(time, _)| *time);
    (result, lines.into_iter().map(|(time, line)| format!("{:>8} {line}", clock::seconds(time))).collect())
}

pub(crate) fn take_panics() -> Vec<String> {
    PANICS.take()
}

fn catch_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if !simulation::is_active() {
                return usual(panic);
            }
            let text = format!("n{} {}", NODE.get() + 1, panic.to_string().replace('\n', " "));
            LINES.with_borrow_mut(|lines| lines.push((clock::now(), text.clone())));
            PANICS.with_borrow_mut(|panics| panics.push(text));
        }));
    });
}

struct Writer;

impl io::Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let source = if simulation::is_active() { format!("n{}", NODE.get() + 1) } else { "--".to_owned() };
        let line = format!("{source} {}", String::from_utf8_lossy(bytes).trim_end());
        LINES.with_borrow_mut(|lines| lines.push((clock::now(), line)));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
