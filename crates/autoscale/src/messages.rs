//! The messages of `autoscale` to the same actor on other nodes.

use crate::{decide::Minute, limits};
use kula_types::Timestamp;
use kula_wire::{Lane, Service, Verb, grown};
use serde::{Deserialize, Serialize};

/// Whether the operator has paused the autoscaler. The later of two values wins, so all nodes end with the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Pause {
    /// Time of the operator's command; `None` if there was none.
    pub since: Option<Timestamp>,
    pub is_paused: bool,
}

/// The acting member's request for a node's measurements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskMinutes {
    pub pause: Pause,
}

/// The last minutes of the node that answers, the latest last.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Measured {
    #[serde(deserialize_with = "grown")]
    pub minutes: Vec<Minute>,
    pub pause: Pause,
}

/// The acting member's decisions and actions, sent to all others. Any member shows the report, and a successor
/// continues it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Name of the member that acts.
    pub node: String,
    pub at: Option<Timestamp>,
    /// The change that is being made, as a sentence.
    pub change: Option<String>,
    /// The reason of the last decision.
    pub reason: String,
    /// The obstacle to the change, with the next step.
    pub problem: Option<String>,
    /// Changes and problems, the latest last.
    #[serde(deserialize_with = "grown")]
    pub events: Vec<ReportedEvent>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedEvent {
    pub at: Timestamp,
    pub what: String,
}

impl Measured {
    /// Whether these can be minutes of a node. Peers may send anything.
    pub fn is_sound(&self) -> bool {
        let is_load = |minute: &Minute| {
            let Minute { operations, cpu, p99_us, disk } = *minute;
            [operations, cpu, p99_us, disk].into_iter().all(|value| value.is_finite() && value >= 0.0)
        };
        self.minutes.len() <= limits::MINUTES_MAX && self.minutes.iter().all(is_load)
    }
}

impl Report {
    /// Whether the texts are within their bounds.
    pub fn is_sound(&self) -> bool {
        let texts = [Some(&self.node), self.change.as_ref(), Some(&self.reason), self.problem.as_ref()];
        let events = self.events.iter().map(|event| &event.what);
        self.events.len() <= limits::EVENTS_MAX
            && texts.into_iter().flatten().chain(events).all(|text| text.len() <= limits::TEXT_BYTES_MAX)
    }
}

/// Chosen for this actor alone: its messages go to the same actor of the other node.
const NUMBER: u8 = 0xfb;

impl Verb for AskMinutes {
    const CODE: u16 = Service::added_code(NUMBER, 1);
    const NAME: &'static str = "autoscale_ask_minutes";
    const LANE: Lane = Lane::Bulk;
    type Answer = Measured;
}

impl Verb for Pause {
    const CODE: u16 = Service::added_code(NUMBER, 2);
    const NAME: &'static str = "autoscale_pause";
    const LANE: Lane = Lane::Request;
    type Answer = ();
}

impl Verb for Report {
    const CODE: u16 = Service::added_code(NUMBER, 3);
    const NAME: &'static str = "autoscale_report";
    const LANE: Lane = Lane::Bulk;
    type Answer = ();
}
