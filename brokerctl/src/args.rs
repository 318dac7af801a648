//! Flags common to all commands.

use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;
pub(crate) use files::durations::{duration, lasting};
use proto::endpoint::Endpoint;

/// The options of every command. They can stand before or after it.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "General options")]
pub(crate) struct GlobalArgs {
    /// Address of the broker [default: the current user's local broker]
    #[arg(long, global = true, env = "BROKERCTL_ENDPOINT", value_name = "unix:PATH|HOST:PORT|tls:HOST:PORT", value_parser = parse_endpoint)]
    pub(crate) endpoint: Option<Endpoint>,
    /// Output format (csv for lists only)
    #[arg(short = 'o', long = "output", global = true, value_enum, default_value_t = Output::Table, value_name = "OUTPUT")]
    pub(crate) asked: Output,
    /// The format of the answer. CSV is a flag of its own, because only lists have it.
    #[arg(skip = Format::Table)]
    pub(crate) output: Format,
    #[arg(skip)]
    pub(crate) csv: bool,
    /// Same as -o json
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Apply the command to this node only
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) node: Option<String>,
    /// Time to wait for a response, such as 500ms, 5s or 1m
    #[arg(long, global = true, default_value = "5s", value_parser = duration)]
    pub(crate) timeout: Duration,
    /// Print at most this many rows of a list; 0 prints all [default: 100 on a terminal, else 0]
    #[arg(long, global = true, value_name = "ROWS")]
    pub(crate) limit: Option<u64>,
    /// Print tables without the header line
    #[arg(long, global = true)]
    pub(crate) no_headers: bool,
    /// File with the token for HOST:PORT, from `admins add` [default: the token file of this user's
    /// broker]
    #[arg(long, global = true, env = "BROKERCTL_TOKEN_FILE", value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// CA certificates to trust for tls:HOST:PORT [default: the system trust store]
    #[arg(long, global = true, env = "BROKERCTL_CA_FILE", value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
}

impl GlobalArgs {
    /// Applies flags that stand for others, such as `--json`.
    pub(crate) fn normalized(self) -> Self {
        let output = if self.json || self.asked == Output::Json { Format::Json } else { Format::Table };
        let csv = !self.json && self.asked == Output::Csv;
        // Values from an environment file may end with a carriage return.
        let without_end = |path: PathBuf| path.to_str().map(str::trim_end).map_or_else(|| path.clone(), PathBuf::from);
        let (token_file, ca_file) = (self.token_file.map(without_end), self.ca_file.map(without_end));
        Self { output, csv, token_file, ca_file, ..self }
    }
}

/// Trims white space, which an environment file may add.
fn parse_endpoint(text: &str) -> Result<Endpoint, String> {
    let text = text.trim();
    if text.is_empty() {
        return Err("is empty: give an address, or unset BROKERCTL_ENDPOINT".into());
    }
    if text.starts_with("unix:~") {
        return Err("`~` is not expanded here: write the whole path".into());
    }
    if !text.contains(':') && (text.contains('/') || text.rsplit_once('.').is_some_and(|(_, end)| end == "sock")) {
        return Ok(Endpoint::Unix(text.into()));
    }
    text.parse().map_err(|error: proto::endpoint::BadEndpoint| error.to_string())
}

pub(crate) fn topic_filter(text: &str) -> Result<String, &'static str> {
    mqtt::topic::valid_filter(text).then(|| text.to_owned()).ok_or("not a topic filter, such as 'sensors/#'")
}

/// The values of `-o`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    Table,
    Json,
    Csv,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Table,
    Json,
}

/// The text goes to the node, whose clock decides what `1h` means.
pub(crate) fn moment(text: &str) -> Result<String, &'static str> {
    proto::time::parse_moment(text, 0).map(|_| text.to_owned())
}
