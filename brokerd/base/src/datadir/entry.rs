//! Chooses the names of the files and directories that the first release did not have.
//!
//! An operator may have used such a name before a release began to. The node then leaves the operator's file alone, and
//! adds `.brokerd` to the name of its own. A new entry always has that suffix, and so needs nothing here.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use prost::Message;
use rustix::fs::{Access, access};

/// No file of the node is larger.
const MAX_FILE_SIZE: u64 = 16 << 20;
/// The size of the shortest `members` file that lists a member.
const MIN_MEMBERS_FILE_SIZE: u64 = 11;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    Alarms,
    Audit,
    Calendar,
    History,
    Identities,
    Members,
    Replicas,
    Rules,
    View,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    Nobody,
    Node,
    Operator,
}

impl Entry {
    pub(super) const ALL: [Self; 9] = [
        Self::Alarms,
        Self::Audit,
        Self::Calendar,
        Self::History,
        Self::Identities,
        Self::Members,
        Self::Replicas,
        Self::Rules,
        Self::View,
    ];

    /// Where the node keeps this entry. It may not exist yet. This call reads the disk, and changes nothing.
    #[must_use]
    pub fn path(self, data_dir: &Path) -> PathBuf {
        data_dir.join(self.name(data_dir))
    }

    pub(super) fn name(self, data_dir: &Path) -> String {
        let fallback = format!("{}.brokerd", self.default_name());
        // The data stays there after the operator has removed the other file.
        let is_in_use = data_dir.join(&fallback).symlink_metadata().is_ok();
        if is_in_use || self.has_name_conflict(data_dir) { fallback } else { self.default_name().to_owned() }
    }

    const fn default_name(self) -> &'static str {
        match self {
            Self::Alarms => "alarms",
            Self::Audit => "audit",
            Self::Calendar => "calendar",
            Self::History => "history",
            Self::Identities => "identities",
            Self::Members => "members",
            Self::Replicas => "replicas",
            Self::Rules => "rules",
            Self::View => "view",
        }
    }

    /// Logs what the operator should know about this entry.
    pub(super) fn log_notices(self, data_dir: &Path) {
        let path = self.path(data_dir);
        if self.has_name_conflict(data_dir) {
            tracing::warn!(
                name = self.default_name(),
                instead = %path.display(),
                "node.data_dir has a file that the node does not recognize: leaving it alone, and using another name"
            );
        } else if path.is_symlink() && !path.exists() {
            tracing::error!(link = %path.display(), "node.data_dir has a broken link: mount its target, or remove the link");
        }
    }

    /// Whether an operator's file has the default name, or the name of the temporary file for a write.
    fn has_name_conflict(self, data_dir: &Path) -> bool {
        let path = data_dir.join(self.default_name());
        let temporary = match self {
            Self::View => self.owner(&path.with_extension("spare")),
            Self::Alarms | Self::Calendar | Self::Members => self.owner(&path.with_extension("new")),
            _ => Owner::Nobody,
        };
        match self.owner(&path) {
            Owner::Node => false,
            Owner::Nobody => temporary == Owner::Operator,
            // The spare file shows that an unreadable view is the node's own, damaged one.
            Owner::Operator => !(self == Self::View && temporary == Owner::Node && path.is_file()),
        }
    }

    fn owner(self, path: &Path) -> Owner {
        if path.symlink_metadata().is_err() {
            return Owner::Nobody;
        }
        let is_own = self.belongs_to_node(path).unwrap_or_else(|error| match error.kind() {
            // A wrong mode or a missing mount must not replace the users or rules with an empty store.
            ErrorKind::PermissionDenied | ErrorKind::NotFound => matches!(self, Self::Identities | Self::Rules),
            _ => true, // its reader reports the error
        });
        if is_own { Owner::Node } else { Owner::Operator }
    }

    /// Released versions did not mark their files, so the content decides.
    fn belongs_to_node(self, path: &Path) -> io::Result<bool> {
        // An empty directory may be a mount point for the node. The user database's directory may also lack its mount.
        let is_usable = self == Self::Identities || access(path, Access::WRITE_OK).is_ok();
        let is_empty_or_has = |is_own: fn(&str) -> bool| {
            Ok(children(path)?
                .is_some_and(|names| (names.is_empty() && is_usable) || names.iter().any(|name| is_own(name))))
        };
        match self {
            Self::Alarms => content_matches(path, is_alarms_file),
            Self::Calendar => {
                content_matches(path, |bytes| super::parse_pair(&String::from_utf8_lossy(bytes)).is_some())
            }
            Self::Members => content_matches(path, is_members_file),
            Self::View => content_matches(path, is_view_file),
            Self::Audit => {
                is_empty_or_has(|name| name.len() == 12 && name.strip_suffix(".jsonl").is_some_and(is_number))
            }
            Self::History => is_empty_or_has(|name| matches!(name, "10s" | "1m")),
            Self::Identities => is_empty_or_has(is_store_file),
            Self::Replicas => is_empty_or_has(|name| is_replica(name) || name.contains(store::SET_ASIDE_MARK)),
            // The node creates this one together with its content.
            Self::Rules => Ok(children(path)?.is_some_and(|names| names.iter().any(|name| is_store_file(name)))),
        }
    }
}

/// Deletes the node's replicas of other stores, and nothing else in their directory.
pub fn delete_replicas(data_dir: &Path) {
    delete_children(&Entry::Replicas.path(data_dir), is_replica);
}

fn delete_children(directory: &Path, is_own: impl Fn(&str) -> bool) {
    for name in children(directory).ok().flatten().unwrap_or_default().iter().filter(|name| is_own(name)) {
        let _ = fs::remove_dir_all(directory.join(name)); // the next start tries again
        let _ = fs::remove_dir(directory); // succeeds once it is empty
    }
}

/// The names in a directory. `None` for any other kind of file.
fn children(path: &Path) -> io::Result<Option<Vec<String>>> {
    if !fs::metadata(path)?.is_dir() {
        return Ok(None);
    }
    let names = fs::read_dir(path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    names.filter(|name| !matches!(name.as_deref(), Ok("lost+found"))).collect::<io::Result<_>>().map(Some)
}

/// Opens only a regular file, because a named pipe would block.
fn content_matches(path: &Path, is_own: fn(&[u8]) -> bool) -> io::Result<bool> {
    let metadata = fs::metadata(path)?;
    // A few bytes may look right by chance. The node's files of that size are closed to other users.
    if !metadata.is_file() || (metadata.len() < MIN_MEMBERS_FILE_SIZE && metadata.mode() & 0o007 != 0) {
        return Ok(false);
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_FILE_SIZE).read_to_end(&mut bytes)?;
    Ok(is_own(&bytes))
}

fn is_number(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_store_file(name: &str) -> bool {
    matches!(name, "owner.lock" | "journal.mark" | "keyspaces")
}

fn is_replica(name: &str) -> bool {
    let is_id = |id: &str| id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    name.split_once('-').is_some_and(|(store, replica)| is_id(store) && is_id(replica))
}

fn is_alarms_file(bytes: &[u8]) -> bool {
    let alarms = proto::admin::Alarms::decode(bytes).unwrap_or_default();
    alarms.rows.first().is_some_and(|alarm| !alarm.name.is_empty() && alarm.until > 0)
}

/// The last line may be cut short. A node without peers has an empty file.
fn is_members_file(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    super::parse_members(text.rsplit_once('\n').map_or(&text, |(whole_lines, _)| whole_lines)).is_some()
}

/// Either the start or the padding is enough, so that a damaged view still counts.
fn is_view_file(bytes: &[u8]) -> bool {
    let id = bytes.strip_prefix(br#"{"directory":"#).and_then(<[u8]>::first);
    id.is_some_and(u8::is_ascii_digit) || (bytes.len().is_multiple_of(super::VIEW_SIZE_STEP) && bytes.ends_with(b"  "))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const REPLICA: &str = "replicas/00000000000000a1-00000000000000b2/owner.lock";

    fn directory_with(files: &[(&str, &[u8])]) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        for (name, content) in files {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        directory
    }

    #[test]
    fn operators_file_or_directory_keeps_its_name() {
        for entry in Entry::ALL {
            let name = entry.default_name();
            for file in [name, &format!("{name}/notes"), &format!("{name}/2026-01/notes")] {
                for content in [&b"\nallow all\n"[..], br#"{"directory":"/srv"}"#, b"ann 127.0.0.1:80\nnotes\n"] {
                    let directory = directory_with(&[(file, content)]);
                    assert_eq!(entry.name(directory.path()), format!("{name}.brokerd"), "{file}");
                }
            }
        }
    }

    #[test]
    fn operators_file_is_no_temporary_file() {
        let directory = directory_with(&[("view.spare", b"mine"), ("members.new", b"mine")]);
        assert_eq!(Entry::View.name(directory.path()), "view.brokerd");
        assert_eq!(Entry::Members.name(directory.path()), "members.brokerd");
    }

    #[test]
    fn named_pipe_is_not_opened() {
        let directory = directory_with(&[]);
        rustix::fs::mkfifoat(rustix::fs::CWD, directory.path().join("view"), rustix::fs::Mode::RWXU).unwrap();
        assert_eq!(Entry::View.name(directory.path()), "view.brokerd");
    }

    #[test]
    fn damaged_view_file_keeps_its_default_name() {
        let directory = directory_with(&[("view", b"\0\0"), ("view.spare", br#"{"directory":7}"#)]);
        assert_eq!(Entry::View.name(directory.path()), "view");
    }

    #[test]
    fn link_to_missing_user_database_is_not_replaced() {
        let directory = directory_with(&[]);
        std::os::unix::fs::symlink("unmounted", directory.path().join("identities")).unwrap();
        assert_eq!(Entry::Identities.name(directory.path()), "identities");
    }

    #[test]
    fn only_replicas_are_deleted() {
        let files = [REPLICA, "copies/1/owner.lock", "replicas/notes", "copies/2/notes", "copies/20260101/owner.lock"];
        let directory = directory_with(&files.map(|file| (file, &b""[..])));
        delete_replicas(directory.path());
        store::legacy::remove_leftovers(directory.path());
        assert_eq!(files.map(|file| directory.path().join(file).exists()), [false, false, true, true, true]);
    }
}
