//! The watchers of the feed and of the archive, and the ages of their marks.

use super::load::{Load, Rows, TABLE};
use crate::{
    archive,
    consumer::{Line, Options, Stream, now, time},
    failure::{Outcome, wrong},
    world::{store::Store, text},
};
use std::{ops::Range, sync::Mutex, time::Duration};

const SAMPLE_EVERY: Duration = Duration::from_millis(200);

/// The times up to which the feed and the archive were complete at one moment.
#[derive(Clone, Copy, Default)]
pub struct Sample {
    pub at: i64,
    pub feed: i64,
    pub archive: i64,
}

#[derive(Default)]
pub struct Watch {
    pub mirror: Mutex<Rows>,
    samples: Mutex<Vec<Sample>>,
}

impl Watch {
    /// Mirrors the table through one node, and judges the mirror at each mark. A gap is a failure.
    pub fn run(&self, url: &str, store: &Store, load: &Load, goes_on: impl Fn() -> bool) -> Outcome {
        let (mut stream, mut cursor, mut feed) = (Stream::open(url, TABLE, None, Options::default()), None, 0);
        while goes_on() {
            for Line { event, arrived } in stream.arrived() {
                let mut mirror = self.mirror.lock().unwrap();
                match (event["op"].as_str(), event["row"]["k"].as_i64(), event["row"]["v"].as_i64()) {
                    (Some("upsert"), Some(key), Some(value)) => drop(mirror.insert(key, value)),
                    (Some("mark"), ..) => {
                        (cursor, feed) = (Some(text(&event["cursor"])), time(&event["complete_until"]).unwrap_or(feed));
                        load.judge(&mirror, feed, arrived)
                            .or_else(|why| wrong(format!("the mirror at {event}: {why}")))?;
                    }
                    (Some("delete"), ..) => drop(mirror.remove(&event["key"]["k"].as_i64().unwrap())),
                    (Some("reset" | "truncate"), ..) => mirror.clear(),
                    (Some("error"), ..) if matches!(event["status"].as_u64(), Some(429 | 503 | 504)) => {
                        stream = Stream::open(url, TABLE, cursor.as_deref(), Options::default());
                        break;
                    }
                    (Some("error"), ..) => return wrong(format!("the feed must not end with {event}")),
                    _ => {}
                }
            }
            let archive = archive::newest(store).map_or(0, |chunk| chunk.complete_until);
            self.samples.lock().unwrap().push(Sample { at: now(), feed, archive });
            std::thread::sleep(SAMPLE_EVERY);
        }
        Ok(())
    }

    /// The time up to which both the feed and the archive are complete.
    pub fn complete_until(&self) -> i64 {
        self.samples.lock().unwrap().last().map_or(0, |sample| sample.feed.min(sample.archive))
    }

    pub fn ages(&self, during: &Range<i64>, mark: fn(&Sample) -> i64) -> String {
        let samples = self.samples.lock().unwrap();
        let within = samples.iter().filter(|sample| during.contains(&sample.at));
        let mut ages = Vec::from_iter(within.map(|it| Duration::from_micros(it.at.abs_diff(mark(it)))));
        ages.sort();
        let [median, most] = [ages.len() / 2, ages.len() - 1].map(|index| ages[index].as_secs_f64());
        format!("median {median:.1} s, at most {most:.1} s, in {} samples", ages.len())
    }
}
