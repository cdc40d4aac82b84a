//! Bounds hold and are tight for vectors of any shape, on any processor, and the stored bytes never change.

use super::*;
use proptest::prelude::*;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

const SIMILARITIES: [Similarity; 3] = [Similarity::Cosine, Similarity::DotProduct, Similarity::Euclidean];

/// Kinds of data that defeat plain signs.
#[derive(Clone, Copy, Debug)]
enum Shape {
    Even,
    OffOrigin,
    Sparse,
    /// Only the last eighth of the elements varies.
    Lopsided,
    Scaled(f32),
}

fn shape() -> impl Strategy<Value = Shape> {
    use Shape::*;
    prop::sample::select(vec![Even, OffOrigin, Sparse, Lopsided, Scaled(1e-12), Scaled(1e17)])
}

fn vector(shape: Shape, elements: usize, seed: u64) -> Vec<u8> {
    let element = |at: usize| {
        let bits = xxh3_64_with_seed(&(at as u64).to_le_bytes(), seed);
        let even = (bits >> 40) as f32 / (1 << 23) as f32 - 1.0;
        match shape {
            Shape::OffOrigin => even + 10.0,
            Shape::Sparse if at > 0 && !bits.is_multiple_of(20) => 0.0,
            Shape::Lopsided if at < elements / 8 * 7 => 0.0,
            Shape::Scaled(factor) => even * factor,
            Shape::Even | Shape::Sparse | Shape::Lopsided => even,
        }
    };
    (0..elements).map(element).flat_map(f32::to_be_bytes).collect()
}

fn packed(similarity: Similarity, shape: Shape, elements: usize, seeds: std::ops::Range<u64>) -> Vec<u8> {
    let mut packed = Vec::new();
    seeds.for_each(|seed| similarity.pack(&vector(shape, elements, seed), &mut packed));
    packed
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 8))]

    #[test]
    fn a_rotation_keeps_the_length_and_spreads_a_single_element(eighths in 8..80_usize, at: prop::sample::Index) {
        let mut elements = vec![[0.0_f32]; 8 * eighths];
        elements[at.index(8 * eighths)] = [1.0];
        rotate(&mut elements);
        let elements = elements.as_flattened();
        prop_assert!((dot(elements, elements) - 1.0).abs() < 1e-5);
        let with_signs = elements.iter().map(|it| it.abs()).sum::<f32>() / (elements.len() as f32).sqrt();
        prop_assert!(with_signs > 0.68, "{with_signs}");
    }

    #[test]
    fn few_scores_exceed_their_bounds_and_few_bounds_reach_the_best_score(
        (similarity, shape) in (prop::sample::select(&SIMILARITIES[..]), shape()),
        elements in prop_oneof![8 => 128..600_usize, 1 => Just(2_100)],
        seed in 0..u64::MAX / 2,
    ) {
        let vectors = packed(similarity, shape, elements, seed..seed + 333);
        // The query lies between one of the vectors and a stranger.
        let [near, stranger] = [seed + 7, seed + 1_000].map(|seed| vector(shape, elements, seed));
        let probe = Probe::new(similarity, &[&near[..4 * (elements - 9)], &stranger[4 * (elements - 9)..]].concat());
        let probe = probe.unwrap();
        let scores = Vec::from_iter(vectors.chunks(4 * elements).map(|vector| probe.score(vector)));
        let block = encode(similarity, &vectors, 4 * elements);
        let bounds = Estimator::new(&probe).bounds(&block, 333).unwrap().to_vec();
        let exceeded = scores.iter().zip(&bounds).filter(|(score, bound)| score > bound).count();
        prop_assert!(exceeded <= 27, "{exceeded} scores exceed their bounds");
        let best = scores.iter().max().unwrap();
        let reaching = bounds.iter().filter(|bound| *bound >= best).count();
        prop_assert!(reaching <= 60, "{reaching} bounds reach the best score");

        let mut plain = Estimator { level: Level::baseline(), ..Estimator::new(&probe) };
        prop_assert_eq!(plain.bounds(&block, 333).unwrap(), bounds);
    }
}

#[test]
fn vectors_that_equal_their_centroid_are_bounded_by_their_score() {
    for (similarity, elements) in SIMILARITIES.into_iter().flat_map(|it| [(it, 1), (it, 3), (it, 130)]) {
        let vectors = packed(similarity, Shape::Even, elements, 1..2).repeat(40);
        let probe = Probe::new(similarity, &vector(Shape::Even, elements, 2)).unwrap();
        let (block, mut estimator) = (encode(similarity, &vectors, 4 * elements), Estimator::new(&probe));
        let number = |score: Score| i64::from(u32::from_be_bytes(score.to_bytes()));
        let score = number(probe.score(&vectors[..4 * elements]));
        assert!(estimator.bounds(&block, 40).unwrap().iter().all(|bound| (number(*bound) - score).abs() < 500));
        assert_eq!(estimator.bounds(&block, 65), None);
        assert_eq!(estimator.bounds(&block[1..], 40), None);
    }
}

#[test]
fn the_bytes_of_a_block_are_those_of_format_5() {
    let hash = |similarity| xxh3_64(&encode(similarity, &packed(similarity, Shape::Even, 385, 0..40), 4 * 385));
    assert_eq!(SIMILARITIES.map(hash), [7751828459076107700, 7681340686852466770, 11424506911138575738]);
}
