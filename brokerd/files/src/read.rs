use std::fs::File;
use std::io::{ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The access that a file may grant to every user of this machine. A file that grants more is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Others {
    /// For content without influence on security.
    ReadAndWrite,
    /// For access rules.
    Read,
    /// For secrets.
    Nothing,
}

impl Others {
    /// The forbidden mode bits, what they allow, and the `chmod` argument that removes them.
    const fn forbidden_mode_bits(self) -> (u32, &'static str, &'static str) {
        match self {
            Self::ReadAndWrite => (0, "", ""),
            Self::Read => (0o002, "write", "o-w"),
            Self::Nothing => (0o006, "read or write", "o-rw"),
        }
    }
}

/// Reads a file of at most `largest` bytes.
///
/// # Errors
/// A message to be prefixed with the file name.
pub fn read(path: &Path, largest: u64, others: Others) -> Result<Vec<u8>, String> {
    let unreadable = |error: std::io::Error| match error.kind() {
        ErrorKind::PermissionDenied => {
            let user = rustix::process::geteuid().as_raw();
            format!("cannot be read: {error}: let user {user} read the file and enter its directory")
        }
        _ => format!("cannot be read: {error}"),
    };
    // Check this first, because opening a pipe waits for its writer.
    if !std::fs::metadata(path).map_err(unreadable)?.is_file() {
        return Err("is not a regular file".into());
    }
    let file = File::open(path).map_err(unreadable)?;
    let mode = file.metadata().map_err(unreadable)?.mode() & 0o777;
    let (forbidden, may, mend) = others.forbidden_mode_bits();
    if mode & forbidden != 0 {
        return Err(format!(
            "is not private: every user of this machine can {may} it (mode {mode:04o}): run `chmod {mend}` on it"
        ));
    }
    read_from(file, largest)
}

/// Reads a file, a pipe or a terminal to its end.
///
/// # Errors
/// Reading fails, or there are more than `largest` bytes.
pub fn read_from(source: impl Read, largest: u64) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    source.take(largest + 1).read_to_end(&mut bytes).map_err(|error| format!("cannot be read: {error}"))?;
    if bytes.len() as u64 <= largest {
        return Ok(bytes);
    }
    let (size, unit) = if largest < 1 << 20 { (largest >> 10, "KiB") } else { (largest >> 20, "MiB") };
    Err(format!("is larger than {size} {unit}"))
}

/// Like [`read`], but returns [text](crate::decode).
///
/// # Errors
/// The file cannot be read, or is not text.
pub fn read_text(path: &Path, largest: u64, others: Others) -> Result<String, String> {
    crate::decode(read(path, largest, others)?)
}

/// Warns if a file belongs to neither root nor the user of this process, because its owner can change it at any time.
#[must_use]
pub fn owner_warning(path: &Path) -> Option<String> {
    check_owner(std::fs::metadata(path).ok()?.uid(), rustix::process::geteuid().as_raw())
}

fn check_owner(owner: u32, user: u32) -> Option<String> {
    let why = || format!("belongs to user {owner}, who can change it: run `chown {user}` on it");
    (owner != 0 && owner != user).then(why)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn permissive_file_mode_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        std::fs::write(&path, "text").unwrap();
        for (mode, others, wanted) in [
            (0o666, Others::ReadAndWrite, None),
            (0o664, Others::Read, None),
            (0o666, Others::Read, Some("can write it (mode 0666): run `chmod o-w` on it")),
            (0o660, Others::Nothing, None),
            (0o604, Others::Nothing, Some("can read or write it (mode 0604): run `chmod o-rw` on it")),
        ] {
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            match (read_text(&path, 4, others), wanted) {
                (Ok(text), None) => assert_eq!(text, "text"),
                (Err(why), Some(wanted)) => assert!(why.contains(wanted), "{why}"),
                (other, _) => panic!("{mode:o}, {others:?}: {other:?}"),
            }
        }
    }

    #[test]
    fn foreign_owner_causes_warning() {
        assert_eq!((check_owner(0, 7), check_owner(7, 7)), (None, None));
        assert_eq!(check_owner(7, 0).unwrap(), "belongs to user 7, who can change it: run `chown 0` on it");
        assert!(check_owner(7, 8).is_some());
    }

    #[test]
    fn missing_irregular_or_large_file_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        assert!(read(&path, 4, Others::Nothing).unwrap_err().starts_with("cannot be read: "));
        assert_eq!(read(dir.path(), 4, Others::Nothing).unwrap_err(), "is not a regular file");
        std::fs::write(&path, vec![b'a'; 2049]).unwrap();
        assert_eq!(read(&path, 2048, Others::ReadAndWrite).unwrap_err(), "is larger than 2 KiB");
    }
}
