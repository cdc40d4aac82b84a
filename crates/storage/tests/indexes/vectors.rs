//! Searches for vectors in each mode: true scores of rows of the span, as many as are asked for, and nearly all of the best.

use super::*;
use kula_clock::Random;
use kula_index::{IndexQuery, Nearest, Probe, Score, SearchMode, Secondary, Similarity, Sought};
use std::ops::RangeInclusive;

const ELEMENTS: u16 = 130;
const ALL: RangeInclusive<Token> = Token::MIN..=Token::MAX;

type Ranking = Vec<(Score, DecoratedKey)>;

struct Vectors {
    it: Indexed,
    similarity: Similarity,
    mode: SearchMode,
    random: Random,
    /// The present vector of each row, and each that a row has had.
    present: BTreeMap<DecoratedKey, Vec<u8>>,
    versions: BTreeSet<(DecoratedKey, Vec<u8>)>,
}

impl Vectors {
    fn new(similarity: Similarity, mode: SearchMode, seed: u64) -> Vectors {
        let (present, versions) = Default::default();
        let mut new = Vectors { it: Indexed::new(), similarity, mode, random: Random::new(seed), present, versions };
        new.create();
        new
    }

    fn create(&mut self) {
        let ty = Type::Vector(Type::from(Native::Float).into(), ELEMENTS);
        let secondary = Secondary::of_index(Index { ty, form: Form::Vectors(self.similarity), ..index() }, self.mode);
        let all = Arc::new(BTreeMap::from([(TABLE, Arc::from([secondary]))]));
        self.it.storage.each_shard(|machine, effects| machine.set_secondaries(Arc::clone(&all), effects)).unwrap();
    }

    /// Eight numbers decide a vector, apart from some noise, as few do for an embedding.
    fn vector(&mut self) -> Vec<u8> {
        let mut even = || self.random.below(2_001) as f32 / 1_000.0 - 1.0;
        let latent: [f32; 8] = std::array::from_fn(|_| even());
        let element = |at: usize| 1.0 + latent[at % 8] + latent[at / 3 % 8] + even() / 2.0;
        (0..ELEMENTS.into()).map(element).flat_map(f32::to_be_bytes).collect()
    }

    fn write(&mut self, rows: impl Iterator<Item = u64>) {
        let rows = Vec::from_iter(rows.map(|row| (row, self.vector())));
        self.write_these(rows);
    }

    fn write_these(&mut self, rows: Vec<(u64, Vec<u8>)>) {
        for (key, (_, vector)) in self.it.write_values(rows.iter().cloned()).into_iter().zip(rows) {
            self.versions.insert((key.clone(), vector.clone()));
            self.present.insert(key, vector);
        }
    }

    fn search(&self, vector: &[u8], tokens: &RangeInclusive<Token>, count_max: usize) -> Result<Ranking, StorageError> {
        let mut nearest = Nearest::new(count_max);
        for machine in self.it.storage.shards() {
            let span =
                SearchSpan { table: TABLE, after: Place::Token.at(*tokens.start()), through: *tokens.end(), count_max };
            let read =
                machine.shard().begin_search(IndexQuery::new(index().id, Sought::Nearest(vector.into())), span)?;
            read.run()?.keys.into_iter().for_each(|key| nearest.add_key(key));
        }
        Ok(nearest.into_ranking())
    }

    /// Checks a search for a new vector. Returns how many present rows it lacks that are better than its last.
    fn check(&mut self, tokens: &RangeInclusive<Token>, count_max: usize) -> Result<usize, StorageError> {
        let vector = self.vector();
        let (found, probe) = (self.search(&vector, tokens, count_max)?, Probe::new(self.similarity, &vector).unwrap());
        for (score, key) in &found {
            let mut own = self.versions.range((key.clone(), Vec::new())..).take_while(|(of, _)| of == key);
            assert!(tokens.contains(&key.token) && own.any(|(_, vector)| probe.score_of_value(vector) == Some(*score)));
        }
        let rows = Vec::from_iter(self.present.iter().filter(|(key, _)| tokens.contains(&key.token)));
        assert!(found.len() >= count_max.min(rows.len()), "{} of {count_max}", found.len());
        let scored = rows.into_iter().map(|(key, vector)| (probe.score_of_value(vector).unwrap(), key.clone()));
        Ok(scored.filter(|pair| found.last().is_some_and(|last| pair.0 > last.0) && !found.contains(pair)).count())
    }
}

#[test]
fn every_mode_reports_true_scores_through_flushes_merges_restarts_and_damage() {
    let (mut missed, mut asked, mut refused) = (0, 0, 0);
    for seed in 0..9 {
        let similarity = [Similarity::Cosine, Similarity::DotProduct, Similarity::Euclidean][seed / 3];
        let mode = [SearchMode::Exact, SearchMode::Auto, SearchMode::Approximate][seed % 3];
        let mut it = Vectors::new(similarity, mode, seed as u64);
        for _ in 0..25 {
            let (first, files) = (it.random.below(2_000) as u64, it.it.index_files());
            match it.random.below(10) {
                0..3 => it.write(first..first + 700),
                3 | 4 => it.it.storage.ask_to_flush().unwrap(),
                5 => it.it.storage.compact().unwrap(),
                6 => {
                    it.it.restart(Survivors::All);
                    it.create();
                }
                7 => files
                    .iter()
                    .take(1)
                    .for_each(|(name, bytes)| it.it.disk.flip_bit(name, first % bytes.max(&1), 0).unwrap()),
                _ => it.it.storage.run_jobs().unwrap(),
            }
            it.it.storage.run_one_job(0).unwrap();
            let mut ends = [(); 2].map(|()| Token((it.random.below(1 << 16) as i64) << 48));
            ends.sort();
            for tokens in [ALL, ends[0]..=ends[1]] {
                match it.check(&tokens, 20) {
                    Ok(lacking) if mode == SearchMode::Approximate => (missed, asked) = (missed + lacking, asked + 20),
                    Ok(lacking) => assert_eq!(lacking, 0, "seed {seed}"),
                    Err(error @ (StorageError::IndexBuilding { .. } | StorageError::IndexUnusable { .. })) => {
                        refused += 1;
                        it.it.meet(&error);
                    }
                    Err(error) => panic!("{error}"),
                }
            }
        }
    }
    assert!(asked > 1_000 && missed * 50 <= asked && refused > 0, "{missed} of {asked} missed, {refused} refused");
}

#[test]
fn thousands_of_copies_of_one_row_hide_no_other() {
    let mut it = Vectors::new(Similarity::Euclidean, SearchMode::Approximate, 1);
    // The rows share a partition, and so a shard. The last ones stay in its open run.
    it.write(1..100);
    let vector = it.vector();
    it.write_these(vec![(0, vector.clone()); 2_973]);
    it.write(100..130);
    assert_eq!(it.it.index_files(), []);
    let (probe, mut exact) = (Probe::new(Similarity::Euclidean, &vector).unwrap(), Nearest::new(20));
    it.present.iter().for_each(|(key, own)| exact.add(probe.score_of_value(own).unwrap(), key.clone()));
    assert_eq!(it.search(&vector, &ALL, 20).unwrap()[..15], exact.into_ranking()[..15]);
}

#[test]
fn runs_from_before_an_index_had_a_mode_are_searched_too() {
    let mut it = Vectors::new(Similarity::Cosine, SearchMode::Exact, 1);
    it.write(0..1_500);
    it.mode = SearchMode::Approximate;
    it.create();
    assert_eq!(it.check(&ALL, 20).unwrap(), 0);
}

#[test]
fn the_bytes_of_a_file_with_codes_are_those_of_format_5() {
    let mut it = Vectors::new(Similarity::Cosine, SearchMode::Approximate, 1);
    it.write(0..40);
    assert_eq!(it.it.hash_of_flushed_file(), 2_775_614_743);
}

#[test]
fn a_search_reads_all_vectors_only_while_the_mode_is_auto_and_the_table_small() {
    // A search that reads a damaged vector fails, and the damage is in one among thousands.
    let reads_all = |mode, rows: u64| {
        let mut it = Vectors::new(Similarity::Cosine, mode, 1);
        for first in (0..rows).step_by(10_000) {
            it.write(first..first + 10_000);
            it.it.storage.ask_to_flush().unwrap();
            it.it.storage.run_jobs_that(|job| matches!(job, Job::Flush(_))).unwrap();
        }
        let (name, bytes) = it.it.index_files().into_iter().max_by_key(|(_, bytes)| *bytes).unwrap();
        it.it.disk.flip_bit(&name, bytes / 2, 0).unwrap();
        it.check(&ALL, 10).map(|missed| assert!(missed <= 1)).is_err()
    };
    assert!(reads_all(SearchMode::Auto, 50_000));
    assert!(!reads_all(SearchMode::Auto, 70_000));
    assert!(!reads_all(SearchMode::Approximate, 10_000));
}

#[test]
fn outliers_distant_groups_and_equal_vectors_cost_no_near_row() {
    // A shape gives the factor and the offset of a row's elements.
    let shapes: [fn(u64) -> (f32, f32); 6] = [
        |row| if row == 300 { (0.0, 1e6) } else { (1.0, 0.0) },
        |row| if row % 100 == 0 { (0.0, -999.0) } else { (1.0, 0.0) },
        |row| if row % 1_000 == 0 { (1e6, 0.0) } else { (1.0, 0.0) },
        |row| (1.0, (row % 2 * 100) as f32),
        |row| (1.0, (row % 5) as f32 * -30.0),
        |row| if row % 10 < 7 { (0.0, 1.0) } else { (1.0, 0.0) },
    ];
    for (number, shape) in shapes.into_iter().enumerate() {
        let similarity =
            [Similarity::Euclidean, Similarity::Euclidean, Similarity::DotProduct, Similarity::Cosine][number % 4];
        let mut it = Vectors::new(similarity, SearchMode::Approximate, number as u64);
        let rows = (0..12_000).map(|row| {
            let ((factor, offset), vector) = (shape(row), it.vector());
            let elements = vector.as_chunks().0.iter().map(|bytes| f32::from_be_bytes(*bytes) * factor + offset);
            (row, elements.flat_map(f32::to_be_bytes).collect())
        });
        let rows = Vec::from_iter(rows);
        it.write_these(rows);
        let mut missed = it.check(&ALL, 20).unwrap();
        it.it.storage.ask_to_flush().unwrap();
        it.it.storage.run_jobs_that(|job| matches!(job, Job::Flush(_))).unwrap();
        missed += it.check(&ALL, 20).unwrap() + it.check(&(Token(0)..=Token::MAX), 20).unwrap();
        assert!(missed <= 2, "shape {number} misses {missed}");
    }
}

#[test]
fn candidates_with_long_keys_are_charged_until_they_are_dropped() {
    let mut vectors = Vectors::new(Similarity::Euclidean, SearchMode::Auto, 1);
    vectors.it.row_key = |row| ClusteringKey::copy_from(&row.to_be_bytes().repeat(2_000));
    vectors.write(0..100);
    vectors.it.storage.flush().unwrap();
    let (account, vector) = (vectors.it.memory().open("storage/candidates"), vectors.vector());
    let found = vectors.search(&vector, &ALL, 100).unwrap();
    assert!(found.len() == 100 && account.held() >= 1_600_000, "{account:?}");
    drop(found);
    assert_eq!(account.held(), 0);
}
