//! Compares kernel settings and process limits with the needs of a broker.

use std::fs;
use std::path::Path;

use brokerd_base::limits;
use rustix::process::{Resource, getrlimit};

use super::{CHECK_CONFIG, Finding};

/// With a lower limit, the broker runs out of descriptors before other resources.
const MIN_FILES: u64 = 10_240;
/// The kernel's default. A large allocation, such as a message of 128 KiB, may need its own mapping.
const MIN_MEMORY_MAPS: u64 = 65_530;
const MIN_SYN_BACKLOG: u64 = 1_024;
/// Ports for outgoing connections.
const MIN_PORTS: u64 = 10_000;

/// The limits of the machine. `None` means unknown, and gives no finding.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Machine {
    somaxconn: Option<u64>,
    syn_backlog: Option<u64>,
    max_maps: Option<u64>,
    ports: Option<u64>,
    max_files: Option<u64>,
    open_files: Option<u64>,
    memory: Option<u64>,
    free_disk: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Requirements {
    pub backlog: u64,
    pub max_memory: Option<u64>,
    /// The sum of the memory limits of a disk store. `None` without one.
    pub store_memory: Option<u64>,
    /// The space that a disk store leaves free, in bytes.
    pub reserve: u64,
    pub place: String,
}

/// The load averages of 1, 5 and 15 minutes. Empty if unknown.
#[must_use]
pub(crate) fn load_averages() -> Vec<f32> {
    let text = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split(' ').take(3).filter_map(|load| load.parse().ok()).collect()
}

/// The process's limit for open files and connections. 0 means unlimited.
#[must_use]
pub fn max_files() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(0)
}

impl Machine {
    /// Reads the limits of this machine and this process. May block.
    #[must_use]
    pub fn here(place: &Path) -> Self {
        let text = |path: &str| fs::read_to_string(path).ok();
        let number = |path: &str| text(path)?.trim().parse::<u64>().ok();
        let range = text("/proc/sys/net/ipv4/ip_local_port_range").and_then(|text| {
            let mut ends = text.split_whitespace().filter_map(|end| end.parse::<u64>().ok());
            Some((ends.next()?, ends.next()?))
        });
        let stat = rustix::fs::statvfs(place).ok();
        Self {
            somaxconn: number("/proc/sys/net/core/somaxconn"),
            syn_backlog: number("/proc/sys/net/ipv4/tcp_max_syn_backlog"),
            max_maps: number("/proc/sys/vm/max_map_count"),
            ports: range.map(|(first, last)| last.saturating_sub(first)),
            max_files: getrlimit(Resource::Nofile).current,
            // Since Linux 6.2, the size of this directory is the number of open files.
            open_files: fs::metadata("/proc/self/fd").ok().map(|it| it.len()).filter(|open| *open > 0),
            memory: limits::memory(),
            free_disk: stat.map(|stat| stat.f_bavail.saturating_mul(stat.f_frsize)),
        }
    }

    /// The checks of [`Self::findings`] whose inputs are known on this machine.
    #[must_use]
    pub fn checked(&self, needs: &Requirements) -> Vec<&'static str> {
        let is_on_disk = needs.store_memory.is_some();
        let checks = [
            ("open files", self.max_files),
            ("net.core.somaxconn", self.somaxconn),
            ("net.ipv4.tcp_max_syn_backlog", self.syn_backlog),
            ("net.ipv4.ip_local_port_range", self.ports),
            ("memory limits", self.memory.filter(|_| is_on_disk || needs.max_memory.is_some())),
            ("vm.max_map_count", self.max_maps.filter(|_| is_on_disk)),
            ("free disk space", self.free_disk.filter(|_| is_on_disk)),
        ];
        checks.into_iter().filter(|(_, number)| number.is_some()).map(|(name, _)| name).collect()
    }

    #[must_use]
    pub fn findings(&self, needs: &Requirements) -> Vec<Finding> {
        let below = |there: Option<u64>, needed: u64| there.filter(|there| *there < needed);
        let sysctl = |key: &str, value: u64| format!("sudo sysctl -w {key}={value}");
        let mut found = Vec::new();
        if let Some(files) = below(self.max_files, MIN_FILES) {
            let what = format!("the process may open only {files} files");
            let next = format!("sudo prlimit --pid {} --nofile=1048576", std::process::id());
            let why = "each connection counts, and further clients are disconnected. To make the change permanent, set \
                       LimitNOFILE= of the service, or ulimit -n";
            found.push(Finding::warning("descriptors", what, why, next));
        }
        if let (Some(open), Some(files)) = (self.open_files, self.max_files)
            && open > files / 5 * 4
        {
            let what = format!("{open} of {files} files and connections are open");
            let why = "new clients will soon be disconnected";
            found.push(Finding::critical("descriptors_used", what, why, "brokerctl listeners"));
        }
        if let Some(somaxconn) = below(self.somaxconn, needs.backlog) {
            let what =
                format!("net.core.somaxconn is {somaxconn}, but a listener has a `backlog` of {}", needs.backlog);
            let why = "when all clients reconnect at once, the kernel refuses some of them";
            found.push(Finding::warning("somaxconn", what, why, sysctl("net.core.somaxconn", needs.backlog)));
        }
        if let Some(backlog) = below(self.syn_backlog, MIN_SYN_BACKLOG) {
            let what = format!("net.ipv4.tcp_max_syn_backlog is {backlog}");
            let why = "when all clients reconnect at once, some wait for seconds";
            found.push(Finding::warning("syn_backlog", what, why, sysctl("net.ipv4.tcp_max_syn_backlog", 4_096)));
        }
        if let Some(ports) = below(self.ports, MIN_PORTS) {
            let what = format!("net.ipv4.ip_local_port_range has only {ports} ports");
            let why = "a proxy or a store on this machine cannot have more connections than that";
            // The kernel's default. A wider range would include the ports of listeners, such as 18083.
            let next = "sudo sysctl -w net.ipv4.ip_local_port_range='32768 60999'";
            found.push(Finding::warning("port_range", what, why, next));
        }
        found.extend(self.memory_findings(needs));
        found
    }

    fn memory_findings(&self, needs: &Requirements) -> Vec<Finding> {
        let mut found = Vec::new();
        if let (Some(memory), Some(most)) = (self.memory, needs.max_memory)
            && most > memory
        {
            let what = format!(
                "node.max_memory is {} MiB, but this machine or container has {} MiB",
                most >> 20,
                memory >> 20
            );
            let fitting = (memory / 5 * 4) >> 20;
            let why =
                format!("the kernel kills the process before the broker refuses clients. Set it to {fitting} MiB");
            found.push(Finding::critical("max_memory", what, &why, CHECK_CONFIG));
        }
        let Some(needed) = needs.store_memory else { return found };
        if let Some(maps) = self.max_maps.filter(|maps| *maps < MIN_MEMORY_MAPS) {
            let what = format!("vm.max_map_count is {maps}");
            let why = "the process may run out of memory mappings and end when large messages are queued";
            found.push(Finding::warning("max_map_count", what, why, "sudo sysctl -w vm.max_map_count=262144"));
        }
        if let Some(memory) = self.memory.filter(|memory| *memory < needed) {
            let what = format!(
                "persistence.disk.cache, persistence.pending_bytes and persistence.max_retained_bytes add up to {} \
                 MiB, but only {} MiB of memory are available",
                needed >> 20,
                memory >> 20
            );
            let why = "the kernel may kill the process. Lower one of these values, or add memory";
            found.push(Finding::warning("store_memory", what, why, CHECK_CONFIG));
        }
        if let Some(room) = self.free_disk.filter(|room| *room < needs.reserve.saturating_mul(2)) {
            let what = format!("only {} MiB are free at {}", room >> 20, needs.place);
            let why = format!("the store accepts nothing more when less than {} MiB is free", needs.reserve >> 20);
            let next = brokerd_base::alarms::command_with_name("df -h", &needs.place, "df -h");
            found.push(Finding::critical("disk_room", what, &why, next));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn ample_machine() -> Machine {
        Machine {
            somaxconn: Some(4_096),
            syn_backlog: Some(1_024),
            max_maps: Some(65_530),
            ports: Some(28_231),
            max_files: Some(1_048_576),
            open_files: Some(100),
            memory: Some(4 << 30),
            free_disk: Some(100 << 30),
        }
    }

    fn requirements() -> Requirements {
        let place = "/var/lib/brokerd".to_owned();
        Requirements { backlog: 4_096, max_memory: Some(3 << 30), store_memory: Some(1 << 30), reserve: 1 << 30, place }
    }

    #[test]
    fn sufficient_or_unknown_limits_give_no_finding() {
        assert_eq!(ample_machine().findings(&requirements()), []);
        assert_eq!(Machine::default().findings(&requirements()), []);
        assert_eq!(
            (ample_machine().checked(&requirements()).len(), Machine::default().checked(&requirements()).len()),
            (7, 0)
        );
    }

    #[test]
    fn low_limit_is_reported_with_fix() {
        let cases: [(&str, Machine, &str); 9] = [
            ("descriptors", Machine { max_files: Some(1_024), ..ample_machine() }, "prlimit --pid"),
            ("descriptors_used", Machine { open_files: Some(1_000_000), ..ample_machine() }, "brokerctl listeners"),
            ("somaxconn", Machine { somaxconn: Some(128), ..ample_machine() }, "sysctl -w net.core.somaxconn=4096"),
            ("syn_backlog", Machine { syn_backlog: Some(128), ..ample_machine() }, "tcp_max_syn_backlog=4096"),
            ("port_range", Machine { ports: Some(100), ..ample_machine() }, "ip_local_port_range="),
            ("max_memory", Machine { memory: Some(2 << 30), ..ample_machine() }, "--check-config"),
            ("max_map_count", Machine { max_maps: Some(1_024), ..ample_machine() }, "vm.max_map_count=262144"),
            ("store_memory", Machine { memory: Some(1 << 29), ..ample_machine() }, "--check-config"),
            ("disk_room", Machine { free_disk: Some(1 << 30), ..ample_machine() }, "df -h /var/lib/brokerd"),
        ];
        for (check, machine, next) in cases {
            let found = machine.findings(&requirements());
            let finding = found.iter().find(|finding| finding.check == check);
            assert!(finding.is_some_and(|finding| finding.next.contains(next)), "{check}: {found:?}");
        }
        let in_memory = Requirements { store_memory: None, ..requirements() };
        assert_eq!(
            Machine { max_maps: Some(1), free_disk: Some(1), ..ample_machine() }.findings(&in_memory),
            [],
            "nothing is on the disk"
        );
    }

    #[test]
    fn local_limits_are_detected() {
        let here = Machine::here(Path::new("/"));
        assert!(here.max_files.unwrap() > 0 && here.memory.unwrap() > 0 && here.free_disk.is_some(), "{here:?}");
    }
}
