//! Lists of users in the two formats that EMQX imports: a table and a JSON list (docs.emqx.com,
//! `access-control/authn/user_management`). brokerctl and the HTTP API both read them here.
//!
//! Messages give a location, but never the text there, which may be a password.

mod credential;
mod table;

use std::collections::BTreeSet;

use serde_json::Value;

pub use self::credential::{Credential, CredentialError};
use self::table::Table;
pub use self::table::has_columns;

/// Why an import stops at a user for which [`User::is_demoted`] holds.
pub const DEMOTED: &str = "is an ordinary user, but `authz.superusers` names it, so no rule would apply to it. Remove it from \
                           that key on all nodes, and run `brokerctl conf reload`";
const NOT_EMQX: &str = "is not a user in the format of EMQX";
const OTHER_WORD_FOR_TRUE: &str = "this user counts as a superuser, although EMQX's own import takes only `true` for that. \
                                   Check whether it was one. Later users are not listed";
const COMMENT_MARKS: [&str; 3] = ["#", "//", "/*"];

/// Missing columns are empty.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct User {
    pub user_id: String,
    pub password: String,
    pub password_hash: String,
    pub salt: String,
    /// `None` if the file lacks this field. An empty one means no.
    pub is_superuser: Option<bool>,
}

#[derive(Debug, Default)]
pub struct UserFile {
    /// Each with its location.
    pub users: Vec<(String, User)>,
    /// Each starts with its location.
    pub errors: Vec<String>,
    pub notes: Vec<String>,
}

impl User {
    /// Whether the file calls this user an ordinary one, although the broker would exempt it from all rules.
    #[must_use]
    pub fn is_demoted(&self, superusers: &BTreeSet<String>) -> bool {
        self.is_superuser == Some(false) && superusers.contains(&self.user_id)
    }

    /// Rejects unknown fields, because they may restrict a user, such as an expiry date or a namespace.
    fn new(fields: impl IntoIterator<Item = (String, Value)>) -> Result<Self, String> {
        let mut user = Self::default();
        for (name, value) in fields {
            let field = match &*name.to_ascii_lowercase() {
                "is_superuser" => {
                    user.is_superuser = Some(is_superuser(&value)?);
                    continue;
                }
                _ if value.is_null() || value == "" => continue,
                "user_id" => &mut user.user_id,
                "password" => &mut user.password,
                "password_hash" => &mut user.password_hash,
                "salt" => &mut user.salt,
                _ => return Err(format!("has `{name:.64}`, which is unknown and may limit the user")),
            };
            let Value::String(text) = value else { return Err(format!("{NOT_EMQX}: its `{name}` is not a text")) };
            *field = text;
        }
        Ok(user)
    }
}

/// # Errors
/// If the value is none of the words that people and spreadsheets write.
pub fn is_superuser(value: &Value) -> Result<bool, String> {
    match value {
        Value::Null | Value::Bool(false) => Ok(false),
        Value::Bool(true) => Ok(true),
        Value::String(text) if ["", "false", "no", "0"].contains(&&*text.to_lowercase()) => Ok(false),
        Value::String(text) if ["true", "yes", "1"].contains(&&*text.to_lowercase()) => Ok(true),
        _ => Err("is_superuser is neither true nor false".into()),
    }
}

fn is_superuser_only_here((name, value): &(String, Value)) -> bool {
    name.eq_ignore_ascii_case("is_superuser") && value != "true" && is_superuser(value) == Ok(true)
}

/// `None` if the text is neither a JSON list, nor a table with a column for user names.
#[must_use]
pub fn read(text: &str) -> Option<UserFile> {
    let mut file = UserFile::default();
    let is_comment = |line: &&str| line.is_empty() || COMMENT_MARKS.iter().any(|mark| line.starts_with(mark));
    let rows = if text.lines().map(str::trim).find(|line| !is_comment(line))?.starts_with('[') {
        read_json(text, &mut file)
    } else {
        let rows = Table::find(text)?.rows(&mut file);
        if let Some((place, _)) = rows.iter().find(|(_, row)| row.iter().any(is_superuser_only_here)) {
            file.notes.push(format!("{place}: {OTHER_WORD_FOR_TRUE}"));
        }
        rows.into_iter().map(|(place, row)| (place, User::new(row))).collect()
    };
    for (place, user) in rows {
        match user {
            Ok(user) => file.users.push((place, user)),
            Err(why) => file.errors.push(format!("{place}: {why}")),
        }
    }
    // A list that names superusers is not silent about the other users.
    if file.users.iter().any(|(_, user)| user.is_superuser.is_some()) {
        file.users.iter_mut().for_each(|(_, user)| _ = user.is_superuser.get_or_insert(false));
    }
    if let Some((place, _)) = file.users.iter().find(|(_, user)| user.password != user.password.trim()) {
        let why = "a password begins or ends with a space, which is part of it. Later users are not listed";
        file.notes.push(format!("{place}: {why}"));
    }
    Some(file)
}

/// The parser's own errors quote their input.
fn read_json(text: &str, file: &mut UserFile) -> Vec<(String, Result<User, String>)> {
    let all = serde_json::from_str::<Vec<Value>>(text).unwrap_or_else(|error| {
        let hint = if text.trim_start().starts_with('[') { "" } else { ": JSON has no comments, so delete them" };
        file.errors.push(format!("line {}: is not valid JSON{hint}", error.line()));
        Vec::new()
    });
    let user = |value| match value {
        Value::Object(fields) => User::new(fields),
        _ => Err(NOT_EMQX.into()),
    };
    (1..).zip(all).map(|(at, value): (usize, _)| (format!("user {at} of the list"), user(value))).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn superuser_in_another_spelling_than_that_of_emqx_gets_a_note() {
        for (word, notes) in [("true", 0), ("FALSE", 0), ("TRUE", 1), ("1", 1)] {
            let file = read(&format!("user_id,password,is_superuser\nann,pw,{word}\n")).unwrap();
            assert_eq!(file.notes.len(), notes, "{word}");
        }
    }

    #[test]
    fn space_around_a_password_gets_a_note_in_both_formats() {
        for text in ["user_id,password\nann,pw \n", r#"[{"user_id": "ann", "password": "pw "}]"#] {
            let file = read(text).unwrap();
            assert_eq!(file.users[0].1.password, "pw ");
            assert!(file.notes[0].contains("ends with a space"), "{text}");
        }
    }

    #[test]
    fn comment_before_json_is_named() {
        let file = read("// users, all of them\n[{\"user_id\": \"ann\"}]").unwrap();
        assert_eq!(file.errors, ["line 1: is not valid JSON: JSON has no comments, so delete them"]);
    }
}
