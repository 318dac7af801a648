//! Reads a password from a terminal without echo, or from standard input.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};

use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr};

use crate::failure::Failure;

/// MQTT carries no longer names or passwords.
pub(super) const MAX_LENGTH: usize = 65_535;
/// Ctrl-C and Ctrl-D, which the terminal passes on as bytes here.
const CANCEL: [u8; 2] = [0x03, 0x04];
/// The bytes that terminals send for Backspace.
const ERASE: [u8; 2] = [0x08, 0x7f];

pub(super) fn from_stdin() -> Result<Vec<u8>, Failure> {
    let mut password = Vec::new();
    let most = 2 * MAX_LENGTH as u64 + 7; // in UTF-16, with byte order mark, line end and one byte too many
    let read = io::stdin().lock().take(most).read_to_end(&mut password);
    read.map_err(|error| Failure::Failed(format!("cannot read standard input: {error}")))?;
    // Windows may add a byte order mark, which is not part of the password. Without one, any bytes are valid.
    if [&b"\xef\xbb\xbf"[..], b"\xff\xfe", b"\xfe\xff"].iter().any(|mark| password.starts_with(mark)) {
        password = files::decode(password).map_err(|why| Failure::Usage(format!("standard input {why}")))?.into();
    }
    password.pop_if(|byte| *byte == b'\n');
    password.pop_if(|byte| *byte == b'\r');
    if password.contains(&b'\n') {
        return Err(Failure::Usage("standard input has more than one line".into()));
    }
    Ok(password)
}

pub(super) fn from_terminal(user: &str) -> Result<Vec<u8>, Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::Usage("standard input is not a terminal: pass the password with --stdin".into()));
    }
    let failed = |error: io::Error| Failure::Failed(format!("cannot read from the terminal: {error}"));
    let mut silent = NoEcho::new().map_err(failed)?;
    let mut ask =
        |prompt: &str| silent.ask(prompt).map_err(failed)?.ok_or_else(|| Failure::Failed("nothing was changed".into()));
    let password = ask(&format!("Password of {user}: "))?;
    if ask("Again: ")? == password {
        return Ok(password);
    }
    Err(Failure::Failed("the two passwords differ; nothing was changed".into()))
}

/// The terminal, without echo until this is dropped.
struct NoEcho {
    terminal: File,
    saved_modes: Termios,
}

impl NoEcho {
    fn new() -> io::Result<Self> {
        let terminal = File::options().read(true).write(true).open("/dev/tty")?;
        let saved_modes = tcgetattr(&terminal)?;
        let mut modes = saved_modes.clone();
        // Disable signals too: one that ended the process here would leave the terminal without echo.
        modes.local_modes.remove(LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG);
        modes.special_codes[SpecialCodeIndex::VMIN] = 1;
        modes.special_codes[SpecialCodeIndex::VTIME] = 0;
        tcsetattr(&terminal, OptionalActions::Flush, &modes)?;
        Ok(Self { terminal, saved_modes })
    }

    /// Reads a line. `None` if the user cancels.
    fn ask(&mut self, prompt: &str) -> io::Result<Option<Vec<u8>>> {
        self.terminal.write_all(prompt.as_bytes())?;
        let (mut line, mut byte) = (Vec::new(), [0]);
        let is_given = loop {
            if self.terminal.read(&mut byte)? == 0 || CANCEL.contains(&byte[0]) {
                break false;
            }
            match byte[0] {
                b'\r' | b'\n' => break true,
                erase if ERASE.contains(&erase) => {
                    // All bytes of a character after its first are 10xxxxxx.
                    while line.pop_if(|last| *last & 0xc0 == 0x80).is_some() {}
                    line.pop();
                }
                _ if line.len() > MAX_LENGTH => {} // rejected later for its length
                other => line.push(other),
            }
        };
        self.terminal.write_all(b"\n")?;
        Ok(is_given.then_some(line))
    }
}

impl Drop for NoEcho {
    fn drop(&mut self) {
        let _ = tcsetattr(&self.terminal, OptionalActions::Flush, &self.saved_modes);
    }
}
