//! `kula autoscale simulate`: the policy's decisions under a recorded or invented load. Pure and deterministic.
//!
//! A trace has the load of the whole cluster, a minute a line. The nodes of the moment share it evenly, so a decision changes what
//! the next minutes show. Nodes join and leave `MOVES` minutes after they are decided on.

use crate::{
    AutoscaleConfig, Change, Member, Minute, NodeMinutes, RingView, Signals, decide,
    limits::{MINUTE, TRACE_LINES_MAX},
};
use serde::{Deserialize, Serialize};
use std::{mem::discriminant, time::Duration};

/// Minutes for which a change moves data.
const MOVES: usize = 5;

/// A minute of the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Load {
    /// Requests answered in a second by all nodes.
    operations: f64,
    /// Sum of the nodes' shares: 1.8 is what keeps all cores of 1.8 nodes busy.
    cpu: f64,
    p99_us: f64,
    /// Sum of the nodes' shares.
    disk: f64,
    /// Names of nodes that are down, separated by spaces.
    down: String,
}

/// A decision of a simulated cluster that differs from the one of the minute before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Decided {
    /// Minutes since the begin of the trace; the first is 1.
    pub minute: usize,
    /// Members when it was decided.
    pub nodes: usize,
    pub change: Option<Change>,
    pub reason: String,
}

/// A defect in a trace that prevents its simulation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TraceError {
    #[error("line {line} is no minute: {why}")]
    Line { line: usize, why: String },
    #[error("the first line names no columns: CSV begins with a line such as operations,cpu,p99_us,disk")]
    NoColumns,
    #[error("the trace has no minutes")]
    Empty,
    #[error("the trace has more than {max} minutes")]
    TooLong { max: usize },
}

/// Simulates a cluster of `nodes` nodes under the load of `trace`, which is JSON lines or CSV.
pub fn simulate(trace: &str, nodes: usize, policy: &AutoscaleConfig) -> Result<Vec<Decided>, TraceError> {
    let mut cluster = Cluster::new(nodes);
    let mut decided: Vec<Decided> = Vec::new();
    let mut last = None;
    for (minute, load) in (1..).zip(loads(trace)?) {
        cluster.take(&load);
        let decision = decide(&cluster.signals(), &cluster.ring, policy);
        // The numbers in a reason change each minute, so only its kind is compared.
        let kind = discriminant(&decision.why);
        if decision.change.is_some() || last != Some(kind) {
            let (nodes, reason) = (cluster.ring.members.len(), decision.why.to_string());
            decided.push(Decided { minute, nodes, change: decision.change.clone(), reason });
        }
        last = Some(kind);
        if let Some(change) = decision.change {
            cluster.begin(change);
        }
    }
    Ok(decided)
}

struct Cluster {
    ring: RingView,
    loads: Vec<Load>,
    /// A change whose data moves, and the minutes that are left.
    moving: Option<(Change, usize)>,
}

impl Cluster {
    fn new(nodes: usize) -> Cluster {
        let member = |number| Member { name: format!("n{number}"), down_for: None };
        let members = (1..=nodes).map(member).collect();
        // A cluster that has not changed for a day.
        let rested = Duration::from_secs(86_400);
        let copies = u32::try_from(nodes.min(3)).unwrap_or(3);
        Cluster {
            ring: RingView { members, copies, datacentres: 1, rested, ..RingView::default() },
            loads: Vec::new(),
            moving: None,
        }
    }

    /// One minute passes.
    fn take(&mut self, load: &Load) {
        self.loads.push(load.clone());
        self.ring.rested += MINUTE;
        for member in &mut self.ring.members {
            let is_down = load.down.split_whitespace().any(|name| name == member.name);
            member.down_for = is_down.then(|| member.down_for.unwrap_or_default() + MINUTE);
        }
        self.moving = match self.moving.take() {
            Some((change, 0)) => {
                self.end(change);
                None
            }
            Some((change, left)) => Some((change, left - 1)),
            None => None,
        };
        self.ring.is_moving = self.moving.is_some();
    }

    fn begin(&mut self, change: Change) {
        self.moving = Some((change, MOVES));
    }

    fn end(&mut self, change: Change) {
        let (gone, new) = match change {
            Change::Add { nodes } => (None, nodes),
            Change::Remove { node } => (Some(node), Vec::new()),
            Change::Replace { node, by } => (Some(node), vec![by]),
        };
        let members = &mut self.ring.members;
        members.retain(|member| Some(&member.name) != gone.as_ref());
        members.extend(new.into_iter().map(|name| Member { name, down_for: None }));
        self.ring.rested = Duration::ZERO;
    }

    fn signals(&self) -> Signals {
        let up: Vec<&Member> = self.ring.members.iter().filter(|member| member.down_for.is_none()).collect();
        let nodes = up.len().max(1) as f64;
        let of_a_node = |load: &Load| Minute {
            operations: load.operations / nodes,
            cpu: (load.cpu / nodes).min(1.0),
            p99_us: load.p99_us,
            disk: (load.disk / nodes).min(1.0),
        };
        let latest = self.loads.len().saturating_sub(crate::limits::MINUTES_MAX);
        let minutes: Vec<Minute> = self.loads[latest..].iter().map(of_a_node).collect();
        let node = |member: &&Member| NodeMinutes { node: member.name.clone(), minutes: minutes.clone() };
        Signals { nodes: up.iter().map(node).collect() }
    }
}

fn loads(trace: &str) -> Result<Vec<Load>, TraceError> {
    let mut lines =
        (1..).zip(trace.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let is_json = lines.clone().next().is_some_and(|(_, line)| line.starts_with('{'));
    let columns: Vec<&str> = if is_json { Vec::new() } else { columns(lines.next().ok_or(TraceError::Empty)?.1)? };
    let mut loads = Vec::new();
    for (line, text) in lines {
        if loads.len() == TRACE_LINES_MAX {
            return Err(TraceError::TooLong { max: TRACE_LINES_MAX });
        }
        let read = if is_json {
            serde_json::from_str(text).map_err(|error| error.to_string())
        } else {
            of_csv(&columns, text)
        };
        let load: Load = read.map_err(|why| TraceError::Line { line, why })?;
        let numbers = [load.operations, load.cpu, load.p99_us, load.disk];
        if !numbers.into_iter().all(|number| number.is_finite() && number >= 0.0) {
            return Err(TraceError::Line { line, why: "a load is 0 or more".into() });
        }
        loads.push(load);
    }
    if loads.is_empty() { Err(TraceError::Empty) } else { Ok(loads) }
}

fn columns(line: &str) -> Result<Vec<&str>, TraceError> {
    const COLUMNS: [&str; 5] = ["operations", "cpu", "p99_us", "disk", "down"];
    let columns: Vec<&str> = line.split(',').map(str::trim).collect();
    if columns.iter().all(|column| COLUMNS.contains(column)) { Ok(columns) } else { Err(TraceError::NoColumns) }
}

fn of_csv(columns: &[&str], line: &str) -> Result<Load, String> {
    let fields: Vec<&str> = line.split(',').map(str::trim).collect();
    if fields.len() != columns.len() {
        return Err(format!("it has {} fields, and {} columns are named", fields.len(), columns.len()));
    }
    let mut load = Load::default();
    for (column, field) in columns.iter().zip(fields) {
        let number = || field.parse::<f64>().map_err(|_| format!("{column} is a number, not {field:?}"));
        match *column {
            "operations" => load.operations = number()?,
            "cpu" => load.cpu = number()?,
            "p99_us" => load.p99_us = number()?,
            "disk" => load.disk = number()?,
            _ => load.down = field.into(),
        }
    }
    Ok(load)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fmt::Write;

    fn shown(decided: &[Decided]) -> String {
        let mut text = String::new();
        for Decided { minute, nodes, change, reason } in decided {
            let change = change.as_ref().map_or_else(|| "nothing".into(), Change::to_string);
            writeln!(text, "{minute:>4}  {nodes} nodes  {change}: {reason}").unwrap();
        }
        text
    }

    #[test]
    fn a_day_with_a_rush_a_night_and_a_dead_node() {
        let trace = include_str!("../testdata/day.csv");
        insta::assert_snapshot!(shown(&simulate(trace, 3, &AutoscaleConfig::default()).unwrap()));
    }

    #[test]
    fn both_forms_of_a_trace_say_the_same() {
        let csv = "cpu,operations,down\n# a comment\n2.5,900,\n2.5,900,n2\n";
        let json = "{\"cpu\":2.5,\"operations\":900}\n\n{\"operations\":900,\"cpu\":2.5,\"down\":\"n2\"}\n";
        assert_eq!(loads(csv), loads(json));
        assert_eq!(loads(json).unwrap().len(), 2);
    }

    #[test]
    fn a_trace_that_cannot_be_read_is_refused_with_its_line() {
        let traces = [
            "",
            "cpu\n",
            "time,cpu\n1,2\n",
            "cpu\n1\nx\n",
            "cpu,disk\n1\n",
            "{\"cpu\":1}\n{\"cup\":1}\n",
            "cpu\n-1\n",
            "cpu\nNaN\n",
        ];
        insta::assert_snapshot!(traces.map(|trace| loads(trace).unwrap_err().to_string()).join("\n"));
    }
}
