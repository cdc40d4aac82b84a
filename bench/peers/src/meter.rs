//! CPU time and disk writes of a phase, as the kernel accounts them for the whole process.

use anyhow::Context;
use hdrhistogram::Histogram;
use rustix::time::{ClockId, clock_gettime};
use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    time::{Duration, Instant},
};

/// A reading of this process.
#[derive(Clone, Copy)]
pub struct Reading {
    pub at: Instant,
    /// Of all threads.
    pub cpu: Duration,
    /// Time in which this thread was ready to run and other work had all cores.
    pub core_wait: Duration,
    /// Given to the disk.
    pub written_bytes: u64,
}

impl Reading {
    pub fn take() -> anyhow::Result<Reading> {
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        let cpu = Duration::new(u64::try_from(cpu.tv_sec)?, u32::try_from(cpu.tv_nsec)?);
        let written_bytes = field("/proc/self/io", "write_bytes:")?;
        Ok(Reading { at: Instant::now(), cpu, core_wait: core_wait()?, written_bytes })
    }
}

/// The second number of the scheduler's account of this thread.
fn core_wait() -> anyhow::Result<Duration> {
    let file = "/proc/thread-self/schedstat";
    let text = fs::read_to_string(file).with_context(|| format!("cannot read {file}"))?;
    let nanoseconds = text.split_whitespace().nth(1).and_then(|number| number.parse().ok());
    Ok(Duration::from_nanos(nanoseconds.with_context(|| format!("{file} has no waits"))?))
}

pub fn resident_bytes() -> anyhow::Result<u64> {
    Ok(field("/proc/self/status", "VmRSS:")? << 10)
}

fn field(file: &str, name: &str) -> anyhow::Result<u64> {
    let text = fs::read_to_string(file).with_context(|| format!("cannot read {file}"))?;
    let number = text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok());
    number.with_context(|| format!("{file} has no {name}"))
}

/// Bytes that the files below a folder take. Files that are deleted meanwhile do not count.
pub fn disk_bytes(folder: &Path) -> u64 {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let bytes = entries.filter_map(|entry| {
        let about = entry.metadata().ok()?;
        Some(if about.is_dir() { disk_bytes(&entry.path()) } else { about.blocks() * 512 })
    });
    bytes.sum()
}

/// Times what one thread does, one operation after the other, without the time in which other work had all cores.
pub struct Laps {
    pub latency: Histogram<u64>,
    last: Instant,
    core_wait: Duration,
}

/// No shorter operation was interrupted for long, and asking the kernel each time would cost more than many a get.
const INTERRUPTED_FROM: Duration = Duration::from_micros(500);

impl Laps {
    pub fn start() -> anyhow::Result<Laps> {
        Ok(Laps { latency: histogram()?, core_wait: core_wait()?, last: Instant::now() })
    }

    /// An operation has ended, and the next begins. Returns when.
    pub fn lap(&mut self) -> anyhow::Result<Instant> {
        let now = Instant::now();
        let mut took = now - self.last;
        if took >= INTERRUPTED_FROM {
            let core_wait = core_wait()?;
            took = took.saturating_sub(core_wait - self.core_wait);
            self.core_wait = core_wait;
        }
        self.latency.saturating_record(nanoseconds(took));
        self.last = now;
        Ok(now)
    }
}

/// Latencies in nanoseconds up to ten minutes, to one percent.
pub fn histogram() -> anyhow::Result<Histogram<u64>> {
    Histogram::new_with_bounds(1, 600_000_000_000, 2).context("cannot make a histogram")
}

pub fn nanoseconds(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}
