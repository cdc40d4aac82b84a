//! The state of the demo: which faults are in force, what each key does, and what the screen says. Pure.

use super::{
    ledger::Totals,
    limits::{EVENTS_SHOWN, NODES_MAX},
};
use crate::commands::top::{
    render,
    sample::{Node, Sample},
    text::{Line, Size, Style},
    view::View,
};
use crossterm::event::KeyCode;
use std::{collections::VecDeque, time::Duration};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Killed,
    CutOff,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Starting,
    /// Nodes return or join, and then all keys are checked.
    Recovering,
    Running,
}

/// Nodes are given by index, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Kill(usize),
    CutOff(usize),
    /// Mends all links, and starts all nodes that do not run, new ones too.
    Recover,
    Quit,
}

pub struct Machine {
    /// The fault of each node.
    faults: Vec<Option<Fault>>,
    /// Index of the node that is being added.
    joining: Option<usize>,
    selected: usize,
    phase: Phase,
    events: VecDeque<Line>,
    /// Whether hints have waited since the last event about them.
    had_hints: bool,
    /// Whether a node was asked for during a recovery.
    is_add_queued: bool,
    /// Time since the start, which dates events.
    pub elapsed: Duration,
}

fn name_of(index: usize) -> String {
    format!("n{}", index + 1)
}

impl Machine {
    pub fn new(nodes: usize) -> Machine {
        let (faults, selected) = (vec![None; nodes], usize::from(nodes > 1));
        Machine {
            faults,
            selected,
            phase: Phase::Starting,
            events: VecDeque::new(),
            had_hints: false,
            joining: None,
            is_add_queued: false,
            elapsed: Duration::ZERO,
        }
    }

    pub fn node_count(&self) -> usize {
        self.faults.len()
    }

    pub fn is_starting(&self) -> bool {
        self.phase == Phase::Starting
    }

    /// The best node to ask, which is `current` unless another one is better off.
    pub fn best_node(&self, current: usize) -> usize {
        let rank = |node: &usize| (self.faults[*node].map(|fault| fault == Fault::Killed), *node != current);
        (0..self.faults.len()).min_by_key(rank).unwrap_or(current)
    }

    pub fn tell(&mut self, style: Style, text: &str) {
        let seconds = self.elapsed.as_secs();
        self.events
            .push_back(Line::new(Style::Dim, format!("{:2}:{:02} ", seconds / 60, seconds % 60)).and(style, text));
        self.events.drain(..self.events.len().saturating_sub(EVENTS_SHOWN));
    }

    /// Removes the events, for output that is no screen.
    pub fn take_events(&mut self) -> VecDeque<Line> {
        std::mem::take(&mut self.events)
    }

    /// Ends a start or a recovery.
    pub fn settle(&mut self, style: Style, text: &str) {
        (self.phase, self.joining) = (Phase::Running, None);
        self.tell(style, text);
    }

    /// The action that has waited for `settle`.
    pub fn take_queued(&mut self) -> Option<Action> {
        if std::mem::take(&mut self.is_add_queued) { self.act('a') } else { None }
    }

    pub fn press(&mut self, key: KeyCode) -> Option<Action> {
        let last = self.faults.len() - 1;
        match key {
            KeyCode::Char('q') => return Some(Action::Quit),
            KeyCode::Up => self.selected = self.selected.saturating_sub(1),
            KeyCode::Down => self.selected = last.min(self.selected + 1),
            KeyCode::Char(digit @ '1'..='9') => self.selected = last.min(digit as usize - '1' as usize),
            KeyCode::Char(letter) if !self.is_starting() => return self.act(letter),
            _ => {}
        }
        None
    }

    fn act(&mut self, letter: char) -> Option<Action> {
        let (node, name) = (self.selected, name_of(self.selected));
        let is_whole = self.faults.iter().all(Option::is_none);
        let (action, text) = match (letter, self.faults[node]) {
            ('k' | 'c', Some(Fault::Killed)) => {
                (None, format!("{name} is dead already; select another node, or heal with h"))
            }
            ('c', Some(Fault::CutOff)) => {
                (None, format!("{name} is cut off already; select another node, or heal with h"))
            }
            ('k', _) => {
                self.faults[node] = Some(Fault::Killed);
                (Some(Action::Kill(node)), format!("killed {name} with SIGKILL; writes that it misses wait as hints"))
            }
            ('c', None) => {
                self.faults[node] = Some(Fault::CutOff);
                (
                    Some(Action::CutOff(node)),
                    format!("cut {name} off: it runs, but no byte passes between it and other nodes"),
                )
            }
            ('h', _) if is_whole && self.phase == Phase::Recovering => return None,
            ('h', _) => {
                self.faults.fill(None);
                let text = if is_whole {
                    "no fault to heal; checking all keys"
                } else {
                    "healing: all links are back, and dead nodes start from their disks"
                };
                (Some(Action::Recover), text.into())
            }
            ('a', _) if self.faults.len() == usize::from(NODES_MAX) => {
                (None, format!("the demo has at most {NODES_MAX} nodes"))
            }
            ('a', _) if !is_whole => (None, "a new node needs all others; heal with h first".into()),
            ('a', _) if self.phase == Phase::Recovering => {
                self.is_add_queued = true;
                (None, "a node is added as soon as the last change is done".into())
            }
            ('a', _) => {
                let text = format!(
                    "adding {}: it joins the ring and fetches its share of the keys",
                    name_of(self.faults.len())
                );
                self.joining = Some(self.faults.len());
                self.faults.push(None);
                (Some(Action::Recover), text)
            }
            _ => return None,
        };
        if action == Some(Action::Recover) {
            self.phase = Phase::Recovering;
        }
        self.tell(Style::Plain, &text);
        action
    }

    /// Tells when the last hint has been delivered.
    pub fn observe(&mut self, sample: &Sample) {
        self.had_hints |=
            sample.nodes.iter().any(|node| node.hints > Some(0)) && self.faults.iter().any(Option::is_some);
        if self.had_hints && sample.nodes.iter().all(|node| node.hints == Some(0)) {
            self.had_hints = false;
            self.tell(Style::Good, "all hints are delivered");
        }
    }

    /// The screen of `kula top`, with the faults, the ledger and the events in place of the mailboxes.
    pub fn screen(&self, mut sample: Sample, totals: Totals, size: Size) -> Vec<Line> {
        if self.is_starting() {
            (sample.verdict, sample.sentence) =
                ("starting".into(), "the nodes form a ring and get their first data".into());
        }
        sample.nodes = (0..self.faults.len()).map(|index| self.row(index, &sample)).collect();
        let mut footer = vec![Line::default(), ledger_line(totals), Line::default()];
        footer.extend(self.events.iter().cloned());
        footer.resize(3 + EVENTS_SHOWN, Line::default());
        let name = name_of(self.selected);
        let keys = [
            "↑↓ select",
            &format!("k kill {name}"),
            &format!("c cut {name} off"),
            "h heal all",
            "a add a node",
            "q quit",
        ];
        footer.push(Line::default().and_keys(&keys));
        let view = View { cursor: self.selected, is_brief: true, ..View::default() };
        render::screen("kula demo", &sample, &view, footer, size)
    }

    fn row(&self, index: usize, sample: &Sample) -> Node {
        let name = name_of(index);
        let known = sample.nodes.iter().find(|node| node.name == name).cloned();
        let unknown = |state: &str| Node { name: name.clone(), state: state.into(), ..Node::default() };
        match (self.faults[index], known) {
            (Some(Fault::Killed), _) => unknown("killed"),
            (Some(Fault::CutOff), None) => unknown("cut off"),
            (Some(Fault::CutOff), Some(node)) => Node { state: "cut off".into(), since_ms: 0, ..node },
            (None, Some(node)) if self.joining == Some(index) => Node { state: "joining".into(), ..node },
            (None, Some(node)) => node,
            (None, None) => unknown("starting"),
        }
    }
}

pub fn ledger_line(Totals { acknowledged, checked, lost, failed }: Totals) -> Line {
    Line::new(Style::Bold, format!("{acknowledged} writes acknowledged, "))
        .and(if lost == 0 { Style::Good } else { Style::Bad }, format!("{lost} lost"))
        .and(Style::Plain, format!("; {checked} reads checked; "))
        .and(if failed == 0 { Style::Plain } else { Style::Warning }, format!("{failed} requests failed"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::top::tests::{sample, shown};

    fn press(machine: &mut Machine, keys: &str) -> Vec<Action> {
        keys.chars().filter_map(|key| machine.press(KeyCode::Char(key))).collect()
    }

    #[test]
    fn keys_act_only_where_they_make_sense() {
        let mut machine = Machine::new(8);
        assert_eq!(press(&mut machine, "kchaq"), [Action::Quit], "the cluster is starting");
        machine.settle(Style::Good, "up");
        assert_eq!(press(&mut machine, "1cckkc9ca"), [Action::CutOff(0), Action::Kill(0), Action::CutOff(7)]);
        assert_eq!([0, 4, 7].map(|current| machine.best_node(current)), [1, 4, 1]);
        assert_eq!(press(&mut machine, "hha"), [Action::Recover]);
        for actions in [1, 0] {
            machine.settle(Style::Good, "up");
            assert_eq!((press(&mut machine, "a").len(), machine.node_count()), (actions, 9));
        }
    }

    #[test]
    fn the_screen_shows_the_fault_and_the_ledger() {
        let mut machine = Machine::new(3);
        machine.settle(Style::Good, "up");
        machine.elapsed = Duration::from_secs(65);
        press(&mut machine, "ka");
        let totals = Totals { acknowledged: 16_450, checked: 16_250, lost: 0, failed: 0 };
        insta::assert_snapshot!(shown(&machine.screen(sample(3), totals, Size::STANDARD)));
    }
}
