//! The nodes' log, as lines of one story with the world's time, and as a hash of all of it.

use slog::{Drain, Logger, o};
use slog_term::{FullFormat, PlainSyncDecorator};
use std::{
    io,
    panic::{RefUnwindSafe, UnwindSafe},
    sync::{Arc, Mutex, PoisonError},
};

/// The lines of all nodes and of the nemesis.
#[derive(Clone, Default)]
pub struct Story(Arc<Mutex<Transcript>>);

#[derive(Default)]
struct Transcript {
    hash: u64,
    /// Kept only if somebody reads them.
    lines: Option<Vec<u8>>,
}

impl Story {
    pub fn new(keeps_lines: bool) -> Story {
        Story(Arc::new(Mutex::new(Transcript { lines: keeps_lines.then(Vec::new), ..Transcript::default() })))
    }

    pub fn logger(&self, node: &str) -> Logger {
        self.logger_with(node, || turmoil::sim_elapsed().unwrap_or_default())
    }

    /// A logger whose lines have the time that `elapsed` returns.
    pub fn logger_with(
        &self,
        node: &str,
        elapsed: impl Fn() -> std::time::Duration + Send + Sync + UnwindSafe + RefUnwindSafe + 'static,
    ) -> Logger {
        let time = move |out: &mut dyn io::Write| {
            let now = elapsed();
            write!(out, "{:>5}.{:06}", now.as_secs(), now.subsec_micros())
        };
        let format = FullFormat::new(PlainSyncDecorator::new(self.clone())).use_custom_timestamp(time);
        Logger::root(format.use_original_order().build().ignore_res(), o!("node" => node.to_owned()))
    }

    pub fn line(&self, now: std::time::Duration, line: impl FnOnce() -> String) {
        let text = format!("{:>5}.{:06} {}\n", now.as_secs(), now.subsec_micros(), line());
        self.transcript().take(text.as_bytes());
    }

    pub fn mix(&self, bytes: &[u8]) {
        self.transcript().mix(bytes);
    }

    /// A hash of the whole transcript. Two runs of one seed must have the same.
    pub fn hash(&self) -> u64 {
        self.transcript().hash
    }

    pub fn print(&self) {
        let transcript = self.transcript();
        print!("{}", String::from_utf8_lossy(transcript.lines.as_deref().unwrap_or_default()));
    }

    fn transcript(&self) -> std::sync::MutexGuard<'_, Transcript> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Transcript {
    fn take(&mut self, bytes: &[u8]) {
        self.mix(bytes);
        if let Some(lines) = &mut self.lines {
            lines.extend_from_slice(bytes);
        }
    }

    /// FNV-1a (Fowler, Noll, Vo).
    fn mix(&mut self, bytes: &[u8]) {
        self.hash = bytes.iter().fold(self.hash ^ 0xcbf2_9ce4_8422_2325, |hash, byte| {
            (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
        });
    }
}

impl io::Write for Story {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.transcript().take(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
