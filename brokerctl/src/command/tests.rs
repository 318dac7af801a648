#![allow(clippy::unwrap_used)]
use clap::CommandFactory;
use proto::endpoint::Endpoint;

use super::*;
use crate::args::Format;

#[test]
fn the_command_line_is_well_formed() {
    Args::command().debug_assert();
}

#[test]
fn global_flags_are_accepted_before_and_after_the_command() {
    for line in [
        "brokerctl -o json --limit 3 clients list",
        "brokerctl clients list --limit 3 -o json",
        "brokerctl clients --limit 3 list -o json",
    ] {
        let global = Args::try_parse_from(line.split(' ')).unwrap().global.normalized();
        assert_eq!((global.output, global.limit), (Format::Json, Some(3)), "{line}");
    }
}

#[test]
fn endpoint_and_paths_are_trimmed() {
    let place =
        |text: &str| Args::try_parse_from(["brokerctl", "status", "--endpoint", text]).map(|it| it.global.endpoint);
    assert_eq!(place("unix:/run/b.sock\r").unwrap(), Some(Endpoint::Unix("/run/b.sock".into())));
    assert_eq!(place("b1.sock").unwrap(), Some(Endpoint::Unix("b1.sock".into())));
    assert!(place("unix:~/b.sock").unwrap_err().to_string().contains("write the whole path"));
    let args = Args::try_parse_from(["brokerctl", "status", "--token-file", "/run/token\r\n"]).unwrap();
    assert_eq!(args.global.normalized().token_file, Some("/run/token".into()));
}

#[test]
fn json_flag_selects_json_output() {
    let args = Args::try_parse_from(["brokerctl", "cluster", "status", "--json"]).unwrap();
    assert_eq!(args.global.normalized().output, Format::Json);
}

#[test]
fn cluster_leave_rejects_drain_only_flags() {
    for flag in ["--stop", "--no-wait"] {
        assert!(Args::try_parse_from(["brokerctl", "cluster", "leave", flag]).is_err(), "{flag} was taken");
    }
}

#[test]
fn every_help_ends_with_an_example() {
    fn check(command: &mut clap::Command, path: &str) {
        let path = format!("{path} {}", command.get_name());
        let help = command.render_long_help().to_string();
        assert!(help.contains("Example"), "{path} --help shows no example");
        // Examples must fit on one line, so that users can copy them.
        let examples = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        for line in help.lines().chain(examples.lines().filter(|line| line.starts_with("  brokerctl "))) {
            assert!(line.chars().count() <= 80, "{path} --help is too wide for a terminal: {line}");
        }
        command.get_subcommands_mut().filter(|sub| sub.get_name() != "help").for_each(|sub| check(sub, &path));
    }
    check(&mut Args::command().term_width(80), "");
}

#[test]
fn help_lists_every_command_under_one_task() {
    let help = Args::command().render_help().to_string();
    let (commands, _) = help.split_once("\nOptions:").unwrap();
    assert!(commands.contains("\nCluster:\n  cluster  "), "{help}");
    for command in Args::command().get_subcommands() {
        let line = format!("\n  {} ", command.get_name());
        assert_eq!(commands.matches(&line).count(), usize::from(!command.is_hide_set()), "{line}");
    }
}
