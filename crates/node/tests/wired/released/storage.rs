//! The messages of a shard.

use super::*;
use kula_lattice::{Slice, SliceLimit};
use kula_storage::{
    Apply, ApplyChanges, ApplyOp, DropColumns, Flush, Read, ReadColumns, ReadOp, ReadTogether, SearchIndex,
    SearchUntil, SetIndexes, ShardWrite, ShardWrites, SnapshotId, StorageError, TakeSnapshot,
    engine::{ChangeQuery, ChangesFrom},
    snapshot,
};
use kula_types::TableId;

#[test]
fn a_shard_writes_and_reads_as_it_did() {
    run(async |node| {
        let (storage, table) = (&node.data.storage, node.table().id);
        let shard = &storage.shards[storage.shard_of(key().token)];
        let op = |reply| ReadOp { table, key: key(), slice: Slice::all(), limit: SliceLimit::NONE, reply };
        let read = || ask(|reply| shard.tell(Read { ops: vec![op(reply)] }).unwrap());
        let together =
            ask(|reply| shard.tell(ReadTogether::new(Read { ops: vec![op(Reply::ignored()), op(reply)] })).unwrap());
        let narrowed = ask(|reply| shard.tell(ReadColumns::new(vec![(op(reply), node.only_v())])).unwrap());
        let pages = [read().await, together.await, narrowed.await];
        assert_eq!(pages.map(|page| values(&page.unwrap().partition)), ["aabbcc", "aabbcc", "abc"]);

        let query = || ChangeQuery::new(ChangesFrom::Beginning, table, Token::MIN..=Token::MAX, 1 << 20);
        let changes = || ask(|reply| storage.read_changes(query(), reply));
        assert!(changes().await.changes.is_empty());
        let write = |name, reply| ApplyOp::new(node.mutation(name), node.mutation(name).encode(), reply);
        ask(|reply| shard.tell(Apply { ops: vec![write("e", reply)] }).unwrap()).await.unwrap();
        ask(|reply| shard.tell(ApplyChanges(Apply { ops: vec![write("f", reply)] })).unwrap()).await.unwrap();
        // The inner message may have both kinds.
        let mut change = ShardWrite::from(write("h", Reply::ignored()));
        change.is_change = true;
        let mixed = |reply| vec![write("g", Reply::ignored()).into(), change, write("i", reply).into()];
        ask(|reply| shard.tell(ShardWrites::new(mixed(reply))).unwrap()).await.unwrap();
        assert_eq!(changes().await.changes, ["f", "h"].map(|name| node.mutation(name).encode()));
        assert_eq!(values(&read().await.unwrap().partition), "aabbccefghi");

        shard.tell(DropColumns { columns: Arc::new([(table, [node.column("w")].into())].into()) }).unwrap();
        assert_eq!(values(&read().await.unwrap().partition), "abc");

        ask(|reply| shard.tell(Flush { reply }).unwrap()).await.unwrap();
        for (id, table, linked) in [(SnapshotId(1), Some(table), 1), (SnapshotId(2), Some(TableId([7; 16])), 0)] {
            snapshot::make_folder(&node.disk, id).unwrap();
            assert_eq!(
                ask(|reply| shard.tell(TakeSnapshot { id, table, reply }).unwrap()).await.unwrap().tables,
                linked
            );
        }
    });
}

#[test]
fn a_shard_searches_as_it_did() {
    run(async |node| {
        let shard = &node.data.storage.shards[node.data.storage.shard_of(key().token)];
        let message = |search: &Search, reply| SearchIndex { search: search.clone(), span: node.span_of_one(), reply };
        for (search, first) in node.searches() {
            let page = ask(|reply| shard.tell(message(&search, reply)).unwrap()).await.unwrap();
            let timed = ask(|reply| shard.tell(SearchUntil::new(message(&search, reply), DEADLINE)).unwrap());
            assert_eq!(timed.await.unwrap(), page);
            assert_eq!(candidate(&search, &keys_of_empty_partitions(page)), first);
        }
        shard.tell(SetIndexes { indexes: Arc::new([(node.table().id, [node.index()].into())].into()) }).unwrap();
        for (search, _) in node.searches() {
            let answer = ask(|reply| shard.tell(message(&search, reply)).unwrap()).await;
            assert_eq!(matches!(answer, Err(StorageError::IndexBuilding { .. })), search.view_order().is_some());
        }
    });
}
