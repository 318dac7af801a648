//! `--watch`: prints a list repeatedly until nobody reads it. Continues while a broker is unreachable.

use std::time::Duration;

use proto::lists::Rows;

use super::once::{ListQuery, limit, print};
use super::selection::ListPlan;
use crate::failure::Failure;
use crate::session::CommandContext;
use crate::terminal;

/// Moves to the first position and clears the rest of the screen.
const CLEAR: &[u8] = b"\x1b[H\x1b[J";

pub(super) async fn watch<R: Rows>(
    session: &mut CommandContext<'_>,
    wanted: &ListQuery<R>,
    plan: &ListPlan<R>,
    every: Duration,
) -> Result<(), Failure> {
    // Show only as many rows as fit on the screen.
    let limit = if session.is_terminal && session.global.limit.is_none() { visible_rows() } else { limit(session) };
    loop {
        // Write the whole screen at once to avoid flicker.
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let mut look = CommandContext {
            global: session.global.clone(),
            out: &mut out,
            err: &mut err,
            is_terminal: session.is_terminal,
        };
        let looked = print(&mut look, wanted, plan, limit).await;
        if session.is_terminal {
            session.out.write_all(CLEAR)?;
        }
        session.out.write_all(&out)?;
        session.out.flush()?;
        session.err.write_all(&err)?;
        match looked {
            Ok(_) => {}
            Err(failure @ (Failure::Partial(_) | Failure::Unreachable(_))) => {
                writeln!(session.err, "brokerctl: {failure}")?
            }
            Err(failure) => return Err(failure),
        }
        tokio::time::sleep(every).await;
    }
}

fn visible_rows() -> u64 {
    // Leave room for the header, the message below and the cursor.
    terminal::size().1.saturating_sub(4).max(1) as u64
}
