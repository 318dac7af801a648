//! Writes log lines to standard error, and output for scripts to standard output. A stalled reader never stops the
//! node.

mod json;
mod lines;
mod modules;
mod raised;
mod text;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::ffi::OsStr;
use std::io::IsTerminal;
use std::panic::PanicHookInfo;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{LazyLock, OnceLock};
use std::time::{Duration, Instant};

use brokerd_config::{self as config, LogFormat};
use parking_lot::Mutex;
use tracing::{Event, Level, Metadata};
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, MakeWriter, SubscriberBuilder};
use tracing_subscriber::{EnvFilter, Registry};

use self::lines::LineQueue;
use self::raised::Filters;
pub use self::raised::Raised;

static OUTPUT: LazyLock<LineQueue> = LazyLock::new(|| LineQueue::spawn(std::io::stdout()));
static LOG: LazyLock<LineQueue> = LazyLock::new(|| LineQueue::spawn(std::io::stderr()));
/// How long to wait at the end until the last lines are read.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Applies a filter, if one is given, and returns the active one. It is global, because the process has one log.
type FilterSwap = Box<dyn Fn(Option<EnvFilter>) -> Option<String> + Send + Sync>;
static FILTER_SWAP: OnceLock<FilterSwap> = OnceLock::new();
static FILTERS: Mutex<Filters> = Mutex::new(Filters::new());
static IS_JSON: AtomicBool = AtomicBool::new(false);
/// The number of `-v`, which also applies to a reloaded filter.
static VERBOSE: AtomicU8 = AtomicU8::new(0);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// `log.filter` is invalid. `config::load` refuses it earlier.
    #[error("log.filter: {0}")]
    Filter(#[from] tracing_subscriber::filter::ParseError),
    #[error("the log is already open")]
    Twice,
}

/// Opens the log of the process as text. `filter` is `log.filter`, and `verbose` the number of `-v`.
pub fn init(filter: &str, verbose: u8) -> Result<(), Error> {
    open(filter, verbose, LogFormat::Text)
}

/// Like [`init`], in the `format` of `log.format`.
pub fn open(filter: &str, verbose: u8, format: LogFormat) -> Result<(), Error> {
    let own = directives(&quiet_libraries(filter), verbose);
    let filter = EnvFilter::try_new(modules::to_paths(&own))?;
    let ansi = use_colours(std::io::stderr().is_terminal(), std::env::var_os("NO_COLOR").as_deref());
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(LogWriter)
        .with_ansi(ansi)
        // After a failed write, it would print to standard error again, and panic there.
        .log_internal_errors(false);
    install(subscriber.event_format(CurrentFormat))?;
    FILTERS.lock().base = own;
    VERBOSE.store(verbose, Ordering::Relaxed);
    set_format(format);
    std::panic::set_hook(Box::new(print_panic)); // the default hook waits for a reader
    Ok(())
}

/// Applies changed keys of `[log]`. An unchanged filter does not undo `brokerctl log set-level`.
pub fn reconfigure(old: &config::Log, new: &config::Log) {
    set_format(new.format);
    if old.filter != new.filter {
        let mut filters = FILTERS.lock();
        filters.base = directives(&quiet_libraries(&new.filter), VERBOSE.load(Ordering::Relaxed));
        let _ = apply_filters(&filters); // the filter was checked, so this fails only in a process without a log
    }
}

fn set_format(format: LogFormat) {
    IS_JSON.store(format == LogFormat::Json, Ordering::Relaxed);
}

/// Chooses the format for each line, because a reload can change it.
struct CurrentFormat;

impl FormatEvent<Registry, DefaultFields> for CurrentFormat {
    fn format_event(
        &self,
        context: &FmtContext<'_, Registry, DefaultFields>,
        writer: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        if IS_JSON.load(Ordering::Relaxed) {
            json::format_event(writer, event)
        } else {
            text::format_event(context, writer, event)
        }
    }
}

fn install(subscriber: SubscriberBuilder<DefaultFields, CurrentFormat, EnvFilter, LogWriter>) -> Result<(), Error> {
    let subscriber = subscriber.with_filter_reloading();
    let handle = subscriber.reload_handle();
    tracing::subscriber::set_global_default(subscriber.finish()).map_err(|_| Error::Twice)?;
    let exchange = move |new: Option<EnvFilter>| {
        new.map_or(Ok(()), |new| handle.reload(new)).ok()?;
        handle.with_current(|filter| modules::to_log_names(&filter.to_string()).into_owned()).ok()
    };
    FILTER_SWAP.set(Box::new(exchange)).map_err(|_| Error::Twice)
}

/// Writes the lines of the log. The caller waits briefly until its line is written, because the process may end next.
/// Lines about clients do not wait, so that they do not delay other clients.
struct LogWriter;

const CLIENT_TARGETS: [&str; 3] = ["brokerd_engine::worker", "brokerd::clients", "brokerd::trace"];

impl<'a> MakeWriter<'a> for LogWriter {
    type Writer = LineQueue;

    fn make_writer(&'a self) -> LineQueue {
        LOG.clone()
    }

    fn make_writer_for(&'a self, about: &Metadata<'_>) -> LineQueue {
        let is_of_clients = CLIENT_TARGETS.iter().any(|target| about.target().starts_with(target));
        if is_of_clients && *about.level() > Level::WARN { LOG.non_blocking() } else { LOG.clone() }
    }
}

pub fn print_line(line: impl std::fmt::Display) {
    OUTPUT.push(format!("{line}\n").into());
}

pub fn print_error(error: &anyhow::Error) {
    LOG.push(format_raw_line(format!("brokerd: {error:#}\n")).into());
}

fn print_panic(panic: &PanicHookInfo<'_>) {
    let (thread, trace) = (std::thread::current(), Backtrace::capture());
    let trace = if trace.status() == BacktraceStatus::Captured { format!("{trace}\n") } else { String::new() };
    LOG.push(format_raw_line(format!("thread `{}` {panic}\n{trace}", thread.name().unwrap_or_default())).into());
    LOG.flush(FLUSH_TIMEOUT); // the process may end now
}

/// Waits until the last lines are written, unless nobody reads them.
pub fn finish() {
    OUTPUT.flush(FLUSH_TIMEOUT);
    LOG.flush(FLUSH_TIMEOUT);
}

/// The log lines that were dropped since the start, because nobody read them in time.
pub fn dropped() -> u64 {
    LOG.dropped()
}

/// Formats a line that is not an event like the other lines of the log.
fn format_raw_line(text: String) -> String {
    if IS_JSON.load(Ordering::Relaxed) { json::error_line(&text) } else { text }
}

/// Changes the log filter until the process ends, and returns the active one. An empty `filter` changes nothing.
/// Temporarily raised levels stay raised.
pub fn set_filter(filter: &str) -> Result<String, String> {
    if filter.is_empty() {
        expire_levels();
        return swap_filter(None);
    }
    if !config::is_log_filter(filter) {
        return Err(format!("expected {}", config::LOG_FILTERS));
    }
    let mut filters = FILTERS.lock();
    filters.base = quiet_libraries(filter);
    apply_filters(&filters)
}

/// Temporarily raises the log level of a module, such as `cluster`, or of a target as in the log. The caller must call
/// [`expire_levels`] when the time is over.
pub fn raise_level(room: &str, level: &str, lasts: Duration) -> Result<String, String> {
    let target = modules::target(room)?;
    if !config::is_log_filter(&format!("{target}={level}")) || !config::is_log_filter(level) {
        return Err(format!("`{level}` is not a valid level: use error, warn, info, debug or trace"));
    }
    let mut filters = FILTERS.lock();
    filters.expire(Instant::now());
    filters.raise(&target, level, lasts)?;
    apply_filters(&filters)
}

/// Resets the levels whose time is over.
pub fn expire_levels() {
    let mut filters = FILTERS.lock();
    if filters.expire(Instant::now()) {
        let _ = apply_filters(&filters); // the filter was valid before
    }
}

#[must_use]
pub fn raised() -> Vec<Raised> {
    expire_levels();
    FILTERS.lock().raised().to_vec()
}

fn apply_filters(filters: &Filters) -> Result<String, String> {
    swap_filter(Some(EnvFilter::try_new(modules::to_paths(&filters.text())).map_err(|error| error.to_string())?))
}

fn swap_filter(new: Option<EnvFilter>) -> Result<String, String> {
    let exchanged = FILTER_SWAP.get().and_then(|exchange| exchange(new));
    exchanged.ok_or_else(|| "this process has no log".into())
}

/// Silences three libraries, unless the filter names them. Outsiders can make chitchat log messages, which we count
/// instead. The state of a bridge shows the Kafka client's errors. openraft reports each request to a node that is
/// down.
fn quiet_libraries(filter: &str) -> String {
    let levels = [("chitchat", "error"), ("rdkafka", "error"), ("openraft", "off")];
    let quiet = levels.into_iter().filter(|(library, _)| !filter.contains(library));
    quiet.map(|(library, level)| format!("{library}={level},")).chain([filter.to_owned()]).collect()
}

/// `-v` raises our own modules, but not the libraries. So `-v` with `info` shows what the broker does, and not each
/// HTTP/2 frame.
fn directives(filter: &str, verbose: u8) -> String {
    match verbose {
        0 => filter.to_owned(),
        1 => format!("{filter},brokerd=debug"),
        _ => format!("{filter},brokerd=trace"),
    }
}

/// Follows <https://no-color.org>: any value that is not empty disables colours.
fn use_colours(terminal: bool, no_color: Option<&OsStr>) -> bool {
    terminal && no_color.is_none_or(OsStr::is_empty)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn each_v_raises_our_own_modules_by_one_level() {
        assert_eq!(directives("info", 0), "info");
        assert_eq!(directives("info", 1), "info,brokerd=debug");
        assert_eq!(directives("warn,brokerd=error", 9), "warn,brokerd=error,brokerd=trace");
        let filter = EnvFilter::try_new(directives("warn,brokerd=error", 1)).unwrap();
        assert_eq!(filter.max_level_hint(), Some(tracing_subscriber::filter::LevelFilter::DEBUG), "the flag wins");
    }

    #[test]
    fn colours_need_terminal_and_unset_no_color() {
        assert!(use_colours(true, None));
        assert!(use_colours(true, Some(OsStr::new(""))));
        assert!(!use_colours(true, Some(OsStr::new("1"))));
        assert!(!use_colours(false, None));
    }
}
