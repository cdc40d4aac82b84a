//! The requests and methods of `Replicas`.

use super::*;
use kula_lattice::{Slice, SliceLimit};
use kula_replica::{Fence, Op, Origin, Outcome, ReplicaError, Request, Wanted};

#[test]
fn a_replica_answers_as_it_did() {
    run(async |node| {
        let (replicas, table, ring) = (&node.data.replicas, node.table().id, node.control.ring.load());
        let (index, fence) = (replicas.index_of(key().token), Fence::of(ring.version));
        let request = |op, reply| Request { from: None, fence, deadline: DEADLINE, op, reply };
        let serve = async |op| ask(|reply| replicas.send_or_refuse(index, vec![request(op, reply)])).await;
        let read =
            |of_guests, wanted| Op::Read { of_guests, table, key: key().key, slice: Slice::all(), wanted, now: now() };
        let whole = |reply| request(read(false, Wanted::Data), reply);

        let Ok(Outcome::Data(data)) = ask(|reply| replicas.send(index, vec![whole(reply)]).unwrap()).await else {
            panic!("no data")
        };
        assert_eq!(values(&data), "aabbcc");
        let narrowed = ask(|reply| replicas.read_columns(index, vec![(whole(reply), node.only_v())])).await;
        assert!(matches!(narrowed, Ok(Outcome::Data(data)) if values(&data) == "abc"));
        assert!(matches!(serve(read(true, Wanted::Data)).await, Ok(Outcome::Data(guests)) if guests.is_empty()));
        let digest = serve(read(false, Wanted::Digest)).await;
        assert!(matches!(digest, Ok(Outcome::Digest { digest }) if digest == data.digest(None)));
        let page = serve(read(false, Wanted::Page(SliceLimit { rows: 1, ..SliceLimit::NONE }))).await;
        assert!(matches!(page, Ok(Outcome::Page(page)) if values(&page.partition) == "aa"));

        for (search, first) in node.searches() {
            let op = Op::Search(Box::new((search.clone(), node.span_of_one())));
            let Ok(Outcome::Range(page)) = serve(op).await else { panic!("{search:?}") };
            assert_eq!(candidate(&search, &keys_of_empty_partitions(page)), first);
        }

        let applied = serve(Op::Apply { mutation: node.mutation("e").encode(), origin: Origin::Hint }).await;
        assert!(matches!(applied, Ok(Outcome::Applied)));
        // This node has no hand-off, which only a guest needs.
        let guest = serve(Op::KeepGuest { owner: ring.nodes[0].id, mutation: node.mutation("f").encode() }).await;
        assert!(matches!(guest, Err(ReplicaError::Closed)), "{guest:?}");
        let SearchSpan { after, through, .. } = node.span_of_one();
        let range = serve(Op::ReadRange { table, after, through, partitions_max: 9, bytes_max: 1 << 20 }).await;
        assert!(matches!(range, Ok(Outcome::Range(page)) if values(&page.rows[0].1) == "aabbcce"));
    });
}
