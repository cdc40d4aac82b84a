//! The methods of `Coordinators`, beside `write`, which fills the node's table; and the serial reads of `Paxos`.

use super::*;
use kula_coordinator::{
    KeyRead, Monotonic, Read, ReadForm, ReadRows, RowSelection, Scan, ScanPosition, ScanRows, SearchRows,
    TombstoneCount, Tombstones,
};
use kula_lattice::Slice;
use kula_paxos::Serial;

fn all_rows() -> RowSelection {
    RowSelection {
        slices: vec![Slice::all()],
        is_reverse: false,
        from: None,
        rows_max: 9,
        bytes_max: 1 << 20,
        has_statics: false,
    }
}

fn witness(node: &Node) -> Monotonic {
    Monotonic::including(Some(node.control.ring.load().nodes[0].id))
}

#[test]
fn metrics_label_requests_as_they_did() {
    run(async |node| {
        for monotonic in [None, Some(witness(node))] {
            let send = |form| {
                let mut read = KeyRead::new(node.table(), key().key, form, Consistency::One, DEADLINE);
                read.monotonic = monotonic;
                node.coordinators.read_key(read);
            };
            ask(|reply| send(ReadForm::Whole(reply))).await.unwrap();
            ask(|reply| send(ReadForm::Rows(all_rows(), reply))).await.unwrap();
        }
        let metrics = node.registry.render_metrics();
        for label in ["Read", "ReadRows", "ReadMonotonic", "ReadRowsMonotonic", "Write"] {
            assert!(
                metrics.contains(&format!("path=\"coordinator/0\",message=\"{label}\"}} 1\n")),
                "{label}: {metrics}"
            );
        }
        for inner in ["Submit", "ShardReads", "ShardWrites"] {
            assert!(!metrics.contains(inner), "{inner}");
        }
    });
}

#[test]
fn reads_by_key_answer_as_they_did() {
    run(async |node| {
        let (it, consistency, deadline) = (&node.coordinators, Consistency::One, DEADLINE);
        let whole = |reply| Read {
            table: node.table(),
            key: key().key,
            context: None,
            resolve_lww: false,
            consistency,
            deadline,
            reply,
        };
        let answers = [
            ask(|reply| it.read(whole(reply))).await,
            ask(|reply| it.read_monotonic(whole(reply), witness(node))).await,
        ];
        assert_eq!(answers.map(|answer| values(&answer.unwrap().partition)), ["aabbcc"; 2]);

        let rows = |reply| ReadRows {
            table: node.table(),
            key: key().key,
            selection: all_rows(),
            consistency,
            deadline,
            reply,
        };
        let (count, table, paxos) = (TombstoneCount::counting(), node.table(), &node.paxos);
        let plain = [
            ask(|reply| it.read_rows(rows(reply))).await,
            ask(|reply| it.read_rows_monotonic(rows(reply), witness(node))).await,
            ask(|reply| it.read_rows_counting(rows(reply), count.clone())).await,
            paxos.read_rows(&table, key().key, all_rows(), Serial::Global, deadline).await.map(|it| it.0),
            paxos
                .read_rows_counting(&table, key().key, all_rows(), Serial::Global, deadline, &count)
                .await
                .map(|it| it.0),
        ];
        for page in plain.map(Result::unwrap) {
            assert_eq!((&*values(&page.partition), page.partition.rows.len()), ("aabbcc", 3));
        }
        let narrowed = ask(|reply| it.read_columns(rows(reply), Some(node.only_v()), count.clone())).await.unwrap();
        assert_eq!((&*values(&narrowed.partition), count.get()), ("abc", 3));
        let kept = ask(|reply| it.read_rows_counting(rows(reply), TombstoneCount::keeping())).await.unwrap();
        assert_eq!(kept.partition.tombstones(), 1);
    });
}

#[test]
fn scans_and_searches_answer_as_they_did() {
    run(async |node| {
        let (it, consistency, deadline) = (&node.coordinators, Consistency::One, DEADLINE);
        let keys = |reply| Scan {
            table: node.table(),
            after: None,
            limit: 9,
            resolve_lww: false,
            consistency,
            deadline,
            reply,
        };
        assert_eq!(ask(|reply| it.scan(keys(reply))).await.unwrap().entries[0].key, key().key);

        let rows = |from, rows_max, reply| ScanRows {
            table: node.table(),
            from,
            through: Token::MAX,
            rows_max,
            rows_of_partition_max: 9,
            bytes_max: 1 << 20,
            has_statics: false,
            consistency,
            deadline,
            reply,
        };
        let start = ScanPosition::From(Token::MIN);
        let first = ask(|reply| it.scan_rows(rows(start.clone(), 1, reply))).await.unwrap();
        assert_eq!(values(&first.entries[0].partition), "aa");
        // A scan that begins within a partition reads it by key.
        for (from, shown) in [(start, "aabbcc"), (first.next.unwrap(), "bbcc")] {
            for (count, counted, kept) in [(TombstoneCount::counting(), 1, 0), (TombstoneCount::keeping(), 0, 1)] {
                let page =
                    ask(|reply| it.scan_rows_counting(rows(from.clone(), 9, reply), count.clone())).await.unwrap();
                let partition = &page.entries[0].partition;
                assert_eq!((&*values(partition), count.get(), partition.tombstones()), (shown, counted, kept));
            }
        }

        for (search, first) in node.searches() {
            let (table, SearchSpan { after, through, count_max, .. }) = (node.table(), node.span_of_one());
            let rows =
                |search, reply| SearchRows { table, search, after, through, count_max, consistency, deadline, reply };
            let answer = ask(|reply| it.search_rows(rows(search.clone(), reply))).await.unwrap();
            assert_eq!(candidate(&search, &answer.candidates), first);
        }
    });
}

#[test]
fn the_inner_read_combines_the_options_that_had_a_method_each() {
    run(async |node| {
        let answer = ask(|reply| {
            let form = ReadForm::Rows(all_rows(), reply);
            let mut read = KeyRead::new(node.table(), key().key, form, Consistency::One, DEADLINE);
            (read.monotonic, read.columns) = (Some(witness(node)), Some(node.only_v()));
            read.tombstones = Tombstones::Counted;
            node.coordinators.read_key(read);
        });
        let answer = answer.await.unwrap();
        assert_eq!((&*values(&answer.page.partition), answer.tombstones), ("abc", 1));
    });
}
