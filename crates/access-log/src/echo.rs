//! The copy of the lines on standard output (`audit.stdout`).
//!
//! A pipe that nobody reads blocks its writer for ever. So a plain thread writes, which neither the files nor a stop wait
//! for, and lines past a bound are counted. The files have them, and the stream tells the size of each gap.

use crate::limits;
use kula_actor::Counter;
use slog::Logger;
use std::{
    io::{self, ErrorKind, Write},
    os::fd::AsFd,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
};

/// The start of each line, by which a collector tells it from the log.
const START: &[u8] = br#"{"type":"audit","#;
/// `PIPE_BUF`: a pipe that the log shares keeps a write of this size in one piece.
const ATOMIC_BYTES: usize = 4_096;

#[derive(Clone)]
pub(crate) struct Echo(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    changed: Condvar,
    node: Arc<str>,
    lost: Counter,
    log: Logger,
}

#[derive(Default)]
struct State {
    lines: Vec<u8>,
    /// The lines that are not written yet, with those that the thread holds.
    waiting: u64,
    /// The lines that were dropped after those in `lines`.
    dropped: u64,
    is_closed: bool,
}

/// Standard output under a descriptor of its own, so that a blocked write holds no lock that the process needs to end.
pub(crate) fn stdout() -> io::Result<impl Write + Send + 'static> {
    io::stdout().as_fd().try_clone_to_owned().map(std::fs::File::from)
}

impl Echo {
    pub fn start(to: impl Write + Send + 'static, node: Arc<str>, lost: Counter, log: Logger) -> io::Result<Echo> {
        let shared = Arc::new(Shared { state: Mutex::default(), changed: Condvar::new(), node, lost, log });
        let own = shared.clone();
        std::thread::Builder::new().name("audit-stdout".into()).spawn(move || own.copy(to))?;
        Ok(Echo(shared))
    }

    /// Takes `count` whole lines, and never waits.
    pub fn add(&self, lines: &[u8], count: u64) {
        if count == 0 {
            return;
        }
        let mut state = self.0.lock();
        let is_first_loss = state.dropped == 0;
        if is_first_loss && state.lines.len() + lines.len() <= limits::STDOUT_BYTES_MAX {
            state.lines.extend_from_slice(lines);
            state.waiting += count;
            return self.0.changed.notify_all();
        }
        state.dropped += count;
        drop(state);
        self.0.lost.inc_by(count);
        if is_first_loss {
            self.0.warn("its reader is too slow");
        }
    }

    /// Gives the reader a short time for the last lines, and ends the thread.
    pub fn close(&self) {
        let mut state = self.0.lock();
        state.is_closed = true;
        self.0.changed.notify_all();
        let waited = self.0.changed.wait_timeout_while(state, limits::STDOUT_PATIENCE, |state| state.waiting > 0);
        let waiting = waited.unwrap_or_else(PoisonError::into_inner).0.waiting;
        if waiting > 0 {
            self.0.warn(&format!("the node stops while up to {waiting} wait for their reader"));
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn warn(&self, why: &str) {
        slog::warn!(self.log, "standard output lacks lines of the audit, which the files have: {why}"; "event" => "audit_stdout_lost");
    }

    fn copy(&self, to: impl Write) {
        let mut stream =
            Stream { shared: self, to, piece: Vec::new(), count: 0, gap: 0, is_torn: false, has_failed: false };
        loop {
            let is_idle = |state: &mut State| state.lines.is_empty() && state.dropped == 0 && !state.is_closed;
            let mut state = self.changed.wait_while(self.lock(), is_idle).unwrap_or_else(PoisonError::into_inner);
            let (lines, dropped, count) =
                (std::mem::take(&mut state.lines), std::mem::take(&mut state.dropped), state.waiting);
            drop(state);
            if lines.is_empty() && dropped == 0 {
                return;
            }
            lines.split_inclusive(|byte| *byte == b'\n').for_each(|line| stream.add(line));
            stream.flush();
            stream.gap += dropped;
            stream.flush();
            self.lock().waiting -= count;
            self.changed.notify_all();
        }
    }
}

struct Stream<'a, W> {
    shared: &'a Shared,
    to: W,
    /// The `count` whole lines of the next write.
    piece: Vec<u8>,
    count: u64,
    /// The lost lines that the stream has not told of yet.
    gap: u64,
    /// Whether a failed write has left half a line.
    is_torn: bool,
    has_failed: bool,
}

impl<W: Write> Stream<'_, W> {
    fn add(&mut self, line: &[u8]) {
        if self.piece.len() + START.len() + line.len() > ATOMIC_BYTES {
            self.flush();
        }
        self.piece.extend_from_slice(START);
        self.piece.extend_from_slice(&line[1..]);
        self.count += 1;
    }

    fn flush(&mut self) {
        let (piece, count) = (std::mem::take(&mut self.piece), std::mem::take(&mut self.count));
        let written = self.tell_gap().and_then(|()| self.write(&piece));
        if let Err(error) = &written {
            self.gap += count;
            self.shared.lost.inc_by(count);
            if !self.has_failed {
                self.shared.warn(&error.to_string());
            }
        }
        self.has_failed = written.is_err();
    }

    fn tell_gap(&mut self) -> io::Result<()> {
        if self.gap > 0 {
            let (end, node) = (if self.is_torn { "\n" } else { "" }, serde_json::Value::from(&*self.shared.node));
            self.write(format!("{end}{{\"type\":\"audit_gap\",\"node\":{node},\"lines\":{}}}\n", self.gap).as_bytes())?;
            self.gap = 0;
        }
        Ok(())
    }

    fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            match self.to.write(bytes) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => (self.is_torn, bytes) = (bytes[written - 1] != b'\n', &bytes[written..]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // The process that gave the pipe may have made it non-blocking.
                Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::park_timeout(limits::WRITE_EVERY),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;
    use std::io::{BufRead, BufReader};

    #[test]
    fn a_blocked_pipe_gets_whole_lines_and_the_size_of_its_gap() {
        let ((reader, writer), lost) = (io::pipe().unwrap(), Counter::default());
        let echo = Echo::start(writer, "n1".into(), lost.clone(), Logger::root(slog::Discard, slog::o!())).unwrap();
        let (text, sent) = ("a".repeat(10_000), 4_000);
        (1..=sent).for_each(|number| echo.add(format!("{{\"number\":{number},\"a\":\"{text}\"}}\n").as_bytes(), 1));
        let (mut lines, mut passed, mut told) = (BufReader::new(reader).lines(), 0, 0);
        while passed < sent {
            let line: Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
            let gap = line["lines"].as_u64().filter(|_| line["type"] == "audit_gap");
            (passed, told) = (passed + gap.unwrap_or(1), told + gap.unwrap_or(0));
            assert!(gap.is_some() || (line["type"] == "audit" && line["number"] == passed && line["a"] == *text));
        }
        assert!(passed == sent && told > 0 && told == lost.get(), "{passed} {told}");
        echo.close();
    }
}
