//! The oracle for reads of the typed value. The oracle judges by the times of operations alone, and knows no dots.
//!
//! Each addition to a counter has a random amount of 40 bits, so a sum tells which additions it has, and whether one is there twice.

use crate::time::Micros;
use kula_types::Consistency;
use serde_json::{Value, json};

pub const COUNTERS: usize = 2;
/// A set, a cart, and a map with a flag for each element.
pub const COLLECTIONS: usize = 3;
pub const CART: usize = 1;
pub const ELEMENTS: usize = 3;
/// Additions that a read may or may not show, up to which every subset of them is tried.
const OPTIONAL_MAX: usize = 14;

#[derive(Clone, Copy, Debug)]
pub struct Span {
    pub began: Micros,
    pub ended: Micros,
}

#[derive(Clone, Copy, Debug)]
pub enum Change {
    Count {
        counter: usize,
        amount: i64,
    },
    Add {
        collection: usize,
        element: usize,
    },
    /// A removal with the context of this read.
    Remove {
        collection: usize,
        element: usize,
        read: Span,
    },
}

struct Begun {
    change: Change,
    is_of_quorum: bool,
    began: Micros,
    acknowledged: Option<Micros>,
    is_refused: bool,
}

#[derive(Default)]
pub struct History(Vec<Begun>);

impl Change {
    pub fn json(&self) -> Value {
        let flag = |element: usize, is_set: bool| {
            ("c2".into(), json!({"map": {"update": {element.to_string(): {"flag": {"set": is_set}}}}}))
        };
        let (name, change) = match *self {
            Change::Count { counter, amount } => (format!("n{counter}"), json!({"counter": {"add": amount}})),
            Change::Add { collection: 0, element } => ("c0".into(), json!({"set": {"add": [element.to_string()]}})),
            Change::Add { collection: 2, element } => flag(element, true),
            Change::Remove { collection: 2, element, .. } => flag(element, false),
            Change::Add { element, .. } => ("c1".into(), json!({"cart": {"add": {element.to_string(): 1}}})),
            Change::Remove { collection, element, .. } => {
                let ty = if collection == 0 { "set" } else { "cart" };
                (format!("c{collection}"), json!({ty: {"remove": [element.to_string()]}}))
            }
        };
        json!({"update": {name: change}})
    }
}

impl Begun {
    /// Whether a read of a quorum that begins at this time must see the change; with `is_final`, a read of all owners.
    fn is_before(&self, time: Micros, is_final: bool) -> bool {
        (self.is_of_quorum || is_final) && self.acknowledged.is_some_and(|at| at < time)
    }
}

impl History {
    pub fn begin(&mut self, change: Change, level: Consistency, began: Micros) {
        self.0.push(Begun {
            change,
            is_of_quorum: level == Consistency::Quorum,
            began,
            acknowledged: None,
            is_refused: false,
        });
    }

    pub fn acknowledged(&mut self, number: usize, at: Micros) {
        self.0[number].acknowledged.get_or_insert(at);
    }

    pub fn refused(&mut self, number: usize) {
        self.0[number].is_refused = true;
    }

    /// Number of additions to counters whose outcome is unknown.
    pub fn open(&self) -> usize {
        let is_open = |begun: &&Begun| begun.acknowledged.is_none() && !begun.is_refused;
        self.0.iter().filter(is_open).filter(|begun| matches!(begun.change, Change::Count { .. })).count()
    }

    /// Returns whether the counters could be judged exactly.
    pub fn judge(&self, read: Span, is_final: bool, is_strict: bool, value: &Value) -> Result<bool, String> {
        let mut is_exact = true;
        for counter in 0..COUNTERS {
            let shown = value[format!("n{counter}")]["counter"].as_i64().unwrap_or(0);
            is_exact &= self.judge_counter(counter, read, is_final, shown)?;
        }
        for (collection, element) in (0..COLLECTIONS).flat_map(|one| (0..ELEMENTS).map(move |other| (one, other))) {
            let (field, name) = (&value[format!("c{collection}")], element.to_string());
            let is_shown = field["cart"][&name].is_i64()
                || field["map"][&name]["flag"] == true
                || field["set"].as_array().is_some_and(|set| set.contains(&json!(name)));
            if self.expected((collection, element), read, is_final, is_strict) == Some(!is_shown) {
                return Err(format!(
                    "{} element {element} of c{collection}",
                    if is_shown { "shows the removed" } else { "lacks" }
                ));
            }
        }
        Ok(is_exact)
    }

    fn judge_counter(&self, counter: usize, read: Span, is_final: bool, shown: i64) -> Result<bool, String> {
        let (mut rest, mut optional) = (shown, Vec::new());
        for begun in self.0.iter().filter(|begun| !begun.is_refused) {
            match begun.change {
                Change::Count { counter: of, amount } if of == counter && begun.is_before(read.began, is_final) => {
                    rest -= amount
                }
                Change::Count { counter: of, amount } if of == counter => optional.push(amount),
                Change::Count { .. } | Change::Add { .. } | Change::Remove { .. } => {}
            }
        }
        let is_exact = optional.len() <= OPTIONAL_MAX;
        let is_possible =
            if is_exact { is_subset_sum(rest, &optional) } else { (0..=optional.iter().sum()).contains(&rest) };
        if is_possible {
            Ok(is_exact)
        } else {
            Err(format!("has {rest} beyond the acknowledged additions to n{counter}"))
        }
    }

    /// Whether the read must show the element, or must not; None if either is right.
    fn expected(&self, wanted: (usize, usize), read: Span, is_final: bool, is_strict: bool) -> Option<bool> {
        let (mut additions, mut removals) = (Vec::new(), Vec::new());
        for begun in self.0.iter().filter(|begun| !begun.is_refused) {
            match begun.change {
                Change::Add { collection, element } if (collection, element) == wanted => additions.push(begun),
                Change::Remove { collection, element, read } if (collection, element) == wanted => {
                    removals.push((begun, read))
                }
                Change::Count { .. } | Change::Add { .. } | Change::Remove { .. } => {}
            }
        }
        let is_unseen = |addition: &&Begun| removals.iter().all(|(_, seen)| seen.ended < addition.began);
        if additions.iter().any(|addition| addition.is_before(read.began, is_final) && is_unseen(addition)) {
            return Some(true);
        }
        let takes_all = |seen: &Span| additions.iter().all(|addition| addition.is_before(seen.began, false));
        // In sloppy mode, where only the final read is judged, an earlier one may have missed anything.
        let is_removed = removals.iter().any(|(removal, seen)| removal.is_before(read.began, false) && takes_all(seen));
        (additions.is_empty() || (is_removed && is_strict)).then_some(false)
    }
}

fn is_subset_sum(sum: i64, amounts: &[i64]) -> bool {
    match amounts {
        _ if sum <= 0 => sum == 0,
        [] => false,
        [first, rest @ ..] => is_subset_sum(sum - first, rest) || is_subset_sum(sum, rest),
    }
}
