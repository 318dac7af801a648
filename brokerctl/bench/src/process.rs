//! CPU time and memory of processes, as the kernel reports them.

use std::fs::read_to_string;
use std::path::PathBuf;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};

use crate::failure::Failure;

/// Monotonic nanoseconds, comparable between all processes of this machine.
pub(crate) fn now() -> u64 {
    nanoseconds(ClockId::Monotonic)
}

pub(crate) fn own_cpu() -> u64 {
    nanoseconds(ClockId::ProcessCPUTime)
}

fn nanoseconds(clock: ClockId) -> u64 {
    let time = clock_gettime(clock);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

#[derive(Clone, Debug)]
pub(crate) struct BrokerProcesses {
    pids: Vec<u32>,
}

impl BrokerProcesses {
    pub(crate) fn new(pids: &[u32]) -> Result<Self, Failure> {
        for pid in pids {
            if read_to_string(format!("/proc/{pid}/stat")).is_err() {
                return Err(Failure::Usage(format!("--pid {pid}: no such process")));
            }
        }
        Ok(Self { pids: pids.to_vec() })
    }

    /// CPU time of all live threads in nanoseconds. `None` without `--pid`.
    pub(crate) fn cpu(&self) -> Option<u64> {
        (!self.pids.is_empty()).then(|| self.pids.iter().map(|pid| cpu_of(*pid)).sum())
    }

    /// The CPU time since an earlier result of [`Self::cpu`].
    pub(crate) fn cpu_since(&self, before: Option<u64>) -> Option<u64> {
        Some(self.cpu()?.saturating_sub(before?))
    }

    pub(crate) fn memory(&self) -> Option<Memory> {
        let each = self.pids.iter().filter_map(|pid| memory_of(*pid));
        each.reduce(|one, other| Memory {
            resident: one.resident + other.resident,
            anonymous: one.anonymous + other.anonymous,
        })
    }
}

fn cpu_of(pid: u32) -> u64 {
    let of_task = |path: PathBuf| read_to_string(path.join("schedstat")).ok();
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten();
    let lines = tasks.filter_map(|task| of_task(task.ok()?.path()));
    lines.filter_map(|line| line.split_whitespace().next()?.parse::<u64>().ok()).sum()
}

/// In bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Memory {
    pub(crate) resident: i64,
    /// Without pages of files.
    pub(crate) anonymous: i64,
}

fn memory_of(pid: u32) -> Option<Memory> {
    let rollup = read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
    let bytes = |name: &str| {
        let line = rollup.lines().find_map(|line| line.strip_prefix(name))?;
        Some(line.trim().trim_end_matches(" kB").parse::<i64>().ok()? * 1024)
    };
    Some(Memory { resident: bytes("Rss:")?, anonymous: bytes("Anonymous:")? })
}

/// Raises the limit of open files as far as allowed. Fails if it remains too low.
pub(crate) fn raise_fd_limit(connections: usize) -> Result<(), Failure> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    // 64 more for standard streams, epolls and `/proc`.
    if connections as u64 + 64 > limit {
        return Err(Failure::Usage(format!(
            "{connections} connections at a time need more open files than the limit of {limit}: raise `ulimit -n`"
        )));
    }
    Ok(())
}
