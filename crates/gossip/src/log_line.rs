//! The log lines of gossip.

use crate::{Membership, metrics::Metrics};
use kula_types::{
    NodeId,
    span::{millis, seconds_text},
};
use slog::{Logger, debug, info, warn};
use std::time::Duration;

/// One line of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogLine {
    /// `away` is how long the node was not heard; None for a new node.
    Up {
        node: NodeId,
        away: Option<Duration>,
    },
    /// A known node restarted.
    Restarted {
        node: NodeId,
    },
    Slow {
        node: NodeId,
    },
    /// The node answered neither this node nor any of its `helpers` helpers.
    Suspected {
        node: NodeId,
        helpers: usize,
    },
    Down {
        node: NodeId,
        sources: Vec<NodeId>,
        silent: Duration,
    },
    Left {
        node: NodeId,
    },
    /// The node fell silent after it had ceased to be a member.
    Dismissed {
        node: NodeId,
    },
    /// The node was suspected and raised its incarnation.
    PeerIncarnationRaised {
        node: NodeId,
    },
    /// This node was suspected by `by` and raised its incarnation.
    IncarnationRaised {
        by: NodeId,
        incarnation: u64,
    },
    CutOff {
        heard: usize,
        of: usize,
    },
    CutOffEnded {
        heard: usize,
        of: usize,
    },
    /// Peers know an earlier process of this node with a higher generation.
    GenerationRaised {
        above: u64,
    },
    /// Another process runs with this node's id.
    DuplicateNode {
        above: u64,
    },
    /// A node was removed: it was down for long, or a later node has its address.
    Removed {
        name: String,
        node: NodeId,
    },
    /// A peer sent an invalid delta or list.
    Invalid {
        from: NodeId,
        of: NodeId,
        why: String,
    },
}

impl LogLine {
    pub(crate) fn count(&self, metrics: &Metrics) {
        if let LogLine::Invalid { .. } = self {
            metrics.unsound.inc();
        }
    }

    /// The text of the line. `name` gives the names of nodes.
    pub fn sentence(&self, name: &dyn Fn(NodeId) -> String) -> String {
        match self {
            LogLine::Up { node, away: None } => format!("{} is up", name(*node)),
            LogLine::Up { node, away: Some(away) } => {
                format!("{} is up again after {}", name(*node), seconds_text(*away))
            }
            LogLine::Restarted { node } => format!("{} is up, started anew", name(*node)),
            LogLine::Slow { node } => format!("{} answers late", name(*node)),
            LogLine::Suspected { node, helpers: 0 } => {
                format!("{} does not answer, and there is nobody to ask about it", name(*node))
            }
            LogLine::Suspected { node, helpers: 1 } => format!("{} does not answer, nor one other", name(*node)),
            LogLine::Suspected { node, helpers } => format!("{} does not answer, nor {helpers} others", name(*node)),
            LogLine::Down { node, sources, silent } => {
                let sources: Vec<String> = sources.iter().map(|source| name(*source)).collect();
                format!(
                    "{} is down: silent for {}, lost by {}",
                    name(*node),
                    seconds_text(*silent),
                    sources.join(" and ")
                )
            }
            LogLine::Left { node } => format!("{} left, as it said", name(*node)),
            LogLine::Dismissed { node } => format!("{} has ended, and is no member any more", name(*node)),
            LogLine::PeerIncarnationRaised { node } => format!("{} says that it is alive", name(*node)),
            LogLine::IncarnationRaised { by, .. } => format!("{} thought this node dead: it is not", name(*by)),
            LogLine::CutOff { heard, of } => {
                format!("cut off: hears {heard} of {of}, itself among them, and declares nobody down")
            }
            LogLine::CutOffEnded { heard, of } => format!("no longer cut off: hears {heard} of {of}"),
            LogLine::GenerationRaised { .. } => {
                "peers remember a later process of this node (its clock went back): going on above it".to_owned()
            }
            LogLine::DuplicateNode { .. } => {
                "another process speaks as this node: is its data directory a copy?".to_owned()
            }
            LogLine::Removed { name, .. } => format!("{name} is forgotten"),
            LogLine::Invalid { from, why, .. } => format!("a message from {} is refused: {why}", name(*from)),
        }
    }

    /// Writes the line with the names of `membership`.
    pub fn tell(&self, log: &Logger, membership: &Membership) {
        let name = |node: NodeId| membership.name_of(node);
        let line = self.sentence(&name);
        match self {
            LogLine::Up { node, away } => {
                info!(log, "{line}"; "event" => "peer_up", "peer" => name(*node), "away_ms" => away.map(millis));
            }
            LogLine::Restarted { node } => info!(log, "{line}"; "event" => "peer_up", "peer" => name(*node)),
            LogLine::Slow { node } => info!(log, "{line}"; "event" => "peer_slow", "peer" => name(*node)),
            LogLine::Suspected { node, helpers } => {
                info!(log, "{line}"; "event" => "peer_suspected", "peer" => name(*node), "helpers" => helpers);
            }
            LogLine::Down { node, sources, silent } => {
                let sources: Vec<String> = sources.iter().map(|source| name(*source)).collect();
                warn!(log, "{line}"; "event" => "peer_down", "peer" => name(*node), "sources" => sources.join(","),
                    "silent_ms" => millis(*silent));
            }
            LogLine::Left { node } | LogLine::Dismissed { node } => {
                info!(log, "{line}"; "event" => "peer_left", "peer" => name(*node))
            }
            LogLine::PeerIncarnationRaised { node } => {
                debug!(log, "{line}"; "event" => "peer_refuted", "peer" => name(*node))
            }
            LogLine::IncarnationRaised { by, incarnation } => {
                info!(log, "{line}"; "event" => "refuted", "peer" => name(*by), "incarnation" => incarnation);
            }
            LogLine::CutOff { heard, of } => warn!(log, "{line}"; "event" => "cut_off", "heard" => heard, "of" => of),
            LogLine::CutOffEnded { heard, of } => {
                info!(log, "{line}"; "event" => "cut_off_ended", "heard" => heard, "of" => of);
            }
            LogLine::GenerationRaised { above } => {
                info!(log, "{line}"; "event" => "generation_raised", "above" => above)
            }
            LogLine::DuplicateNode { above } => warn!(log, "{line}"; "event" => "twin", "above" => above),
            LogLine::Removed { name, node } => {
                info!(log, "{line}"; "event" => "peer_forgotten", "peer" => name, "node" => %node);
            }
            LogLine::Invalid { from, of, why } => {
                warn!(log, "{line}"; "event" => "gossip_refused", "peer" => name(*from), "of" => name(*of), "why" => why);
            }
        }
    }
}
