//! Administers brokerd over gRPC, with the commands of `emqx_ctl`. Data goes to stdout, everything else to stderr. Of a
//! broker's files, it reads only the token, and the password file for `passwd`.

mod api;
mod args;
mod command;
mod csv;
mod drain;
mod encrypted;
mod failure;
mod hints;
mod lists;
mod nouns;
mod output;
mod payload;
mod rules;
mod session;
mod sparkplug_views;
mod suggestions;
mod table;
mod terminal;
mod text;
mod time;

use std::ffi::OsString;
use std::io::Write;
use std::pin::Pin;

use clap::CommandFactory;

use command::Args;
use failure::Failure;
use session::CommandContext;

pub struct Streams<'a> {
    /// Data.
    pub out: &'a mut dyn Write,
    /// Messages.
    pub err: &'a mut dyn Write,
    /// Whether `out` is a terminal, where lists end after 100 rows.
    pub is_terminal: bool,
}

#[must_use]
pub fn command_line() -> clap::Command {
    Args::command()
}

/// Runs one command line, which starts with the program's name. Returns the exit code: 0 ok, 1 failed, 2 usage, 3 a
/// running member did not answer, 4 not found, 5 unauthorised, 6 unreachable or too slow.
pub async fn run(args: impl IntoIterator<Item = OsString>, streams: &mut Streams<'_>) -> u8 {
    run_boxed(args.into_iter().collect(), streams).await
}

/// An async function is compiled where it is polled. The box keeps each caller from compiling all commands again.
fn run_boxed<'a>(args: Vec<OsString>, streams: &'a mut Streams<'_>) -> Pin<Box<dyn Future<Output = u8> + 'a>> {
    Box::pin(run_command(args, streams))
}

async fn run_command(args: Vec<OsString>, streams: &mut Streams<'_>) -> u8 {
    let Args { global, command } = match nouns::parse(&args) {
        Ok(args) => args,
        Err(mut error) => {
            if let Some(instead) = hints::replacement_hint(&error, &args) {
                let _ = writeln!(streams.err, "brokerctl: {instead}");
                return 2;
            }
            suggestions::keep_similar(&mut error);
            let (to, code) = if error.use_stderr() { (&mut *streams.err, 2) } else { (&mut *streams.out, 0) };
            let verbs = hints::list_verbs(&error, &args).map(|verbs| verbs + "\n").unwrap_or_default();
            let _ = write!(to, "{}{verbs}", error.render()).and_then(|()| to.flush());
            return code;
        }
    };
    let is_terminal = streams.is_terminal;
    let global = global.normalized();
    let mut session = CommandContext { global, out: &mut *streams.out, err: &mut *streams.err, is_terminal };
    let done = if session.global.csv && !command.has_rows() {
        Err(Failure::Usage("`-o csv` is for lists only: use `-o json`".into()))
    } else {
        command.run(&mut session).await
    };
    let flushed = session.out.flush().map_err(Failure::from);
    match done.and(flushed) {
        Ok(()) => 0,
        Err(failure) => {
            let message = failure.to_string();
            if !message.is_empty() {
                let _ = writeln!(streams.err, "brokerctl: {message}");
            }
            failure.code()
        }
    }
}
