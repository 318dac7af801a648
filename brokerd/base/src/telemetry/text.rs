//! Log lines as text: time, level, module, message and fields. Colours are used only if the writer supports them.

use std::fmt;

use tracing::{Event, Level};
use tracing_subscriber::Registry;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatFields};

use super::modules::to_log_names;

fn colour(level: Level) -> &'static str {
    match level {
        Level::ERROR => "\x1b[31m",
        Level::WARN => "\x1b[33m",
        Level::INFO => "\x1b[32m",
        Level::DEBUG => "\x1b[34m",
        Level::TRACE => "\x1b[35m",
    }
}
const DIM: &str = "\x1b[2m";
const RESET: &str = "\x1b[0m";

pub(super) fn format_event(
    context: &FmtContext<'_, Registry, DefaultFields>,
    mut writer: Writer<'_>,
    event: &Event<'_>,
) -> fmt::Result {
    let about = event.metadata();
    let (level, target) = (*about.level(), to_log_names(about.target()));
    let (dim, colour, end) = if writer.has_ansi_escapes() { (DIM, colour(level), RESET) } else { ("", "", "") };
    writer.write_str(dim)?;
    SystemTime.format_time(&mut writer)?;
    write!(writer, "{end} {colour}{level:>5}{end} {dim}{target}:{end} ")?;
    context.format_fields(writer.by_ref(), event)?;
    writeln!(writer)
}
