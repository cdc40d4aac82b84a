//! Progress of a long command, on standard error: a bar on a terminal, otherwise a plain line every few seconds.

use crate::{
    cli::{Global, Output},
    print,
};
use kula_clock::stopwatch::now;
use kula_records::{Notice, Observer, Progress};
use kula_types::span::{in_words, millis};
use std::{
    collections::VecDeque,
    io::{IsTerminal, Write},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

/// Interval at which the bar is redrawn.
const DRAW_EVERY: Duration = Duration::from_millis(100);
/// Interval at which a line is written if there is no terminal.
const LINE_EVERY: Duration = Duration::from_secs(5);
/// Window over which the rate is measured.
const RATE_OVER: Duration = Duration::from_secs(5);
/// Characters of the bar.
const BAR: usize = 24;

/// A line on standard error that says how far an import, export or read-back is.
pub struct ProgressLine {
    verb: &'static str,
    /// Columns of the terminal; `None` where there is none.
    width: Option<usize>,
    /// Notes that only a person reads are left out where the output is JSON.
    is_human: bool,
    history: Mutex<History>,
}

struct History {
    shown: Instant,
    samples: VecDeque<Sample>,
}

struct Sample {
    at: Instant,
    records: u64,
    bytes: u64,
}

impl ProgressLine {
    pub fn new(verb: &'static str, global: &Global) -> Self {
        let stderr = std::io::stderr();
        let size = rustix::termios::tcgetwinsize(&stderr).ok().map(|size| usize::from(size.ws_col));
        let width = stderr.is_terminal().then(|| size.filter(|&columns| columns > 0).unwrap_or(80));
        let history = Mutex::new(History { shown: now(), samples: VecDeque::new() });
        ProgressLine { verb, width, is_human: global.output == Output::Human, history }
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Observer for ProgressLine {
    fn progress(&self, progress: &Progress) {
        let every = if self.width.is_some() { DRAW_EVERY } else { LINE_EVERY };
        let Some(rates) = self.history().rates_if_due(progress, every) else { return };
        let mut err = std::io::stderr().lock();
        // A closed terminal is no error.
        match self.width {
            Some(width) => {
                write!(err, "\r\x1b[K{}", cut(&bar(self.verb, progress, rates), width - 1)).and_then(|()| err.flush())
            }
            None => writeln!(err, "{}", line(self.verb, progress, rates)),
        }
        .ok();
    }

    /// Takes the bar away, so that what follows begins its own line.
    fn finished(&self) {
        if self.width.is_some() {
            // A closed terminal is no error.
            std::io::stderr().write_all(b"\r\x1b[K").ok();
        }
    }

    fn notice(&self, notice: Notice<'_>) {
        match notice {
            Notice::LeftOut { source, error } => errln!("left out: {source}, {error}"),
            Notice::NotResumable { state, error } => {
                errln!("note: {} cannot be written, so this import cannot be resumed: {error}", state.display())
            }
            Notice::StateRemains { state, error } => errln!("note: {} cannot be removed: {error}", state.display()),
            Notice::Resumes { source, records } if self.is_human => {
                errln!("resuming: {} of {source} are stored already", many(records, "record"))
            }
            Notice::StartsOver { why } if self.is_human => errln!("beginning at the beginning: {why}"),
            Notice::Resumes { .. } | Notice::StartsOver { .. } => {}
        }
    }
}

impl History {
    /// Takes a sample, and returns the rates if it is time to show them.
    fn rates_if_due(&mut self, progress: &Progress, every: Duration) -> Option<Rates> {
        let time = now();
        if self.samples.back().is_none_or(|last| time - last.at >= DRAW_EVERY) {
            self.samples.push_back(Sample { at: time, records: progress.records, bytes: progress.bytes });
        }
        while self.samples.len() > 2 && self.samples.front().is_some_and(|first| time - first.at > RATE_OVER) {
            self.samples.pop_front();
        }
        if time - self.shown < every {
            return None;
        }
        self.shown = time;
        Some(self.rates())
    }

    fn rates(&self) -> Rates {
        let Some((first, last)) = self.samples.front().zip(self.samples.back()) else { return Rates::default() };
        let millis = millis(last.at - first.at);
        let rate = |from: u64, to: u64| to.saturating_sub(from).saturating_mul(1000).checked_div(millis).unwrap_or(0);
        Rates { records: rate(first.records, last.records), bytes: rate(first.bytes, last.bytes) }
    }
}

/// Records and bytes a second.
#[derive(Clone, Copy, Default)]
struct Rates {
    records: u64,
    bytes: u64,
}

/// Percent of the whole, and seconds left.
fn left(progress: &Progress, rates: Rates) -> (Option<u64>, Option<u64>) {
    let whole = match (progress.bytes_total, progress.records_total) {
        (Some(total), _) => Some((progress.bytes, total, rates.bytes)),
        (None, Some(total)) => Some((progress.records, total, rates.records)),
        (None, None) => None,
    };
    let Some((done, total, rate)) = whole else { return (None, None) };
    let percent = done.saturating_mul(100).checked_div(total).unwrap_or(100).min(100);
    (Some(percent), total.saturating_sub(done).checked_div(rate))
}

fn bar(verb: &str, progress: &Progress, rates: Rates) -> String {
    let (percent, _) = left(progress, rates);
    let drawn = percent.map_or(String::new(), |percent| {
        let full = usize::try_from(percent).unwrap_or(0) * BAR / 100;
        format!("{}{} ", "█".repeat(full), "░".repeat(BAR - full))
    });
    let text = line(verb, progress, rates);
    let rest = text.strip_prefix(verb).unwrap_or(&text).trim_start();
    format!("{verb} {drawn}{rest}")
}

/// `import 52%  33,104 records  25 MiB of 47 MiB  6.4k/s  4 s left  0 failures`
fn line(verb: &str, progress: &Progress, rates: Rates) -> String {
    let (percent, seconds) = left(progress, rates);
    let mut parts = vec![percent.map_or(verb.to_string(), |percent| format!("{verb} {percent:>2}%"))];
    parts.push(match progress.records_total {
        Some(total) => format!("{} of {} records", grouped(progress.records), grouped(total)),
        None => format!("{} records", grouped(progress.records)),
    });
    parts.push(match progress.bytes_total {
        Some(total) => format!("{} of {}", print::bytes(progress.bytes), print::bytes(total)),
        None => print::bytes(progress.bytes),
    });
    parts.push(format!("{}/s", print::count(rates.records)));
    parts.extend(seconds.map(|seconds| format!("{} left", in_words(seconds.max(1) * 1000, " "))));
    parts.push(many(progress.retries, "failure"));
    if progress.left_out > 0 {
        parts.push(format!("{} left out", grouped(progress.left_out)));
    }
    parts.extend(progress.last_failure.clone());
    parts.join("  ")
}

/// `1 failure`, `2 failures`.
pub fn many(count: u64, what: &str) -> String {
    format!("{} {what}{}", grouped(count), if count == 1 { "" } else { "s" })
}

/// `63,666`.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

fn cut(text: &str, width: usize) -> String {
    text.chars().take(width).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_reads_as_people_speak() {
        let progress = Progress {
            records: 33_104,
            bytes: 26_214_400,
            bytes_total: Some(50_164_600),
            retries: 1,
            last_failure: Some("n2: connection refused".into()),
            ..Progress::default()
        };
        let told = line("import", &progress, Rates { records: 6_400, bytes: 5_000_000 });
        let expected =
            "import 52%  33,104 records  25 MiB of 47 MiB  6.4k/s  4 s left  1 failure  n2: connection refused";
        assert_eq!(told, expected);
        let drawn = bar("import", &progress, Rates { records: 6_400, bytes: 5_000_000 });
        assert!(drawn.starts_with("import ████████████░░░░░░░░░░░░ 52%  33,104"), "{drawn}");
        let unknown = Progress { bytes_total: None, last_failure: None, left_out: 2, retries: 0, ..progress };
        assert_eq!(
            line("import", &unknown, Rates::default()),
            "import  33,104 records  25 MiB  0/s  0 failures  2 left out"
        );
        let of_records = Progress { records: 5, records_total: Some(10), ..Progress::default() };
        assert_eq!(
            line("verify", &of_records, Rates { records: 5, bytes: 0 }),
            "verify 50%  5 of 10 records  0 B  5/s  1 s left  0 failures"
        );
    }

    #[test]
    fn thousands_are_grouped() {
        assert_eq!([0, 999, 1_000, 63_666, 1_234_567].map(grouped), ["0", "999", "1,000", "63,666", "1,234,567"]);
        assert_eq!(cut("█░x", 2), "█░");
    }
}
