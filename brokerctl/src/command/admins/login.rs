//! The password of an administrator: from the terminal, from standard input, or from the command line as in `emqx_ctl`.

use std::io::Write;

use crate::command::passwd;
use crate::failure::Failure;

pub(super) enum Password {
    /// Other users of the machine can read it in the list of processes.
    Argument(String),
    Stdin,
    Terminal,
}

impl Password {
    pub(super) fn from_args(given: Option<String>, stdin: bool) -> Self {
        match given {
            Some(given) => Self::Argument(given),
            None if stdin => Self::Stdin,
            None => Self::Terminal,
        }
    }

    pub(super) fn hash(self, name: &str, err: &mut dyn Write) -> Result<String, Failure> {
        match self {
            Self::Argument(given) if given.is_empty() => Err(Failure::Usage("the password is empty".into())),
            Self::Argument(given) => {
                writeln!(err, "other users of this machine can read a password in a command: use --stdin in scripts")?;
                passwd::hash(given.as_bytes())
            }
            Self::Stdin => passwd::ask_and_hash(name, true, err),
            Self::Terminal => passwd::ask_and_hash(name, false, err),
        }
    }
}
