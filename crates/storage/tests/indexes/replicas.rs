//! Replicas leave stale and filtered entries out of their searches. These tests bound the cost, and check that no answer changes.

use super::{
    views::{clustering, token_of, view},
    *,
};
use kula_actor::Reply;
use kula_clock::Random;
use kula_index::{Entry, IndexQuery, Leading, Nearest, Order, Probe, RowList, RowSet, SearchMode, Similarity, Sought};
use kula_lattice::Row;
use kula_storage::ShardSearch;
use kula_values::key::{clustering_key, element_path};
use std::{sync::mpsc, time::Duration};

/// The lifetime of the values in partition 0.
const TTL: Duration = Duration::from_secs(1 << 31);
const ORIGIN: [u8; 4] = [0; 4];

fn numbers() -> Index {
    Index { id: IndexId(1), ..index() }
}

fn vectors() -> Index {
    let (ty, form) = (Type::Vector(Type::from(Native::Float).into(), 1), Form::Vectors(Similarity::Euclidean));
    Index { id: IndexId(2), source: Source::Regular(ColumnId(2)), ty, form, ..index() }
}

fn tags() -> Index {
    let ty = Type::Set(Type::from(Native::Int).into());
    Index { id: IndexId(3), source: Source::Regular(ColumnId(3)), ty, part: Part::Values, ..index() }
}

fn equal(index: &Index, value: u16) -> IndexQuery {
    index.query_one_of([&u32::from(value).to_be_bytes()[..]].into_iter())
}

fn nearest() -> IndexQuery {
    IndexQuery::new(vectors().id, Sought::Nearest(ORIGIN.into()))
}

fn row_key(row: u64) -> ClusteringKey {
    clustering_key(&clustering(), &[row.to_be_bytes()]).unwrap()
}

#[derive(Clone, Copy)]
enum Change {
    Number(u16),
    Vector(u16),
    Tag(u16),
    Untag(u16),
    DeleteRow,
    DeletePartition,
}

fn mutation(number: u64, (partition, row): (u64, u64), micros: u64, change: Change) -> Mutation {
    let (mid, at) = (Dot::new(Actor(9), 0, number).unwrap(), Timestamp::from_micros(micros.cast_signed()).unwrap());
    let expires = (partition == 0).then(|| at.saturating_add(TTL));
    let (put, floor) =
        (|value: &[u8]| Cell::put(Key::of(at, mid), expires, value.to_vec().into()), Some(Key::delete_at(at)));
    let tag = |tag: u16| CellId {
        column: ColumnId(3),
        path: element_path(&Native::Int.into(), &u32::from(tag).to_be_bytes()).unwrap().into(),
    };
    let (key, row) = (PartitionKey::copy_from(&partition.to_be_bytes()), row_key(row));
    let delta = match change {
        Change::Number(value) => {
            Partition::of_cell(row, CellId::simple(ColumnId(1)), put(&u32::from(value).to_be_bytes()))
        }
        Change::Vector(value) => {
            Partition::of_cell(row, CellId::simple(ColumnId(2)), put(&f32::from(value).to_be_bytes()))
        }
        Change::Tag(value) => Partition::of_cell(row, tag(value), put(&[])),
        Change::Untag(value) => Partition::of_cell(row, tag(value), Cell { floor, ..Cell::default() }),
        Change::DeleteRow => Partition::of_row(row, Row { floor, ..Row::default() }),
        Change::DeletePartition => Partition { floor, ..Partition::default() },
    };
    Mutation { table: TABLE, token: token_of(&key), key, mid, previous: number - 1, delta }
}

struct Replica {
    it: Indexed,
    joined: BTreeMap<PartitionKey, Partition>,
    /// Steps of searches that needed a reader.
    steps: usize,
    /// Writes that arrive one by one between such steps.
    meanwhile: Vec<Mutation>,
}

impl Replica {
    fn new(mode: SearchMode) -> Replica {
        let mut replica = Replica::bare();
        replica.index_all(mode);
        replica
    }

    fn bare() -> Replica {
        Replica { it: Indexed::new(), joined: BTreeMap::new(), steps: 0, meanwhile: Vec::new() }
    }

    fn index_all(&mut self, mode: SearchMode) {
        let vectors = Secondary::of_index(vectors(), mode);
        self.index(&[Secondary::Index(numbers()), vectors, Secondary::Index(tags()), Secondary::View(view())]);
    }

    fn index(&mut self, all: &[Secondary]) {
        let all = Arc::new(BTreeMap::from([(TABLE, Arc::from(all))]));
        self.it.storage.each_shard(|machine, effects| machine.set_secondaries(Arc::clone(&all), effects)).unwrap();
    }

    fn apply(&mut self, writes: &[Mutation]) {
        for batch in writes.chunks(100) {
            self.it.storage.apply(Vec::from_iter(batch.iter().map(|it| (it.clone(), it.encode())))).unwrap();
        }
    }

    /// Changes rows of partitions with a thousand each.
    fn write(&mut self, rows: Range<u16>, change: impl Fn(u16) -> Change) {
        let writes = Vec::from_iter(rows.map(|row| {
            self.it.writes += 1;
            mutation(self.it.writes, (u64::from(row) / 1_000, row.into()), self.it.writes, change(row))
        }));
        self.apply(&writes);
    }

    fn flush(&mut self) {
        self.it.storage.ask_to_flush().unwrap();
        self.it.storage.run_jobs_that(|job| matches!(job, Job::Flush(_))).unwrap();
    }

    fn search(&mut self, query: &IndexQuery, count_max: usize) -> Vec<DecoratedKey> {
        self.search_in(query, (Token::MIN, Token::MAX), count_max)
    }

    fn search_in(
        &mut self,
        query: &IndexQuery,
        (first, through): (Token, Token),
        count_max: usize,
    ) -> Vec<DecoratedKey> {
        let (span, mut keys) =
            (SearchSpan { table: TABLE, after: Place::Token.at(first), through, count_max }, Vec::new());
        for shard in 0..self.it.storage.shards().len() {
            let ((answer, answered), (back, mailbox)) = (mpsc::channel(), mpsc::channel());
            back.send(ShardSearch::new(query.clone(), span.clone(), Reply::new(move |it| drop(answer.send(it)))))
                .unwrap();
            while let Ok(search) = mailbox.try_recv() {
                let back = back.clone();
                if let Some(step) = self.it.storage.shards()[shard].search(search, move |it| back.send(it).unwrap()) {
                    self.steps += 1;
                    let write = self.meanwhile.pop();
                    self.apply(write.as_slice());
                    step.run().unwrap();
                }
            }
            keys.extend(answered.try_recv().unwrap().unwrap().unwrap().keys);
        }
        keys
    }
}

fn union(replicas: &mut [Replica], query: &IndexQuery, count_max: usize) -> BTreeSet<DecoratedKey> {
    replicas.iter_mut().flat_map(|replica| replica.search(query, count_max)).collect()
}

fn listed(keys: impl IntoIterator<Item = DecoratedKey>) -> RowSet {
    let mut list = RowList::new(usize::MAX);
    keys.into_iter().for_each(|key| list.add_key(&key));
    list.finish().unwrap().0
}

fn passing(replicas: &mut [Replica], filter: &IndexQuery) -> RowSet {
    let Sought::Terms(ranges) = filter.sought.clone() else { panic!() };
    listed(union(replicas, &IndexQuery::new(filter.index, Sought::Fingerprints(ranges)), usize::MAX))
}

/// The terms or vectors that the join of the replicas gives, each with its row.
fn present(replicas: &[Replica], index: &Secondary) -> Vec<(Vec<u8>, DecoratedKey)> {
    let (mut joined, mut found) = (BTreeMap::<_, Partition>::new(), Vec::new());
    replicas.iter().flat_map(|it| &it.joined).for_each(|(key, own)| joined.entry(key).or_default().join(own.clone()));
    for (key, partition) in joined {
        for entry in Entry::all_of(key.as_bytes(), &partition.normal(None)) {
            let place = || Place::Row(key.clone(), ClusteringKey::copy_from(entry.row.unwrap())).at(token_of(key));
            index.extract(entry, &mut Vec::new(), |term| found.push((term.to_vec(), place())));
        }
    }
    found
}

/// Asserts that no search lacks a row of the joined replicas before its last candidate. Returns the rows that a ranking had to have.
fn check(replicas: &mut [Replica], (index, value): (Index, u16), order: Order, count: usize) -> usize {
    let filter = equal(&index, value);
    let Sought::Terms(ranges) = &filter.sought else { panic!() };
    let matching = present(replicas, &Secondary::Index(index)).into_iter().filter(|(term, _)| ranges[0].contains(term));
    let (matching, found) = (BTreeSet::from_iter(matching.map(|(_, row)| row)), union(replicas, &filter, count));
    assert!(matching.iter().all(|row| found.contains(row) || found.range(..row).count() >= count));

    let (mut leading, query) = (Leading::new(count, order), view().query(&[vec![0xfe]..vec![0xff]], order));
    union(replicas, &query, count).iter().for_each(|key| leading.add(key.key.as_bytes()));
    assert!(
        present(replicas, &Secondary::View(view())).iter().all(|(term, _)| leading.has(term) || !leading.takes(term))
    );

    let (mut best, query) = (Nearest::new(count), nearest().among(Some(passing(replicas, &filter))));
    union(replicas, &query, count).into_iter().for_each(|key| best.add_key(key));
    let probe = Probe::new(Similarity::Euclidean, &ORIGIN).unwrap();
    let scored = present(replicas, &Secondary::Index(vectors())).into_iter().map(|(it, row)| (probe.score(&it), row));
    let due = Vec::from_iter(scored.filter(|(score, row)| matching.contains(row) && best.takes(*score)));
    let ranking = best.into_ranking();
    assert!(due.iter().all(|pair| ranking.contains(pair)));
    due.len()
}

#[test]
fn replicas_that_differ_leave_out_no_row_of_their_join() {
    let mut ranked = 0;
    for seed in 0..6 {
        let (mut random, mut replicas) =
            (Random::new(seed), [SearchMode::Exact, SearchMode::Auto, SearchMode::Approximate].map(Replica::new));
        let mut draw = |end: usize| u16::try_from(random.below(end)).unwrap();
        for number in 1..700 {
            let change = match draw(80) {
                0..25 => Change::Number(draw(3)),
                25..50 => Change::Vector(draw(300)),
                50..65 => Change::Tag(draw(3)),
                65..75 => Change::Untag(draw(3)),
                75..79 => Change::DeleteRow,
                _ => Change::DeletePartition,
            };
            let write = mutation(number, (draw(5).into(), draw(8).into()), number + u64::from(draw(60)), change);
            // A write reaches any replicas, also a single one.
            for replica in replicas.iter_mut().filter(|_| draw(5) < 3) {
                replica.joined.entry(write.key.clone()).or_default().join(write.delta.clone());
                replica.apply(std::slice::from_ref(&write));
            }
            replicas.rotate_left(draw(3).into());
            match draw(200) {
                0..4 => replicas[0].flush(),
                4 => replicas[0].it.storage.ask_to_flush().unwrap(),
                5 => replicas[0].it.storage.compact().unwrap(),
                6..30 => {
                    let filter = (if draw(2) == 0 { numbers() } else { tags() }, draw(3));
                    let order = if draw(2) == 0 { Order::Ascending } else { Order::Descending };
                    ranked += check(&mut replicas[..=draw(3).into()], filter, order, 1 << draw(6));
                }
                _ => {}
            }
        }
    }
    assert!(ranked > 500, "{ranked}");
}

#[test]
fn stale_entries_are_not_named_and_are_checked_once_wherever_they_lie() {
    let ends: [&[Change]; 3] = [
        &[Change::Number(1), Change::Vector(9_999), Change::Untag(0)],
        &[Change::DeleteRow],
        &[Change::DeletePartition],
    ];
    for (end, flushes) in [(0, 0), (0, 1), (0, 2), (1, 1), (2, 0), (2, 2)] {
        let mut replica = Replica::new(SearchMode::Auto);
        for change in [|_| Change::Number(0), Change::Vector, |_| Change::Tag(0)] {
            replica.write(0..1_010, change);
        }
        (flushes > 0).then(|| replica.flush());
        ends[end].iter().for_each(|change| replica.write(0..1_000, |_| *change));
        (flushes > 1).then(|| replica.flush());
        let key = PartitionKey::copy_from(&[0; 4]);
        let pending = kula_index::view::terms_of_tokens(token_of(&key), token_of(&key));
        let (live, far) = (token_of(&PartitionKey::copy_from(&1_u64.to_be_bytes())), 9_999_f32.to_le_bytes());
        let far = Probe::new(Similarity::Euclidean, &ORIGIN).unwrap().score(&far).to_bytes();
        for query in [equal(&numbers(), 0), equal(&tags(), 0), view().query(&[pending], Order::Ascending), nearest()] {
            let mut found = replica.search(&query, 11);
            found.retain(|key| !key.key.as_bytes().ends_with(&far));
            assert!(found.len() == 10 && found.iter().all(|key| key.token == live), "{end}, {flushes}: {query:?}");
            replica.steps = 0;
            replica.search(&query, 11);
            assert!(replica.steps <= 2, "{end}, {flushes}: {} steps for {query:?}", replica.steps);
        }
        assert!(passing(&mut [replica], &equal(&numbers(), 0)).has_at_most(10));
    }
}

#[test]
fn a_view_names_no_term_that_its_memtable_has_overwritten_even_before_any_check() {
    for (end, batch) in [
        (Change::Number(1), 5_000_u16),
        (Change::Number(1), 100),
        (Change::DeleteRow, 500),
        (Change::DeletePartition, 1_000),
    ] {
        let mut replica = Replica::new(SearchMode::Exact);
        // A flush that never runs keeps all later writes in one memtable.
        (0..6).for_each(|partition| replica.write(partition * 1_000..partition * 1_000 + 1, Change::Vector));
        replica.it.storage.ask_to_flush().unwrap();
        replica.write(5_000..5_010, |_| Change::Number(0));
        for first in (0..5_000).step_by(usize::from(batch)) {
            replica.write(first..first + batch, |_| Change::Number(0));
            replica.write(first..first + batch, |_| end);
        }
        // Neither another column nor an older write ends a job.
        replica.write(5_000..5_010, Change::Vector);
        replica.apply(&[mutation(replica.it.writes + 1, (5, 5_000), 0, end)]);
        let [pending, live] = [&[0; 4][..], &5_u64.to_be_bytes()].map(|key| token_of(&PartitionKey::copy_from(key)));
        let query = view().query(&[kula_index::view::terms_of_tokens(pending, pending)], Order::Ascending);
        let span = SearchSpan { table: TABLE, after: Place::Token.at(Token::MIN), through: Token::MAX, count_max: 99 };
        let shards = replica.it.storage.shards().iter();
        let found =
            shards.flat_map(|it| it.shard().begin_search(query.clone(), span.clone()).unwrap().run().unwrap().keys);
        assert_eq!(Vec::from_iter(found.map(|key| key.token)), [live; 10], "batches of {batch}");
    }
}

#[test]
fn a_row_that_is_updated_between_all_steps_of_a_search_is_found() {
    let mut replica = Replica::new(SearchMode::Exact);
    replica.write(0..1, Change::Vector);
    replica.flush();
    replica.meanwhile = (2..300).rev().map(|at| mutation(at.into(), (0, 0), at.into(), Change::Vector(at))).collect();
    assert!(!replica.search(&nearest(), 5).is_empty());
    assert!((2..=4).contains(&replica.steps), "{} steps", replica.steps);
}

#[test]
fn a_ranking_has_only_rows_that_pass_although_their_values_lie_in_other_sstables() {
    for (mode, flushes) in [
        (SearchMode::Exact, 2),
        (SearchMode::Approximate, 0),
        (SearchMode::Approximate, 1),
        (SearchMode::Approximate, 2),
    ] {
        let mut replicas = [Replica::new(mode)];
        replicas[0].write(0..5_000, Change::Vector);
        (flushes > 0).then(|| replicas[0].flush());
        replicas[0].write(0..5_000, |row| Change::Number((row >= 3_500).into()));
        (flushes > 1).then(|| replicas[0].flush());
        let key = PartitionKey::copy_from(&3_u64.to_be_bytes());
        let place = |row| Place::Row(key.clone(), row_key(row)).at(token_of(&key));
        let (mut best, among) = (Nearest::new(10), passing(&mut replicas, &equal(&numbers(), 1)));
        union(&mut replicas, &nearest().among(Some(among)), 10).into_iter().for_each(|key| best.add_key(key));
        assert!(best.into_ranking().into_iter().map(|(_, row)| row).eq((3_500..3_510).map(place)));

        let slice = Sought::Fingerprints(vec![place(3_000).key.0.to_vec()..place(3_300).key.0.to_vec()]);
        let token = token_of(&key);
        let within = listed(replicas[0].search_in(&IndexQuery::new(vectors().id, slice), (token, token), 9_999));
        assert!(
            (3_000..3_300).all(|row| within.contains(kula_index::fingerprint(token, Some(row_key(row).as_bytes()))))
        );
        assert!(within.has_at_most(700), "{within:?}");
    }
}

#[test]
fn expired_values_are_left_out_only_for_coordinators_that_see_them_expired() {
    let mut replica = Replica::new(SearchMode::Exact);
    replica.write(900..1_010, Change::Vector);
    replica.flush();
    replica.write(900..1_010, |_| Change::Number(0));
    for mut query in [equal(&numbers(), 0), view().query(&[vec![0xfe]..vec![0xff]], Order::Ascending), nearest()] {
        for (age, expected) in [(Some(2 * TTL), 10), (Some(TTL), 110), (Some(2 * TTL), 10), (None, 110)] {
            query.now = age.map(|age| Timestamp::from_micros(0).unwrap().saturating_add(age));
            assert_eq!(replica.search(&query, 200).len(), expected, "{query:?}");
        }
    }
}

#[test]
fn files_without_fingerprints_get_them_and_serve_searches_meanwhile() {
    let mut replicas = [Replica::bare()];
    replicas[0].index(&[Secondary::Index(numbers())]);
    replicas[0].write(0..50, Change::Vector);
    replicas[0].write(0..50, |row| Change::Number(row / 10));
    replicas[0].it.storage.flush().unwrap();
    replicas[0].index_all(SearchMode::Approximate);
    let (mut list, all) =
        (RowList::new(99), IndexQuery::new(numbers().id, Sought::Fingerprints(vec![vec![]..vec![0xff]])));
    union(&mut replicas, &all, 99).iter().for_each(|key| list.add_key(key));
    assert_eq!(list.finish(), None);
    assert_eq!(union(&mut replicas, &equal(&numbers(), 3), 99).len(), 10);
    replicas[0].it.storage.run_jobs().unwrap();
    let among = passing(&mut replicas, &equal(&numbers(), 3));
    assert_eq!(union(&mut replicas, &nearest().among(Some(among)), 99).len(), 10);
}
