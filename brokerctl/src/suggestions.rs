//! Removes clap's suggestions that share only a few letters with the unknown word.

use clap::error::{ContextKind, ContextValue};
use proto::similar;

pub(crate) fn keep_similar(error: &mut clap::Error) {
    for (of_typed, of_guesses) in [
        (ContextKind::InvalidSubcommand, ContextKind::SuggestedSubcommand),
        (ContextKind::InvalidArg, ContextKind::SuggestedArg),
        (ContextKind::InvalidValue, ContextKind::SuggestedValue),
    ] {
        let Some(ContextValue::String(typed)) = error.get(of_typed) else { continue };
        let guesses = match error.get(of_guesses) {
            Some(ContextValue::String(guess)) => std::slice::from_ref(guess),
            Some(ContextValue::Strings(guesses)) => guesses,
            _ => continue,
        };
        match similar::nearest(typed, guesses.iter().map(String::as_str)).map(str::to_owned) {
            Some(guess) => drop(error.insert(of_guesses, ContextValue::String(guess))),
            None => {
                error.remove(of_guesses);
                if matches!(error.get(ContextKind::Suggested), Some(ContextValue::StyledStrs(tips)) if tips.is_empty())
                {
                    error.remove(ContextKind::Suggested); // it would print an empty line
                }
                if of_guesses == ContextKind::SuggestedArg {
                    error.remove(ContextKind::Usage); // it contains the guess too
                }
            }
        }
    }
}

#[test]
fn only_similar_words_are_suggested() {
    use clap::CommandFactory;

    let said = |line: &str| {
        let Err(mut error) = crate::command::Args::command().try_get_matches_from(line.split(' ')) else {
            panic!("{line}")
        };
        let before = error.to_string();
        keep_similar(&mut error);
        (before.contains("similar"), error.to_string().contains("similar"))
    };
    for typo in ["brokerctl clinets", "brokerctl users list --gruop a", "brokerctl -o jsno status"] {
        assert_eq!(said(typo), (true, true), "{typo}");
    }
    for other in ["brokerctl restart", "brokerctl users remove", "brokerctl clients list --format"] {
        assert!(!said(other).1, "{other}");
    }
    assert!(said("brokerctl restart").0, "clap alone guesses here");
}
