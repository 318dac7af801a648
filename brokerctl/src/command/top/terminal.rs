//! A terminal that delivers single keys and shows full screens. Restores the previous state on drop.

use std::fs::File;
use std::io::{Read, Write};

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use tokio::sync::mpsc;

use crate::failure::Failure;

/// Switch to the alternate screen without a cursor, and back.
const ENTER_ALT_SCREEN: &[u8] = b"\x1b[?1049h\x1b[?25l";
const LEAVE_ALT_SCREEN: &[u8] = b"\x1b[?25h\x1b[?1049l";
const CURSOR_HOME: &[u8] = b"\x1b[H";
/// Clear the rest of a line, and of the screen. Overwriting avoids the flicker of a cleared screen.
const CLEAR_LINE: &[u8] = b"\x1b[K\r\n";
const CLEAR_REST: &[u8] = b"\x1b[J";

pub(crate) struct Terminal<'a> {
    out: &'a mut dyn Write,
    keyboard: File,
    saved_modes: Termios,
    keys: mpsc::Receiver<u8>,
}

impl<'a> Terminal<'a> {
    pub(crate) fn enter(out: &'a mut dyn Write) -> Result<Self, Failure> {
        let keyboard = File::options().read(true).write(true).open("/dev/tty")?;
        let saved_modes = tcgetattr(&keyboard).map_err(std::io::Error::from)?;
        let mut modes = saved_modes.clone();
        // Disable signals too: one that ended the process here would leave the alternate screen on.
        modes.local_modes.remove(LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG);
        tcsetattr(&keyboard, OptionalActions::Flush, &modes).map_err(std::io::Error::from)?;
        let (keys_tx, keys) = mpsc::channel(16);
        let mut reader = keyboard.try_clone()?;
        // The thread ends with the process, which exits soon afterwards.
        std::thread::spawn(move || {
            let mut key = [0];
            while reader.read(&mut key).is_ok_and(|read| read == 1) && keys_tx.blocking_send(key[0]).is_ok() {}
        });
        let terminal = Self { out, keyboard, saved_modes, keys };
        terminal.out.write_all(ENTER_ALT_SCREEN)?;
        Ok(terminal)
    }

    pub(crate) fn show(&mut self, text: &[u8]) -> Result<(), Failure> {
        let size = rustix::termios::tcgetwinsize(&self.keyboard).ok().filter(|size| size.ws_row > 1);
        let (rows, columns) = size.map_or((24, 80), |size| (usize::from(size.ws_row), usize::from(size.ws_col)));
        self.out.write_all(CURSOR_HOME)?;
        for line in String::from_utf8_lossy(text).lines().take(rows - 1) {
            let line: String = line.chars().take(columns).collect();
            self.out.write_all(line.as_bytes())?;
            self.out.write_all(CLEAR_LINE)?;
        }
        self.out.write_all(CLEAR_REST)?;
        Ok(self.out.flush()?)
    }

    pub(crate) async fn key(&mut self) -> Option<u8> {
        self.keys.recv().await
    }
}

impl Drop for Terminal<'_> {
    fn drop(&mut self) {
        let _ = self.out.write_all(LEAVE_ALT_SCREEN).and_then(|()| self.out.flush());
        let _ = tcsetattr(&self.keyboard, OptionalActions::Flush, &self.saved_modes);
    }
}
