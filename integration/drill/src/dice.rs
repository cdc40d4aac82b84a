//! Seeded draws by SplitMix64. The generator is written out here so that a stored seed outlives any update of a library.

pub struct Dice(u64);

impl Dice {
    /// The draws of one step of a seed. A stream for each step keeps the outcome of a race from shifting later draws.
    pub fn new(seed: u64, step: u64) -> Dice {
        Dice(Dice(seed).next() ^ Dice(!step).next())
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.next() % bound as u64).unwrap()
    }

    /// Both bounds are included.
    pub fn between(&mut self, least: usize, most: usize) -> usize {
        least + self.below(most - least + 1)
    }

    pub fn number(&mut self, bound: usize) -> i64 {
        i64::try_from(self.below(bound)).unwrap()
    }

    pub fn percent(&mut self, chance: usize) -> bool {
        self.below(100) < chance
    }

    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    /// `None` if there is no choice.
    pub fn any<T>(&mut self, choices: impl IntoIterator<Item = T>) -> Option<T> {
        let mut choices = Vec::from_iter(choices);
        let index = self.below(choices.len().max(1));
        (!choices.is_empty()).then(|| choices.swap_remove(index))
    }

    /// An index, drawn in proportion to the weights.
    pub fn weighted(&mut self, weights: &[usize]) -> usize {
        let (drawn, mut sum) = (self.below(weights.iter().sum()), 0);
        let reaches = |weight: &usize| {
            sum += weight;
            drawn < sum
        };
        weights.iter().position(reaches).unwrap()
    }

    /// Two different indexes below `bound`.
    pub fn two(&mut self, bound: usize) -> (usize, usize) {
        let first = self.below(bound);
        (first, (first + self.between(1, bound - 1)) % bound)
    }
}
