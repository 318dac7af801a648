//! A noun without a verb shows its list.

use std::ffi::OsString;

use clap::Parser;
use clap::error::ErrorKind;

use crate::command::Args;

/// The nouns whose list has another verb than `list`.
const VERBS: [(&str, &str); 5] =
    [("cluster", "status"), ("conf", "show"), ("log", "level"), ("node", "status"), ("rebalance", "status")];

/// Adds the default verb if one is missing. If the line is still invalid, returns the error of the original line.
pub(crate) fn parse(args: &[OsString]) -> Result<Args, clap::Error> {
    Args::try_parse_from(args).or_else(|error| {
        let may_lack_verb = matches!(
            error.kind(),
            ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
                | ErrorKind::MissingSubcommand
                | ErrorKind::UnknownArgument
        );
        if may_lack_verb {
            (1..args.len()).find_map(|at| parse_with_default_verb(args, at)).ok_or(error)
        } else {
            Err(error)
        }
    })
}

/// Parses the line with the default verb inserted after the word at `at`.
fn parse_with_default_verb(args: &[OsString], at: usize) -> Option<Args> {
    let (before, after) = args.split_at(at + 1);
    // A flag would take the verb as its value, and another word would become an argument of the list.
    let is_flag = |word: &OsString| word.as_encoded_bytes().starts_with(b"-");
    let noun = before.last().filter(|noun| !is_flag(noun) && after.first().is_none_or(is_flag))?;
    let verb = VERBS.iter().find(|(known, _)| noun == known).map_or("list", |(_, verb)| verb);
    Args::try_parse_from(before.iter().cloned().chain([verb.into()]).chain(after.iter().cloned())).ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use clap::CommandFactory;

    use super::*;

    fn parsed(line: &str) -> Result<Args, clap::Error> {
        parse(&format!("brokerctl {line}").split(' ').map(Into::into).collect::<Vec<_>>())
    }

    #[test]
    fn noun_alone_lists_and_supports_csv() {
        let command = Args::command();
        let nouns = command.get_subcommands().filter(|noun| noun.find_subcommand("list").is_some());
        let nouns: Vec<&str> = nouns.map(clap::Command::get_name).chain(["authz rules"]).collect();
        assert!(nouns.len() > 15, "{nouns:?}");
        for noun in nouns {
            assert!(parsed(noun).unwrap().command.has_rows(), "{noun}");
            assert!(parsed(&format!("{noun} list")).unwrap().command.has_rows(), "{noun}");
        }
    }

    #[test]
    fn options_of_the_list_follow_the_noun() {
        for (short, long) in [
            ("-o csv clients --sort node", "-o csv clients list --sort node"),
            ("--node users groups", "--node users groups list"),
            ("cluster --json", "cluster status --json"),
            ("log", "log level"),
        ] {
            assert_eq!(format!("{:?}", parsed(short).unwrap()), format!("{:?}", parsed(long).unwrap()));
        }
        for wrong in ["clients --nosuch", "clients kick --sort node", "clients pump-7", "data", "conf --json --nosuch"]
        {
            assert!(parsed(wrong).is_err(), "{wrong}");
        }
    }
}
