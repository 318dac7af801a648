#![allow(clippy::unwrap_used, clippy::expect_used)]
use clap::Parser;
use proto::lists::List;

use super::sink::Sink;
use super::*;
use crate::command::Args;

/// Renders rows for golden tests. `output` is the value of `-o`.
pub(crate) fn render<R: Rows>(list: &'static List<R>, rows: &[(&str, R)], output: &str) -> String {
    let global = Args::try_parse_from(["brokerctl", "clients", "count", "-o", output]).unwrap().global.normalized();
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let mut session = CommandContext { global, out: &mut out, err: &mut err, is_terminal: false };
    let mut sink = Sink::new(&mut session, list, &[]).unwrap();
    rows.iter().try_for_each(|(node, row)| sink.push(node, row)).unwrap();
    sink.finish().unwrap();
    String::from_utf8(out).unwrap()
}

pub(crate) fn render_one<R: Rows>(list: &'static List<R>, (node, row): (&str, &R), output: &str) -> String {
    let global = Args::try_parse_from(["brokerctl", "clients", "count", "-o", output]).unwrap().global.normalized();
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let mut session = CommandContext { global, out: &mut out, err: &mut err, is_terminal: false };
    show(&mut session, list, node, row).unwrap();
    String::from_utf8(out).unwrap()
}

#[test]
fn watch_interval_is_optional() {
    let watch = |line: &str| {
        let command = <ListOptions as clap::Args>::augment_args(clap::Command::new("list"));
        let matches = command.try_get_matches_from(line.split(' ')).unwrap();
        let every = <ListOptions as clap::FromArgMatches>::from_arg_matches(&matches).unwrap().watch;
        every.map(|every| every.as_secs())
    };
    let seconds = ["list", "list --watch", "list --watch 5s", "list --watch=1m"].map(watch);
    assert_eq!(seconds, [None, Some(2), Some(5), Some(60)]);
}
