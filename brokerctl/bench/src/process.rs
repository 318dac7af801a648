//! CPU time and memory of processes, as the kernel reports them.

use std::collections::HashMap;
use std::fs::read_to_string;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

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

#[derive(Debug)]
pub(crate) struct BrokerProcesses {
    pids: Vec<u32>,
    /// The last known CPU time of each thread. Without it, the sum would fall when a thread ends.
    threads: Mutex<HashMap<PathBuf, u64>>,
}

impl BrokerProcesses {
    pub(crate) fn new(pids: &[u32]) -> Result<Self, Failure> {
        for pid in pids {
            if read_to_string(format!("/proc/{pid}/stat")).is_err() {
                return Err(Failure::Usage(format!("--pid {pid}: no such process")));
            }
        }
        Ok(Self { pids: pids.to_vec(), threads: Mutex::default() })
    }

    /// CPU time of all threads in nanoseconds. `None` without `--pid`.
    pub(crate) fn cpu(&self) -> Option<u64> {
        let mut threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        threads.extend(self.pids.iter().flat_map(|pid| cpu_of_threads(*pid)));
        (!self.pids.is_empty()).then(|| threads.values().sum())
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

fn cpu_of_threads(pid: u32) -> impl Iterator<Item = (PathBuf, u64)> {
    std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().filter_map(|task| {
        let path = task.ok()?.path().join("schedstat");
        let time = read_to_string(&path).ok()?.split_whitespace().next()?.parse().ok()?;
        Some((path, time))
    })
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

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn ended_thread_keeps_its_cpu_time() {
        let own = BrokerProcesses::new(&[std::process::id()]).unwrap();
        let work = || {
            while nanoseconds(ClockId::ThreadCPUTime) < 50_000_000 {}
            own.cpu().unwrap()
        };
        let before = std::thread::scope(|scope| scope.spawn(work).join().unwrap());
        assert!(own.cpu().unwrap() >= before);
    }
}
