//! The target broker and the login: flags of every scenario.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use files::durations::time;
use mqtt::Version;

use super::batch::ConnectBatch;
use super::dial::{Dialer, SessionMode, resolve, tls_options};
use crate::failure::Failure;

/// Default limit of concurrent connection attempts. Smaller than a listener's backlog.
const DEFAULT_WINDOW: usize = 200;

/// The brokers, and how to connect to them.
#[derive(Args, Clone, Debug)]
pub(crate) struct TargetArgs {
    /// Address of the broker; multiple addresses are used round-robin
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', default_value = "127.0.0.1:1883")]
    target: Vec<String>,
    /// Address for publishers, instead of --target
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub_target: Vec<String>,
    /// Address for subscribers, instead of --target
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    sub_target: Vec<String>,
    /// Source addresses, used round-robin [default: on loopback, as many 127.0.0.x addresses as
    /// needed]
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    source: Vec<IpAddr>,
    /// MQTT version
    #[arg(long, value_enum, default_value_t = Protocol::V311)]
    mqtt: Protocol,
    /// Keep Alive interval (the clients never send PINGREQ); some brokers require a non-zero value
    #[arg(long, value_name = "TIME", default_value = "0", value_parser = parse_keep_alive)]
    keep_alive: u16,
    /// Process ids of a local broker, to measure its CPU time and memory
    #[arg(long, value_name = "PID", value_delimiter = ',', num_args = 1..)]
    pid: Vec<u32>,
    /// Load generator threads, if the workload can be split; each can use a whole core
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    threads: u16,
    /// Prefix of client ids and topics [default: bench-PID; for `offline`: bench-offline]
    #[arg(long, value_parser = parse_name)]
    name: Option<String>,
    /// User name
    #[arg(long)]
    username: Option<String>,
    /// File with the password
    #[arg(long, requires = "username", value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Use TLS, and trust these CA certificates (PEM)
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Host name in the broker's certificate [default: the host of the first target]
    #[arg(long, requires = "tls_ca", value_name = "NAME")]
    tls_name: Option<String>,
    /// Client certificate (PEM), if the broker requires one
    #[arg(long, requires = "tls_ca", requires = "tls_key", value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// Key of the client certificate (PEM)
    #[arg(long, requires = "tls_cert", value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// Write a plot of latency by percentile and throughput over time to this file (SVG)
    #[arg(long, value_name = "FILE")]
    pub(crate) plot: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Protocol {
    #[value(name = "3.1.1", alias = "4")]
    V311,
    #[value(name = "5", alias = "5.0")]
    V5,
}

/// [`TargetArgs`] with resolved addresses and loaded files.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) publish_to: Dialer,
    pub(crate) subscribe_at: Dialer,
    /// Connects to all targets in turn.
    pub(crate) any: Dialer,
    pub(crate) pids: Vec<u32>,
    pub(crate) threads: usize,
    pub(crate) name: String,
    pub(crate) timeout: Duration,
}

impl TargetArgs {
    pub(crate) fn version(&self) -> Version {
        if self.mqtt == Protocol::V5 { Version::V5 } else { Version::V311 }
    }

    pub(crate) fn resolve(&self, name: &str, timeout: Duration) -> Result<Target, Failure> {
        let resolve = |names: &[String]| names.iter().map(|name| resolve(name)).collect::<Result<Vec<_>, _>>();
        let targets = resolve(&self.target)?;
        let or_all = |given: Vec<_>| if given.is_empty() { targets.clone() } else { given };
        let version = self.version();
        let tls = self.tls_options(false)?;
        let (sources, keep_alive) = (self.source.clone(), self.keep_alive);
        let any = Dialer { targets: targets.clone(), sources, version, keep_alive, login: self.login()?, tls };
        let dial = |targets| Dialer { targets, ..any.clone() };
        Ok(Target {
            publish_to: dial(or_all(resolve(&self.pub_target)?)),
            subscribe_at: dial(or_all(resolve(&self.sub_target)?)),
            any,
            pids: self.pid.clone(),
            threads: self.threads.into(),
            name: self.name.clone().unwrap_or_else(|| name.to_owned()),
            timeout,
        })
    }

    /// `None` without `--tls-ca`.
    pub(crate) fn tls_options(&self, resumes: bool) -> Result<Option<super::dial::TlsOptions>, Failure> {
        let Some(ca) = &self.tls_ca else { return Ok(None) };
        let host = self.target.first().and_then(|target| target.rsplit_once(':')).map_or("", |(host, _)| host);
        let name = self.tls_name.as_deref().unwrap_or_else(|| host.trim_matches(['[', ']']));
        let own = self.tls_cert.as_deref().zip(self.tls_key.as_deref());
        tls_options(ca, own, name, resumes).map(Some)
    }

    fn login(&self) -> Result<Option<(String, Vec<u8>)>, Failure> {
        let Some(name) = &self.username else { return Ok(None) };
        let Some(path) = &self.password_file else { return Ok(Some((name.clone(), vec![]))) };
        let password = files::read_secret(path, files::Others::ReadAndWrite);
        let password = password.map_err(|why| Failure::Usage(format!("`{}` {why}", path.display())))?;
        Ok(Some((name.clone(), password.into())))
    }
}

impl Target {
    pub(crate) const fn batch<'a>(
        &self,
        dialers: &'a [Dialer],
        ids: &'a str,
        first: usize,
        count: usize,
    ) -> ConnectBatch<'a> {
        ConnectBatch {
            dialers,
            ids,
            keep: SessionMode::Clean,
            first,
            base: 0,
            count,
            until: u64::MAX,
            window: DEFAULT_WINDOW,
            rate: None,
            disconnects: false,
            retries: false,
            timeout: self.timeout,
        }
    }
}

/// Accepts whole seconds, up to about 18 hours.
fn parse_keep_alive(text: &str) -> Result<u16, String> {
    let time = time(text)?;
    let seconds = u16::try_from(time.as_secs()).ok().filter(|_| time.subsec_nanos() == 0);
    seconds.ok_or_else(|| "a keep alive is whole seconds, up to 65535".into())
}

fn parse_name(text: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
    if text.is_empty() || text.len() > 100 || !text.chars().all(is_plain) {
        return Err("must be 1 to 100 characters of A-Z a-z 0-9 - _ . /".into());
    }
    Ok(text.to_owned())
}
