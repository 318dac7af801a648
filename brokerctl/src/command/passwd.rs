//! `brokerctl passwd`: edits a password file without a broker. Never takes a password from the command line, where
//! every user of the machine can read it.

mod file;
mod input;

use std::io::Write;
use std::path::PathBuf;

use argon2::PasswordHasher;
use argon2::password_hash::phc::PasswordHash;
use serde::Serialize;

use crate::failure::Failure;
use crate::session::CommandContext;
use file::Change;
use files::words::printable;
use input::MAX_LENGTH;

/// Add, change or delete a user in a password file
///
/// The command prompts for the password. If the file does not exist, it is created, and only its
/// owner can read it. brokerd reads the file when it starts, and after `brokerctl auth reload`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  brokerctl passwd /etc/brokerd/passwords ann
  brokerctl passwd --stdin /etc/brokerd/passwords ann < secret
  brokerctl passwd --delete /etc/brokerd/passwords ann")]
pub(crate) struct Passwd {
    /// Password file, as in `auth.password_file`
    file: PathBuf,
    /// User name
    user: String,
    /// Read the password as one line from standard input
    #[arg(long, conflicts_with = "delete")]
    stdin: bool,
    /// Delete the user
    #[arg(long)]
    delete: bool,
}

#[derive(Serialize)]
struct ChangeJson<'a> {
    user: &'a str,
    change: Change,
}

impl Passwd {
    pub(crate) fn run(self, session: &mut CommandContext<'_>) -> Result<(), Failure> {
        check_name(&self.user)?;
        let line = if self.delete { None } else { Some(self.line(session.err)?) };
        let change = file::edit(&self.file, &self.user, line.as_deref())?;
        let done = match change {
            Change::Added => "added to",
            Change::Changed => "changed in",
            Change::Deleted => "deleted from",
        };
        let text = format!("{} {done} {}", printable(&self.user), printable(&self.file.display().to_string()));
        session.print(&ChangeJson { user: &self.user, change }, &text)
    }

    /// `name:hash`
    fn line(&self, err: &mut dyn Write) -> Result<String, Failure> {
        Ok(format!("{}:{}", self.user, ask_and_hash(&self.user, self.stdin, err)?))
    }
}

/// Asks for a password and hashes it with the costs that OWASP recommends: 19 MiB, two passes.
pub(super) fn ask_and_hash(user: &str, from_stdin: bool, err: &mut dyn Write) -> Result<String, Failure> {
    hash(&ask(user, from_stdin, err)?)
}

pub(super) fn hash(password: &[u8]) -> Result<String, Failure> {
    let hash: Result<PasswordHash, _> = argon2::Argon2::default().hash_password(password);
    let hash = hash.map_err(|error| Failure::Failed(format!("cannot hash the password: {error}")))?;
    Ok(hash.to_string())
}

/// Asks for a password and checks that clients can send it.
pub(super) fn ask(user: &str, from_stdin: bool, err: &mut dyn Write) -> Result<Vec<u8>, Failure> {
    let password = if from_stdin { input::from_stdin()? } else { input::from_terminal(user)? };
    if password.ends_with(b" ") {
        writeln!(err, "the password ends with a space, which clients must send too: `echo` on Windows adds one")?;
    }
    if password.is_empty() || password.len() > MAX_LENGTH {
        return Err(Failure::Usage(format!("a password must have 1 to {MAX_LENGTH} bytes")));
    }
    Ok(password)
}

/// Rejects names that the broker would read differently, or that clients cannot send.
fn check_name(name: &str) -> Result<(), Failure> {
    let is_quoted = name.len() > 1 && ['"', '\''].iter().any(|mark| name.starts_with(*mark) && name.ends_with(*mark));
    let fits = (1..=MAX_LENGTH).contains(&name.len()) && !name.contains(|c: char| c == ':' || files::is_hidden(c));
    if fits && !name.starts_with('#') && name.trim() == name && !is_quoted {
        return Ok(());
    }
    let why =
        "be empty or in quotes, contain a colon or an invisible character, begin with #, or begin or end with a space";
    Err(Failure::Usage(format!("`{name}`: a user name must not {why}")))
}
