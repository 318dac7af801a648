//! `brokerctl migrate`. The crate `migrate` does the work.

use migrate::Migrate;

use super::cluster::new_secret;
use crate::args::Format;
use crate::failure::Failure;
use crate::output::json;
use crate::session::CommandContext;

pub(super) fn run(command: Migrate, session: &mut CommandContext<'_>) -> Result<(), Failure> {
    let outcome = command.run(&new_secret()?)?;
    match session.global.output {
        Format::Json => json(session.out, &outcome)?,
        Format::Table => outcome.print(session.out)?,
    }
    if outcome.is_complete() { Ok(()) } else { Err(Failure::Warning) }
}
