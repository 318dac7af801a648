//! The directory `node.data_dir`: its lock, and the small files that every node keeps. Sessions and messages belong to
//! `store`.
//!
//! Every write blocks until the disk is synced, so async callers need a blocking thread.

mod entry;
mod identity;

use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustix::fs::{CWD, FlockOperation, RenameFlags, flock, renameat_with};

#[doc(hidden)] // only for the other crates of brokerd
pub use self::entry::{Entry, delete_replicas};
pub use self::identity::{AmbiguousDirectory, NodeRecord, find_default, recorded_name};

const GENERATION_FILE: &str = "generation";
const HLC_HIGH_WATER_FILE: &str = "hlc";
/// See [`DataDir::retained`].
const RETAINED_FILE: &str = "retained";
const SEEDS_FILE: &str = "seeds";
const PEERS_FILE: &str = "peers";
/// The files of the view grow in steps of this size. One step holds the vote of a cluster with some twenty nodes.
const VIEW_SIZE_STEP: usize = 16 << 10;
/// The limit on remembered seeds, and on peers. The oldest seeds are dropped first.
const MAX_SEEDS: usize = 64;
/// A host name of 253 bytes, with its port.
const MAX_SEED_LEN: usize = 260;
/// No file of this module is larger.
const MAX_FILE_SIZE: u64 = (MAX_SEEDS * (MAX_SEED_LEN + 1)) as u64;

const SECOND: u64 = 1000;
/// How often the calendar is saved, in milliseconds.
pub const CALENDAR_INTERVAL: u64 = 60 * SECOND;

const DATA_DIR_HINT: &str = "as in --set node.data_dir=DIRECTORY";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("node.data_dir = {path}: in use by another brokerd{}: stop it, or give each node its own directory, \
             {DATA_DIR_HINT}",
            .pid.as_ref().map(|pid| format!(" (process {pid})")).unwrap_or_default())]
    Locked {
        path: PathBuf,
        /// The process id that the other process wrote into the lock file.
        pid: Option<u32>,
    },
    #[error("node.data_dir = {dir}: cannot {what} {file}: {error}{}", directory_hint(error))]
    Io {
        dir: PathBuf,
        what: &'static str,
        file: PathBuf,
        /// The error of the kernel.
        error: io::Error,
    },
    #[error("{0:?} is not HOST:PORT")]
    BadSeed(String),
}

/// An open data directory. The lock is released when this value is dropped, or when the process dies.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    lock: File,
    names: FileNames,
    /// The content of the files. The lock is held during a write, so that writes stay in order.
    state: Mutex<State>,
}

/// The names that [`Entry`] has chosen.
#[derive(Debug)]
struct FileNames {
    calendar: String,
    members: String,
    view: String,
}

#[derive(Debug, Default)]
struct State {
    generation: u64,
    high_water: u64,
    calendar: Option<(u64, u64)>,
    retained: Option<(u64, u64)>,
    seeds: Vec<String>,
    peers: Vec<String>,
    members: Vec<(String, SocketAddr)>,
}

impl DataDir {
    /// Creates the directory with mode 0700 if it is missing, locks it, and reads its files. A corrupt file never
    /// prevents a start: it is reported, renamed to `.corrupt` and treated as empty.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let failed = |what| move |error| Error::Io { dir: path.to_owned(), what, file: path.to_owned(), error };
        DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed("make"))?;
        let lock = lock(path)?;
        store::legacy::remove_leftovers(path);
        Entry::ALL.into_iter().for_each(|entry| entry.log_notices(path));
        let stores = [path.join("store"), Entry::Identities.path(path)];
        stores.iter().try_for_each(|store| restrict_mode(store)).map_err(failed("close to other users"))?;
        let [calendar, members_name, view] =
            [Entry::Calendar, Entry::Members, Entry::View].map(|entry| entry.name(path));
        let names = FileNames { calendar, members: members_name, view };
        let dir = Self { path: path.to_owned(), lock, names, state: Mutex::default() };
        let state = State {
            generation: dir.read(GENERATION_FILE, parse_number)?.unwrap_or_default(),
            high_water: dir.read(HLC_HIGH_WATER_FILE, parse_number)?.unwrap_or_default(),
            calendar: dir.read(&dir.names.calendar, parse_pair)?,
            retained: dir.read(RETAINED_FILE, parse_pair)?,
            seeds: dir.read(SEEDS_FILE, parse_seeds)?.unwrap_or_default(),
            peers: dir.read(PEERS_FILE, parse_seeds)?.unwrap_or_default(),
            members: dir.read(&dir.names.members, parse_members)?.unwrap_or_default(),
        };
        *dir.state.lock() = state;
        Ok(dir)
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// A generation above every earlier one of this directory. It is the time, or the last generation plus one if the
    /// clock went back.
    ///
    /// # Errors
    /// The generation could not be made durable. Do not use it, because a restart could repeat it.
    pub fn next_generation(&self, now_ns: u64) -> Result<u64, Error> {
        let mut state = self.state.lock();
        let next = now_ns.max(state.generation.saturating_add(1));
        self.write(GENERATION_FILE, &format!("{next}\n"))?;
        state.generation = next;
        Ok(next)
    }

    /// The highest clock value that may have been used before this start.
    pub fn high_water(&self) -> u64 {
        self.state.lock().high_water
    }

    /// Raises the high-water mark. A lower value changes nothing.
    pub fn save_high_water(&self, value: u64) -> Result<(), Error> {
        let mut state = self.state.lock();
        if value > state.high_water {
            self.write(HLC_HIGH_WATER_FILE, &format!("{value}\n"))?;
            state.high_water = value;
        }
        Ok(())
    }

    /// Lowers the high-water mark to the clock's starting value, if the clock was far ahead before.
    pub fn correct_high_water(&self, value: u64) -> Result<(), Error> {
        let mut state = self.state.lock();
        if value < state.high_water {
            self.write(HLC_HIGH_WATER_FILE, &format!("{value}\n"))?;
            state.high_water = value;
        }
        Ok(())
    }

    /// The node's calendar and the wall clock when they were last saved, in milliseconds since 1970.
    pub fn calendar(&self) -> Option<(u64, u64)> {
        self.state.lock().calendar
    }

    /// Saves both clocks: once a minute, and at once if the wall clock was set.
    pub fn save_calendar(&self, calendar: u64, wall: u64) -> Result<(), Error> {
        let mut state = self.state.lock();
        let is_known = state.calendar.is_some_and(|(before, then)| {
            let (gone_on, wall_gone_on) = (calendar.abs_diff(before), wall.abs_diff(then));
            gone_on < CALENDAR_INTERVAL && gone_on.abs_diff(wall_gone_on) < SECOND
        });
        if !is_known {
            self.write(&self.names.calendar, &format!("{calendar} {wall}\n"))?;
            state.calendar = Some((calendar, wall));
        }
        Ok(())
    }

    /// Two times of the hybrid clock. Messages deleted after the first are no longer in the retained set on disk.
    /// Deletions before the second may be forgotten. `None` if the set was never compared with another node.
    pub fn retained(&self) -> Option<(u64, u64)> {
        self.state.lock().retained
    }

    pub fn save_retained(&self, since: u64, horizon: u64) -> Result<(), Error> {
        let mut state = self.state.lock();
        if state.retained != Some((since, horizon)) {
            self.write(RETAINED_FILE, &format!("{since} {horizon}\n"))?;
            state.retained = Some((since, horizon));
        }
        Ok(())
    }

    /// The seeds from `brokerctl cluster join`, the latest last.
    pub fn seeds(&self) -> Vec<String> {
        self.state.lock().seeds.clone()
    }

    /// Adds a seed, or moves it to the end. Fails if it is not `host:port`.
    pub fn remember_seed(&self, seed: &str) -> Result<(), Error> {
        if !is_seed(seed) {
            return Err(Error::BadSeed(seed.to_owned()));
        }
        let mut state = self.state.lock();
        let mut seeds = state.seeds.clone();
        seeds.retain(|known| known != seed);
        seeds.push(seed.to_owned());
        let excess = seeds.len().saturating_sub(MAX_SEEDS);
        seeds.drain(..excess);
        self.write(SEEDS_FILE, &(seeds.join("\n") + "\n"))?;
        state.seeds = seeds;
        Ok(())
    }

    /// The last known addresses of the other nodes.
    pub fn peers(&self) -> Vec<String> {
        self.state.lock().peers.clone()
    }

    /// Replaces the known addresses. Only the first `MAX_SEEDS` are saved.
    pub fn remember_peers(&self, peers: &[String]) -> Result<(), Error> {
        let mut state = self.state.lock();
        let peers: Vec<String> = peers.iter().filter(|peer| is_seed(peer)).take(MAX_SEEDS).cloned().collect();
        if state.peers != peers {
            self.write(PEERS_FILE, &peers.iter().fold(String::new(), |text, peer| text + peer + "\n"))?;
            state.peers = peers;
        }
        Ok(())
    }

    /// The names and addresses of the other nodes that may have sessions.
    pub fn members(&self) -> Vec<(String, SocketAddr)> {
        self.state.lock().members.clone()
    }

    pub fn remember_members(&self, members: &[(String, SocketAddr)]) -> Result<(), Error> {
        let mut state = self.state.lock();
        if state.members != members {
            let lines: Vec<String> = members.iter().map(|(name, address)| format!("{name} {address}\n")).collect();
            self.write(&self.names.members, &lines.concat())?;
            state.members = members.to_vec();
        }
        Ok(())
    }

    /// For `brokerctl cluster leave`. At the next start, the node looks only for the configured nodes.
    pub fn forget_cluster(&self) -> Result<(), Error> {
        self.remember_peers(&[])?;
        self.remember_members(&[])?;
        let mut state = self.state.lock();
        self.write(SEEDS_FILE, "")?;
        state.seeds.clear();
        Ok(())
    }

    /// The text of the file `view`, which the crate `handoff` reads and writes.
    pub fn view(&self) -> io::Result<Option<String>> {
        match std::fs::read(self.view_file("")) {
            Ok(bytes) => Ok(Some(String::from_utf8_lossy(bytes.trim_ascii_end()).into_owned())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// A voter with a full disk must still vote, or it would stop other nodes. So two preallocated files swap their
    /// names, and no write needs a new block. They are padded with spaces.
    pub fn save_view(&self, text: &str) -> Result<(), Error> {
        let (path, spare) = (self.view_file(""), self.view_file(".spare"));
        let overwrite = || {
            let mut file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&spare)?;
            let size = usize::try_from(file.metadata()?.len()).unwrap_or(0);
            let mut bytes = text.as_bytes().to_vec();
            bytes.resize(
                if size >= text.len() { size } else { (2 * text.len()).next_multiple_of(VIEW_SIZE_STEP) },
                b' ',
            );
            file.write_all(&bytes)?;
            file.sync_all()
        };
        let written = || {
            overwrite()?;
            // The first save has nothing to swap with, and some file systems cannot swap.
            if renameat_with(CWD, &spare, CWD, &path, RenameFlags::EXCHANGE).is_err() {
                std::fs::rename(&spare, &path)?;
                let _ = overwrite(); // the next save reports it
            }
            File::open(&self.path)?.sync_all()
        };
        written().map_err(|error| self.io_error("write", &self.names.view, error))
    }

    /// A node without replicas has no view.
    pub fn delete_view(&self) {
        // Usually neither exists.
        let _ = std::fs::remove_file(self.view_file(""));
        let _ = std::fs::remove_file(self.view_file(".spare"));
    }

    /// Keeps an unreadable view for inspection.
    pub fn set_view_aside(&self) -> io::Result<()> {
        std::fs::rename(self.view_file(""), self.view_file(".damaged"))
    }

    fn view_file(&self, suffix: &str) -> PathBuf {
        self.path.join(format!("{}{suffix}", self.names.view))
    }

    fn read<T>(&self, name: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>, Error> {
        let path = self.path.join(name);
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(self.io_error("open", name, error)),
        };
        let mut bytes = Vec::new();
        file.take(MAX_FILE_SIZE + 1).read_to_end(&mut bytes).map_err(|error| self.io_error("read", name, error))?;
        let fits = bytes.len() as u64 <= MAX_FILE_SIZE;
        let parsed = std::str::from_utf8(&bytes).ok().filter(|_| fits).and_then(parse);
        if parsed.is_none() {
            let aside = self.path.join(format!("{name}.corrupt"));
            std::fs::rename(&path, &aside).map_err(|error| self.io_error("set aside", name, error))?;
            tracing::error!(file = %path.display(), renamed_to = %aside.display(), "cannot parse the file: treating it \
                                                                                    as empty");
        }
        Ok(parsed)
    }

    /// After a crash, the file has either the old text or the new one. Once this returns, it has the new one.
    pub fn write(&self, name: &str, text: &(impl AsRef<[u8]> + ?Sized)) -> Result<(), Error> {
        let (path, new) = (self.path.join(name), self.path.join(format!("{name}.new")));
        let written = || {
            let mut options = OpenOptions::new();
            let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&new)?;
            file.write_all(text.as_ref())?;
            file.sync_all()?;
            std::fs::rename(&new, &path)?;
            File::open(&self.path)?.sync_all()
        };
        retry_without_ballast(&self.path, written).map_err(|error| self.io_error("write", name, error))
    }

    fn io_error(&self, what: &'static str, name: &str, error: io::Error) -> Error {
        Error::Io { dir: self.path.clone(), what, file: self.path.join(name), error }
    }
}

/// The disk store preallocates a file, so that the node can still start after another program has filled the disk.
fn retry_without_ballast(dir: &Path, write: impl Fn() -> io::Result<()>) -> io::Result<()> {
    let release = || OpenOptions::new().write(true).truncate(true).open(dir.join("store/ballast"))?.sync_all();
    match write() {
        Err(error) if error.kind() == io::ErrorKind::StorageFull && release().is_ok() => write(),
        result => result,
    }
}

/// Suggests another directory, if that would help.
fn directory_hint(error: &io::Error) -> String {
    use io::ErrorKind::{AlreadyExists, NotADirectory, NotFound, PermissionDenied, ReadOnlyFilesystem};
    match error.kind() {
        AlreadyExists | NotADirectory | NotFound | PermissionDenied | ReadOnlyFilesystem => {
            let user = rustix::process::geteuid().as_raw();
            format!(": choose a directory that user {user} can write to, {DATA_DIR_HINT}")
        }
        _ => String::new(),
    }
}

/// Denies other users access to a store, because it contains client data. An earlier start may have created it with a
/// permissive umask. Read access for a group, as for backups, is deliberate and stays.
fn restrict_mode(directory: &Path) -> io::Result<()> {
    let mode = match std::fs::metadata(directory) {
        Ok(meta) => meta.mode(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    if mode & 0o027 == 0 { Ok(()) } else { std::fs::set_permissions(directory, Permissions::from_mode(0o700)) }
}

/// The file contains the process id, for the error message of the next process.
fn lock(dir: &Path) -> Result<File, Error> {
    let path = dir.join("lock");
    let failed = |what| {
        let (dir, file) = (dir.to_owned(), path.clone());
        move |error| Error::Io { dir, what, file, error }
    };
    let mut options = OpenOptions::new();
    let opened = options.read(true).write(true).create(true).truncate(false).mode(0o600).open(&path);
    let mut file = opened.map_err(failed("open"))?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(rustix::io::Errno::WOULDBLOCK) => {
            let mut text = String::new();
            let read = (&mut file).take(20).read_to_string(&mut text);
            let pid = read.ok().and_then(|_| text.trim().parse().ok());
            return Err(Error::Locked { path: dir.to_owned(), pid });
        }
        Err(error) => return Err(failed("lock")(error.into())),
    }
    let write = || file.set_len(0).and_then(|()| writeln!(&file, "{}", std::process::id()));
    retry_without_ballast(dir, write).map_err(failed("write"))?;
    Ok(file)
}

impl Drop for DataDir {
    /// Closing the file is not enough. A child process shares it between `fork` and `exec`, and so keeps the lock.
    fn drop(&mut self) {
        let _ = self.lock.unlock(); // the lock still ends with the last descriptor
    }
}

/// Digits and a line end. No clock gives a value in the upper half of the range, which could not be raised further.
fn parse_number(text: &str) -> Option<u64> {
    let number = text.strip_suffix('\n')?.parse().ok()?;
    (number <= u64::MAX / 2).then_some(number)
}

fn parse_pair(text: &str) -> Option<(u64, u64)> {
    let (since, horizon) = text.split_once(' ')?;
    Some((since.parse().ok()?, parse_number(horizon)?))
}

fn parse_seeds(text: &str) -> Option<Vec<String>> {
    if text.is_empty() {
        return Some(Vec::new());
    }
    let lines = text.strip_suffix('\n')?.split('\n');
    lines.map(|line| is_seed(line).then(|| line.to_owned())).collect()
}

fn parse_members(text: &str) -> Option<Vec<(String, SocketAddr)>> {
    let member = |line: &str| {
        let (name, address) = line.split_once(' ').filter(|(name, _)| !name.is_empty())?;
        Some((name.to_owned(), address.parse().ok()?))
    };
    text.lines().map(member).collect()
}

/// Checks only the format. Whether the name resolves is known when the node connects.
fn is_seed(text: &str) -> bool {
    let port = text.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port);
    let printable = text.bytes().all(|byte| byte.is_ascii_graphic());
    printable && text.len() <= MAX_SEED_LEN && port.is_some_and(|port| port.parse::<u16>().is_ok_and(|port| port != 0))
}

#[cfg(test)]
mod tests;
