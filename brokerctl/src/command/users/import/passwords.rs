//! Password files of mosquitto and brokerd: `name:hash` on each line. The broker checks the hashes.

use proto::admin::ImportedIdentity;

use super::parsed::{ImportEntry, ParsedImport};

pub(super) fn read(text: &str) -> ParsedImport {
    let mut found = ParsedImport::default();
    for (line, text) in files::lines(text) {
        let place = format!("line {line}");
        match text.split_once(':') {
            Some((name, hash)) if !hash.trim().is_empty() => {
                let (name, hash) = (name.trim_end().to_owned(), hash.trim_start().to_owned());
                found
                    .users
                    .push(ImportEntry::new(place, ImportedIdentity { name, hash, ..ImportedIdentity::default() }));
            }
            _ => found.errors.push(format!("{place}: is not `name:hash`, as mosquitto_passwd writes it")),
        }
    }
    found
}

#[test]
fn invalid_lines_are_reported_by_number() {
    let found = read("# mine\nann:$7$101$a$b\n\n bob : $6$a$b \nhunter2\ncarl:\n");
    let users: Vec<_> = found.users.iter().map(|one| (&*one.place, &*one.row.name, &*one.row.hash)).collect();
    assert_eq!(users, [("line 2", "ann", "$7$101$a$b"), ("line 4", "bob", "$6$a$b")]);
    let why = "is not `name:hash`, as mosquitto_passwd writes it";
    assert_eq!(found.errors, [format!("line 5: {why}"), format!("line 6: {why}")]);
}
