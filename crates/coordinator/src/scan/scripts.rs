//! Runs `testdata/scan_*.txt`: what happens to a scan in, every effect out, blessed snapshots beside.
//!
//! Three replicas n1 to n3; the coordinator stands on n1; the table is `kv.lww`. Lines:
//! ```text
//! ring N [nodes=N] [rf=N]         what the coordinator knows from now on
//! knows nX N                      which ring a replica knows
//! hold nX.. KEY=VALUE@TIME..      what replicas hold; KEY-@TIME: a delete
//! short nX N                      its pages have at most N partitions
//! wide KEY..                      pages of all replicas end at these partitions
//! down nX | up nX | suspect nX    no way to it; a way again; gossip suspects it
//! list [limit=N] [after=KEY] [c=LEVEL] [truncated=TIME]
//! list-rows                       a scan of rows
//! serve nX..                      the oldest waiting question is served and answered
//! overtake nX                     the same for the newest one
//! lose nX | swallow nX            it is lost; no answer ever comes
//! refuse nX overloaded|damaged|dropped
//! wait MS                         time passes; the machine wakes if it asked to
//! ```

use crate::{
    error::CoordinatorError,
    fixture::{
        Coordinator, Double, Sent, answered, by_name, delete, key, list, node, option, put, refusal, ring, shown, table,
    },
    machine::{Effect, Event, ReplicaAnswer},
    messages::ClientDate,
    report::ReplicaReport,
    scripts::show_op,
};
use kula_lattice::{Join, Mutation};
use kula_placement::ReadRepair;
use kula_replica::ReplicaOp;
use kula_types::{DecoratedKey, NodeId, PartitionKey, Timestamp, Token};
use std::{collections::BTreeMap, fmt::Write, time::Duration};

struct Script {
    coordinator: Coordinator,
    writer: Coordinator,
    replicas: BTreeMap<NodeId, Double>,
    waiting: Vec<Sent>,
    out: String,
}

fn check(script: &str, text: &str) {
    let coordinator = || Coordinator::new(1, 0xa, 0, ring(1, 3, 3, ReadRepair::Blocking));
    let replicas = (1..=3).map(|index| (node(index), Double::default())).collect();
    let mut run =
        Script { coordinator: coordinator(), writer: coordinator(), replicas, waiting: Vec::new(), out: String::new() };
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        writeln!(run.out, "{line}").unwrap();
        if !line.starts_with('#') {
            run.line(&line.split_whitespace().collect::<Vec<_>>());
        }
    }
    insta::assert_snapshot!(script, run.out);
}

impl Script {
    fn line(&mut self, words: &[&str]) {
        match words {
            ["ring", version, rest @ ..] => {
                let number = |name, default: u32| option(rest, name).map_or(default, |text| text.parse().unwrap());
                let nodes = usize::try_from(number("nodes", 3)).unwrap();
                let ring = ring(version.parse().unwrap(), nodes, number("rf", 3), ReadRepair::Blocking);
                (self.coordinator.ring, self.writer.ring) = (ring.clone(), ring);
            }
            ["knows", replica, version] => self.replica(replica).ring_version = Some(version.parse().unwrap()),
            ["short", replica, length] => self.replica(replica).page_max = Some(length.parse().unwrap()),
            ["hold", words @ ..] => {
                let names = words.iter().take_while(|word| !word.contains('@'));
                let names: Vec<&str> = names.copied().collect();
                for write in &words[names.len()..] {
                    self.hold(&names, write);
                }
            }
            ["wide", keys @ ..] => {
                self.replicas.values_mut().for_each(|replica| replica.wide.extend(keys.iter().map(|text| key(text))));
            }
            ["down", replica] => drop(self.coordinator.unreachable.insert(by_name(replica))),
            ["up", replica] => drop(self.coordinator.unreachable.remove(&by_name(replica))),
            ["suspect", replica] => {
                let effects = self.coordinator.step(Event::Suspected { node: by_name(replica) });
                self.effects(effects);
            }
            ["list", rest @ ..] => {
                let mut scan = list("lww", option(rest, "limit").map_or(100, |limit| limit.parse().unwrap()));
                scan.after = option(rest, "after").map(|key| PartitionKey::copy_from(key.as_bytes()));
                scan.consistency = option(rest, "c").map_or(scan.consistency, |level| level.parse().unwrap());
                let truncated =
                    option(rest, "truncated").map(|at| Timestamp::from_micros(at.parse().unwrap()).unwrap());
                std::sync::Arc::make_mut(&mut scan.table).truncated = truncated;
                let (_, effects) = self.coordinator.scan(scan);
                self.effects(effects);
            }
            ["list-rows"] => {
                let (_, effects) = self.coordinator.scan_rows(table("lww"));
                self.effects(effects);
            }
            ["serve", replicas @ ..] => {
                for replica in replicas {
                    let sent = self.next(replica);
                    self.serve(replica, &sent);
                }
            }
            ["overtake", replica] => {
                let newest = self.waiting.iter().rposition(|sent| sent.to == by_name(replica)).unwrap();
                let sent = self.waiting.remove(newest);
                self.serve(replica, &sent);
            }
            ["lose", replica] => {
                let sent = self.next(replica);
                self.replied(&sent, ReplicaAnswer::Lost);
            }
            ["swallow", replica] => drop(self.next(replica)),
            ["refuse", replica, word] => {
                let sent = self.next(replica);
                self.replied(&sent, ReplicaAnswer::Refused(refusal(word)));
            }
            ["wait", millis] => {
                self.coordinator.advance(Duration::from_millis(millis.parse().unwrap()));
                let effects = self.coordinator.wake();
                self.effects(effects);
            }
            _ => panic!("no such line: {words:?}"),
        }
    }

    /// One write at all of these.
    fn hold(&mut self, replicas: &[&str], write: &str) {
        let (what, at) = write.split_once('@').unwrap();
        let mut write = match what.split_once('=') {
            Some((key, value)) => put("lww", key, value),
            None => delete("lww", what.strip_suffix('-').unwrap()),
        };
        write.timestamp = Some(ClientDate::Fixed(Timestamp::from_micros(at.parse().unwrap()).unwrap()));
        let (_, effects) = self.writer.write(write);
        let mutation = effects.into_iter().find_map(|effect| match effect {
            Effect::Send { op: ReplicaOp::Apply { mutation, .. }, .. } => Some(Mutation::decode(&mutation).unwrap()),
            _ => None,
        });
        let Mutation { table, key, delta, .. } = mutation.unwrap();
        for replica in replicas {
            self.replica(replica).partitions.entry((table, key.clone())).or_default().join(delta.clone());
        }
    }

    fn replica(&mut self, name: &str) -> &mut Double {
        self.replicas.entry(by_name(name)).or_default()
    }

    fn next(&mut self, replica: &str) -> Sent {
        let to = by_name(replica);
        let at = self.waiting.iter().position(|sent| sent.to == to);
        self.waiting.remove(at.unwrap_or_else(|| panic!("nothing waits at {replica}\n{}", self.out)))
    }

    fn serve(&mut self, replica: &str, sent: &Sent) {
        let answer = answered(self.replica(replica).serve(sent.fence, &sent.op));
        self.replied(sent, answer);
    }

    fn replied(&mut self, sent: &Sent, answer: ReplicaAnswer) {
        let effects = self.coordinator.step(Event::Replied { tag: sent.tag, answer });
        self.effects(effects);
    }

    fn effects(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            let line = match effect {
                Effect::Send { to, tag, fence, op, .. } => {
                    let what = match &op {
                        ReplicaOp::ReadRange { after, through, partitions_max, bytes_max, .. } => {
                            let through = if *through == Token::MAX { "the end".into() } else { through.to_string() };
                            let behind = show_place(after);
                            format!("behind {behind} through {through}: {partitions_max} partitions, {bytes_max} bytes")
                        }
                        // A key that is read by itself.
                        op => show_op(op),
                    };
                    let line = format!("→ {} {what}, ring {}", self.name_of(to), fence.ring_version);
                    self.waiting.push(Sent { to, tag, fence, op });
                    line
                }
                Effect::AnswerScan { answer: Ok(page), .. } => {
                    let next = page.next.as_ref().map_or("end".into(), |key| format!("more behind {}", text(key)));
                    format!("= {} | {next}", show_entries(&page.entries, page.visible_at))
                }
                Effect::AnswerScanRows { answer: Ok(crate::Counted { page, .. }), .. } => {
                    format!("= {} | next {:?}", show_entries(&page.entries, page.visible_at), page.next)
                }
                Effect::AnswerScan { answer: Err(error), .. } => format!("= {}", show_error(&error)),
                Effect::PullRing { from } => format!("pull the ring from {}", self.name_of(from)),
                Effect::OtherRing => continue,
                Effect::Hedged => "hedge".into(),
                Effect::Late => "late".into(),
                other => format!("{other:?}"),
            };
            writeln!(self.out, "  {line}").unwrap();
        }
    }

    fn name_of(&self, node: NodeId) -> String {
        self.coordinator.ring.name_of(node)
    }
}

fn text(key: &PartitionKey) -> String {
    String::from_utf8_lossy(key.as_bytes()).into_owned()
}

fn show_entries(entries: &[crate::ScanEntry], visible_at: Timestamp) -> String {
    let show = |entry: &crate::ScanEntry| {
        let shown = shown(&entry.partition, &table("lww"), visible_at, false);
        format!("{}={}", text(&entry.key), shown.texts().join(","))
    };
    entries.iter().map(show).collect::<Vec<_>>().join(" ")
}

fn show_place(DecoratedKey { token, key }: &DecoratedKey) -> String {
    match key.as_bytes() {
        b"" if *token == Token::MIN => "the start".into(),
        b"" => format!("all before {token}"),
        _ => text(key),
    }
}

fn show_error(error: &CoordinatorError) -> String {
    let reports = |replicas: &[ReplicaReport]| {
        let show = |report: &ReplicaReport| format!("{} {:?}", report.name, report.outcome);
        replicas.iter().map(show).collect::<Vec<_>>().join(", ")
    };
    match error {
        CoordinatorError::Unavailable { replicas, .. }
        | CoordinatorError::Timeout { replicas, .. }
        | CoordinatorError::Damaged { replicas, .. } => format!("{error} [{}]", reports(replicas)),
        error => error.to_string(),
    }
}

macro_rules! scripts {
    ($($script:ident),+ $(,)?) => {$(
        #[test]
        fn $script() {
            check(stringify!($script), include_str!(concat!("../../testdata/", stringify!($script), ".txt")));
        }
    )+};
}

scripts!(
    scan_pages,
    scan_differs,
    scan_repairs,
    scan_failures,
    scan_hedges,
    scan_late_answer,
    scan_other_ring,
    scan_runs,
    scan_truncated
);
