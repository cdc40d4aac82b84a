//! Indexes change no result, although they name every version of a row, and their pages end early.

use super::{
    model::{NaiveTable, check, integer, query, shape, write},
    store::{Read, Store},
};
use proptest::{collection::vec, option, prelude::*};
use std::{collections::BTreeMap, time::Duration};

fn store(statements: &[String]) -> Store {
    Store::new(&Vec::from_iter(statements.iter().map(String::as_str)))
}

fn numbers(store: &Store, text: &str, size: Option<u32>) -> Vec<Vec<Option<i64>>> {
    let rows = store.pages(text, size).unwrap_or_else(|refusal| panic!("{text}: {refusal}")).concat();
    rows.into_iter().map(|row| row.into_iter().map(|value| value.map(integer)).collect()).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 2))]

    #[test]
    fn a_query_by_index_gives_the_rows_of_a_naive_table(
        shape in shape(),
        indexed in vec(option::weighted(0.7, any::<bool>()), 8),
        writes in vec(write(), 0..60),
        queries in vec(query(), 6),
        row_budget in vec(1..5_usize, 0..4),
    ) {
        let key = Some(shape.key()).filter(|key| key.len() > 1).unwrap_or_default();
        let targets = [vec!["v".into(), "values(tags)".into(), "s".into()], shape.clustering(), key].concat();
        let indexes = targets.iter().zip(indexed).enumerate().filter_map(|(number, (target, is_sai))| {
            Some(format!("CREATE INDEX i{number} ON t ({target}) {}", if is_sai? { "USING 'sai'" } else { "" }))
        });
        let schema: Vec<String> = [shape.create()].into_iter().chain(indexes).collect();
        let (mut store, mut table) = (store(&schema), NaiveTable::new());
        let writes = writes.iter().filter_map(|write| write.apply(&shape, &mut table));
        writes.filter(|text| !text.contains("old_")).for_each(|text| store.write(&text));
        store.now = store.now.saturating_add(Duration::from_secs(1));
        store.row_budget = row_budget;
        for query in queries.into_iter().map(|query| query.fit(&shape)) {
            let text = query.text(&shape, "t");
            if !store.plan(&text).is_err_and(|refusal| refusal.to_string().contains("does not go with an index")) {
                check(&store, &text, &query, &query.expected(&shape, &table))?;
            }
        }
    }

    #[test]
    fn groups_are_the_aggregates_of_their_rows_in_pages_of_any_size(
        shape in shape(),
        writes in vec(write(), 0..40),
        columns in 0..4_usize,
        limit in 1..12_usize,
        row_budget in vec(1..5_usize, 0..4),
    ) {
        let (mut store, mut table) = (store(&[shape.create(), "CREATE INDEX i ON t (v) USING 'sai'".into()]), NaiveTable::new());
        writes.iter().filter_map(|write| write.apply(&shape, &mut table)).for_each(|text| store.write(&text));
        store.row_budget = row_budget;
        let by: Vec<String> = shape.key().into_iter().chain(shape.clustering().into_iter().take(columns)).collect();
        for filter in ["", "WHERE v >= 0"] {
            let rows = numbers(&store, &format!("SELECT {}, v FROM t {filter}", by.join(", ")), None);
            let groups = rows.chunk_by(|a, b| a[..by.len()] == b[..by.len()]).take(limit).map(|rows| {
                let (count, sum) = (i64::try_from(rows.len()).unwrap(), rows.iter().filter_map(|row| row[by.len()]).sum());
                [&rows[0][..by.len()], &[Some(count), Some(sum)]].concat()
            });
            let (expected, by) = (Vec::from_iter(groups), by.join(", "));
            let text = format!("SELECT {by}, count(*), sum(v) FROM t {filter} GROUP BY {by} LIMIT {limit}");
            for size in [None, Some(1), Some(2), Some(5)] {
                prop_assert_eq!(&numbers(&store, &text, size), &expected, "{} in pages of {:?}", text, size);
            }
        }
    }

    /// Most vectors are overwritten or deleted, so the first candidates do not suffice.
    #[test]
    fn the_nearest_rows_are_those_of_a_search_of_all_rows(
        writes in vec((0..40_i64, option::weighted(0.8, (-30..30_i64, -30..30_i64)), 0..3_i64), 0..200),
        (x, y) in (-30..30_i64, -30..30_i64),
        tag in option::of(0..3_i64),
        limit in 1..8_usize,
        row_budget in vec(1..5_usize, 0..2),
    ) {
        let mut store = Store::new(&[
            "CREATE TABLE t (k int, c int, x int, y int, tag int, v vector<float, 2>, PRIMARY KEY (k, c))",
            "CREATE INDEX i ON t (v) USING 'sai' WITH OPTIONS = {'similarity_function': 'euclidean'}",
            "CREATE INDEX j ON t (tag) USING 'sai'",
        ]);
        let mut rows = BTreeMap::new();
        for (row, point, tag) in writes {
            let key = format!("WHERE k = {} AND c = {}", row / 4, row % 4);
            store.write(&point.map_or(format!("DELETE v FROM t {key}"), |(x, y)| {
                format!("UPDATE t SET x = {x}, y = {y}, v = [{x}, {y}], tag = {tag} {key}")
            }));
            rows.insert(row, point.zip(Some(tag)));
        }
        store.row_budget = row_budget;
        let distance = |(a, b): (i64, i64)| (a - x).pow(2) + (b - y).pow(2);
        let passing = rows.into_values().flatten().filter(|(_, own)| tag.is_none_or(|tag| tag == *own));
        let mut expected: Vec<i64> = passing.map(|(point, _)| distance(point)).collect();
        expected.sort_unstable();
        expected.truncate(limit);
        let filter = tag.map_or(String::new(), |tag| format!("WHERE tag = {tag}"));
        let found = numbers(&store, &format!("SELECT x, y FROM t {filter} ORDER BY v ANN OF [{x}, {y}] LIMIT {limit}"), Some(3));
        prop_assert_eq!(Vec::from_iter(found.iter().map(|row| distance((row[0].unwrap(), row[1].unwrap())))), expected);
    }
}

#[test]
fn a_query_reads_only_the_rows_that_all_its_indexes_name() {
    let mut store = Store::new(&[
        "CREATE TABLE t (k int PRIMARY KEY, a int, b int)",
        "CREATE INDEX i ON t (a) USING 'sai'",
        "CREATE INDEX j ON t (b) USING 'sai'",
    ]);
    (0..1_000).for_each(|k| store.write(&format!("INSERT INTO t (k, a, b) VALUES ({k}, {}, {})", k % 10, k / 10)));
    assert_eq!(numbers(&store, "SELECT k FROM t WHERE a = 3 AND b = 7", Some(100)), [[Some(73)]]);
    let reads = store.reads.take();
    assert_eq!(reads.iter().filter(|read| **read != Read::Search).count(), 1, "{reads:?}");
}
