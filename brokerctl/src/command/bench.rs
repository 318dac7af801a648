//! `brokerctl bench`: prints the report of the crate `bench`.

pub(super) use bench::Bench;
use bench::Report;
use serde_json::{Map, Value};

use crate::args::Format;
use crate::failure::Failure;
use crate::output;
use crate::session::CommandContext;

/// Fails if the broker violated a guarantee.
pub(super) fn run(bench: &Bench, session: &mut CommandContext<'_>) -> Result<(), Failure> {
    let Report { rows, broken, .. } = bench.run(session.global.timeout)?;
    match session.global.output {
        Format::Json => output::json(session.out, &Map::from_iter(rows))?,
        Format::Table => {
            let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            output::print_key_values(session.out, rows.iter().map(|(name, value)| (name.as_str(), text(value))))?;
        }
    }
    if broken.is_empty() { Ok(()) } else { Err(Failure::Failed(broken.join(", "))) }
}

impl From<bench::Failure> for Failure {
    fn from(failure: bench::Failure) -> Self {
        match failure {
            bench::Failure::Failed(why) => Self::Failed(why),
            bench::Failure::Usage(why) => Self::Usage(why),
            bench::Failure::Unauthorised(why) => Self::Unauthorised(why),
            bench::Failure::Unreachable(why) => Self::Unreachable(why),
        }
    }
}
