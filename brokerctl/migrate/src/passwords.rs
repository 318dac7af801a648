//! Copies the users of mosquitto's password file. brokerd refuses a file with an invalid line, so such lines are left out
//! and reported, without their content.

use std::collections::HashMap;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

use super::report::{Location, Report};

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);
/// The longest name that a client can send.
const MAX_LENGTH: usize = 65_535;
/// The limits of brokerd for the cost of a hash.
const MAX_ROUNDS: u32 = 1_000_000;
const MAX_ARGON2_COSTS: [(&str, u32); 3] = [("m=", 1 << 20), ("t=", 64), ("p=", 16)];

#[derive(Debug, Default)]
pub(super) struct Passwords {
    pub(super) text: String,
    pub(super) users: Vec<String>,
}

/// `add` is the command that adds a user.
pub(super) fn read(text: &str, file: &str, add: &str, report: &mut Report) -> Passwords {
    let mut found = Passwords::default();
    let pairs = || files::lines(text).map(|(line, text)| (line, text.split_once(':').unwrap_or((text, ""))));
    let mut times: HashMap<&str, usize> = HashMap::new();
    pairs().for_each(|(_, (name, _))| *times.entry(name.trim_end()).or_default() += 1);
    for (line, (name, hash)) in pairs() {
        let (name, hash) = (name.trim_end(), hash.trim());
        let why = if times.get(name).is_some_and(|times| *times > 1) {
            "this user is in the file several times, so it is unclear which password is valid"
        } else if !is_valid_user_name(name) {
            "brokerd does not accept this user name"
        } else if !is_hash(hash) {
            "this is not a password hash of mosquitto"
        } else {
            found.text += &format!("{name}:{hash}\n");
            found.users.push(name.to_owned());
            continue;
        };
        let place = Location { file: file.to_owned(), line };
        report.warn(&place, format!("{why}. The user was left out: add it with {add}"));
    }
    found
}

fn is_valid_user_name(name: &str) -> bool {
    let is_quoted = ['"', '\''].iter().any(|mark| name.len() > 1 && name.starts_with(*mark) && name.ends_with(*mark));
    let is_export = name.starts_with(['{', '[']) || name.starts_with("user_id,");
    (1..=MAX_LENGTH).contains(&name.len()) && !is_quoted && !is_export && files::hidden(name).is_none()
}

fn is_hash(hash: &str) -> bool {
    let has_bytes = |text: &str, least: usize| BASE64.decode(text).is_ok_and(|bytes| bytes.len() >= least);
    match hash.split('$').collect::<Vec<_>>()[..] {
        ["", "7", rounds, salt, hash] => {
            rounds.parse().is_ok_and(|rounds: u32| (1..=MAX_ROUNDS).contains(&rounds))
                && has_bytes(salt, 1)
                && has_bytes(hash, 16)
        }
        ["", "6", salt, hash] => {
            hash.ends_with('=') && has_bytes(salt, 1) && BASE64.decode(hash).is_ok_and(|hash| hash.len() == 64)
        }
        ["", "argon2id", "v=19", costs, salt, hash] => {
            let fits = |(cost, (name, most)): (&str, (&str, u32))| {
                let cost = cost.strip_prefix(name).and_then(|cost| cost.parse().ok());
                cost.is_some_and(|cost: u32| (1..=most).contains(&cost))
            };
            let is_affordable = costs.split(',').count() == 3 && costs.split(',').zip(MAX_ARGON2_COSTS).all(fits);
            is_affordable && !salt.contains('=') && has_bytes(salt, 8) && has_bytes(hash, 16)
        }
        _ => false,
    }
}

#[test]
fn invalid_lines_are_left_out_and_not_shown() {
    let hash = |kind: &str, bytes: usize| format!("${kind}$c2FsdHNhbHQ=${}", BASE64.encode(vec![7; bytes]));
    let (six, seven) = (hash("6", 64), hash("7$101", 64));
    let text = format!("# x\nann:{seven}\nbob : {six} \neve:hunter2\ntwo:{six}\ntwo:{seven}\nhunter2\n'q':{six}\n");
    let mut report = Report::default();
    let found = read(&text, "pw", "a command", &mut report);
    assert_eq!(found.text, format!("ann:{seven}\nbob:{six}\n"));
    let lines: Vec<usize> = report.lost.iter().map(|it| it.place.line).collect();
    assert_eq!(lines, [4, 5, 6, 7, 8]);
    assert!(!format!("{report:?}").contains("hunter2"));
    assert!(is_hash("$argon2id$v=19$m=47104,t=1,p=1$c2FsdHNhbHQ$bm9ib2R5bm9ib2R5bm9ib2R5"));
    assert!(!is_hash("$argon2id$v=19$m=47104,t=100,p=1$c2FsdHNhbHQ$bm9ib2R5bm9ib2R5bm9ib2R5"));
}
