//! The decisions of `__name__`. Pure: events go in, effects come out; the shell in `actor.rs` has the clock, the log
//! and the peers.

#+peers
use kula_types::NodeId;
use std::collections::BTreeMap;

#-
/// An input of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Greeted { times: u64 },
    /// A second has passed.
    Tick,
#+peers
    /// Another node sent its count.
    Reported { from: NodeId, greetings: u64 },
#-
}

/// An action that the shell carries out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Write the count to the log.
    Log { greetings: u64 },
#+peers
    /// Tell the count to all other nodes.
    Tell { greetings: u64 },
#-
}

#[derive(Clone, Debug, Default)]
pub struct Machine {
    greetings: u64,
    /// The count that was written to the log last.
    logged: u64,
#+peers
    /// The last count of each other node. Only members of the cluster can send one, so the map is bounded.
    others: BTreeMap<NodeId, u64>,
#-
}

impl Machine {
    /// Greetings since the node started.
    pub fn greetings(&self) -> u64 {
        self.greetings
    }

#+peers
    /// Greetings of the other nodes, as last reported.
    pub fn others(&self) -> &BTreeMap<NodeId, u64> {
        &self.others
    }

#-
    pub fn step(&mut self, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Greeted { times } => self.greetings = self.greetings.saturating_add(times),
            Event::Tick => {
                let greetings = self.greetings;
                if greetings != self.logged {
                    self.logged = greetings;
                    effects.push(Effect::Log { greetings });
                }
#+peers
                effects.push(Effect::Tell { greetings });
#-
            }
#+peers
            Event::Reported { from, greetings } => {
                self.others.insert(from, greetings);
            }
#-
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
#+peers
    use kula_types::NodeId;

    fn node(number: &str) -> NodeId {
        NodeId(format!("00000000-0000-0000-0000-{number:0>12}").parse().unwrap())
    }
#-

    /// Feeds a script line by line and writes down every effect below the line that caused it.
    fn run(script: &str) -> String {
        let (mut machine, mut story) = (Machine::default(), String::new());
        for line in script.lines() {
            let event = match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["greet", times] => Event::Greeted { times: times.parse().unwrap() },
                ["tick"] => Event::Tick,
#+peers
                ["heard", from, greetings] => {
                    Event::Reported { from: node(from), greetings: greetings.parse().unwrap() }
                }
#-
                _ => panic!("no such line: {line}"),
            };
            let mut effects = Vec::new();
            machine.step(event, &mut effects);
            story += &format!("{line}\n");
            effects.iter().for_each(|effect| story += &format!("    {effect:?}\n"));
        }
        story + &format!("{machine:?}\n")
    }

    /// `cargo xtask bless -p kula-__name__` accepts what a changed machine does.
    #[test]
    fn a_count_is_logged_once() {
        insta::assert_snapshot!(run(include_str!("../testdata/greetings.txt")));
    }
}
