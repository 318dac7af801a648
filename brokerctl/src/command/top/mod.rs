mod sample;
mod screen;
pub(super) mod terminal;

use std::io::Write;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use self::sample::Sample;
use self::screen::{Screen, ScreenMode, SortBy};
use self::terminal::Terminal;
use crate::api::Api;
use crate::args::{Format, duration};
use crate::failure::Failure;
use crate::output::json;
use crate::session::CommandContext;
use crate::table::Layout;

/// Time between the two samples from which rates are computed.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Watch nodes, message rates, alarms and the busiest clients
///
/// Keys: w, d, i and o sort the clients by waiting, dropped, incoming and outgoing messages. A
/// number key shows a client's details, and the space bar returns to the overview. q quits.
///
/// Without a terminal, the command prints one snapshot and exits.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  brokerctl top
  brokerctl top --by dropped --node n2
  brokerctl -o json top --once")]
pub(crate) struct Top {
    /// Print one snapshot, measured over a second, and exit
    #[arg(long)]
    once: bool,
    /// Refresh interval
    #[arg(long, default_value = "2s", value_parser = duration)]
    every: Duration,
    /// Sort the clients by this column
    #[arg(long, value_enum, default_value_t = SortBy::Waiting)]
    by: SortBy,
}

impl Top {
    pub(crate) async fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        let mut api = Api::connect(&session.global).await?;
        let before = Sample::take(&mut api).await?;
        let is_live = session.is_terminal && !self.once && session.global.output == Format::Table;
        if is_live {
            return self.run_live(session, &mut api, before).await;
        }
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let now = Sample::take(&mut api).await?;
        let picture = Screen::new(&before, &now, self.by);
        match session.global.output {
            Format::Json => json(session.out, &picture),
            Format::Table => {
                picture.draw(ScreenMode::All, Layout { has_header: true, ..session.layout() }, session.out)
            }
        }
    }

    async fn run_live(
        mut self,
        session: &mut CommandContext<'_>,
        api: &mut Api,
        mut before: Sample,
    ) -> Result<(), Failure> {
        let layout = Layout { has_header: true, ..session.layout() };
        let mut terminal = Terminal::enter(session.out)?;
        let (mut view, mut now) = (ScreenMode::All, before.clone());
        let mut next = Instant::now() + SAMPLE_INTERVAL;
        loop {
            let picture = Screen::new(&before, &now, self.by);
            let mut drawn = Vec::new();
            picture.draw(view, layout, &mut drawn)?;
            writeln!(drawn, "\nsort: (w)aiting (d)ropped (i)n (o)ut   more: 1-9   back: space   (q)uit")?;
            terminal.show(&drawn)?;
            match timeout_at(next, terminal.key()).await {
                Ok(None | Some(b'q' | 0x03 | 0x04)) => return Ok(()),
                Ok(Some(key)) => {
                    view = match key {
                        b'1'..=b'9' => ScreenMode::Client(usize::from(key - b'1')),
                        _ => ScreenMode::All,
                    };
                    self.by = match key {
                        b'w' => SortBy::Waiting,
                        b'd' => SortBy::Dropped,
                        b'i' => SortBy::In,
                        b'o' => SortBy::Out,
                        _ => self.by,
                    };
                }
                Err(_) => {
                    before = std::mem::replace(&mut now, Sample::take(api).await?);
                    next = Instant::now() + self.every;
                }
            }
        }
    }
}
