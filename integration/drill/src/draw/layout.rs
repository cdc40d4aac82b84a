//! The places of a cluster's nodes, and the kind of story that is played on them.

use crate::{
    dice::Dice,
    model::{
        joined,
        ring::{DATACENTRES, Place, Replication},
    },
};
use std::fmt;

/// The stream of the layout's dice, apart from all others so that it changes no story of a small cluster.
const LAYOUT_DICE: u64 = 1 << 48;

#[derive(Clone)]
pub struct Layout {
    /// The places of n1, n2, ..
    pub places: Vec<Place>,
    /// The number of ring partitions; `None` for Kula's choice.
    pub partitions: Option<usize>,
}

/// A story with more nodes than copies, of which several may be down at once.
#[derive(Clone)]
pub struct Fleet {
    pub layout: Layout,
    pub replication: Replication,
    /// Whether every step begins with a node down.
    pub is_never_whole: bool,
}

impl Layout {
    pub fn one_rack(size: usize) -> Layout {
        Layout { places: vec![Place::default(); size], partitions: None }
    }

    /// The layout of a cluster that is restored from this one: up to `size` nodes in the first data centre, and the second as it was.
    pub fn successor(&self, size: usize) -> Layout {
        let second = self.places.iter().copied().filter(|place| place.dc > 0);
        Layout {
            places: in_turn(0, size.min(self.places.len() - second.clone().count())).chain(second).collect(),
            ..*self
        }
    }
}

/// Nodes that fill three racks in turn.
pub fn in_turn(dc: usize, size: usize) -> impl Iterator<Item = Place> {
    (0..size).map(move |index| Place { dc, rack: index % 3 })
}

impl Fleet {
    /// The fleet of a seed; `None` for the seeds that play on one to four nodes in one rack.
    pub fn of_seed(seed: u64, nodes_max: usize) -> Option<Fleet> {
        let dice = &mut Dice::new(seed, LAYOUT_DICE);
        let is_never_whole = dice.percent(50);
        if !is_never_whole && dice.percent(70) {
            return None;
        }
        let second = if dice.percent(35) { dice.pick(&[1, 1, 2, 3, 3, 4]).min(nodes_max - 3) } else { 0 };
        let fits = |first: &Vec<Place>| first.len() >= 3 && (4..=nodes_max).contains(&(first.len() + second));
        let first = std::iter::repeat_with(|| racks(dice)).find(fits).unwrap();
        let second_factor = match second {
            0..3 if is_never_whole => 0,
            _ => dice.pick(&[0, 3, 3]).min(second),
        };
        // With fewer than three copies, only a node of the other data centre can stay down.
        let factors = if is_never_whole && second == 0 { &[3, 3, 3, 3, 3, 3, 3, 5] } else { &[1, 2, 3, 3, 3, 3, 3, 5] };
        let factor = dice.pick(factors).min(first.len());
        let replication = if second == 0 && dice.percent(15) {
            Replication::Simple(factor)
        } else {
            Replication::Topology([factor, second_factor])
        };
        // Restores and transfers cost CPU for each ring partition.
        let partitions = dice.percent(95).then_some(32);
        let places = first.into_iter().chain(in_turn(1, second)).collect();
        Some(Fleet { layout: Layout { places, partitions }, replication, is_never_whole })
    }
}

fn racks(dice: &mut Dice) -> Vec<Place> {
    let count = dice.pick(&[1, 2, 3, 3, 3, 3, 3, 4]);
    let sizes = if count == 1 { [3, 4, 4, 5, 7] } else { [1, 1, 2, 2, 3] };
    let even = dice.percent(35).then(|| dice.pick(&sizes));
    (0..count).flat_map(|rack| vec![Place { dc: 0, rack }; even.unwrap_or_else(|| dice.pick(&sizes))]).collect()
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/r{}", DATACENTRES[self.dc], self.rack + 1)
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let places = (1..).zip(&self.places).map(|(number, place)| format!("n{number} {place}"));
        write!(f, "{} ({})", self.places.len(), joined(places, ", "))
    }
}
