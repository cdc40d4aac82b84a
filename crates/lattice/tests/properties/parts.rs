//! Property 7, of siblings: an outline is the whole but for bodies, parts join to the whole, and a part kills nobody.

use bytes::Bytes;
use kula_lattice::{
    CellId, Dots, Join, Partition,
    codec::{Input, decode_partition, encode_partition},
};
use kula_testkit::{
    Random,
    lattice::{history, timestamp},
    property,
};
use kula_types::{ClusteringKey, Dot};
use proptest::prelude::*;
use std::collections::BTreeSet;

type SiblingId = (Option<ClusteringKey>, CellId, Dot);

fn dots_of(partition: &Partition) -> Vec<(Option<ClusteringKey>, CellId, &Dots)> {
    let rows = partition.rows.iter().map(|(clustering, row)| (Some(clustering.clone()), row));
    let rows = rows.chain(partition.statics.iter().map(|row| (None, &**row)));
    let cells = rows.flat_map(|(at, row)| row.cells.iter().map(move |(id, cell)| (at.clone(), id.clone(), cell)));
    cells.filter_map(|(at, id, cell)| Some((at, id, cell.dots.as_deref()?))).collect()
}

fn siblings(partition: &Partition) -> BTreeSet<SiblingId> {
    let of = |(at, id, dots): (Option<ClusteringKey>, CellId, &Dots)| {
        dots.live.keys().map(move |dot| (at.clone(), id.clone(), *dot)).collect::<Vec<_>>()
    };
    dots_of(partition).into_iter().flat_map(of).collect()
}

fn left_out(partition: &Partition) -> Vec<Dot> {
    let lives = dots_of(partition).into_iter().flat_map(|(_, _, dots)| dots.live.iter());
    let mut left: Vec<Dot> = lives.filter(|(_, live)| live.body.is_omitted()).map(|(dot, _)| *dot).collect();
    left.sort_unstable();
    left.dedup();
    left
}

proptest! {
    #![proptest_config(property())]

    #[test]
    fn an_outline_and_the_parts_it_names_join_to_the_whole(history in history(20), bytes_max in 0usize..6, part_bytes_max in 0usize..4) {
        let whole = history.whole();
        let mut found = whole.clone();
        found.outline(bytes_max);
        let mut left = left_out(&found);
        while !left.is_empty() {
            let part = whole.part(&left, part_bytes_max);
            prop_assert!(!part.is_empty(), "one at least");
            found.join(part);
            let now = left_out(&found);
            prop_assert!(now.len() < left.len());
            left = now;
        }
        prop_assert_eq!(found, whole);
    }

    #[test]
    fn an_outline_has_the_digest_and_covers_what_the_whole_covers(history in history(20), now in timestamp()) {
        let whole = history.whole();
        let mut outline = whole.clone();
        outline.outline(0);
        prop_assert_eq!(outline.digest(None), whole.digest(None));
        for (at, id, _) in dots_of(&whole) {
            let Some(at) = at else { continue };
            let (whole, outline) = (whole.view_cell(&at, &id, now, None), outline.view_cell(&at, &id, now, None));
            prop_assert_eq!(outline.context(usize::MAX), whole.context(usize::MAX));
            let shown = |view: &kula_lattice::CellView| view.siblings.iter().map(|one| (one.dot, one.body.len())).collect::<Vec<_>>();
            prop_assert_eq!(shown(&outline), shown(&whole));
        }
    }

    /// Joined into any other replica, a part adds its siblings unless they are dead there, and removes no other
    /// sibling.
    #[test]
    fn a_part_kills_nobody(history in history(20), seed in any::<u64>()) {
        let mut random = Random::new(seed);
        let (mut theirs, whole) = (Partition::default(), history.whole());
        history.deltas().filter(|_| random.percent(50)).for_each(|delta| theirs.join(delta.clone()));
        let mut named: Vec<Dot> = siblings(&whole).into_iter().map(|(_, _, dot)| dot).filter(|_| random.percent(50)).collect();
        named.sort_unstable();
        let before = siblings(&theirs);
        let part = whole.part(&named, usize::MAX);
        prop_assert_eq!(left_out(&part), vec![]);
        theirs.join(part);
        prop_assert!(siblings(&theirs).is_superset(&before));
    }

    /// Forgetting is exact: what is left says nothing of what was forgotten, and all it said of the rest.
    #[test]
    fn what_was_forgotten_comes_back_by_a_join(history in history(20), seed in any::<u64>()) {
        let whole = history.whole();
        for (_, _, dots) in dots_of(&whole) {
            let mut random = Random::new(seed);
            let mut kept = dots.clone();
            kept.forget(|_, _| random.percent(50));
            prop_assert_eq!(kept.unseen(), None);
            for (dot, _) in dots.live.iter() {
                prop_assert_eq!(kept.seen.contains(*dot), kept.live.contains(dot));
            }
            let mut back = kept.clone();
            for (dot, live) in dots.live.iter().filter(|(dot, _)| !kept.live.contains(dot)) {
                back.join(Dots::one(*dot, live.clone()));
            }
            prop_assert_eq!(&back, dots);
        }
    }

    #[test]
    fn an_outline_travels_and_is_never_taken_for_a_whole(history in history(20), bytes_max in 0usize..4) {
        let mut outline = history.whole();
        outline.outline(bytes_max);
        let mut out = Vec::new();
        encode_partition(&outline, &mut out);
        let bytes = Bytes::from(out);
        prop_assert_eq!(decode_partition(&mut Input::outline(&bytes)), Ok(outline.clone()));
        prop_assert_eq!(decode_partition(&mut Input::new(&bytes)).is_ok(), left_out(&outline).is_empty());
    }
}
