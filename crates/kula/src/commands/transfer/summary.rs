//! The summary at the end of an import.

use super::progress::{grouped, many};
use crate::print;
use kula_records::{ReadBack, Totals};
use kula_types::span::{micros, micros_text};
use serde_json::{Value, json};
use std::time::Duration;

pub struct Summary<'a> {
    pub totals: &'a Totals,
    pub table: &'a str,
    pub nodes: &'a [&'a str],
    /// As it was asked for.
    pub consistency: &'a str,
}

impl Summary<'_> {
    pub fn page(&self) -> String {
        let totals = self.totals;
        let took = micros_text(micros(totals.took));
        let mut lines = vec![format!(
            "imported {}, {}, {} into {} in {took}: {}/s through {}, each at {}",
            many(totals.records, "record"),
            many(totals.digest.records, "distinct key"),
            print::bytes(totals.bytes),
            self.table,
            grouped(rate(totals.records - totals.resumed, totals.took)),
            self.nodes.join(" "),
            self.consistency.to_ascii_uppercase(),
        )];
        lines.push(format!("digest {}", totals.digest));
        for (count, what) in [
            (totals.resumed, "of them stored by an earlier import"),
            (totals.left_out, "left out, unreadable"),
            (totals.expired, "left out, expired"),
            (self.repeated(), "with the key of an earlier one; the later one wins"),
        ] {
            if count > 0 {
                lines.push(format!("{} {what}", many(count, "record")));
            }
        }
        for (why, &count) in &totals.retries {
            lines.push(format!("{} tried again: {why}", many(count, "put")));
        }
        lines.join("\n")
    }

    fn repeated(&self) -> u64 {
        self.totals.records.saturating_sub(self.totals.expired + self.totals.digest.records)
    }

    pub fn json(&self, read_back: &[ReadBack]) -> Value {
        let totals = self.totals;
        json!({
            "table": self.table, "records": totals.records, "keys": totals.digest.records, "bytes": totals.bytes,
            "digest": totals.digest.to_string(), "resumed": totals.resumed, "left_out": totals.left_out, "expired": totals.expired,
            "failures": totals.retries.values().sum::<u64>(), "failures_by": totals.retries, "seconds": totals.took.as_secs_f64(), "nodes": self.nodes,
            "consistency": self.consistency, "repeated": self.repeated(),
            "read_back": read_back.iter().map(read_back_json).collect::<Vec<_>>(),
        })
    }
}

/// The result of reading back through one node.
pub fn line(read: &ReadBack) -> String {
    let through = format!("read back through {}:", read.node);
    match &read.outcome {
        Err(why) => format!("{through} not done: {why}"),
        Ok(found) if found.missing + found.different > 0 => {
            format!("{through} {} missing, {} different", grouped(found.missing), grouped(found.different))
        }
        Ok(found) => {
            let others = match found.others {
                0 => String::new(),
                others => format!("; the table has {} more", many(others, "key")),
            };
            let took = micros_text(micros(read.took));
            format!("{through} {}, the same digest, {took}{others}", many(found.digest.records, "key"))
        }
    }
}

fn read_back_json(read: &ReadBack) -> Value {
    let took = read.took.as_secs_f64();
    match &read.outcome {
        Ok(found) => json!({
            "node": read.node, "keys": found.digest.records, "digest": found.digest.to_string(),
            "missing": found.missing, "different": found.different, "others": found.others, "seconds": took,
        }),
        Err(why) => json!({ "node": read.node, "unread": why, "seconds": took }),
    }
}

fn rate(records: u64, took: Duration) -> u64 {
    records.saturating_mul(1_000_000).checked_div(micros(took)).unwrap_or(records)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_records::{Comparison, Digest, RetryCounts};

    fn totals() -> Totals {
        Totals {
            records: 63_666,
            digest: Digest { records: 63_665, sum: 0xabc },
            bytes: 50_164_600,
            took: Duration::from_millis(6_400),
            ..Totals::default()
        }
    }

    fn summary(totals: &Totals) -> Summary<'_> {
        Summary { totals, table: "demo.packages", nodes: &["n1", "n2", "n3"], consistency: "quorum" }
    }

    fn read(node: &str, outcome: Result<Comparison, String>) -> ReadBack {
        ReadBack { node: node.into(), took: Duration::from_millis(1_500), outcome }
    }

    #[test]
    fn what_was_imported_and_read_back_is_told() {
        let same = Comparison { digest: totals().digest, ..Comparison::default() };
        let all = [
            read("n1", Ok(same)),
            read("n2", Ok(Comparison { others: 1, ..same })),
            read("n3", Ok(Comparison { missing: 3, different: 1, ..same })),
            read("n4", Err("it does not answer".into())),
        ];
        let retries = RetryCounts::from([("n2: no answer in time".to_string(), 300)]);
        let resumed = Totals { resumed: 60_000, left_out: 1, expired: 2, retries, ..totals() };
        let lines: Vec<String> = all.iter().map(line).collect();
        insta::assert_snapshot!([summary(&totals()).page(), summary(&resumed).page(), lines.join("\n")].join("\n\n"));
        let told = summary(&totals()).json(&all);
        assert_eq!((&told["keys"], &told["read_back"][3]["unread"]), (&json!(63_665), &json!("it does not answer")));
    }
}
