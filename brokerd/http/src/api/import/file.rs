//! Reads a list of users in JSON or CSV, from the body or from the file in a form.

use std::collections::HashSet;

use hyper::header::CONTENT_TYPE;
use serde_json::{Map, Value};

use super::user_error;
use crate::answer::ApiError;
use crate::call::{Call, excerpt};

/// Missing fields are empty.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct User {
    pub(super) name: String,
    pub(super) password: String,
    pub(super) hash: String,
    pub(super) salt: String,
}

impl User {
    /// Refuses unknown fields, because they might restrict a user.
    fn from_fields(fields: Map<String, Value>) -> Result<Self, String> {
        let mut user = Self::default();
        for (name, value) in fields.into_iter().filter(|(_, value)| !value.is_null() && value != "") {
            let field = match &*name {
                "user_id" => &mut user.name,
                "password" => &mut user.password,
                "password_hash" => &mut user.hash,
                "salt" => &mut user.salt,
                "is_superuser" if value == false || value == "false" => continue,
                "is_superuser" => return Err("is a superuser: use a group with the rule `allow all all #`".into()),
                _ => return Err(format!("has the unknown field `{}`", excerpt(&name))),
            };
            let Value::String(text) = value else { return Err(format!("has a `{name}` that is not a text")) };
            *field = text;
        }
        Ok(user)
    }
}

pub(super) fn read(call: &Call) -> Result<Vec<User>, ApiError> {
    let text = std::str::from_utf8(&call.body).map_err(|_| ApiError::bad_request("the body is not UTF-8"))?;
    let kind = call.headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    let boundary = kind.strip_prefix("multipart/form-data").and_then(|rest| rest.split_once("boundary="));
    let text = match boundary.and_then(|(_, rest)| rest.split(';').next()) {
        Some(boundary) => form_file(text, boundary.trim().trim_matches('"'))?,
        None => text,
    };
    let text = text.trim_start_matches('\u{feff}');
    let rows = if text.trim_start().starts_with(['[', '{']) { json(text) } else { csv(text) };
    let user = |(at, fields)| User::from_fields(fields).map_err(|why| user_error(at, &why));
    (1..).zip(rows.map_err(ApiError::bad_request)?).map(user).collect()
}

/// The file in a form (RFC 7578). Its field is `filename`, and must be the only one.
fn form_file<'a>(body: &'a str, boundary: &str) -> Result<&'a str, ApiError> {
    let border = format!("\r\n--{boundary}");
    let mut parts = body.strip_prefix(&border[2..]).unwrap_or_default().split(&*border);
    let part = parts.next().and_then(|part| part.split_once("\r\n\r\n"));
    let is_last = parts.next().is_some_and(|rest| rest.starts_with("--"));
    match part {
        Some((head, text)) if is_last && head.contains("; name=\"filename\"") => Ok(text),
        _ => Err(ApiError::bad_request("the form must have a file in the field `filename`, and no other field")),
    }
}

type ParsedRecords = Result<Vec<Map<String, Value>>, String>;

fn json(text: &str) -> ParsedRecords {
    serde_json::from_str(text).map_err(|error| format!("line {} is not a list of users in JSON", error.line()))
}

fn csv(text: &str) -> ParsedRecords {
    let mut reader = csv::ReaderBuilder::new().flexible(true).from_reader(text.as_bytes());
    let names = reader.headers().map_err(|_| "the first line is not a header in CSV")?.clone();
    // Otherwise a space belongs to the password.
    let is_spaced = names.iter().skip(1).all(|name| name.starts_with(' '));
    let names: Vec<String> = names.iter().map(|name| name.trim().to_lowercase()).collect();
    check_header(&names)?;
    let mut rows = Vec::new();
    for record in reader.records() {
        let record = record.map_err(|_| "the file is not CSV")?;
        if record.iter().all(|field| field.trim().is_empty()) {
            continue;
        }
        let line = record.position().map_or(1, csv::Position::line);
        let start = record.position().and_then(|position| usize::try_from(position.byte()).ok());
        if !files::is_well_quoted(start.and_then(|start| text.get(start..)).unwrap_or_default(), &record, ',') {
            return Err(format!("line {line} has a quote that does not end with its value"));
        }
        if record.len() != names.len() {
            return Err(format!("line {line} has more or fewer columns than the header"));
        }
        if is_spaced && record.iter().any(|field| field.starts_with(" \"")) {
            return Err(format!("line {line} has a space before a quote: remove the spaces after the commas"));
        }
        let value = |name: &str, field: &str| match name {
            "password" if is_spaced => Value::from(field.strip_prefix(' ').unwrap_or(field)),
            "password" => Value::from(field),
            _ => Value::from(field.trim()),
        };
        let fields = names.iter().zip(&record).map(|(name, field)| (name.clone(), value(name, field)));
        rows.push(fields.filter(|(_, value)| value != "").collect());
    }
    Ok(rows)
}

/// Errors do not quote the line: without a header, it has a password.
fn check_header(names: &[String]) -> Result<(), String> {
    let mut known = HashSet::new();
    // A later column would replace the value of an earlier one.
    if let Some(at) = names.iter().position(|name| !name.is_empty() && !known.insert(name.as_str())) {
        return Err(format!("column {} has the same name as an earlier one: delete one of them", at + 1));
    }
    if known.contains("user_id") && (known.contains("password") || known.contains("password_hash")) {
        return Ok(());
    }
    Err("the file has no header with `user_id`, and `password` or `password_hash`: begin it with such a line".into())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn users(kind: &str, body: &str) -> Result<Vec<User>, String> {
        let headers = [(CONTENT_TYPE, kind.parse().unwrap())].into_iter().collect();
        let (parts, query, body, from) = (Vec::new(), Vec::new(), body.to_owned().into(), [127, 0, 0, 1].into());
        read(&Call { parts, query, headers, body, caller: None, from }).map_err(|refusal| refusal.message)
    }

    #[test]
    fn json_and_csv_give_same_users() {
        let json = r#"[{"user_id": "ann", "password": "a,b", "is_superuser": false}, {"user_id": "bob", "salt": "s"}]"#;
        let csv = "User_ID, password, salt, is_superuser\r\nann,\"a,b\",, false\r\n \r\nbob , , s,\r\n";
        let form = |text| {
            let head =
                "Content-Disposition: form-data; name=\"filename\"; filename=\"users\"\r\nContent-Type: text/csv";
            format!("--x1\r\n{head}\r\n\r\n{text}\r\n--x1--\r\n")
        };
        let wanted = users("application/json", json).unwrap();
        assert_eq!((wanted.len(), &*wanted[0].password, &*wanted[1].salt), (2, "a,b", "s"));
        assert_eq!(users("text/csv", csv).as_ref(), Ok(&wanted));
        for text in [json, csv] {
            assert_eq!(users("multipart/form-data; boundary=x1", &form(text)).as_ref(), Ok(&wanted), "{text}");
        }
    }

    #[test]
    fn errors_show_position_but_no_password() {
        for (kind, body, wanted) in [
            ("application/json", r#"[{"user_id": "a"}, {"password": 1234}]"#, "user 2 has a `password` that"),
            ("application/json", r#"[{"user_id": "a", "expires": "1234"}]"#, "user 1 has the unknown field `expires`"),
            ("application/json", r#"[{"user_id": "a", "is_superuser": true}]"#, "user 1 is a superuser"),
            ("application/json", r#"{"password": "1234"}"#, "line 1 is not a list"),
            ("text/csv", "user_id,password\na,\"1234\nb,c\n", "line 2 has a quote that does not end"),
            ("text/csv", "user_id,password\na,b,1234\n", "line 2 has more or fewer columns"),
            ("text/csv", "", "has no header"),
            ("text/csv", "ann,1234\nbob,x\n", "has no header"),
            ("text/csv", "user_id,password,Password\na,b,1234\n", "column 3 has the same name"),
            ("text/csv", "user_id,password,,\na,b,1234,\n", "user 1 has the unknown field"),
            ("multipart/form-data; boundary=x", "--x\r\n; name=\"other\"\r\n\r\n1234\r\n--x--", "the field `filename`"),
        ] {
            let why = users(kind, body).unwrap_err();
            assert!(why.contains(wanted) && !why.contains("1234"), "{body}: {why}");
        }
    }
}
