//! Keeps versions before 0.4.0 out of a directory whose stores may have rows in the table `log`. They would ignore these rows.
//!
//! Those versions refuse to start if they cannot read the file `calendar`. Later ones prefer `calendar.brokerd`. So the
//! file gets that name, and a directory takes its place.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use super::DataDir;

const OLD_NAME: &str = "calendar";
const NEW_NAME: &str = "calendar.brokerd";
/// An empty directory in the guard, as a hint for the operator.
const NOTICE: &str = "start-and-stop-a-later-brokerd-before-a-rollback";

pub(super) fn is_guard(path: &Path) -> bool {
    path.join(NOTICE).is_dir()
}

/// Call this after the first [`DataDir::save_calendar`], and before the store takes messages.
///
/// # Errors
/// The disk is full, or has failed.
pub fn forbid_rollback(data: &DataDir) -> io::Result<()> {
    let mut state = data.state.lock();
    let guard = data.path.join(OLD_NAME);
    if state.calendar_file == OLD_NAME {
        fs::rename(&guard, data.path.join(NEW_NAME))?;
        NEW_NAME.clone_into(&mut state.calendar_file);
    }
    // A file of the operator stays.
    if guard.symlink_metadata().is_err() {
        fs::create_dir_all(guard.join(NOTICE))?;
    }
    File::open(&data.path)?.sync_all()
}

/// Call this when all logs are empty.
///
/// # Errors
/// The disk has failed.
pub fn allow_rollback(data: &DataDir) -> io::Result<()> {
    let mut state = data.state.lock();
    let guard = data.path.join(OLD_NAME);
    if is_guard(&guard) {
        fs::remove_dir(guard.join(NOTICE))?;
        fs::remove_dir(&guard)?;
        // The next write would replace an operator's file of this name.
        if !guard.with_extension("new").exists() {
            fs::rename(data.path.join(NEW_NAME), &guard)?;
            OLD_NAME.clone_into(&mut state.calendar_file);
        }
    }
    Ok(())
}
