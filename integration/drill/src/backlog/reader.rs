//! A consumer that reads the events of one phase: at once and in one stream, or slowly and in streams that break.

use super::{
    TABLE,
    bounds::{Changes, REPEATS_MAX, Tally},
};
use crate::{
    consumer::{Form, Micros, Mirror, Options, Stream, time},
    dice::Dice,
    failure::{Outcome, wrong},
    world::{HANG, pause, text},
};
use serde_json::Value;
use std::{
    fmt,
    fs::File,
    io::{BufWriter, Write},
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

/// The time that a slow consumer needs for an event.
const PACE: Duration = Duration::from_micros(200);
/// A halt that outlasts the ten seconds for which a node waits for the readers of other answers.
const HALT: Duration = Duration::from_secs(12);
/// The streams of a slow consumer that are broken in one phase. The next one must reach the end.
const BREAKS_MAX: usize = 3;

pub struct Reader {
    /// Invariant: the mirror has exactly the events before the cursor's mark.
    pub mirror: Mirror,
    pub is_slow: bool,
    /// Whether it will halt at its next row.
    pub halts: bool,
    /// Whether its mirror has differed from the model. Later phases would only report the same row.
    pub has_differed: bool,
    cursor: Option<String>,
    /// A stream that was opened before the phase's writes.
    early: Option<Stream>,
    /// All events, for the study of a failure.
    file: BufWriter<File>,
}

/// The way through a phase, to a mark that covers all logs up to `goal`.
struct Course<'a> {
    goal: Micros,
    tally: Tally<'a>,
    /// The different rows up to the last mark, and the time at which that number last grew.
    rows: usize,
    advanced: Instant,
}

impl Reader {
    pub fn new(form: Form, is_slow: bool, directory: &Path) -> Reader {
        let name = format!("{form:?}-{}.jsonl", if is_slow { "slow" } else { "fast" }).to_lowercase();
        let file = BufWriter::new(File::create(directory.join(name)).unwrap());
        Reader {
            mirror: Mirror::new(form),
            is_slow,
            halts: false,
            has_differed: false,
            cursor: None,
            early: None,
            file,
        }
    }

    pub fn open_early(&mut self, url: &str) {
        self.early = Some(self.open(url));
    }

    fn open(&self, url: &str) -> Stream {
        // A stream with `once` ends as soon as it has caught up, but perhaps without the log of a late node.
        let options = Options { form: self.mirror.form, is_once: false, is_unbuffered: self.is_slow };
        Stream::open(url, TABLE, self.cursor.as_deref(), options)
    }

    pub fn catch_up<'a>(
        &mut self,
        urls: &[String],
        mut dice: Dice,
        changes: &'a Changes,
        goal: Micros,
    ) -> Outcome<Tally<'a>> {
        let mut course =
            Course { goal, tally: Tally::new(changes, self.mirror.form), rows: 0, advanced: Instant::now() };
        let breaks = if self.is_slow { dice.between(1, BREAKS_MAX) } else { 0 };
        loop {
            let (url, streams) = (dice.pick(urls), course.tally.streams.len());
            // Only a break that comes late can repeat too much.
            let least = if streams == 0 && changes.total() > REPEATS_MAX { REPEATS_MAX + 1 } else { 0 };
            let length = if streams < breaks { dice.between(least, changes.total() + 2) } else { usize::MAX };
            let stream = self.early.take().unwrap_or_else(|| self.open(&url));
            if self.read(&stream, length, &mut course)? {
                return Ok(course.tally);
            }
            pause(course.advanced);
        }
    }

    /// Reads until `length` rows or other lines have come. Returns whether the goal is reached.
    fn read(&mut self, stream: &Stream, mut length: usize, course: &mut Course) -> Outcome<bool> {
        let mut pending = Vec::new();
        course.tally.streams.push(Default::default());
        while length > 0 {
            let event = stream.wait().event;
            writeln!(self.file, "{event}").unwrap();
            if course.advanced.elapsed() > HANG {
                return wrong(format!("{self} makes no progress: {event}"));
            }
            let rows = course.tally.take(&event);
            length = length.saturating_sub(rows.max(1));
            if rows > 0 && self.is_slow {
                sleep(if std::mem::take(&mut self.halts) { HALT } else { PACE });
            }
            match event["op"].as_str() {
                Some("error") if matches!(event["status"].as_u64(), Some(429 | 503 | 504)) => break,
                Some("error" | "end" | "drop") => {
                    return wrong(format!("the feed of {self} must not end with {event}"));
                }
                Some("mark") => {
                    self.save(std::mem::take(&mut pending), &event, course)?;
                    if event["covers"] == "all" && time(&event["complete_until"]) >= Some(course.goal) {
                        return Ok(true);
                    }
                }
                _ => pending.push(event),
            }
        }
        Ok(false)
    }

    fn save(&mut self, events: Vec<Value>, mark: &Value, course: &mut Course) -> Outcome {
        if let Some(event) = events.iter().chain([mark]).find(|event| self.mirror.apply(event).is_none()) {
            return wrong(format!("{self} has an event that is malformed or out of place: {event}"));
        }
        if self.cursor.replace(text(&mark["cursor"])) != self.cursor {
            course.tally.note_new_cursor();
        }
        let rows = course.tally.different_rows();
        if std::mem::replace(&mut course.rows, rows) < rows {
            course.advanced = Instant::now();
        }
        Ok(())
    }
}

impl fmt::Display for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let form = if self.mirror.form == Form::Rows { "rows" } else { "writes" };
        write!(f, "the {} consumer of {form}", if self.is_slow { "slow" } else { "fast" })
    }
}
