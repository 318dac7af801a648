//! The common start and the progress of all load threads. A failed thread does not block the others.

use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Barrier, OnceLock};

use super::process::{BrokerProcesses, Memory, now, own_cpu};

#[derive(Debug)]
pub(crate) struct Monitor {
    broker: BrokerProcesses,
    barrier: Barrier,
    connected: AtomicUsize,
    is_failed: AtomicBool,
    at_start: OnceLock<Sample>,
    sent: AtomicU64,
    done: AtomicU64,
    finished: AtomicUsize,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub(crate) time: u64,
    pub(crate) cpu: Option<u64>,
    pub(crate) memory: Option<Memory>,
    pub(crate) own_cpu: u64,
    pub(crate) sent: u64,
    /// Deliveries, or acknowledgements if nobody subscribes.
    pub(crate) done: u64,
}

impl Monitor {
    pub(crate) fn new(broker: BrokerProcesses, threads: usize) -> Self {
        Self {
            broker,
            barrier: Barrier::new(threads),
            connected: AtomicUsize::new(0),
            is_failed: AtomicBool::new(false),
            at_start: OnceLock::new(),
            sent: AtomicU64::new(0),
            done: AtomicU64::new(0),
            finished: AtomicUsize::new(0),
        }
    }

    pub(crate) fn add_connected(&self, count: usize) {
        self.connected.fetch_add(count, Relaxed);
    }

    pub(crate) fn connected(&self) -> usize {
        self.connected.load(Relaxed)
    }

    /// Waits until all threads are ready. Returns the start time, or `None` if a thread failed.
    pub(crate) fn wait_for_start(&self, is_ok: bool) -> Option<u64> {
        if !is_ok {
            self.is_failed.store(true, Release);
        }
        if self.barrier.wait().is_leader() {
            self.at_start.get_or_init(|| self.sample());
        }
        self.barrier.wait();
        if self.is_failed.load(Acquire) { None } else { self.at_start.get().map(|sample| sample.time) }
    }

    /// The start time and the first sample, once the threads start.
    pub(crate) fn start(&self) -> Option<(u64, Sample)> {
        self.at_start.get().map(|sample| (sample.time, *sample))
    }

    pub(crate) fn add_progress(&self, sent: u64, done: u64) {
        self.sent.fetch_add(sent, Relaxed);
        self.done.fetch_add(done, Relaxed);
    }

    pub(crate) fn finish(&self) {
        self.finished.fetch_add(1, AcqRel);
    }

    pub(crate) fn finished(&self) -> usize {
        self.finished.load(Acquire)
    }

    pub(crate) fn sample(&self) -> Sample {
        let (cpu, memory) = (self.broker.cpu(), self.broker.memory());
        let (sent, done) = (self.sent.load(Relaxed), self.done.load(Relaxed));
        Sample { time: now(), cpu, memory, own_cpu: own_cpu(), sent, done }
    }
}
