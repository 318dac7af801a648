//! Reads a list of users in JSON or CSV, from the body or from the file in a form.

use std::collections::BTreeSet;

use bytes::Bytes;
use files::users::{DEMOTED, User, UserFile};
use http_body_util::{BodyExt, Full};
use hyper::header::CONTENT_TYPE;

use crate::answer::ApiError;
use crate::call::Call;

const NO_HEADER: &str =
    "the file is no JSON list, and has no header with `user_id`: begin it with the line `user_id,password`";
const NO_FILE: &str = "the form must have a file in the field `filename`, and no other field";
const SUPERUSER: &str = "is a superuser: use a group with the rule `allow all all #`";

/// The result has no errors.
pub(super) async fn read(call: &Call, superusers: &BTreeSet<String>) -> Result<UserFile, ApiError> {
    let refusal = |why: &str| ApiError::bad_request(format!("nothing was done: {why}"));
    let kind = call.headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    let bytes = match multer::parse_boundary(kind) {
        Ok(boundary) => form_file(call.body.clone(), boundary).await.ok_or_else(|| refusal(NO_FILE))?,
        Err(_) => call.body.clone(),
    };
    let text = files::decode(&bytes).map_err(|why| refusal(&format!("the file {why}")))?;
    let file = files::users::read(&text).ok_or_else(|| refusal(NO_HEADER))?;
    let superuser =
        file.users.iter().find_map(|(place, user)| Some(format!("{place}: {}", contradiction(user, superusers)?)));
    match file.errors.first().or(superuser.as_ref()) {
        Some(why) => Err(refusal(why)),
        None => Ok(file),
    }
}

/// Only `authz.superusers` decides who is a superuser.
fn contradiction(user: &User, superusers: &BTreeSet<String>) -> Option<&'static str> {
    if user.is_demoted(superusers) {
        return Some(DEMOTED);
    }
    (user.is_superuser == Some(true) && !superusers.contains(&user.user_id)).then_some(SUPERUSER)
}

/// The file in a form. Its field is `filename`, and must be the only one.
async fn form_file(body: Bytes, boundary: String) -> Option<Bytes> {
    let mut form = multer::Multipart::new(Full::new(body).into_data_stream(), boundary);
    let field = form.next_field().await.ok()??;
    let (is_named, file) = (field.name() == Some("filename"), field.bytes().await.ok()?);
    (is_named && form.next_field().await.ok()?.is_none()).then_some(file)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    async fn users(kind: &str, body: &str) -> Result<Vec<User>, String> {
        let headers = [(CONTENT_TYPE, kind.parse().unwrap())].into_iter().collect();
        let (parts, query, body, from) = (Vec::new(), Vec::new(), body.to_owned().into(), [127, 0, 0, 1].into());
        let call = Call { parts, query, headers, body, caller: None, from };
        let file = read(&call, &BTreeSet::new()).await.map_err(|refusal| refusal.message)?;
        Ok(file.users.into_iter().map(|(_, user)| user).collect())
    }

    #[tokio::test]
    async fn json_and_csv_give_same_users() {
        let json = r#"[{"user_id": "ann", "password": "a,b", "is_superuser": false}, {"user_id": "bob", "salt": "s", "is_superuser": null}]"#;
        let csv = "User_ID, password, salt, is_superuser\r\nann,\"a,b\",, false\r\n \r\nbob , , s,\r\n";
        let form = |text| {
            let head =
                "Content-Disposition: form-data; name=\"filename\"; filename=\"users\"\r\nContent-Type: text/csv";
            format!("--x1\r\n{head}\r\n\r\n{text}\r\n--x1--\r\n")
        };
        let wanted = users("application/json", json).await.unwrap();
        assert_eq!((wanted.len(), &*wanted[0].password, &*wanted[1].salt), (2, "a,b", "s"));
        assert_eq!(users("text/csv", csv).await.as_ref(), Ok(&wanted));
        let spreadsheet = "user_id;password;salt;is_superuser;note\nann;a,b;;FALSE;hall 2\nbob;;s;;\n";
        for text in [json, csv, spreadsheet] {
            assert_eq!(users("multipart/form-data; boundary=x1", &form(text)).await.as_ref(), Ok(&wanted), "{text}");
        }
    }

    #[tokio::test]
    async fn errors_show_position_but_no_password() {
        for (kind, body, wanted) in [
            ("application/json", r#"[{"user_id": "a"}, {"password": 1234}]"#, "user 2 of the list: is not a user"),
            ("application/json", r#"[{"user_id": "a", "expires": "1234"}]"#, "has `expires`, which is unknown"),
            ("application/json", r#"[{"user_id": "a", "is_superuser": true}]"#, "user 1 of the list: is a superuser"),
            ("application/json", r#"{"password": "1234"}"#, "is no JSON list"),
            ("text/csv", "user_id,password\na,\"1234\nb,c\n", "line 2: has a quote that does not end"),
            ("text/csv", "user_id,password\na,b,1234\n", "line 2: has more or fewer columns"),
            ("text/csv", "", "has no header"),
            ("text/csv", "ann,1234\nbob,x\n", "has no header"),
            ("text/csv", "user_id,password,Password\na,b,1234\n", "the column `Password` is unknown"),
            ("text/csv", "user_id,password,,\na,b,1234,\n", "the column number 3 is unknown"),
            (
                "multipart/form-data; boundary=x",
                "--x\r\nContent-Disposition: form-data; name=\"other\"\r\n\r\n1234\r\n--x--",
                "the field `filename`",
            ),
        ] {
            let why = users(kind, body).await.unwrap_err();
            assert!(why.contains(wanted) && !why.contains("1234"), "{body}: {why}");
        }
    }
}
