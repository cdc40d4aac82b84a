//! Members that are replaced in the middle of transfers, amid all other events of the model.

use super::{Model, NODES};
use crate::fixture::{node, ring};
use kula_clock::Random;
use kula_placement::{RingNode, StagedChange};

/// The last number of a node that only ever comes as a successor.
const LAST_SPARE: u128 = NODES + 4;

impl Model {
    /// Loses a member and replaces it by the node `spare`, unless that would need `--accept-loss`.
    fn replace_midway(&mut self, spare: u128, random: &mut Random) -> bool {
        let Some(transfer) = &self.ring.transfer else { return false };
        let any = self.ring.nodes[random.below(self.ring.nodes.len())].id;
        let old = transfer.joining.last().copied().filter(|_| random.percent(30)).unwrap_or(any);
        let namesake = RingNode { id: node(spare).id, ..self.ring.node(old).unwrap().clone() };
        let new = if random.percent(75) { namesake } else { node(spare) };
        let is_replaced = self.commit([StagedChange::Replace { old, new }]);
        if is_replaced {
            self.lose(old);
        }
        is_replaced
    }
}

#[test]
fn no_read_at_quorum_misses_a_write_when_members_are_replaced_during_transfers() {
    let seeds = std::env::var("KULA_MODEL_SEEDS").map_or(20, |seeds| seeds.parse().unwrap());
    let (mut replaced, mut ended) = (0, 0);
    for seed in 0..seeds {
        let mut random = Random::new(seed);
        let first = ring(3 + u128::from(seed % 4), 8, [3, 3, 2, 5][random.below(4)]);
        let (mut model, mut spare) = (Model::with_nodes(first, LAST_SPARE), NODES + 1);
        for step in 0..2_000 {
            let version = model.ring.version;
            model.random_step(&mut random);
            if spare <= LAST_SPARE && random.below(250) == 0 && model.replace_midway(spare, &mut random) {
                (spare, replaced) = (spare + 1, replaced + 1);
            }
            if step % 8 == 0 || version != model.ring.version {
                model.check(&format!("seed {seed}, step {step}"));
            }
        }
        model.nodes.values_mut().for_each(|node| node.is_up = !node.is_lost);
        // After an abort a lost node is a member again, and its partitions wait for it.
        if model.ring.nodes.iter().all(|node| model.ring.is_lost(node.id) || !model.nodes[&node.id].is_lost) {
            assert!(model.settle(), "seed {seed}: the transfer does not end");
            ended += 1;
        }
    }
    println!("{replaced} members were replaced during transfers, and {ended} runs had to end");
    assert!(replaced > seeds && 2 * ended > seeds, "too little happened to mean anything");
}
