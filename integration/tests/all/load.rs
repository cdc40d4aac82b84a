//! A load that records the last acknowledged write of each key, so that a test can look for all of them afterwards.

use crate::{
    harness::{Client, HANG},
    level::sized,
};
use std::{
    collections::BTreeMap,
    sync::{
        Condvar, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
        mpsc::sync_channel,
    },
    time::{Duration, Instant},
};

/// The work of the clients during a fault.
pub struct Load<'a> {
    pub coordinators: &'a [Client],
    /// `keyspace/table`, used in turn.
    pub tables: &'a [&'a str],
    /// Makes keys differ from those of another load.
    pub tag: &'a str,
    pub deadline: Duration,
}

const CLIENTS: usize = 8;
/// The unit of a client's pause between two writes during a fault.
const PAUSE: Duration = Duration::from_millis(200);
/// The value that stands for a deleted or missing key.
pub const NOTHING: &str = "nothing";

#[derive(Default)]
pub struct Outcome {
    /// Value by `keyspace/table/key`.
    pub acknowledged: BTreeMap<String, String>,
    /// Writes that were acknowledged with a hint, by the address of their coordinator.
    pub hinted: BTreeMap<String, u64>,
    pub asked: usize,
    /// Answers that were no success.
    pub failed: Vec<String>,
    /// Reads that missed a value which was acknowledged before they began.
    pub wrong: Vec<String>,
    pub spans: Vec<Duration>,
    /// The most writes that a client has sent. The keys of the next step continue from here.
    turns: usize,
}

impl Load<'_> {
    /// A load of one `step`.
    pub fn run<R>(&self, during: impl FnOnce() -> R) -> (Outcome, R) {
        let mut outcome = Outcome::default();
        let result = self.step(&mut outcome, 80, during);
        (outcome, result)
    }

    /// Adds at least `writes` writes to the outcome, or 16 times as many under `Level::All`. `fault` begins amid the first
    /// half. The clients then go on with pauses for as long as it lasts, and the second half follows its end.
    pub fn step<R>(&self, outcome: &mut Outcome, writes: usize, fault: impl FnOnce() -> R) -> R {
        let scale = sized(1, 16);
        let (first, half) = (outcome.turns, (writes * scale).div_ceil(2 * CLIENTS));
        let (shared, over) = (&Mutex::new(std::mem::take(outcome)), &(Mutex::new(false), Condvar::new()));
        let (under_way, is_under_way) = sync_channel(CLIENTS);
        let result = std::thread::scope(|scope| {
            for client in 0..CLIENTS {
                let under_way = under_way.clone();
                scope.spawn(move || {
                    let mut turns = first..;
                    let mut write =
                        |count| turns.by_ref().take(count).for_each(|turn| self.write_and_read(client, turn, shared));
                    write(half / 2);
                    under_way.send(()).unwrap();
                    write(half - half / 2);
                    let pause = PAUSE.mul_f64((client + 1) as f64 / scale as f64);
                    while !*over.1.wait_timeout_while(over.0.lock().unwrap(), pause, |is_over| !*is_over).unwrap().0 {
                        write(1);
                    }
                    write(half);
                    let mut outcome = shared.lock().unwrap();
                    outcome.turns = outcome.turns.max(turns.start);
                });
            }
            // Dropped by a failing test too: otherwise the clients would never end.
            let _guard = Over(over);
            is_under_way.recv_timeout(HANG).unwrap();
            fault()
        });
        *outcome = std::mem::take(&mut shared.lock().unwrap());
        outcome.spans.sort_unstable();
        result
    }

    /// One write, then on every second turn a read of it through another coordinator. In an LWW table, one write in five is
    /// an overwrite and one a delete, so that a lost overwrite or a resurrection shows.
    fn write_and_read(&self, client: usize, number: usize, outcome: &Mutex<Outcome>) {
        let coordinator = |turn: usize| &self.coordinators[(client + turn) % self.coordinators.len()];
        let (tag, table) = (self.tag, self.tables[(client + number) % self.tables.len()]);
        let key = format!("{table}/{tag}-{client}-{number}");
        let last = &format!("{key} {}", "x".repeat(200));
        let (writes, value): (&[(&str, &str)], &str) = match (table.ends_with("/lww"), number % 5) {
            (true, 0) => (&[("PUT", "replaced"), ("PUT", last)], last),
            (true, 1) => (&[("PUT", "deleted"), ("DELETE", "")], NOTHING),
            _ => (&[("PUT", last)], last),
        };
        for (turn, (method, body)) in (number..).zip(writes) {
            let Some(answer) = self.timed(coordinator(turn), method, &key, body.as_bytes(), outcome) else { return };
            if answer.contains("hinted=") {
                *outcome.lock().unwrap().hinted.entry(coordinator(turn).address.clone()).or_default() += 1;
            }
        }
        outcome.lock().unwrap().acknowledged.insert(key.clone(), value.to_owned());
        if number.is_multiple_of(2)
            && let Some(found) = self.timed(coordinator(number + writes.len()), "GET", &key, b"", outcome)
            && found != value
        {
            outcome.lock().unwrap().wrong.push(format!("{key}: {found:?}"));
        }
    }

    /// The value of a successful read, or the header `Kula-Replicas` of a successful write.
    fn timed(&self, to: &Client, method: &str, key: &str, body: &[u8], outcome: &Mutex<Outcome>) -> Option<String> {
        let deadline = self.deadline.as_millis().to_string();
        let began = Instant::now();
        let answer = to.try_ask(method, &format!("/kv/{key}"), &[("Kula-Deadline-Ms", &deadline)], body);
        let span = began.elapsed();
        let mut outcome = outcome.lock().unwrap();
        outcome.asked += 1;
        outcome.spans.push(span);
        match answer {
            Ok(answer) if answer.status == 204 => Some(answer.header("Kula-Replicas").to_owned()),
            Ok(answer) if answer.status == 200 => Some(answer.text()),
            Ok(answer) if method == "GET" && answer.status == 404 => Some(NOTHING.to_owned()),
            Ok(answer) => {
                outcome.failed.push(format!("{method} {key} at {}: {} {}", to.address, answer.status, answer.text()));
                None
            }
            Err(error) => {
                outcome.failed.push(format!("{method} {key} at {}: {error}", to.address));
                None
            }
        }
    }

    /// Less than one request of 200 failed, and no read was wrong.
    pub fn assert_good(&self, outcome: &Outcome) {
        let Outcome { asked, failed, wrong, acknowledged, .. } = outcome;
        println!(
            "{}: {asked} requests, {} failed, p50 {:?}, p99 {:?}, slowest {:?}",
            self.tag,
            failed.len(),
            outcome.at(0.5),
            outcome.at(0.99),
            outcome.at(1.0)
        );
        assert!(
            acknowledged.len() > sized(50, 200),
            "too few writes to mean anything: {} of {asked}",
            acknowledged.len()
        );
        assert!(wrong.is_empty(), "{} reads did not find what was acknowledged: {:#?}", wrong.len(), first(wrong));
        assert!(failed.len() * 200 < *asked, "{} of {asked} requests failed: {:#?}", failed.len(), first(failed));
    }
}

impl Outcome {
    /// The latency that this part of the requests stayed below.
    pub fn at(&self, part: f64) -> Duration {
        #[allow(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            clippy::cast_precision_loss,
            reason = "an index"
        )]
        let index = ((self.spans.len() as f64 * part) as usize).min(self.spans.len().saturating_sub(1));
        self.spans.get(index).copied().unwrap_or_default()
    }
}

struct Over<'a>(&'a (Mutex<bool>, Condvar));

impl Drop for Over<'_> {
    fn drop(&mut self) {
        let (is_over, changed) = self.0;
        *is_over.lock().unwrap() = true;
        changed.notify_all();
    }
}

fn first(lines: &[String]) -> &[String] {
    &lines[..lines.len().min(5)]
}

/// Reads every acknowledged key; `prefix` is `/kv` or `/v1/replica`.
pub fn assert_all_there(client: &Client, prefix: &str, level: &str, acknowledged: &BTreeMap<String, String>) {
    let (entries, next): (Vec<_>, _) = (acknowledged.iter().collect(), AtomicUsize::new(0));
    let missing = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..CLIENTS {
            scope.spawn(|| {
                while let Some((key, value)) = entries.get(next.fetch_add(1, Relaxed)) {
                    let headers = [("Kula-Consistency", level)];
                    let headers = if prefix == "/kv" { &headers[..] } else { &[] };
                    let answer = client.ask("GET", &format!("{prefix}/{key}"), headers, b"");
                    let is_right = match value.as_str() {
                        NOTHING => answer.status == 404,
                        value => answer.status == 200 && answer.body == value.as_bytes(),
                    };
                    if !is_right {
                        missing.lock().unwrap().push(format!("{key}: {} {}", answer.status, answer.text()));
                    }
                }
            });
        }
    });
    let missing = missing.into_inner().unwrap();
    let all = acknowledged.len();
    assert!(
        missing.is_empty(),
        "{} of {all} acknowledged writes are not at {} {prefix} {level}: {:#?}",
        missing.len(),
        client.address,
        first(&missing)
    );
}
