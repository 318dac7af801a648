use std::path::Path;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the soft limit on open files to the hard one, and returns the soft limit before and after. Every connection
/// is an open file. The usual soft limit of 1,024 exists only for programs that use `select`.
///
/// `u64::MAX` is no limit. If the kernel refuses, both values are equal.
#[must_use]
pub fn raise_open_files() -> (u64, u64) {
    let limit = getrlimit(Resource::Nofile);
    // If this fails, the limit stays as it was, and the next line reads it.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
    let after = getrlimit(Resource::Nofile);
    (limit.current.unwrap_or(u64::MAX), after.current.unwrap_or(u64::MAX))
}

/// Clients may use file descriptors below this number. The rest, a quarter but at most 2,048, is for the store, other
/// nodes and operators. The store stops if it cannot open a file. The kernel assigns the lowest free number, so a new
/// descriptor shows how many are in use.
#[must_use]
pub fn client_fd_limit() -> u64 {
    let most = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    most - (most / 4).min(2_048)
}

/// The bytes of memory for the process: those of the machine, or the limit of a cgroup.
#[must_use]
pub fn memory() -> Option<u64> {
    let cgroups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limit = cgroup_limit(Path::new("/sys/fs/cgroup"), &cgroups);
    read_kb_field("/proc/meminfo", "MemTotal:").into_iter().chain(limit).min()
}

/// The bytes to leave free on the file system of a directory, by default.
#[must_use]
pub fn default_disk_reserve(directory: &Path) -> u64 {
    let size = rustix::fs::statvfs(directory).map_or(u64::MAX, |stat| stat.f_blocks.saturating_mul(stat.f_frsize));
    (size / 4).min(256 << 20)
}

/// The bytes of memory that the process uses, without pages that the kernel could read from a file again.
#[must_use]
pub fn resident() -> Option<u64> {
    read_kb_field("/proc/self/status", "RssAnon:")
}

fn read_kb_field(file: &str, name: &str) -> Option<u64> {
    let text = std::fs::read_to_string(file).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1024)
}

/// The lowest limit of the process's cgroups, from its `/proc/self/cgroup`. A container sees its own cgroup as the
/// root.
fn cgroup_limit(root: &Path, cgroups: &str) -> Option<u64> {
    let limits = cgroups.lines().flat_map(|line| {
        let mut fields = line.splitn(3, ':').skip(1);
        let (kind, path) = (fields.next().unwrap_or_default(), fields.next().unwrap_or_default());
        // Above `memory.high` (`MemoryHigh=` in systemd), the kernel slows a process down until it hardly runs.
        let (root, files) = match kind {
            "" => (root.to_owned(), &["memory.max", "memory.high"][..]),
            _ if kind.split(',').any(|kind| kind == "memory") => (root.join("memory"), &["memory.limit_in_bytes"][..]),
            _ => return Vec::new(),
        };
        let groups = Path::new(path.trim_start_matches('/')).ancestors();
        groups.flat_map(|group| files.iter().map(|file| root.join(group).join(file)).collect::<Vec<_>>()).collect()
    });
    limits.filter_map(|file| std::fs::read_to_string(file).ok()?.trim().parse().ok()).min() // `max` is no limit
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_soft_limit_becomes_the_hard_one_and_never_falls() {
        let (before, after) = raise_open_files();
        assert!(before <= after, "{before} became {after}");
        assert_eq!(after, getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX));
        assert_eq!(raise_open_files(), (after, after), "a second raise changes nothing");
    }

    #[test]
    fn some_descriptors_are_not_for_clients() {
        let most = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        assert!((most / 2..most).contains(&client_fd_limit()), "of {most}");
    }

    #[test]
    fn lowest_cgroup_limit_applies() {
        let root = tempfile::tempdir().unwrap();
        let limit = |file: &str, text: &str| {
            let file = root.path().join(file);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        };
        limit("system.slice/brokerd.service/memory.max", "max\n");
        limit("system.slice/memory.max", "3000000\n");
        assert_eq!(cgroup_limit(root.path(), "0::/system.slice/brokerd.service\n"), Some(3_000_000));
        limit("system.slice/brokerd.service/memory.high", "2500000\n");
        assert_eq!(cgroup_limit(root.path(), "0::/system.slice/brokerd.service\n"), Some(2_500_000), "MemoryHigh=");
        limit("system.slice/memory.high", "2400000\n");
        assert_eq!(cgroup_limit(root.path(), "0::/system.slice/brokerd.service\n"), Some(2_400_000), "of its slice");
        assert_eq!(cgroup_limit(root.path(), "0::/\n"), None);
        limit("memory/box/memory.limit_in_bytes", "2000000\n");
        assert_eq!(cgroup_limit(root.path(), "5:cpu:/\n4:memory:/box\n0::/\n"), Some(2_000_000), "version 1");
    }

    #[test]
    fn memory_use_and_limit_are_readable() {
        let (taken, there) = (resident().unwrap(), memory().unwrap());
        assert!((100_000..there).contains(&taken), "{taken} of {there}");
    }
}
