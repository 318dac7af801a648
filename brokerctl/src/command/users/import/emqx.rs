//! Users of EMQX's built-in database. They have either a password in plain text, or a hash and its salt. The hash does not
//! name its algorithm.

use files::users::{Credential, User, UserFile};
use proto::admin::{IdentityAbout, ImportedIdentity};

use super::parsed::{ImportEntry, ParsedImport};

pub(super) fn convert(file: UserFile, hash: Option<&str>, superusers: Option<&str>) -> ParsedImport {
    let mut found = ParsedImport { errors: file.errors, notes: file.notes, ..ParsedImport::default() };
    for (place, user) in file.users {
        if user.is_superuser == Some(false) {
            found.ordinary_users.push((place.clone(), user.user_id.clone()));
        }
        match identity(user, hash, superusers) {
            Ok((row, password)) => found.users.push(ImportEntry { place, row, password }),
            Err(why) => found.errors.push(format!("{place}: {why}")),
        }
    }
    found
}

/// The row, and the password if it is in plain text.
pub(super) fn identity(
    user: User,
    hash: Option<&str>,
    superusers: Option<&str>,
) -> Result<(ImportedIdentity, Option<String>), String> {
    let (hash, password) = match user.credential(hash).map_err(|error| error.describe("--hash "))? {
        Credential::Password(password) => (String::new(), Some(password)),
        Credential::Hash(hash) => (hash, None),
    };
    let groups = groups(user.is_superuser == Some(true), superusers)?;
    let about = Some(IdentityAbout { groups, ..IdentityAbout::default() });
    Ok((ImportedIdentity { name: user.user_id, hash, about, ..ImportedIdentity::default() }, password))
}

/// The groups of a user. EMQX applies no rules to superusers.
pub(super) fn groups(is_superuser: bool, superusers: Option<&str>) -> Result<Vec<String>, String> {
    match (is_superuser, superusers) {
        (false, _) => Ok(Vec::new()),
        (true, Some(group)) => Ok(vec![group.to_owned()]),
        (true, None) => {
            Err("is a superuser, to whom no rules apply in EMQX: give a group for superusers with --superusers".into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_CSV: &str = "user_id,password_hash,salt,is_superuser\nann,5d5a,de10,false\n\"bob, b\",19c3,,TRUE\n";

    fn read(text: &str, hash: Option<&str>, superusers: Option<&str>) -> ParsedImport {
        convert(files::users::read(text).unwrap_or_default(), hash, superusers)
    }

    fn users(found: &ParsedImport) -> Vec<(&str, &str, &str, usize)> {
        let user = |one| {
            let ImportEntry { place, row, .. }: &ImportEntry = one;
            (&**place, &*row.name, &*row.hash, row.about.as_ref().map_or(0, |about| about.groups.len()))
        };
        found.users.iter().map(user).collect()
    }

    #[test]
    fn spreadsheet_csv_variants_are_read() {
        let (ann, bob) = ("$sha256:prefix$de10$5d5a", "$sha256:prefix$$19c3");
        for (text, first) in [
            (SAMPLE_CSV.to_owned(), 2),
            (SAMPLE_CSV.replace(',', ";").replace("bob;", "bob,"), 2),
            (format!("Users of site A,,,\n\n{SAMPLE_CSV}"), 4),
            (SAMPLE_CSV.replace("false\n", "false\n,,,\n").replace("TRUE\n", "TRUE\n,,,\n"), 2),
        ] {
            let found = read(&text, Some("sha256:prefix"), Some("admins"));
            assert!(found.errors.is_empty(), "{text}: {:?}", found.errors);
            let users = users(&found);
            assert_eq!(users.first(), Some(&(&*format!("line {first}"), "ann", ann, 0)), "{text}");
            assert_eq!(users.get(1).map(|it| (it.1, it.2, it.3)), Some(("bob, b", bob, 1)), "{text}");
        }
    }

    #[test]
    fn json_list_is_read() {
        let text = r#"[{"user_id": "ann", "password_hash": "5d5a", "salt": "de10", "is_superuser": true},
                       {"user_id": "bob", "password_hash": "$2b$10$abc"}]"#;
        let found = read(text, Some("sha512:suffix"), Some("admins"));
        let ann = ("user 1 of the list", "ann", "$sha512:suffix$de10$5d5a", 1);
        assert_eq!(users(&found), [ann, ("user 2 of the list", "bob", "$2b$10$abc", 0)]);
    }

    #[test]
    fn plain_passwords() {
        let passwords = |text: &str, hash| {
            let found = read(text, hash, None);
            assert!(found.errors.is_empty() && found.users.iter().all(|one| one.row.hash.is_empty()), "{found:?}");
            found.users.into_iter().filter_map(|one| one.password).collect::<Vec<_>>()
        };
        let table = "user_id,password,is_superuser\nann, a b ,false\n\"bob, b\",\"c,\"\"d\",\n";
        assert_eq!(passwords(table, None), [" a b ", "c,\"d"]);
        assert!(read(table, None, None).notes[0].starts_with("line 2: a password begins or ends with a space"));
        for typed in [
            "USER_ID,PASSWORD\nann,pw\n  \n\nbob,a b\n",
            "User Name; Password; Superuser\nann; pw; no\nbob; a b; 0\n",
            "sep=,\nRemarks,login,pwd,\nhall 7,ann,pw,\n,bob,a b,\n",
        ] {
            assert_eq!(passwords(typed, None), ["pw", "a b"], "{typed}");
        }
        let list = r#"[{"user_id": "ann", "password": "pw", "is_superuser": false, "salt": null}]"#;
        assert_eq!(passwords(list, Some("sha256:prefix")), ["pw"]);
        let kept = "user_id,password_hash,salt\nann,pw,\nbob,s1pw,s1\neve,pws2,s2\n";
        assert_eq!(passwords(kept, Some("plain")), ["pw", "pw", "pw"]);
    }

    #[test]
    fn errors_give_location_but_no_text() {
        for (text, hash, wanted) in [
            (SAMPLE_CSV, None, "line 2: the file does not name the hash algorithm: give it with --hash"),
            (SAMPLE_CSV, Some("sha256:prefix"), "line 3: is a superuser"),
            (SAMPLE_CSV, Some("bcrypt"), "line 2: its hash is not a bcrypt hash"),
            (
                "login,password\nann,00112233445566778899aabbccddeeff\n",
                Some("sha256:prefix"),
                "line 2: its password looks",
            ),
            ("login,password\nann,pbkdf2_sha256$1$hunter2$a\n", None, "line 2: its password looks"),
            ("user_id,password\nann,\"hunter2\nbob,b\n", None, "line 2: has a quote that does not end"),
            ("user_id,password\n\nann,\"hunter\"2\n", None, "line 3: has a quote that does not end"),
            ("user_id,password_hash\nhunter2\n", Some("sha256:prefix"), "line 2: has more or fewer columns"),
            ("user_id,password_hash\n,hunter2\n", Some("sha256:prefix"), "line 2: has no user_id"),
            ("user_id,password,password_hash\nann,hunter2,x\n", None, "line 2: has both"),
            ("user_id,password,namespace\nann,hunter2,acme\n", None, "line 1: the column `namespace` is unknown"),
            ("login,username,password\nAnn,ann,hunter2\n", None, "line 1: the column `login` is unknown"),
            ("user,password,\nann,x,hunter2\n", None, "line 1: the column number 3 is unknown"),
            ("user_id,secret\nann,hunter2\n", None, "line 1: has no column `password`"),
            ("user_id, password\r\n\r\nann, \"hunter2\"\r\n", None, "line 3: has a space before a quote"),
            ("user_id,password_hash,salt\nann,hunter2,s1\n", Some("plain"), "line 2: its password_hash is not"),
            (
                "[{\"user_id\": 7, \"password_hash\": \"hunter2\"}]",
                Some("sha256:prefix"),
                "user 1 of the list: is not a user",
            ),
            ("[\n{\"user_id\": hunter2}]", Some("sha256:prefix"), "line 2: is not valid JSON"),
        ] {
            let told = read(text, hash, None).errors;
            assert!(told.first().is_some_and(|told| told.starts_with(wanted)), "{text}: {told:?}");
            assert!(!told.concat().contains("hunter2"), "{told:?}");
        }
    }
}
