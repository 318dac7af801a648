//! The command line of `brokerd`: its flags, their help, and the exit codes for invalid configurations.

use std::ffi::OsString;
use std::io::Write;
use std::ops::ControlFlow;
use std::path::PathBuf;

use brokerd_access::auth::Access;
use brokerd_config::{FileText, Machine, Problem, Running, Source, Sources};
use brokerd_connectors::Bridges;
use brokerd_engine::listener::{Listeners, Service};
use brokerd_http::Http;
use clap::error::{ContextKind, ContextValue};
use clap::{Arg, ArgAction, CommandFactory, FromArgMatches, Parser};

const EXAMPLES: &str = "\
Examples:
  brokerd
      Serve MQTT on 127.0.0.1:1883, for this machine only
  brokerd --ephemeral
      The same for a test or a demo: sessions and messages end with the process
  brokerd --config /etc/brokerd/brokerd.toml --check-config
      Report all errors of a configuration, and exit
  brokerd -c /etc/brokerd/brokerd.toml --node-name b2 --seed 10.0.0.1
      Join the cluster of 10.0.0.1; the file has cluster.bind and the secret
  brokerd --config /etc/brokerd/brokerd.toml --restore backup.brokerd
      Give a new node a backup, which it imports at its next start

Exit codes: 0 normal stop, 1 failure or invalid configuration, 2 wrong usage.";

/// Run brokerd, a clustered MQTT broker
#[derive(Clone, Debug, Default, Parser)]
#[command(name = "brokerd", version, about, after_help = EXAMPLES, arg = restore_flag())]
pub struct Cli {
    /// Read the configuration from this file
    #[arg(short, long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Name of this node in the cluster [default: the host name]
    #[arg(long, value_name = "NAME")]
    pub node_name: Option<String>,
    /// Address of a cluster member to join through; may be repeated [default port: 7946]
    #[arg(long = "seed", value_name = "HOST[:PORT]")]
    pub seeds: Vec<String>,
    /// Set a configuration key, overriding file and environment; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Keep sessions in memory and all other data in a temporary directory, whatever file and environment say
    #[arg(long)]
    pub ephemeral: bool,
    /// Check the configuration, report all errors, and exit
    #[arg(long)]
    pub check_config: bool,
    /// Log more: -v for debug, -vv for trace
    #[arg(short, long, action = ArgAction::Count)]
    pub verbose: u8,
}

/// Not a field of [`Cli`], because programs build that type with a struct literal.
fn restore_flag() -> Arg {
    let flag = Arg::new("restore").long("restore").value_name("ARCHIVE").value_parser(clap::value_parser!(PathBuf));
    flag.conflicts_with_all(["check_config", "ephemeral"])
        .help("Check a backup, copy it into the data directory for the next start, and exit")
}

impl Cli {
    /// Parses the command line, or ends the process. Also returns the value of `--restore`.
    pub(crate) fn with_archive() -> (Self, Option<PathBuf>) {
        let matches = Self::command().try_get_matches();
        let parsed =
            matches.and_then(|matches| Ok((Self::from_arg_matches(&matches)?, matches.get_one("restore").cloned())));
        parsed.unwrap_or_else(|error| drop_bad_suggestion(error).exit())
    }

    /// Reads the sources again, for a reload.
    ///
    /// # Errors
    /// The file is unreadable, or it is a pipe. A pipe is empty by now, which would reset every key to its default.
    pub(crate) fn sources_again(
        &self,
        environment: Vec<(OsString, OsString)>,
        machine: Machine,
    ) -> Result<Sources, Problem> {
        if let Some(path) = self.config.as_ref().filter(|path| path.metadata().is_ok_and(|it| !it.is_file())) {
            let why = "is not a regular file, so it cannot be read again: restart the node".into();
            let (value, source) = (Some(path.display().to_string()), Source::Flag("--config"));
            return Err(Problem { key: "--config".into(), value, source, why });
        }
        self.sources(environment, machine)
    }

    fn sources(&self, environment: Vec<(OsString, OsString)>, machine: Machine) -> Result<Sources, Problem> {
        let file = self.config.as_deref().map(FileText::read).transpose()?;
        let (set, node_name, seeds) = (self.set.clone(), self.node_name.clone(), self.seeds.clone());
        Ok(Sources { file, environment, set, node_name, seeds, machine, node_defaults: None })
    }

    /// Returns the configuration, or an exit code if the process must end. Writes errors to `err`, and the result of
    /// `--check-config` to `out`.
    pub fn start(
        &self,
        environment: Vec<(OsString, OsString)>,
        machine: Machine,
        out: &mut impl Write,
        err: &mut impl Write,
    ) -> ControlFlow<u8, Running> {
        let sources = self.sources(environment, machine).map_err(|problem| vec![problem]);
        self.check(sources.and_then(crate::defaults::load), out, err)
    }

    fn check(
        &self,
        loaded: Result<Running, Vec<Problem>>,
        out: &mut impl Write,
        err: &mut impl Write,
    ) -> ControlFlow<u8, Running> {
        match loaded {
            Ok(running) if self.check_config => {
                let config = running.config();
                let (access, listeners) = (Access::problems(&config.auth), Listeners::problems(&config.listeners));
                let problems = access.iter().map(ToString::to_string).chain(listeners.iter().map(ToString::to_string));
                let admin = config.admin.tls.as_ref().map(Service::of_admin).transpose();
                let problems = problems.chain(Http::problems(&config.http)).chain(admin.as_ref().err().cloned());
                let problems = problems.chain(Bridges::problems(config));
                let mut count = 0;
                for problem in problems {
                    let _ = writeln!(err, "brokerd: {problem}");
                    count += 1;
                }
                if count > 0 {
                    return ControlFlow::Break(1);
                }
                let warnings = config.warnings.iter().map(ToString::to_string).chain(Access::warnings(&config.auth));
                let http = config.http.tls.as_ref().and_then(|tls| Service::of_http(tls).ok());
                let services = http.into_iter().chain(admin.ok().flatten()).filter_map(|service| service.trouble());
                let warnings = warnings.chain(Listeners::doubts(&config.listeners)).chain(services.map(|(_, why)| why));
                for warning in warnings {
                    let _ = writeln!(err, "brokerd: warning: {warning}");
                }
                // A closed output does not make the configuration invalid.
                let _ = writeln!(out, "configuration is valid");
                ControlFlow::Break(0)
            }
            Ok(running) => ControlFlow::Continue(running),
            Err(problems) => {
                for problem in problems {
                    let _ = writeln!(err, "brokerd: {problem}");
                }
                ControlFlow::Break(1)
            }
        }
    }
}

/// clap suggests flags that share only some letters with the unknown one.
fn drop_bad_suggestion(mut error: clap::Error) -> clap::Error {
    if let (Some(ContextValue::String(typed)), Some(ContextValue::String(guess))) =
        (error.get(ContextKind::InvalidArg), error.get(ContextKind::SuggestedArg))
        && proto::similar::distance(typed, guess).is_none()
    {
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::Usage); // it contains the guess too
    }
    error
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::expect_used)]

    use clap::CommandFactory;

    use super::*;

    fn run(arguments: &[&str]) -> (ControlFlow<u8, brokerd_config::Config>, String, String) {
        let cli = Cli::try_parse_from([&["brokerd"], arguments].concat()).expect("the flags parse");
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let machine = Machine { host_name: "pump-7".into(), root: true };
        let flow = cli.start(Vec::new(), machine, &mut out, &mut err);
        (
            flow.map_continue(|running| running.config().clone()),
            String::from_utf8(out).unwrap(),
            String::from_utf8(err).unwrap(),
        )
    }

    #[test]
    fn cli_is_valid_and_help_has_examples() {
        Cli::command().debug_assert();
        let help = Cli::command().render_long_help().to_string();
        assert!(help.contains("--check-config") && help.contains("Join the cluster of 10.0.0.1"), "{help}");
    }

    #[test]
    fn examples_fit_a_terminal_and_parse() {
        assert!(EXAMPLES.lines().all(|line| line.len() <= 80));
        for example in EXAMPLES.lines().filter(|line| line.starts_with("  brokerd")) {
            Cli::try_parse_from(example.split_whitespace()).unwrap();
        }
    }

    #[test]
    fn seed_has_a_default_port() {
        let seeds = ["b1", "127.0.0.2", "::1", "[::1]", "b2:7000"].map(|seed| ["--seed", seed]).concat();
        let (flow, _, err) = run(&[&seeds[..], &["--set", "cluster.secret=0123456789abcdef0123456789abcdef"]].concat());
        let ControlFlow::Continue(config) = flow else { panic!("{err}") };
        assert_eq!(config.cluster.seeds, ["b1:7946", "127.0.0.2:7946", "[::1]:7946", "[::1]:7946", "b2:7000"]);
    }

    #[test]
    fn only_similar_flags_are_suggested() {
        let said = |flag| drop_bad_suggestion(Cli::try_parse_from(["brokerd", flag]).unwrap_err()).to_string();
        assert!(said("--confg").contains("'--config'"));
        assert!(!said("--server").contains("similar"), "{}", said("--server"));
    }

    #[test]
    fn flags_reach_the_configuration() {
        let (flow, out, err) = run(&["--node-name", "b2", "--set", "mqtt.max_inflight=7", "-vv"]);
        let ControlFlow::Continue(config) = flow else { panic!("{err}") };
        assert_eq!((config.node.name.as_str(), config.mqtt.max_inflight), ("b2", 7));
        assert_eq!(out, "", "a start says nothing here");
        assert_eq!(Cli::try_parse_from(["brokerd", "-vv"]).unwrap().verbose, 2);
    }

    #[test]
    fn check_config_exits_0_if_valid() {
        let (flow, out, err) = run(&["--check-config"]);
        assert_eq!((flow, out.as_str(), err.as_str()), (ControlFlow::Break(0), "configuration is valid\n", ""));
    }

    #[test]
    fn check_config_reads_all_files() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name).display().to_string();
        std::fs::write(at("acl.conf"), "allow all all #\nrubbish\n").unwrap();
        std::fs::write(at("users"), "alice\n").unwrap();
        let set = [
            format!("auth.acl_file={}", at("acl.conf")),
            format!("auth.password_file={}", at("users")),
            format!("listeners.tls.a.certificate={}", at("missing.pem")),
            format!("listeners.tls.a.key={}", at("missing.key")),
            "listeners.tls.a.bind=127.0.0.1:0".into(),
        ];
        let set: Vec<&str> = set.iter().flat_map(|pair| ["--set", pair]).collect();
        let (flow, out, err) = run(&[&["--check-config"], &set[..]].concat());
        assert!(matches!(flow, ControlFlow::Break(1)) && out.is_empty());
        for part in ["`auth.acl_file`", "line 2: ", "`auth.password_file`", "listeners.tls.a.certificate"] {
            assert!(err.contains(part), "`{part}` is not in: {err}");
        }
        assert_eq!(err.lines().count(), 3, "{err}");
    }

    #[test]
    fn check_config_lists_problems_and_exits_1() {
        let (flow, out, err) =
            run(&["--check-config", "--seed", "a:1", "--set", "mqtt.max_inflight=0", "--set", "x=1"]);
        assert_eq!((flow, out.as_str()), (ControlFlow::Break(1), ""));
        assert_eq!(err.lines().count(), 3, "{err}");
        assert!(err.lines().all(|line| line.starts_with("brokerd: ")), "{err}");
    }

    #[test]
    fn missing_file_is_reported_first() {
        let (flow, _, err) = run(&["--config", "/nonexistent/b.toml"]);
        assert_eq!(flow, ControlFlow::Break(1));
        assert!(err.contains("/nonexistent/b.toml") && err.contains("No such file"), "{err}");
    }

    #[test]
    fn bad_usage_exits_with_2() {
        for arguments in [&["brokerd", "--nonsense"][..], &["brokerd", "extra"], &["brokerd", "--set"]] {
            assert_eq!(Cli::try_parse_from(arguments).unwrap_err().exit_code(), 2, "{arguments:?}");
        }
    }
}
